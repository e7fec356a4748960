//! The actions that are enabled in a state.

use super::state::{ATTEMPTS, Ask, CLIENTS, NODES, State, Up, World};
use redlock_core::internals::machine::{Answer, Hint, Verb};

/// What has happened to a server just before it executes a command: it could have happened earlier, but nobody knows before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(super) struct Mishap {
    /// The key is gone before its time: a clock was wrong.
    pub(super) key: bool,
    /// The counter is gone, or as old as can be where the model's nodes have snapshots.
    pub(super) counter: bool,
    /// If the command starts a counter, or finds an old one: from the model's `start`th number.
    pub(super) start: u8,
    /// What the clock has reached that a SET raises the counter to.
    pub(super) clock: Clock,
}

/// A node's clock, rounded down as in the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(super) enum Clock {
    /// It is behind the counter, or not above the next number.
    #[default]
    Behind,
    /// It has reached the newest unit that any node's clock has.
    Reached,
    /// A new unit begins with it.
    First,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// One tick of time passes; every claim gets its timeout.
    Tick,
    Start {
        client: u8,
    },
    Extend {
        client: u8,
        choice: u8,
    },
    Release {
        client: u8,
    },
    Abandon {
        client: u8,
    },
    /// The client finds out that the second node of the alias is the first's second name (R24).
    Void {
        client: u8,
    },
    /// The client asks the node whether its key has the token still: it was told that it changed, or asks anyway.
    Look {
        client: u8,
        node: u8,
    },
    /// The server executes the next command of the connection.
    Execute {
        client: u8,
        node: u8,
        after: Mishap,
    },
    /// It answers that command with an error instead, the model's `choice`th.
    Fail {
        client: u8,
        node: u8,
        choice: u8,
    },
    /// The client reads the next answer.
    Read {
        client: u8,
        node: u8,
    },
    Break {
        client: u8,
        node: u8,
        choice: u8,
    },
    /// An attempt to connect fails.
    GiveUp {
        client: u8,
        node: u8,
    },
    Reconnect {
        client: u8,
        node: u8,
    },
    /// The server executes the next command of a dead connection.
    RunLate {
        client: u8,
        node: u8,
        dead: u8,
        after: Mishap,
    },
    /// The client receives a notification. A stale one need not match the server's state.
    Notify {
        client: u8,
        node: u8,
        hint: Hint,
        is_stale: bool,
    },
    /// The server reserves the free key for a waiter.
    Serve {
        server: u8,
        client: u8,
        attempt: u8,
    },
    /// The server loses its keys, and no connection.
    Forget {
        server: u8,
    },
    /// The server loses its keys and all its connections.
    Restart {
        server: u8,
    },
}

pub(super) const fn small(index: usize) -> u8 {
    // All indices are below the fixed sizes of the arrays.
    index.to_le_bytes()[0]
}

/// Everything that can happen in a state.
pub(super) fn enabled(world: &World<'_>, state: &State, actions: &mut Vec<Action>) {
    actions.clear();
    let model = world.model;
    for client in 0..CLIENTS {
        user_actions(world, state, client, actions);
    }
    for (client, node) in ends() {
        if may_look(world, state, client, node) {
            actions.push(Action::Look { client: small(client), node: small(node) });
        }
        link_actions(world, state, client, node, actions);
        notifications(world, state, client, node, actions);
    }
    for server in 0..NODES {
        let at = &state.servers[server];
        let entries = (0..CLIENTS).flat_map(|client| (0..ATTEMPTS).map(move |attempt| (client, attempt)));
        // In whatever order: exclusion does not rest on it.
        for (client, attempt) in entries.filter(|(client, attempt)| at.entries[*client][*attempt] > 0) {
            if at.key.is_none() {
                let (client, attempt) = (small(client), small(attempt));
                actions.push(Action::Serve { server: small(server), client, attempt });
            }
        }
        let remembers = state.servers[server].key.is_some() && !model.expires;
        if remembers && model.forget_at[server] && state.forgets < model.forgets {
            actions.push(Action::Forget { server: small(server) });
        }
        if remembers && model.restart_at[server] && state.restarts < model.restarts {
            actions.push(Action::Restart { server: small(server) });
        }
    }
    if state.time < model.horizon {
        actions.push(Action::Tick);
    }
}

pub(super) fn ends() -> impl Iterator<Item = (usize, usize)> {
    (0..CLIENTS).flat_map(|client| (0..NODES).map(move |node| (client, node)))
}

