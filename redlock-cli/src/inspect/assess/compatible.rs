//! Applies the [profile](crate::inspect::products) of a Redis-compatible product to its verdicts.

use super::verdict::{Severity, Verdict};
use super::{Advice, Expectations};
use crate::inspect::probe::NodeReport;

/// Adds the product's own findings on one server, and removes the verdicts that they replace.
pub(super) fn add_findings(
    report: &NodeReport,
    expected: &Expectations,
    verdicts: &mut Vec<Verdict>,
) {
    let Some(profile) = report.server.profile() else {
        return;
    };

    let mut own = Vec::new();
    for finding in profile.findings {
        if !(finding.applies)(report, expected) {
            continue;
        }

        verdicts.retain(|verdict| !finding.replaces.contains(&verdict.topic));
        own.push(Verdict {
            topic: finding.topic,
            severity: finding.severity,
            finding: finding.text.to_owned(),
            advice: finding.advice.map(Advice::new),
            is_actionable: finding.severity > Severity::Ok,
            is_running_guard: false,
        });
    }
    verdicts.extend(own);
}

/// Replaces the ACL rules that the product would reject.
pub(super) fn replace_acl_rules(report: &NodeReport, verdicts: &mut [Verdict]) {
    let Some(profile) = report.server.profile() else {
        return;
    };

    for verdict in verdicts {
        for rule in profile.acl_rules {
            verdict.finding = verdict.finding.replace(rule.redis, rule.own);
            if let Some(advice) = &mut verdict.advice {
                advice.text = advice.text.replace(rule.redis, rule.own);
            }
        }
    }
}
