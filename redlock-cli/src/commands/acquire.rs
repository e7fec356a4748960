//! `redlock acquire`.

use core::time::Duration;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc;

use clap::Args;
use redlock_core::internals::with_prefix;

use crate::exit::{self, Exit, Failure};
use crate::locking::{LockArgs, Plan, Request, own_name, take};
use crate::{clock, durations, out, token};

/// Take a lock, and print a token by which it is extended and released
///
/// For steps of a CI and for scripts that are no single command; where it is one, `redlock run` is safer: it renews the lock, and
/// stops the command before the lock is lost. Here nobody does: the lock ends after --ttl, whatever the script does then.
#[derive(Args, Clone, Debug)]
#[command(after_long_help = "\
Example, where the lock is given back however the script ends, and after 10m if
its machine dies:
  lock=$(redlock acquire --ttl 10m deploy) || exit
  trap 'redlock release \"$lock\"' EXIT
  trap 'exit 1' HUP INT TERM
  ./build
  redlock extend --ttl 10m \"$lock\" || exit    10m more from now, or it is lost
  ./upload

Who knows the token has the lock.

Exit codes:
  0    the lock is held, and the token printed
  64   the command line makes no sense
  69   no quorum of nodes could be reached, or nobody would get the token
  75   busy: another owner held the lock until the wait was over; see --busy-exit")]
pub(crate) struct AcquireArgs {
    #[command(flatten)]
    pub(crate) lock: LockArgs,
    /// How long the lock is held, unless it is extended or released
    #[arg(long, value_name = "D", default_value = "10m", value_parser = durations::parse)]
    pub(crate) ttl: Duration,
}

impl From<AcquireArgs> for Request {
    /// The same lock for a command that somebody else runs.
    fn from(AcquireArgs { lock, ttl }: AcquireArgs) -> Self {
        Self { lock, ttl: Some(ttl), max_hold: None, at_least: Duration::ZERO, fenced: false }
    }
}

/// Takes a lock for somebody else: `redlock acquire`.
pub(crate) fn run(args: AcquireArgs) -> Result<Exit, Failure> {
    let mut args = Request::from(args);
    // This process ends at once: the lock is that of the script which has the token.
    args.lock.client_name.get_or_insert_with(|| own_name(std::os::unix::process::parent_id()));
    let plan = Plan::new(args)?;
    if out::is_discarded() {
        let message = "nobody would get the token, by which the lock is given back; `redlock run --at-least` keeps one for a while";
        return Err(Failure::new(exit::UNAVAILABLE, message));
    }
    let (sender, notes) = mpsc::channel();
    let (guard, _redlock) = take(&plan, &sender, &notes, clock::now())?;
    if guard.remaining() < plan.ttl / 10 * 9 {
        // It was waited for during a part of the ttl, and nobody will renew it.
        guard.extend(plan.ttl).map_err(|error| Failure::new(exit::UNAVAILABLE, error))?;
    }
    let left = guard.remaining();
    let mut token = guard.detach().map_err(|reason| {
        Failure::new(exit::UNAVAILABLE, format_args!("{} is lost: {reason}", plan.resource()))
    })?;
    let named = plan.args.lock.named;
    // Whoever gives it back need not know the prefix.
    if let Some(prefix) = &named.key_prefix {
        token = with_prefix(&token, prefix.as_bytes());
    }
    let is_read = out::print(&format!("{token}\n"));
    if !matches!(is_read, Ok(true)) {
        // Nobody else could.
        token::give_back(named, &token);
        is_read?;
        return Err(Failure::new(exit::UNAVAILABLE, "nobody reads the token: the lock was given back"));
    }
    // A quorum has it, and who was asked first: nobody else will see to the others.
    token::complete(named, &token, left);
    Ok(Exit(0))
}
