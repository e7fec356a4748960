//! A Sentinel: its view of one service, and the `SENTINEL` commands.

use super::command::unknown_command;
use super::exec::Call;
use super::reply::Reply;
use super::{Mode, Server};
use crate::topology::{PORT, SERVICE, host};
use redlock_core::Instant;

/// What a Sentinel reports.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct View {
    pub(crate) epoch: u32,
    pub(crate) primary: usize,
    /// Whether this Sentinel leads a failover.
    pub(crate) is_failing_over: bool,
}

/// For how many milliseconds a Sentinel reports to wait before it replaces a silent primary.
const DOWN_AFTER_MS: u32 = 5_000;

/// `SENTINEL MASTER`.
pub(super) fn master(call: &mut Call<'_>) -> Reply {
    let Mode::Sentinel(view) = call.core.mode else {
        return unknown_command(call.core.dialect, call.args);
    };
    if call.arg(2) != SERVICE.as_bytes() {
        return Reply::error("ERR No such master with that name");
    }

    let flags = if view.is_failing_over {
        "master,failover_in_progress"
    } else {
        "master"
    };
    let known_for = call
        .now
        .saturating_duration_since(call.core.primary_known_since);
    let fields = [
        ("name", SERVICE.into()),
        ("ip", host(view.primary)),
        ("port", PORT.to_string()),
        ("flags", flags.into()),
        ("config-epoch", view.epoch.to_string()),
        ("down-after-milliseconds", DOWN_AFTER_MS.to_string()),
        ("role-reported-time", known_for.as_millis().to_string()),
    ];

    let pairs = fields.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value)));
    Reply::Map(pairs.into())
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME`.
pub(super) fn address(call: &mut Call<'_>) -> Reply {
    let Mode::Sentinel(view) = call.core.mode else {
        return unknown_command(call.core.dialect, call.args);
    };
    if call.arg(2) != SERVICE.as_bytes() {
        return Reply::Null;
    }

    Reply::Array(vec![
        Reply::bulk(host(view.primary)),
        Reply::bulk(PORT.to_string()),
    ])
}

impl Server {
    /// Makes the server a Sentinel, and replaces its view.
    pub(crate) fn set_view(&mut self, view: View, now: Instant) {
        if self
            .view()
            .is_none_or(|old| (old.epoch, old.primary) != (view.epoch, view.primary))
        {
            self.core.primary_known_since = now;
        }
        self.core.mode = Mode::Sentinel(view);
    }

    pub(crate) const fn view(&self) -> Option<View> {
        if let Mode::Sentinel(view) = self.core.mode {
            Some(view)
        } else {
            None
        }
    }
}
