//! Pub/Sub commands.

use super::Call;
use crate::server::dialect::Dialect;
use crate::server::imitation::MESSAGE_DELAY;
use crate::server::reply::Reply;
use crate::server::session::Session;
use crate::server::{Imitation, Message, Mode, Notifications};

/// Replies with one push for each channel.
pub(in super::super) fn subscribe(call: &mut Call<'_>) -> Reply {
    let mut pushes = Vec::new();
    for channel in call.args_from(1) {
        call.session.channels.insert(channel.clone());
        pushes.push(vec![
            Reply::bulk("subscribe"),
            Reply::Bulk(channel.clone()),
            Reply::count(call.session.channels.len()),
        ]);
    }

    Reply::Pushes(pushes)
}

pub(in super::super) fn publish(call: &mut Call<'_>) -> Reply {
    let channel = call.arg(1);
    let text = call.arg(2);
    if let Mode::Cluster(member) = &mut call.core.mode {
        member.published.push(Message {
            channel: channel.to_vec(),
            text: text.to_vec(),
        });
    }

    let is_dragonfly = call.core.imitation == Some(Imitation::Dragonfly);
    if is_dragonfly {
        let due = call.now.saturating_add(MESSAGE_DELAY);
        call.core.messages_due.get_or_insert(due);
    }

    // Servers after Redis 7.0 send a client its own message after the reply.
    let own = (call.core.dialect != Dialect::Redis7).then_some(call.session.id);
    let is_deferred = |session| is_dragonfly || Some(session) == own;
    let peers = call.peers.values_mut().map(|peer| &mut **peer);
    let sessions = peers.chain([&mut *call.session]);
    let subscribers = deliver(
        sessions,
        is_deferred,
        call.core.notifications,
        channel,
        text,
    );
    Reply::Integer(subscribers)
}

/// Sends a message to the subscribers among `sessions`, and returns their number. A session
/// whose ID `is_deferred` gets it after its next reply.
pub(in super::super) fn deliver<'a>(
    sessions: impl Iterator<Item = &'a mut Session>,
    is_deferred: impl Fn(u64) -> bool,
    mode: Notifications,
    channel: &[u8],
    text: &[u8],
) -> i64 {
    let mut subscribers = 0;
    for session in sessions.filter(|session| session.is_subscribed(channel)) {
        subscribers += 1;
        let push = Reply::Pushes(vec![vec![
            Reply::bulk("message"),
            Reply::bulk(channel),
            Reply::bulk(text),
        ]]);

        if matches!(mode, Notifications::Duplicate | Notifications::Delay) {
            session.withheld.push(push.clone());
        }
        if matches!(mode, Notifications::Lose | Notifications::Delay) {
            continue;
        }

        if is_deferred(session.id) {
            session.deferred_messages.push(push);
        } else {
            session.send(&push);
        }
    }

    subscribers
}

pub(in super::super) fn numsub(call: &mut Call<'_>) -> Reply {
    let mut counts = Vec::new();
    for channel in call.args_from(2) {
        let peers = call.peers.values();
        let others = peers.filter(|peer| peer.is_subscribed(channel)).count();
        let own = usize::from(call.session.channels.contains(channel));
        counts.extend([Reply::Bulk(channel.clone()), Reply::count(others + own)]);
    }

    Reply::Array(counts)
}
