//! Command execution, with admission checks in the same order as on real servers.

pub(super) mod admin;
pub(super) mod channels;
pub(super) mod connection;
pub(super) mod sorted;
pub(super) mod strings;

use std::collections::BTreeMap;

use super::Core;
use super::cluster::CROSSSLOT;
use super::command::{Busy, Command, lookup};
use super::condition::Condition;
use super::dialect::Dialect;
use super::reply::Reply;
use super::session::Session;
use redlock_core::Instant;

/// A command and the state that it can access. The clock does not advance while it runs.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) core: &'a mut Core,
    pub(super) session: &'a mut Session,
    /// All other sessions.
    pub(super) peers: &'a mut BTreeMap<u64, Box<Session>>,
    pub(super) args: &'a [Vec<u8>],
    pub(super) now: Instant,
    pub(super) now_ms: i64,
    pub(super) now_us: i64,
    /// The keys to track in place of the command's own. Redis 7.0 tracks all keys of a script for
    /// each read inside it.
    pub(super) keys_read: Option<&'a [Vec<u8>]>,
}

impl<'a> Call<'a> {
    /// Returns the argument at `index`, or an empty one if it is missing. Index 0 is the command.
    pub(super) fn arg(&self, index: usize) -> &'a [u8] {
        self.args.get(index).map_or_default(Vec::as_slice)
    }

    pub(super) fn args_from(&self, index: usize) -> &'a [Vec<u8>] {
        self.args.get(index..).unwrap_or_default()
    }

    /// Checks and runs the command.
    pub(super) fn run(&mut self) -> Reply {
        match self.admit() {
            Ok(command) => self.run_admitted(command),
            Err(refusal) => refusal,
        }
    }

    /// Runs a command that was admitted, here or by a script.
    pub(super) fn run_admitted(&mut self, command: &'static Command) -> Reply {
        let reply = (command.run)(self);

        if command.reads && self.session.tracks_reads() {
            for key in self.keys_read.unwrap_or_else(|| command.keys_of(self.args)) {
                self.core.store.note_read(key);
            }
        }

        reply
    }

    fn admit(&self) -> Result<&'static Command, Reply> {
        let found = lookup(self.core.dialect, self.args);
        let is_exempt = found.as_ref().is_ok_and(|command| command.no_auth);
        let needs_auth = self.session.user.is_none() && !is_exempt;
        let no_auth_reply = || Reply::error("NOAUTH Authentication required.");

        // Valkey 9 checks authentication before the name and the arity, and other servers after.
        if self.core.dialect == Dialect::Valkey9 && needs_auth {
            return Err(no_auth_reply());
        }

        let command = found?;
        if !command.arity_fits(self.args.len()) {
            return Err(Reply::wrong_arity(command.name));
        }

        if needs_auth {
            return Err(no_auth_reply());
        }
        if let Some(denial) = self.denial(command) {
            let text = denial.text(self.core.dialect);
            return Err(Reply::error(format!("NOPERM {text}")));
        }

        if let Some(text) = self.redirect(command.keys_of(self.args)) {
            return Err(Reply::error(text));
        }
        if let Some(condition) = self.core.condition()
            && let Some(text) = self.condition_error(command, condition)
        {
            return Err(Reply::error(text));
        }

        Ok(command)
    }

    /// Returns the ACL permission that the session's user lacks, if any.
    pub(super) fn denial(&self, command: &Command) -> Option<Denial> {
        let name = self.session.user.as_ref()?;
        let user = self.core.users.get(name)?;
        if !user.may_run(command.name) {
            return Some(Denial::Command {
                user: name.clone(),
                command: command.name,
            });
        }

        let access = command.access_of(self.args);
        let keys = command.keys_of(self.args);
        if !keys.iter().all(|key| user.may_use_key(key, access)) {
            return Some(Denial::Key);
        }

        let channels = match command.name {
            "subscribe" => self.args_from(1),
            "publish" => self.args.get(1..2).unwrap_or_default(),
            _ => &[],
        };
        if !channels.iter().all(|channel| user.may_use_channel(channel)) {
            return Some(Denial::Channel);
        }

        None
    }

    /// Returns the error with which a server in this condition rejects the command, if it does.
    fn condition_error(&self, command: &Command, condition: &Condition) -> Option<String> {
        let dialect = self.core.dialect;
        let is_rejected = match condition {
            Condition::Cluster { moved } => {
                return redirection(command.keys_of(self.args), moved.as_deref());
            }
            Condition::Oom => command.deny_oom,
            Condition::Misconf => command.writes || command.name == "ping",
            Condition::Noreplicas | Condition::Readonly => command.writes,
            Condition::Masterdown if command.writes => {
                return Some(Condition::Readonly.text(dialect));
            }
            Condition::Masterdown => !command.while_stale,
            Condition::Loading => !command.while_loading,
            Condition::Busy => match command.while_busy {
                Busy::Refused => true,
                Busy::Runs => false,
                Busy::RunsOnValkey9 => dialect != Dialect::Valkey9,
            },
            // These reject the connection instead.
            Condition::MaxClients | Condition::ProtectedMode => false,
        };

        is_rejected.then(|| condition.text(dialect))
    }
}

/// Returns the error with which a cluster member without slots rejects a command on `keys`.
fn redirection(keys: &[Vec<u8>], moved: Option<&str>) -> Option<String> {
    let mut slots = keys.iter().map(|key| redis_protocol::redis_keyslot(key));
    let first = slots.next()?;
    if slots.any(|slot| slot != first) {
        return Some(CROSSSLOT.into());
    }

    Some(match moved {
        Some(address) => format!("MOVED {first} {address}"),
        None => "CLUSTERDOWN Hash slot not served".into(),
    })
}

/// A missing ACL permission.
#[derive(Debug)]
pub(super) enum Denial {
    Command { user: String, command: &'static str },
    Key,
    Channel,
}

impl Denial {
    /// Returns the error text for a direct command.
    fn text(&self, dialect: Dialect) -> String {
        match (self, dialect) {
            (Self::Command { command, .. }, Dialect::Redis7) => {
                format!("this user has no permissions to run the '{command}' command")
            }
            (Self::Key, Dialect::Redis7) => {
                "this user has no permissions to access one of the keys used as arguments".into()
            }
            (Self::Command { user, command }, _) => {
                format!("User {user} has no permissions to run the '{command}' command")
            }
            (Self::Key, _) => "No permissions to access a key".into(),
            (Self::Channel, Dialect::Redis7) => {
                "this user has no permissions to access one of the channels used as arguments"
                    .into()
            }
            (Self::Channel, _) => "No permissions to access a channel".into(),
        }
    }

    /// Returns the error text inside a script, which does not use the code `NOPERM`.
    pub(super) fn text_in_script(&self, dialect: Dialect) -> String {
        match (self, dialect) {
            (Self::Command { .. }, Dialect::Redis7) => {
                "ERR The user executing the script can't run this command or subcommand".into()
            }
            (Self::Key, Dialect::Redis7) => {
                "ERR The user executing the script can't access at least one of the keys \
                                             mentioned in the command arguments"
                    .into()
            }
            (Self::Channel, Dialect::Redis7) => {
                "ERR The user executing the script can't publish to the channel mentioned in the \
                 command"
                    .into()
            }
            (Self::Command { .. } | Self::Key | Self::Channel, _) => {
                format!("ERR ACL failure in script: {}", self.text(dialect))
            }
        }
    }
}
