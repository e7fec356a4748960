//! A server's side of replication: its stream of writes, and `WAIT`. Only database 0 is replicated.

use std::collections::BTreeMap;
use std::time::Duration;

use super::exec::Call;
use super::reply::{Reply, parse_integer};
use super::store::{Change, Entry, Value};
use super::{Core, Dialect, Server, SessionId};
use crate::topology::LostWrite;
use redlock_core::Instant;

/// The effect of one command or script, which a replica applies as a whole.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    pub(crate) offset: u64,
    changes: Vec<Change>,
}

#[derive(Debug, Default)]
pub(super) struct Replication {
    pub(super) is_replica: bool,
    offset: u64,
    unsent: Vec<Write>,
    /// The offset that each connected replica has acknowledged.
    pub(super) acknowledged: Vec<u64>,
    /// Since when each of those replicas has been connected.
    connected_since: Vec<Instant>,
    /// When the process has started.
    started_at: Instant,
    /// How often the process has been promoted.
    promotions: u32,
    /// Whether `INFO` omits the replication IDs.
    hides_history: bool,
    /// The sessions that are blocked in `WAIT`.
    pub(super) waits: BTreeMap<u64, Wait>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    replicas: usize,
    offset: u64,
    until: Option<Instant>,
}

impl Replication {
    /// Forgets the promotions of the previous process.
    pub(super) const fn on_start(&mut self, now: Instant) {
        self.promotions = 0;
        self.started_at = now;
    }

    /// Returns the number of replicas that have acknowledged `offset`.
    fn count(&self, offset: u64) -> usize {
        self.acknowledged
            .iter()
            .filter(|acknowledged| **acknowledged >= offset)
            .count()
    }

    /// Returns whether `wait` is satisfied or has timed out.
    fn is_over(&self, wait: &Wait, now: Instant) -> bool {
        self.count(wait.offset) >= wait.replicas || wait.until.is_some_and(|until| until <= now)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.waits.values().filter_map(|wait| wait.until).min()
    }
}

impl Core {
    /// Returns `master_replid` and `master_replid2`, unless the server hides them.
    pub(super) fn replication_ids(&self) -> Option<[String; 2]> {
        // A count replaces the first digits of the run ID.
        const COUNT_DIGITS: usize = 8;
        let rest = self.run_id.get(COUNT_DIGITS..)?;
        let id = |promotions: u32| format!("{promotions:0COUNT_DIGITS$x}{rest}");

        let promotions = self.replication.promotions;
        let former = match promotions.checked_sub(1) {
            Some(earlier) => id(earlier),
            None => "0".repeat(self.run_id.len()),
        };
        (!self.replication.hides_history).then(|| [id(promotions), former])
    }

    /// Turns the changes since the last call into one write. Returns its offset, if there were any.
    fn seal_write(&mut self) -> Option<u64> {
        let changes = self.store.take_changes()?;

        let replication = &mut self.replication;
        replication.offset += 1;
        replication.unsent.push(Write {
            offset: replication.offset,
            changes,
        });
        Some(replication.offset)
    }

    /// Ends a command. Returns the offset that a `WAIT` of its session covers from now on, if that
    /// changes.
    pub(super) fn finish_command(&mut self) -> Option<u64> {
        if let Some(offset) = self.seal_write() {
            return Some(offset);
        }

        // Redis 7.0 advances it with every command, and later versions only with a write.
        (self.dialect == Dialect::Redis7).then_some(self.replication.offset)
    }
}

/// `WAIT`. If it blocks, it has no reply yet.
pub(super) fn wait(call: &mut Call<'_>) -> Reply {
    if call.core.is_replica() {
        return Reply::error(
            "ERR WAIT cannot be used with replica instances. Please also note that writes to \
             replicas are just local and are not propagated.",
        );
    }

    let Some(replicas) = parse_integer(call.arg(1)) else {
        return Reply::not_an_integer();
    };
    let timeout = match parse_integer(call.arg(2)).map(u64::try_from) {
        Some(Ok(millis)) => Duration::from_millis(millis),
        Some(Err(_)) => return Reply::error("ERR timeout is negative"),
        None => return Reply::error("ERR timeout is not an integer or out of range"),
    };

    let replicas = usize::try_from(replicas).unwrap_or(0);
    let offset = call.session.write_offset;
    let count = call.core.replication.count(offset);
    if count >= replicas {
        return Reply::count(count);
    }

    // A timeout of zero means no limit.
    let until = (!timeout.is_zero()).then(|| call.now.saturating_add(timeout));
    let wait = Wait {
        replicas,
        offset,
        until,
    };
    call.core.replication.waits.insert(call.session.id, wait);

    // This encodes to no bytes. `finish_waits` sends the reply.
    Reply::Pushes(Vec::new())
}

/// `CLIENT LIST`, which shows only the connections of replicas.
pub(super) fn list_replicas(call: &mut Call<'_>) -> Reply {
    let line = |since: &Instant| {
        // A replica reconnects after a restart of its primary.
        let since = call.core.replication.started_at.max(*since);
        let age = call.now.saturating_duration_since(since).as_secs();
        format!("id=1 name= age={age} idle=0 flags=S db=0 cmd=replconf\n")
    };
    let lines: String = call
        .core
        .replication
        .connected_since
        .iter()
        .map(line)
        .collect();
    Reply::Verbatim(lines.into_bytes())
}

