//! `redlock status`.

use alloc::collections::BTreeMap;
use core::time::Duration;
use std::ffi::{OsStr, OsString};
use std::thread;

use redlock_blocking::Address;
use redlock_core::NodeFault;
use serde::Serialize;

use crate::exit::{self, Exit, Failure};
use crate::inspect::Nodes;
use crate::inspect::{Answer, Found, HeldKey, Holding, KeyState, Remaining, SETTLED, Waiter, in_order, read};
use crate::options::NodeOptions;
use crate::table::Table;
use crate::text::{shown, span};
use crate::{clock, out};

/// Say who holds a lock, node by node
///
/// Reads the key of RESOURCE on every node and says who holds it, on how many nodes, and until when, and who waits for it, the
/// next one first; nothing is changed.
/// A lock is held by a value that is on a majority of all nodes. Of a value only the beginning is shown, since who knows a
/// whole token can release the lock; the name behind it is the one that --client-name gave to its owner.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = "\
Examples:
  redlock status migration
  redlock status --watch migration
  redlock status --json migration | jq -r .state
  redlock status --json migration | jq '.waiting | length'

What it says:
  held    one value is on a majority of the nodes
  free    a majority of the nodes has nothing there: the lock can be had
  split   neither: nobody holds it, and nobody can before keys run out; the rest
          of a lock that ended, or several that try at the same moment
  unknown too few nodes answered

Exit codes:
  0    it can be told who holds it, or that nobody does
  64   the command line makes no sense
  69   too few nodes answered")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// As JSON, for programs; the names of its fields stay
    #[arg(long)]
    pub(crate) json: bool,
    /// Say it again every second, until Ctrl-C
    #[arg(long)]
    pub(crate) watch: bool,
    /// What is locked
    #[arg(value_name = "RESOURCE")]
    pub(crate) resource: OsString,
}

/// How often `--watch` asks.
const AGAIN: Duration = Duration::from_secs(1);
/// What empties a terminal.
const CLEAR: &str = "\x1b[H\x1b[J";

/// What `--json` prints. The names of the fields are a promise to programs: they stay (README, "JSON").
#[derive(Debug, Serialize)]
struct Status {
    resource: String,
    state: &'static str,
    holder: Option<String>,
    token: Option<String>,
    redlock_token: Option<bool>,
    held_on: usize,
    held_since: Option<u64>,
    quorum: usize,
    remaining_ms: Option<u64>,
    expires: Option<bool>,
    fence: Option<String>,
    waiting: Option<Vec<Waiting>>,
    nodes: Vec<Node>,
}

#[derive(Debug, Serialize)]
struct Waiting {
    client: Option<String>,
    token: String,
    waits_on: usize,
}

#[derive(Debug, Serialize)]
struct Node {
    address: String,
    state: &'static str,
    holder: Option<String>,
    token: Option<String>,
    redlock_token: Option<bool>,
    is_holder: bool,
    remaining_ms: Option<u64>,
    expires: Option<bool>,
    fence: Option<String>,
    error: Option<String>,
}

/// Asks, and says what was found.
pub(crate) fn run(args: &StatusArgs) -> Result<Exit, Failure> {
    let nodes = Nodes::new(&args.node)?;
    let key = nodes.key(&args.resource)?;
    loop {
        let mut found = nodes.ask(|_, node| read(node, &key));
        leave_out_second_names(&mut found);
        let holding = holding(&found);
        let status = Status::new(&args.resource, &found, &holding, nodes.quorum());
        if args.watch && out::is_screen() {
            out::print(CLEAR)?;
        }
        let is_read = if args.json {
            out::print_json(&status)?
        } else {
            out::print(&format!("{}\n\n{}", headline(&args.resource, &holding, &found), status.text()))?
        };
        if !(args.watch && is_read) {
            return Ok(Exit(if holding == Holding::Untold { exit::UNAVAILABLE } else { 0 }));
        }
        thread::sleep(AGAIN);
    }
}

/// One server under two names votes once, as for those who lock.
fn leave_out_second_names(found: &mut [Answer<Found>]) {
    let mut servers: BTreeMap<String, Address> = BTreeMap::new();
    for Answer { address, said } in found {
        let Some(run_id) = said.as_ref().ok().and_then(|found| found.run_id.clone()) else { continue };
        match servers.get(&run_id) {
            Some(first) => *said = Err(NodeFault::Duplicate { of: first.to_string().into() }),
            None => drop(servers.insert(run_id, address.clone())),
        }
    }
}

