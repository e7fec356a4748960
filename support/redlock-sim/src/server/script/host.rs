//! The server's side of a running script: executes the commands that the script calls.

use crate::server::command::{Command, counted_keys, lookup};
use crate::server::condition::Condition;
use crate::server::dialect::Dialect;
use crate::server::exec::Call;
use crate::server::reply::Reply;

/// Commands and command groups that a script cannot call.
const NOT_IN_SCRIPTS: [&str; 13] = [
    "asking",
    "auth",
    "client",
    "config",
    "eval",
    "evalsha",
    "hello",
    "quit",
    "reset",
    "role",
    "script",
    "subscribe",
    "wait",
];

pub(super) struct Host<'c, 'a> {
    call: &'c mut Call<'a>,
    pub(super) keys: &'a [Vec<u8>],
    pub(super) arguments: &'a [Vec<u8>],
    /// The caller's database. `SELECT` inside a script does not outlast the script.
    database: usize,
    /// After its first write a script may exceed `maxmemory`, because it cannot be rolled back.
    has_written: bool,
}

impl<'c, 'a> Host<'c, 'a> {
    pub(super) fn new(call: &'c mut Call<'a>) -> Self {
        let keys = counted_keys(call.args).unwrap_or_default();
        // The keys follow `EVAL`, the script and their number.
        let arguments = call.args_from(keys.len().saturating_add(3));

        Self {
            database: call.session.database,
            call,
            keys,
            arguments,
            has_written: false,
        }
    }

    pub(super) const fn dialect(&self) -> Dialect {
        self.call.core.dialect
    }

    /// Implements `redis.pcall`.
    pub(super) fn execute(&mut self, args: &[Vec<u8>]) -> Reply {
        if let Some(failure) = self.call.core.script_failures.take(args) {
            return failure;
        }

        match self.admit(args) {
            Ok(command) => {
                self.has_written |= command.writes;
                self.nested(args).run_admitted(command)
            }
            Err(refusal) => refusal,
        }
    }

    /// Implements `redis.acl_check_cmd`: replies 1 if the user may run the command, otherwise 0.
    pub(super) fn check_permission(&mut self, args: &[Vec<u8>]) -> Reply {
        match lookup(self.dialect(), args) {
            Ok(command) => {
                let is_allowed = self.nested(args).denial(command).is_none();
                Reply::Integer(is_allowed.into())
            }
            Err(_) => Reply::error("ERR Invalid command passed to redis.acl_check_cmd()"),
        }
    }

    fn admit(&mut self, args: &[Vec<u8>]) -> Result<&'static Command, Reply> {
        let dialect = self.dialect();
        let noun = if dialect.is_valkey() {
            "command"
        } else {
            "Redis command"
        };

        let command = lookup(dialect, args)
            .map_err(|_| Reply::error(format!("ERR Unknown {noun} called from script")))?;
        if !command.arity_fits(args.len()) {
            return Err(Reply::error(format!(
                "ERR Wrong number of args calling {noun} from script"
            )));
        }

        let container = command.name.split('|').next().unwrap_or(command.name);
        if NOT_IN_SCRIPTS.contains(&container) {
            let product = dialect.product();
            return Err(Reply::error(format!(
                "ERR This {product} command is not allowed from script"
            )));
        }
        if let Some(denial) = self.nested(args).denial(command) {
            return Err(Reply::error(denial.text_in_script(dialect)));
        }

        // Each call is routed again, so a script cannot access a key that it has deleted from a
        // migrating slot.
        if self.call.redirect(command.keys_of(args)).is_some() {
            return Err(Reply::error(
                "ERR Script attempted to access a non local key in a cluster node",
            ));
        }

        match self.call.core.condition() {
            Some(condition) if rejects(condition, command, self.has_written) => {
                Err(Reply::error(condition.text(dialect)))
            }
            Some(_) | None => Ok(command),
        }
    }

    /// Returns the context for one of the script's commands. The time stays that of `EVAL`.
    fn nested<'n>(&'n mut self, args: &'n [Vec<u8>]) -> Call<'n> {
        Call {
            keys_read: (self.dialect() == Dialect::Redis7).then_some(self.keys),
            core: self.call.core,
            session: self.call.session,
            peers: self.call.peers,
            args,
            now: self.call.now,
            now_ms: self.call.now_ms,
            now_us: self.call.now_us,
        }
    }
}

impl Drop for Host<'_, '_> {
    fn drop(&mut self) {
        self.call.session.database = self.database;
    }
}

/// Returns whether the condition rejects a command inside a script. The others reject `EVAL`
/// itself.
const fn rejects(condition: &Condition, command: &Command, has_written: bool) -> bool {
    match condition {
        Condition::Oom => command.deny_oom && !has_written,
        Condition::Misconf | Condition::Noreplicas | Condition::Readonly => command.writes,
        Condition::Loading
        | Condition::Busy
        | Condition::Masterdown
        | Condition::Cluster { .. }
        | Condition::MaxClients
        | Condition::ProtectedMode => false,
    }
}