impl Server {
    /// Makes `INFO` omit the replication IDs, which show a promotion. Some managed services do that.
    #[doc(hidden)]
    pub const fn hide_history(&mut self) {
        self.core.replication.hides_history = true;
    }

    /// Starts to record writes for replicas.
    pub(crate) fn record_writes(&mut self) {
        self.core.store.record_changes();
    }

    pub(crate) fn take_writes(&mut self) -> Vec<Write> {
        self.core.seal_write();
        std::mem::take(&mut self.core.replication.unsent)
    }

    pub(crate) const fn is_replica(&self) -> bool {
        self.core.replication.is_replica
    }

    pub(crate) const fn become_primary(&mut self) {
        self.core.replication.is_replica = false;
        self.core.replication.promotions += 1;
    }

    /// Replaces all data with that of `primary`, and returns the offset that it has reached.
    pub(crate) fn become_replica(&mut self, primary: &Self) -> u64 {
        self.core.replication.is_replica = true;
        self.core.replication.acknowledged.clear();
        self.core.replication.connected_since.clear();

        // A replica receives no acknowledgements, so a blocked `WAIT` could never be satisfied.
        for id in std::mem::take(&mut self.core.replication.waits).into_keys() {
            if let Some(session) = self.sessions.get_mut(&id) {
                session.send(&Reply::error(
                    "UNBLOCKED force unblock from blocking operation, instance state changed \
                     (master -> replica?)",
                ));
                session.closing = true;
            }
        }

        self.core.store.replace_with(&primary.core.store);
        self.send_invalidations(None);
        primary.core.replication.offset
    }

    pub(crate) fn apply(&mut self, write: &Write) {
        let store = &mut self.core.store;
        for Change { key, entry } in &write.changes {
            if let Some(entry) = entry {
                store.set(0, key, entry.value.clone(), entry.expires_at);
            } else {
                store.remove(0, key);
            }
        }

        // Otherwise these changes would count as the replica's own writes.
        drop(store.take_changes());
        self.send_invalidations(None);
    }

    /// Returns each key of `write`, with each string or sorted-set member that this server lacks or
    /// expires earlier.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the scripts write whole numbers"
    )]
    pub(crate) fn lacks(&self, write: &Write, now: Instant) -> Vec<LostWrite> {
        let mut lacking = Vec::new();
        for Change { key, entry } in &write.changes {
            let Some(entry) = entry else { continue };
            let own = self.core.store.peek(0, key, self.clock.millis(now));
            let lost = |value: &Vec<u8>, until| LostWrite {
                key: key.clone(),
                value: value.clone(),
                until,
            };

            match &entry.value {
                Value::Text(text) => {
                    let is_current = |own: &Entry| {
                        own.value == entry.value && own.expires_at >= entry.expires_at
                    };
                    if !own.is_some_and(is_current) {
                        lacking.push(lost(text, entry.expires_at));
                    }
                }
                Value::Sorted(scores) => {
                    let own_scores = own.and_then(|own| own.value.scores());
                    for (member, score) in scores {
                        let own_score = own_scores.and_then(|scores| scores.get(member));
                        if own_score.is_none_or(|own_score| own_score < score) {
                            lacking.push(lost(member, Some(*score as i64)));
                        }
                    }
                }
                Value::List(_) => {}
            }
        }

        lacking
    }

    /// Returns each string that `write` deletes or overwrites and this server still stores, with
    /// its key.
    pub(crate) fn retains(&self, write: &Write, now: Instant) -> Vec<LostWrite> {
        let mut retained = Vec::new();
        for Change { key, entry } in &write.changes {
            if let Some(own) = self.core.store.peek(0, key, self.clock.millis(now))
                && let Value::Text(text) = &own.value
                && entry.as_ref().is_none_or(|entry| entry.value != own.value)
            {
                retained.push(LostWrite {
                    key: key.clone(),
                    value: text.clone(),
                    until: own.expires_at,
                });
            }
        }

        retained
    }

    /// Sets the offsets that the connected replicas have acknowledged, and since when each has been
    /// connected.
    pub(crate) fn acknowledge(&mut self, offsets: Vec<u64>, since: Vec<Instant>, now: Instant) {
        let replication = &mut self.core.replication;
        replication.acknowledged = offsets;
        replication.connected_since = since;
        self.finish_waits(now);
    }

    /// Replies to each `WAIT` that is satisfied or has timed out, and runs the commands behind it.
    pub(super) fn finish_waits(&mut self, now: Instant) {
        while self.pause.is_none() {
            let replication = &mut self.core.replication;
            let finished = replication
                .waits
                .iter()
                .find(|(_, wait)| replication.is_over(wait, now));
            let Some((&id, &wait)) = finished else {
                return;
            };

            replication.waits.remove(&id);
            if let Some(session) = self.sessions.get_mut(&id) {
                session.send(&Reply::count(replication.count(wait.offset)));
            }

            self.execute(SessionId(id), &[], now);
        }
    }
}