pub(super) fn holding(found: &[Answer<Found>]) -> Holding {
    Holding::of(found.iter().map(|answer| answer.said.as_ref().ok().map(|found| &found.key)))
}

/// Who holds it, in a sentence.
pub(super) fn headline(resource: &OsStr, holding: &Holding, found: &[Answer<Found>]) -> String {
    let (resource, count) = (shown(resource), found.len());
    match holding {
        Holding::Held { by, on: held_on, remaining } => {
            let until = match remaining {
                Remaining::For(left) => format!("for another {} unless it is extended", span(*left)),
                Remaining::Forever => {
                    "for ever: it has no expiry, so that no lock of this library made it".to_owned()
                }
                Remaining::Untold => "for how long cannot be told".to_owned(),
            };
            let owner = owner(by);
            let held = so_far(by);
            let missing = if held.is_some_and(|held| held > SETTLED) {
                on(found, |key| *key == KeyState::Free)
            } else {
                0
            };
            let held = held.map_or_else(String::new, |held| format!("for {} so far, ", span(held)));
            let doubt = match missing {
                0 => String::new(),
                missing => format!(
                    ". {missing} of the others answer and have nothing of it: nobody renews it, or its holder has another list \
                     of nodes, which `redlock check --like` compares"
                ),
            };
            format!("{resource} is held by {owner} on {held_on} of {count} nodes, {held}{until}{doubt}")
        }
        Holding::Free { leftovers: 0 } => format!("{resource} is free"),
        Holding::Free { leftovers } => format!(
            "{resource} is free: what is on {leftovers} of {count} nodes is the rest of a lock \
                 that ended, or somebody trying"
        ),
        Holding::Split { .. } if others_data(found) * 2 > count => format!(
            "{resource} is a hash, a list or the like on {} of {count} nodes: other data, or a lock of a library that \
                 keeps them so, such as Redisson",
            others_data(found)
        ),
        Holding::Split { free_in } => {
            let when = match free_in {
                Remaining::For(left) => format!("in {} at the latest", span(*left)),
                Remaining::Forever => {
                    "only under another name: what has this one and no expiry is other data".to_owned()
                }
                Remaining::Untold => "nobody knows when".to_owned(),
            };
            format!(
                "nobody holds {resource}: no value is on a quorum of the {count} nodes, and too \
                     few are free; it can be had {when}. Or a client with another list of nodes holds it"
            )
        }
        Holding::Untold => {
            let silent = found.iter().filter(|answer| answer.said.is_err()).count();
            format!("who holds {resource} cannot be told: {silent} of {count} nodes did not say")
        }
    }
}

/// On how many nodes the key is so.
fn on(found: &[Answer<Found>], is_so: impl Fn(&KeyState) -> bool) -> usize {
    found.iter().filter(|answer| answer.said.as_ref().is_ok_and(|found| is_so(&found.key))).count()
}

/// On how many nodes it is nothing that a lock of this library could be.
fn others_data(found: &[Answer<Found>]) -> usize {
    on(found, |key| matches!(key, KeyState::NotAString(_)))
}

/// For how long it is held, if its owner says so and the clocks agree.
fn so_far(by: &HeldKey) -> Option<Duration> {
    clock::since_1970().checked_sub(by.since()?)
}

fn owner(by: &HeldKey) -> String {
    let masked = by.masked();
    match by.client_name() {
        Some(name) => format!("{name} (token {masked})"),
        None if by.is_ours() => format!("a client without a name (token {masked})"),
        None => format!("something that is no token of this library ({masked})"),
    }
}

