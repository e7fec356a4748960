//! Pub/Sub commands.

use alloc::vec;
use alloc::vec::Vec;

use super::Call;
use crate::server::Notifications;
use crate::server::dialect::Dialect;
use crate::server::reply::Reply;
use crate::server::session::Session;

/// The answers are pushes, one for each channel.
pub(in super::super) fn subscribe(call: &mut Call<'_>) -> Reply {
    let mut answers = Vec::new();
    for channel in call.args_from(1) {
        call.session.channels.insert(channel.clone());
        let count = i64::try_from(call.session.channels.len()).unwrap_or(i64::MAX);
        answers.push(vec![Reply::bulk("subscribe"), Reply::Bulk(channel.clone()), Reply::Integer(count)]);
    }
    Reply::Pushes(answers)
}

pub(in super::super) fn publish(call: &mut Call<'_>) -> Reply {
    let (channel, text) = (call.arg(1), call.arg(2));
    let push = Reply::Pushes(vec![vec![Reply::bulk("message"), Reply::bulk(channel), Reply::bulk(text)]]);
    let is_subscribed = |session: &Session| session.channels.contains(channel) && !session.closing;
    let (mode, publisher) = (call.core.notifications, call.session.id);
    let sessions = call.peers.values_mut().map(|peer| &mut **peer).chain([&mut *call.session]);
    let mut subscribers = 0;
    for session in sessions.filter(|session| is_subscribed(session)) {
        subscribers += 1;
        if matches!(mode, Notifications::Duplicate | Notifications::Delay) {
            session.withheld.push(push.clone());
        }
        if matches!(mode, Notifications::Lose | Notifications::Delay) {
            continue;
        }
        // Servers after Redis 7.0 send a client its own message after the reply.
        if session.id == publisher && call.core.dialect != Dialect::Redis7 {
            session.own_messages.push(push.clone());
        } else {
            session.say(&push);
        }
    }
    Reply::Integer(subscribers)
}

pub(in super::super) fn numsub(call: &mut Call<'_>) -> Reply {
    let mut counts = Vec::new();
    for channel in call.args_from(2) {
        let listens = |channels: &alloc::collections::BTreeSet<Vec<u8>>| channels.contains(channel);
        let peers = call.peers.values().filter(|peer| listens(&peer.channels) && !peer.closing).count();
        let count = peers + usize::from(listens(&call.session.channels));
        counts
            .extend([Reply::Bulk(channel.clone()), Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))]);
    }
    Reply::Array(counts)
}
