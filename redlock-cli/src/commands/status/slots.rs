//! `redlock status --slots`: shows the locks behind a semaphore.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::panic::resume_unwind;
use std::{io, thread};

use serde::Serialize;

use super::{Retry, Status, delay, faults, headline, read_lock};
use crate::exit::Failure;
use crate::inspect::locks::{KeyReport, LockState};
use crate::inspect::{NodeResult, Nodes};
use crate::layout::Layout;
use crate::locking::cannot_start;
use crate::options::slot_name;
use crate::text::quoted_arg;

/// The output of `--json`. The field names are stable and documented in `docs/cli-json.md`.
#[derive(Debug, Serialize)]
pub(super) struct Slots {
    resource: String,
    pub(super) state: &'static str,
    held: usize,
    free: usize,
    slots: Vec<Status>,
    #[serde(skip)]
    headlines: Vec<String>,
}

impl Slots {
    pub(super) fn read(
        nodes: &Nodes,
        resource: &OsStr,
        count: u8,
        retry: Retry,
    ) -> Result<Self, Failure> {
        let read = |slot| {
            let name = slot_name(resource.as_bytes(), slot);
            let found = read_lock(nodes, &nodes.prefixed(&name), retry);

            let name = OsStr::from_bytes(&name);
            let state = LockState::of_reports(&found);
            let status = Status::new(name, &found, &state, nodes.quorum());
            let headline = headline(name, &state, &found) + &delay::caveat(&state, &found);
            (status, headline)
        };

        // Each slot needs its own session, because it may be on another shard. A silent node delays
        // them all once.
        let results: io::Result<_> = thread::scope(|scope| {
            let start = |slot| thread::Builder::new().spawn_scoped(scope, move || read(slot));
            let threads = (0..count).map(start).collect::<io::Result<Vec<_>>>()?;
            Ok(threads
                .into_iter()
                .map(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)))
                .unzip())
        });
        let (slots, headlines): (Vec<Status>, _) = results.map_err(cannot_start)?;

        // One free slot is enough to acquire, and an unknown one may be free.
        let count = |state| slots.iter().filter(|slot| slot.state == state).count();
        let state = ["free", "unknown", "split"]
            .into_iter()
            .find(|state| count(*state) > 0)
            .unwrap_or("held");

        let resource = resource.to_string_lossy().into_owned();
        Ok(Self {
            resource,
            state,
            held: count("held"),
            free: count("free"),
            slots,
            headlines,
        })
    }

    /// Renders the guards, a summary, one line per slot, and the node faults.
    pub(super) fn text(&self, resource: &OsStr) -> String {
        let Self {
            held,
            free,
            slots,
            headlines,
            ..
        } = self;
        let unknown = match slots.iter().filter(|slot| slot.state == "unknown").count() {
            0 => String::new(),
            count => format!(", {count} unknown"),
        };
        let nodes = || slots.iter().flat_map(|slot| &slot.nodes);
        let mut text = delay::guards(nodes());
        text += &format!(
            "{}: {held} of {} slots held, {free} free{unknown}\n\n",
            quoted_arg(resource),
            slots.len()
        );

        let layout = Layout::of_stdout();
        for (slot, headline) in slots.iter().zip(headlines) {
            let waiting = match slot.waiting.as_ref().map_or(0, Vec::len) {
                0 => String::new(),
                count => format!("; {count} waiting"),
            };
            text += &layout.paragraph("", &format!("{headline}{waiting}"));
        }

        text + &faults(nodes())
    }
}

/// Points out a held slot if the lock itself is free, because the user has then probably forgotten
/// `--slots`.
///
/// Clients try slot 0 first. The lookup is skipped if a node has failed, which would delay it.
pub(in crate::commands) fn hint(
    nodes: &Nodes,
    resource: &OsStr,
    found: &[NodeResult<KeyReport>],
) -> String {
    let is_free = matches!(LockState::of_reports(found), LockState::Free { .. });
    if !is_free || found.iter().any(|node| node.result.is_err()) {
        return String::new();
    }

    let name = slot_name(resource.as_bytes(), 0);
    let slot = read_lock(nodes, &nodes.prefixed(&name), Retry::Never);
    if LockState::of_reports(&slot).holder().is_none() {
        return String::new();
    }

    format!(
        ", but its slot {} is held; see `redlock status --slots N`",
        quoted_arg(OsStr::from_bytes(&name))
    )
}