impl Status {
    fn new(resource: &OsStr, found: &[Answer<Found>], holding: &Holding, quorum: usize) -> Self {
        let (state, by, held_on, remaining) = match holding {
            Holding::Held { by, on, remaining } => ("held", Some(by), *on, Some(*remaining)),
            Holding::Free { .. } => ("free", None, 0, None),
            Holding::Split { free_in } => ("split", None, 0, Some(*free_in)),
            Holding::Untold => ("unknown", None, 0, None),
        };
        let (remaining_ms, expires) = left(remaining);
        let mut lines = found.iter().filter_map(|answer| answer.said.as_ref().ok()?.line.as_ref()).peekable();
        let has_line = lines.peek().is_some();
        let waits = |waiter: &Waiter| Waiting {
            client: waiter.value.client_name(),
            token: waiter.value.masked(),
            waits_on: waiter.on(),
        };
        let fences = found.iter().filter_map(|answer| answer.said.as_ref().ok()?.fence.as_ref());
        Self {
            resource: resource.to_string_lossy().into_owned(),
            state,
            holder: by.and_then(HeldKey::client_name),
            token: by.map(HeldKey::masked),
            redlock_token: by.map(HeldKey::is_ours),
            held_on,
            held_since: by.and_then(HeldKey::since).map(|since| since.as_secs()),
            quorum,
            remaining_ms,
            expires,
            // The next one is above the largest, as numbers of any length are compared.
            fence: fences.max_by_key(|number| (number.len(), *number)).cloned(),
            waiting: has_line.then(|| in_order(lines, holding).iter().map(waits).collect()),
            nodes: found.iter().map(|answer| Node::new(answer, holding)).collect(),
        }
    }

    /// For people: the nodes, and who waits, the next one first.
    fn text(&self) -> String {
        let has_fence = self.fence.is_some();
        let mut nodes = Table::default();
        nodes.row(
            ["node", "state", "token", "client", "left"].into_iter().chain(has_fence.then_some("fence")),
        );
        for node in &self.nodes {
            let state = match &node.error {
                Some(error) => format!("unknown: {error}"),
                None if node.is_holder && node.state == "held" => "holder".to_owned(),
                None => node.state.to_owned(),
            };
            let left = match (node.remaining_ms, node.expires) {
                (Some(millis), _) => span(Duration::from_millis(millis)),
                (None, Some(_)) => "no expiry".to_owned(),
                (None, None) if node.error.is_some() || node.state == "free" => String::new(),
                (None, None) => "unknown".to_owned(),
            };
            let [token, client, fence] =
                [&node.token, &node.holder, &node.fence].map(|cell| cell.clone().unwrap_or_default());
            nodes.row([node.address.clone(), state, token, client, left, fence]);
        }
        let mut text = nodes.render();
        if let Some(waiting) = self.waiting.as_ref().filter(|waiting| !waiting.is_empty()) {
            let mut line = Table::default();
            line.row(["waiting", "client", "token", "on nodes"]);
            for (place, Waiting { client, token, waits_on }) in (1..).zip(waiting) {
                let client = client.clone().unwrap_or_default();
                line.row([place.to_string(), client, token.clone(), waits_on.to_string()]);
            }
            text = format!("{text}\n{}", line.render());
        }
        text
    }
}

impl Node {
    fn new(answer: &Answer<Found>, holding: &Holding) -> Self {
        let found = answer.said.as_ref().ok();
        let key = found.map(|found| &found.key);
        let held = key.and_then(KeyState::held);
        let (remaining_ms, expires) = left(key.and_then(KeyState::remaining));
        Self {
            address: answer.address.to_string(),
            state: match key {
                Some(KeyState::Free) => "free",
                Some(KeyState::Held(held)) if held.is_ours() => "held",
                Some(KeyState::Held(_)) => "foreign",
                Some(KeyState::NotAString(_)) => "not-a-string",
                None => "unknown",
            },
            holder: held.and_then(HeldKey::client_name),
            token: held.map(HeldKey::masked),
            redlock_token: held.map(HeldKey::is_ours),
            is_holder: held.is_some_and(|held| holding.is_by(held)),
            remaining_ms,
            expires,
            fence: found.and_then(|found| found.fence.clone()),
            error: answer.said.as_ref().err().map(ToString::to_string),
        }
    }
}

/// In milliseconds, and whether it ends at all.
fn left(remaining: Option<Remaining>) -> (Option<u64>, Option<bool>) {
    match remaining {
        Some(Remaining::For(left)) => (u64::try_from(left.as_millis()).ok(), Some(true)),
        Some(Remaining::Forever) => (None, Some(false)),
        Some(Remaining::Untold) | None => (None, None),
    }
}