fn user_actions(world: &World<'_>, state: &State, client: usize, actions: &mut Vec<Action>) {
    let model = world.model;
    let plan = &model.clients[client];
    let done = state.done[client];
    let now = state.now();
    let name = small(client);
    let live = state.slots[client].iter().filter_map(|slot| world.view(slot)).find(|view| !view.ended);
    let waits = plan.start_after_extend && state.done[1 - client].extends == 0;
    let in_time = plan.start_from <= state.time && state.time <= plan.start_until && !waits;
    match live {
        None if done.attempts < plan.attempts && in_time => actions.push(Action::Start { client: name }),
        Some(view) if model.expires => {
            if done.attempts < plan.attempts && in_time {
                actions.push(Action::Start { client: name });
            }
            if !view.attempting && done.extends < plan.extends_at_most {
                let choices = 0..small(plan.extends.len());
                actions.extend(choices.map(|choice| Action::Extend { client: name, choice }));
            }
        }
        Some(view) if view.attempting && plan.abandons => actions.push(Action::Abandon { client: name }),
        Some(view) if view.believes(now) => {
            if done.extends < plan.extends_at_most && state.time <= plan.extend_until {
                let choices = match plan.extends_in_order {
                    true => done.extends..done.extends + 1,
                    false => 0..small(plan.extends.len()),
                };
                actions.extend(choices.map(|choice| Action::Extend { client: name, choice }));
            }
            if plan.releases {
                actions.push(Action::Release { client: name });
            }
        }
        Some(_) | None => {}
    }
    if model.alias.is_some() && model.voids && !state.voided && live.is_some() {
        actions.push(Action::Void { client: name });
    }
}

/// A holder looks at its key where the node has confirmed the token, one look at a time.
fn may_look(world: &World<'_>, state: &State, client: usize, node: usize) -> bool {
    let link = world.link(state, client, node);
    let supported = |attempt: usize| {
        let view = world.view(&state.slots[client][attempt]);
        view.is_some_and(|view| view.held && view.support[node].is_some())
    };
    state.done[client].looks < world.model.clients[client].looks_at_most
        && link.up == Up::Ready
        && (0..ATTEMPTS).any(|attempt| supported(attempt) && !link.is_looking(attempt))
}

/// A reservation may be announced at any time, repeatedly or never, and in any order relative to replies.
fn notifications(world: &World<'_>, state: &State, client: usize, node: usize, actions: &mut Vec<Action>) {
    if !world.model.has_queue() || !world.link(state, client, node).up.is_ready() {
        return;
    }
    let live = state.slots[client].iter().position(|slot| world.view(slot).is_some_and(|view| !view.ended));
    let Some(attempt) = live else { return };
    let notify = |hint, is_stale| Action::Notify { client: small(client), node: small(node), hint, is_stale };
    let key = state.servers[world.model.server_of(node)].key;
    if key.is_some_and(|key| key.token == world.token_of(client, small(attempt))) {
        actions.push(notify(Hint::Reserved, false));
    }
    if state.stale_hints < world.model.stale_hints {
        actions.extend([Hint::Reserved, Hint::First, Hint::Changed].map(|hint| notify(hint, true)));
    }
}

fn link_actions(world: &World<'_>, state: &State, client: usize, node: usize, actions: &mut Vec<Action>) {
    let model = world.model;
    let link = world.link(state, client, node);
    let (end, at) = (small(client), small(node));
    if let Some(command) = link.sent.first() {
        let ways = world.ways(state, client, node, command);
        actions.extend(ways.map(|after| Action::Execute { client: end, node: at, after }));
        if !matches!(command.asks, Ask::To(Verb::Release | Verb::Check) | Ask::Look)
            && state.errors < model.errors_at_most
        {
            for (choice, answer) in model.errors.iter().enumerate() {
                let fails_in_any_way = matches!(
                    command.asks,
                    Ask::To(Verb::Extend { .. } | Verb::Enqueue | Verb::Refresh { .. } | Verb::Confirm)
                );
                if fails_in_any_way || matches!(answer, Answer::NotApplied) {
                    actions.push(Action::Fail { client: end, node: at, choice: small(choice) });
                }
            }
        }
    }
    if !link.answers.is_empty() {
        actions.push(Action::Read { client: end, node: at });
    }
    match link.up {
        Up::Ready => {
            let worth = !link.sent.is_empty() || !link.answers.is_empty() || model.idle_breaks;
            if worth && state.done[client].breaks < model.breaks[client] && model.break_at[node] {
                let choices = 0..small(model.break_to.len());
                actions.extend(choices.map(|choice| Action::Break { client: end, node: at, choice }));
            }
        }
        Up::Connecting => {
            if model.gives_up {
                actions.push(Action::GiveUp { client: end, node: at });
            }
        }
        Up::Down => {}
    }
    if !link.up.is_ready() && state.servers[model.server_of(node)].away_until == 0 {
        actions.push(Action::Reconnect { client: end, node: at });
    }
    for (dead, commands) in link.late.iter().enumerate() {
        let ways = commands.iter().take(1).flat_map(|first| world.ways(state, client, node, first));
        actions.extend(ways.map(|after| Action::RunLate { client: end, node: at, dead: small(dead), after }));
    }
}
