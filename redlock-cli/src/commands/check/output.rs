//! The output of `redlock check`. The text is rendered from the same values as the JSON.

mod findings;
mod tables;

use std::time::Duration;

use anstyle::AnsiColor;
use serde::Serialize;

use crate::guard::RunningGuard;
use crate::inspect::assess::{Assessment, Severity, Verdict};
use crate::inspect::probe::{Handover, NodeReport};
use crate::layout::Layout;

/// The output of `--json`. The field names are stable and documented in `docs/cli-json.md`.
#[derive(Debug, Serialize)]
pub(super) struct Summary<'a> {
    safe: bool,
    usable: usize,
    quorum: usize,
    nodes: Vec<Node<'a>>,
    verdicts: &'a [Verdict],
}

#[derive(Debug, Serialize)]
struct Node<'a> {
    address: String,
    severity: Severity,
    reached: bool,
    fault: Option<String>,
    product: Option<&'static str>,
    version: Option<String>,
    protocol: Option<u8>,
    role: Option<&'a str>,
    mode: Option<&'static str>,
    primaries: Vec<String>,
    replicas: Option<u64>,
    sentinels: Option<u64>,
    run_id: Option<&'a str>,
    uptime_seconds: Option<i64>,
    guard: Option<RunningGuard>,
    extend_by: Option<&'static str>,
    release_by: Option<&'static str>,
    trial: Trial,
    missing_rights: Vec<&'static str>,
    latency_min_ms: Option<f64>,
    latency_median_ms: Option<f64>,
    appendonly: Option<bool>,
    appendfsync: Option<&'static str>,
    stays_away_seconds: Option<u64>,
    maxmemory: Option<u64>,
    maxmemory_policy: Option<&'a str>,
    evicted_keys: Option<u64>,
    connected_clients: Option<u64>,
    maxclients: Option<u64>,
    clock_offset_ms: Option<f64>,
    clock_error_ms: Option<f64>,
    clock_drift_ppm: Option<i64>,
    clock_drift_error_ppm: Option<i64>,
    verdicts: &'a [Verdict],
}

/// Whether each test succeeded, or `None` if it did not run.
#[derive(Debug, Serialize)]
struct Trial {
    set: Option<bool>,
    extend: Option<bool>,
    extend_by_script: Option<bool>,
    release: Option<bool>,
    fenced: Option<bool>,
    handover: Option<bool>,
    atomic_scripts: Option<bool>,
}

impl<'a> Summary<'a> {
    pub(super) fn new(reports: &'a [NodeReport], assessment: &'a Assessment) -> Self {
        let node = |(index, report): (usize, &'a NodeReport)| Node::new(index, report, assessment);
        Self {
            safe: assessment.is_safe(),
            usable: assessment.usable,
            quorum: assessment.quorum,
            nodes: reports.iter().enumerate().map(node).collect(),
            verdicts: &assessment.overall,
        }
    }

    /// Renders the running guards, the tables and the other findings, with an empty line between
    /// any two.
    pub(super) fn text(&self, is_verbose: bool) -> String {
        let layout = Layout::of_stdout();

        let mut sections = findings::guards(self, layout);
        sections.push(tables::overview(&self.nodes, is_verbose, layout));
        if is_verbose {
            sections.push(tables::servers(&self.nodes, layout));
            sections.push(tables::timing(&self.nodes, layout));
        }
        sections.extend(findings::sections(self, is_verbose, layout));
        sections.join("\n")
    }
}

/// Returns the name of a severity in its colour.
fn label(severity: Severity, layout: Layout) -> String {
    let color = match severity {
        Severity::Ok => AnsiColor::Green,
        Severity::Note => AnsiColor::Cyan,
        Severity::Warning => AnsiColor::Yellow,
        Severity::Problem => AnsiColor::Red,
    };
    layout.paint(color.on_default().bold(), severity.name())
}

impl<'a> Node<'a> {
    fn new(index: usize, report: &'a NodeReport, assessment: &'a Assessment) -> Self {
        let NodeReport {
            server,
            settings,
            trial,
            ..
        } = report;
        let clock = assessment.clocks.get(index).copied().flatten();
        let trips = report.round_trips();
        let verdicts = assessment
            .nodes
            .get(index)
            .map(Vec::as_slice)
            .unwrap_or_default();

        Self {
            address: report.address.to_string(),
            severity: verdicts
                .iter()
                .map(|verdict| verdict.severity)
                .max()
                .unwrap_or(Severity::Ok),
            reached: report.is_reached,
            fault: report.fault.as_ref().map(ToString::to_string),
            product: server.product_name(),
            version: server.product_version(),
            protocol: server.protocol,
            role: server.role.as_ref().map(|role| role.name()),
            mode: server.mode.map(|mode| mode.name()),
            primaries: report
                .primaries
                .iter()
                .map(|(primary, _)| primary.to_string())
                .collect(),
            replicas: settings.replicas,
            sentinels: settings.sentinels,
            run_id: server.run_id.as_deref(),
            uptime_seconds: server.uptime_secs,
            guard: assessment.guards.get(index).copied().flatten(),
            extend_by: server.extend.map(|form| form.name()),
            release_by: server.delete.map(|form| form.name()),
            trial: Trial {
                set: trial.set.as_ref().map(Result::is_ok),
                extend: trial.extend.as_ref().map(Result::is_ok),
                extend_by_script: trial.extend_by_script.as_ref().map(Result::is_ok),
                release: trial.delete.as_ref().map(Result::is_ok),
                fenced: trial.fenced.as_ref().map(Result::is_ok),
                handover: match trial.handover {
                    Some(Handover::Completed) => Some(true),
                    Some(Handover::Failed(_)) => Some(false),
                    Some(Handover::Untested(_)) | None => None,
                },
                atomic_scripts: trial.atomic_scripts,
            },
            missing_rights: report.permissions.denied(),
            latency_min_ms: trips.map(|trips| millis(trips.min)),
            latency_median_ms: trips.map(|trips| millis(trips.median)),
            appendonly: settings.appendonly,
            appendfsync: settings.appendfsync.map(|fsync| fsync.name()),
            stays_away_seconds: settings.restart_delay.map(|delay| delay.as_secs()),
            maxmemory: settings.maxmemory,
            maxmemory_policy: settings.maxmemory_policy.as_deref(),
            evicted_keys: settings.evicted_keys,
            connected_clients: settings.connected_clients,
            maxclients: settings.maxclients,
            clock_offset_ms: clock.map(|clock| from_micros(clock.offset_micros)),
            clock_error_ms: clock.map(|clock| from_micros(clock.error_micros)),
            clock_drift_ppm: clock.and_then(|clock| clock.drift_ppm),
            clock_drift_error_ppm: clock.and_then(|clock| clock.drift_error_ppm),
            verdicts,
        }
    }

    /// Returns the address. A terminal gets only the first host of a Sentinel or cluster URL,
    /// because the whole list would fill a line.
    fn name(&self, layout: Layout) -> String {
        if layout.width.is_some()
            && (self.address.contains("+sentinel://") || self.address.contains("+cluster://"))
            && let Some((first, rest)) = self.address.split_once(',')
        {
            let path = rest.trim_start_matches(|it| it != '/' && it != '?');
            return format!("{first},…{path}");
        }
        self.address.clone()
    }
}

/// Rounds to a microsecond.
fn millis(span: Duration) -> f64 {
    (span.as_secs_f64() * 1_000_000.0).round() / 1_000.0
}

fn from_micros(micros: i64) -> f64 {
    let span = millis(Duration::from_micros(micros.unsigned_abs()));
    if micros < 0 { -span } else { span }
}
