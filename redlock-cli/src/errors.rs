//! Turns the library's structured errors into a summary and one line per failed node.

use redlock_blocking::{BuildError, ConfigError, NodeFault, NodeOutcome, NodeReport};

use crate::exit::{self, Failure};
use crate::text;

/// Returns one line for each node that failed or did not reply. A refusal is a reply, not a failure.
pub(crate) fn node_lines(reports: &[NodeReport]) -> Vec<String> {
    reports.iter().filter(|report| has_failed(report)).map(ToString::to_string).collect()
}

/// Returns whether the node reported a fault or did not reply in time.
pub(crate) fn has_failed(report: &NodeReport) -> bool {
    if report.outcome == NodeOutcome::Unanswered {
        // The other nodes may have decided the attempt before this one had a chance to reply.
        return report.took.is_none_or(|took| took.as_millis() > 0);
    }
    !matches!(
        report.outcome,
        NodeOutcome::Granted | NodeOutcome::Refused | NodeOutcome::Unsent(NodeFault::Unasked)
    )
}

/// Explains why a client for `node_count` nodes could not be created or connected.
pub(crate) fn connect(error: &BuildError, node_count: usize) -> Failure {
    if let BuildError::Config(ConfigError::DefaultTtl(cause)) = error {
        // The library's text names the builder method instead of the flag.
        return format!("--ttl: {cause}").into();
    }
    let BuildError::Connect(error) = error else {
        let is_usage = matches!(error, BuildError::Config(_) | BuildError::TlsUnsupported { .. });
        return Failure::new(if is_usage { exit::USAGE } else { exit::UNAVAILABLE }, error);
    };
    let retried = if error.timed_out {
        format!(" (retried for {})", text::duration(error.elapsed))
    } else {
        String::new()
    };
    match error.nodes.as_slice() {
        [] => Failure::new(exit::UNAVAILABLE, error),
        [node] if node_count == 1 => {
            Failure::new(exit::UNAVAILABLE, format_args!("cannot connect to {node}{retried}"))
        }
        nodes => {
            let (ready, needed) = (error.ready, error.needed);
            let summary =
                format!("no quorum: {ready} of {node_count} nodes available, {needed} required{retried}");
            Failure::new(exit::UNAVAILABLE, summary).with_details(node_lines(nodes))
        }
    }
}
