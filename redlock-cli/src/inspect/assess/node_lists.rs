//! Compares two node lists, for `redlock check --like`.

use std::collections::BTreeSet;

use super::Advice;
use super::verdict::{Topic, Verdict};
use crate::inspect::probe::NodeReport;
use crate::quorum::majority;

/// The server and database that store a node's keys.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Location<'a> {
    run_id: &'a str,
    database: u32,
}

/// Returns `None` if the node's server is unknown or varies between connections.
fn location(report: &NodeReport) -> Option<Location<'_>> {
    if report.other_run_id.is_some() {
        return None;
    }
    Some(Location {
        run_id: report.server.unique_run_id()?,
        database: report.address.database(),
    })
}

/// Returns whether every majority of one list overlaps every majority of the other.
///
/// Disjoint majorities exist exactly if both fit into the union of the lists, which has `together`
/// nodes.
const fn quorums_overlap(one: usize, other: usize, together: usize) -> bool {
    majority(one) + majority(other) > together
}

/// Reports whether clients of the two lists exclude each other.
///
/// Servers are identified by run ID, not by address. Key prefixes are not compared.
pub(crate) fn compare(ours: &[NodeReport], theirs: &[NodeReport]) -> Verdict {
    let unidentified: Vec<&NodeReport> = ours
        .iter()
        .chain(theirs)
        .filter(|report| location(report).is_none())
        .collect();
    if !unidentified.is_empty() {
        return not_comparable(&unidentified);
    }

    let one: BTreeSet<_> = ours.iter().filter_map(location).collect();
    let other: BTreeSet<_> = theirs.iter().filter_map(location).collect();
    let has_overlap = quorums_overlap(ours.len(), theirs.len(), one.union(&other).count());

    // A relayed run ID does not prove that two addresses lead to the same keys.
    let proxy = ours.iter().chain(theirs).find(|node| node.proxy.is_some());
    if has_overlap && let Some(proxy) = proxy {
        return Verdict::warning(
            Topic::Like,
            format!(
                "The quorums of the two lists seem to overlap, but {} may be a proxy, which can \
                 store the locks on another server than the one that it reports.",
                proxy.address
            ),
            "Before you switch lists, stop all lock clients and let their locks expire.",
        );
    }

    if one == other {
        return Verdict::ok(
            Topic::Like,
            "Both lists use the same servers and databases.",
        );
    }

    let differences = differences(ours, theirs);
    if has_overlap {
        return Verdict::note(
            Topic::Like,
            format!(
                "The lists differ: {differences}. Their quorums always overlap, so the clients \
                 still exclude each other."
            ),
            "This is expected while adding or removing a node. Give all clients the same list \
             afterwards.",
        );
    }

    Verdict::problem(
        Topic::Like,
        format!(
            "A lock can have two holders, because the quorums of the two lists need not overlap: \
             {differences}."
        ),
        Advice::new("Give all clients the same servers and databases. To replace a node:")
            .step("Add the new node to every client.", &[])
            .step(
                "Wait for the longest TTL or `run --at-least`, including the TTLs of extensions. With \
                 fencing tokens, add the servers' clock difference.",
                &[],
            )
            .step("Remove the old node from every client.", &[])
            .step("Wait as long again before any further change.", &[]),
    )
}

/// Reports the nodes whose servers are unknown.
fn not_comparable(nodes: &[&NodeReport]) -> Verdict {
    let addresses: Vec<String> = nodes.iter().map(|it| it.address.to_string()).collect();
    let finding = format!(
        "The lists cannot be compared: {} did not report a run ID that identifies one server.",
        addresses.join(", ")
    );

    let advice = if nodes.iter().any(|it| it.is_info_denied()) {
        "Grant +info, make every node of both lists reachable at its own address, and check again."
    } else {
        "Make every node of both lists reachable at its own address, and check again. If a server \
         has no run ID of its own, compare the URLs yourself."
    };
    Verdict::problem(Topic::Like, finding, advice)
}

