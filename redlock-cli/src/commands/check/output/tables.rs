//! The tables of `redlock check`, with one row per node. Each is meant for 80 columns.

use std::time::Duration;

use super::{Node, label};
use crate::inspect::assess::Severity;
use crate::layout::Layout;
use crate::table::Table;
use crate::text::{escape, span};

/// Shows each node's verdict, and the settings that most often decide it.
pub(super) fn overview(nodes: &[Node<'_>], is_verbose: bool, layout: Layout) -> String {
    let mut table = Table::default();
    table.row(["verdict", "node", "server", "AOF fsync", "eviction"]);

    for node in nodes {
        // A row must not announce a note that is not shown.
        let is_explained = is_verbose || node.verdicts.iter().any(|verdict| verdict.is_actionable);
        let severity = if is_explained {
            node.severity
        } else {
            Severity::Ok
        };

        let server = node.product.zip(node.version.as_ref());
        let fsync = match node.appendonly {
            Some(true) => Some(node.appendfsync.unwrap_or("unknown")),
            Some(false) => Some("off"),
            None => None,
        };
        table.row([
            label(severity, layout),
            escape(node.name(layout)),
            cell(server.map(|(product, version)| format!("{product} {version}"))),
            cell(fsync),
            cell(node.maxmemory_policy),
        ]);
    }
    table.render()
}

pub(super) fn servers(nodes: &[Node<'_>], layout: Layout) -> String {
    let mut table = Table::default();
    table.row(["node", "role", "uptime", "extend, release", "clients"]);

    for node in nodes {
        let role = match node.mode {
            Some("cluster" | "sentinel") => node.mode,
            Some(_) | None => node.role,
        };
        let forms = node.extend_by.zip(node.release_by);
        let clients = node.connected_clients.zip(node.maxclients);
        table.row([
            escape(node.name(layout)),
            cell(role),
            cell(node.uptime_seconds.map(uptime)),
            cell(forms.map(|(extend, release)| format!("{extend}, {release}"))),
            cell(clients.map(|(used, limit)| format!("{used}/{limit}"))),
        ]);
    }
    table.render()
}

pub(super) fn timing(nodes: &[Node<'_>], layout: Layout) -> String {
    let mut table = Table::default();
    table.row(["node", "latency min/median", "clock"]);

    for node in nodes {
        let trips = node.latency_min_ms.zip(node.latency_median_ms);
        let clock = node.clock_offset_ms.zip(node.clock_error_ms);
        table.row([
            escape(node.name(layout)),
            cell(trips.map(|(min, median)| format!("{min:.2}/{median:.2}ms"))),
            cell(clock.map(|(offset, error)| format!("{offset:+.2}±{error:.2}ms"))),
        ]);
    }
    table.render()
}

fn uptime(secs: i64) -> String {
    match u64::try_from(secs) {
        Ok(secs) => span(Duration::from_secs(secs)).replace(".0s", "s"),
        // The uptime can be negative if the server's clock was set back.
        Err(_) => format!("{secs}s"),
    }
}

/// Escapes a value, or marks it as unknown.
fn cell(value: Option<impl AsRef<[u8]>>) -> String {
    value.map_or_else(|| "-".to_owned(), escape)
}
