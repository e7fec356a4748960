//! Turns the library's structured errors into a summary and one line per failed node.

use redlock_blocking::{
    BuildError, ConfigError, ExpiryCause, LostReason, NodeFault, NodeOutcome, NodeReport,
};
use redlock_core::{ErrorCode, ServerError};

use crate::exit::{self, Failure};
use crate::quorum::is_blocked;
use crate::text;

/// Returns one line for each node that failed or did not reply. A refusal is a reply, not a
/// failure.
pub(crate) fn node_lines(reports: &[NodeReport]) -> Vec<String> {
    // Once errors rule out a quorum, the client stops waiting for the other nodes, which may be
    // healthy.
    let includes_silent = !faults_prevent_quorum(reports);
    let is_listed =
        |report: &&NodeReport| has_fault(report) || (includes_silent && is_silent(report));

    reports
        .iter()
        .filter(is_listed)
        .map(ToString::to_string)
        .collect()
}

/// Returns why a command failed on the node, or was not sent to it.
pub(crate) const fn fault(report: &NodeReport) -> Option<&NodeFault> {
    let (NodeOutcome::Failed(fault) | NodeOutcome::Unsent(fault)) = &report.outcome else {
        return None;
    };
    Some(fault)
}

/// Returns whether the node is known to be faulty, as opposed to slower than the others.
pub(crate) const fn has_fault(report: &NodeReport) -> bool {
    !matches!(
        fault(report),
        None | Some(NodeFault::Connecting | NodeFault::Unasked)
    )
}

/// Returns whether too many nodes are faulty for a quorum, whatever the others would have replied.
pub(crate) fn faults_prevent_quorum(reports: &[NodeReport]) -> bool {
    let faulty = reports.iter().filter(|report| has_fault(report)).count();
    is_blocked(faulty, reports.len())
}

/// Returns whether ACL denials alone rule out a quorum.
pub(crate) fn denials_prevent_quorum(reports: &[NodeReport]) -> bool {
    let denied = reports.iter().filter(|report| is_denied(report)).count();
    is_blocked(denied, reports.len())
}

const fn is_denied(report: &NodeReport) -> bool {
    let Some(NodeFault::Server(error) | NodeFault::MissingRight(error)) = fault(report) else {
        return false;
    };
    is_acl_denial(error)
}

/// Returns whether this is an ACL error, inside or outside a script.
pub(crate) const fn is_acl_denial(error: &ServerError) -> bool {
    matches!(error.code(), ErrorCode::Noperm | ErrorCode::ScriptAcl)
}

const fn is_silent(report: &NodeReport) -> bool {
    matches!(
        report.outcome,
        NodeOutcome::Unanswered | NodeOutcome::Unsent(NodeFault::Connecting)
    )
}

/// Follows each message about a pause. A container that reaches its CPU limit is paused too.
pub(crate) const PAUSE_ADVICE: &str = "(check CPU limits, or increase --ttl)";

/// Explains a loss. The library's text for some causes names its methods instead of the flags.
pub(crate) fn loss(reason: LostReason, cause: Option<&ExpiryCause>) -> String {
    match cause {
        None => reason.to_string(),
        Some(ExpiryCause::MaxHold) => "it reached --max-hold".to_owned(),
        Some(ExpiryCause::Delayed) => {
            format!(
                "it expired because redlock or this machine was paused, or the nodes were slow \
                 {PAUSE_ADVICE}"
            )
        }
        Some(cause) => cause.to_string(),
    }
}

/// Explains why a client for `node_count` nodes could not be created or connected.
pub(crate) fn connect(error: &BuildError, node_count: usize) -> Failure {
    if let BuildError::Config(ConfigError::DefaultTtl(cause)) = error {
        // The library's text names the builder method instead of the flag.
        return format!("--ttl: {cause}").into();
    }
    if let BuildError::Config(_) | BuildError::TlsUnsupported { .. } = error {
        return Failure::new(exit::USAGE, error);
    }
    let BuildError::Connect(error) = error else {
        return Failure::new(exit::UNAVAILABLE, error);
    };

    let retried = if error.timed_out {
        format!(" (retried for {})", text::duration(error.elapsed))
    } else {
        String::new()
    };

    match error.nodes.as_slice() {
        [] => Failure::new(exit::UNAVAILABLE, error),
        [node] if node_count == 1 => Failure::new(
            exit::UNAVAILABLE,
            format_args!("cannot connect to {node}{retried}"),
        ),
        nodes => {
            let summary = format!(
                "no quorum: {} of {node_count} nodes available, {} required{retried}",
                error.ready, error.needed
            );
            Failure::new(exit::UNAVAILABLE, summary).with_details(nodes)
        }
    }
}