/// Describes the nodes that are in only one list.
fn differences(ours: &[NodeReport], theirs: &[NodeReport]) -> String {
    let mut parts: Vec<String> = Vec::new();
    for report in ours {
        let own = location(report);
        if theirs.iter().any(|other| location(other) == own) {
            continue;
        }

        let same_server = theirs
            .iter()
            .find(|other| other.server.run_id == report.server.run_id);
        parts.push(match same_server {
            Some(same_server) => format!(
                "for {}, this list has database {}, the other {}",
                report.address,
                report.address.database(),
                same_server.address.database()
            ),
            None => format!("{} is in this list only", report.address),
        });
    }

    for report in theirs {
        let run_id = &report.server.run_id;
        if !ours.iter().any(|other| other.server.run_id == *run_id) {
            parts.push(format!("{} is in the other list only", report.address));
        }
    }
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::assess::Severity;
    use redlock_core::Address;

    /// Takes one letter per server, with an optional database: `a b c/1`.
    fn list(nodes: &str) -> Vec<NodeReport> {
        let report = |name: &str| {
            let mut report = NodeReport::new(Address::parse(&format!("redis://{name}")).unwrap());
            let server = name.split('/').next().unwrap_or_default();
            if server != "silent" {
                report.server.run_id = Some(server.into());
            }
            report
        };
        nodes.split(' ').map(report).collect()
    }

    #[test]
    fn lists_are_compared_by_run_id_and_database() {
        for (one, other, severity, words) in [
            ("a b c", "c a b", Severity::Ok, "the same"),
            (
                "a b c",
                "a b c d",
                Severity::Note,
                "redis://d:6379 is in the other list only",
            ),
            (
                "a b c d",
                "a b d",
                Severity::Note,
                "redis://c:6379 is in this list only",
            ),
            (
                "a b c",
                "a b d",
                Severity::Problem,
                "redis://c:6379 is in this list only; redis://d:6379 is in",
            ),
            (
                "a b c",
                "a/1 b/1 c/1",
                Severity::Problem,
                "this list has database 0, the other 1",
            ),
            (
                "a b c",
                "a",
                Severity::Problem,
                "redis://b:6379 is in this list only",
            ),
            (
                "a b c",
                "a b c d e",
                Severity::Problem,
                "redis://e:6379 is in the other list only",
            ),
            (
                "a b c",
                "d e f",
                Severity::Problem,
                "A lock can have two holders",
            ),
            (
                "a b c",
                "a b silent",
                Severity::Problem,
                "redis://silent:6379 did not report a run ID",
            ),
        ] {
            let verdict = compare(&list(one), &list(other));
            assert_eq!(verdict.severity, severity, "{one} and {other}: {verdict:?}");
            assert!(
                verdict.finding.contains(words),
                "{one} and {other}: {verdict:?}"
            );
        }
    }

    /// Checks every pair of lists drawn from six nodes.
    #[test]
    fn the_overlap_formula_matches_exhaustive_search() {
        let majorities = |list: u32| {
            (0_u32..64).filter(move |votes| {
                votes & !list == 0 && votes.count_ones() > list.count_ones() / 2
            })
        };

        for (one, other) in (1_u32..64).flat_map(|one| (1..64).map(move |other| (one, other))) {
            let overlap =
                majorities(one).all(|votes| majorities(other).all(|others| votes & others != 0));
            let size = |list: u32| usize::try_from(list.count_ones()).unwrap();
            assert_eq!(
                quorums_overlap(size(one), size(other), size(one | other)),
                overlap,
                "{one:b} {other:b}"
            );

            let differ = (one ^ other).count_ones();
            assert!(
                overlap || differ > 1,
                "one node was added or removed: {one:b} {other:b}"
            );

            let replaced = differ == 2 && one.count_ones() == other.count_ones();
            assert!(
                !(overlap && replaced && one.count_ones() % 2 == 1),
                "replaced in one step: {one:b} {other:b}"
            );
        }
    }
}
