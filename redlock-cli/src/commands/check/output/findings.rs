//! The findings of `redlock check`, with their advice and the summary.

use std::cmp::Reverse;

use anstyle::Style;

use super::{Node, Summary, label};
use crate::inspect::assess::{Advice, Severity, Topic, Verdict};
use crate::layout::Layout;
use crate::text::escape;

/// As wide as the column of the severities.
const INDENT: &str = "         ";
/// Sets a command off from the text of its step.
const COMMAND_INDENT: &str = "              ";

/// A verdict, and the line that reports it.
struct Finding<'a> {
    verdict: &'a Verdict,
    text: String,
}

/// Returns the sections on the guards that are running.
pub(super) fn guards(summary: &Summary<'_>, layout: Layout) -> Vec<String> {
    let mut findings = on_nodes(&summary.nodes, layout);
    findings.retain(|finding| finding.verdict.is_running_guard);

    let groups = group_by_advice(findings);
    groups.iter().map(|group| section(group, layout)).collect()
}

/// Returns one section per further piece of advice: first on the nodes, and then on the node list.
pub(super) fn sections(summary: &Summary<'_>, is_verbose: bool, layout: Layout) -> Vec<String> {
    let is_shown =
        |verdict: &Verdict| is_verbose || verdict.is_actionable || verdict.topic == Topic::Quorum;

    let mut findings = on_nodes(&summary.nodes, layout);
    findings.retain(|finding| is_shown(finding.verdict));
    findings.sort_by_key(|finding| (Reverse(finding.verdict.severity), finding.verdict.topic));

    // Problems come last, so that the output of a failed check never ends with "ok".
    let mut overall: Vec<&Verdict> = summary.verdicts.iter().filter(|it| is_shown(it)).collect();
    overall.sort_by_key(|verdict| verdict.severity == Severity::Problem);

    let mut shown: Vec<&Verdict> = findings.iter().map(|finding| finding.verdict).collect();
    shown.extend(&overall);

    findings.retain(|finding| !finding.verdict.is_running_guard);
    let mut sections = Vec::new();
    for group in group_by_advice(findings) {
        sections.push(section(&group, layout));
    }
    for verdict in overall {
        let mut text = verdict.finding.clone();
        if verdict.topic == Topic::Quorum {
            text += &totals(&shown);
        }
        sections.push(section(&[Finding { verdict, text }], layout));
    }
    sections
}

/// Returns each distinct verdict once, and names the nodes that have it.
fn on_nodes<'a>(nodes: &[Node<'a>], layout: Layout) -> Vec<Finding<'a>> {
    let mut findings: Vec<Finding<'a>> = Vec::new();
    for verdict in nodes.iter().flat_map(|node| node.verdicts) {
        if findings.iter().any(|finding| finding.verdict == verdict) {
            continue;
        }

        let names: Vec<String> = nodes
            .iter()
            .filter(|node| node.verdicts.contains(verdict))
            .map(|node| node.name(layout))
            .collect();
        let text = if nodes.len() == 1 {
            verdict.finding.clone()
        } else if names.len() == nodes.len() {
            format!("all nodes: {}", verdict.finding)
        } else {
            format!("{}: {}", names.join(", "), verdict.finding)
        };
        findings.push(Finding { verdict, text });
    }
    findings
}

/// Findings can differ in a detail, such as a port, and still have the same advice.
fn group_by_advice(findings: Vec<Finding<'_>>) -> Vec<Vec<Finding<'_>>> {
    let mut groups: Vec<Vec<Finding<'_>>> = Vec::new();
    for finding in findings {
        let has_same_advice = |other: &Finding<'_>| other.verdict.advice == finding.verdict.advice;
        match groups
            .iter_mut()
            .find(|group| group.iter().all(has_same_advice))
        {
            Some(group) => group.push(finding),
            None => groups.push(vec![finding]),
        }
    }
    groups
}

/// Returns the sentence that counts the problems and warnings, other than the summary itself.
fn totals(verdicts: &[&Verdict]) -> String {
    let mut counts = Vec::new();
    for severity in [Severity::Problem, Severity::Warning] {
        let count = verdicts
            .iter()
            .filter(|verdict| verdict.severity == severity && verdict.topic != Topic::Quorum)
            .count();
        match count {
            // A script that runs `grep warning` would match "0 warnings".
            0 => {}
            1 => counts.push(format!("1 {}", severity.name())),
            _ => counts.push(format!("{count} {}s", severity.name())),
        }
    }

    if counts.is_empty() {
        return String::new();
    }
    format!(" Found {}.", counts.join(" and "))
}

/// Renders findings, followed by the advice that they share.
fn section(findings: &[Finding<'_>], layout: Layout) -> String {
    let mut text = String::new();
    for finding in findings {
        let severity = finding.verdict.severity;
        let padding = " ".repeat(INDENT.len().saturating_sub(severity.name().len()));
        text += &layout.paragraph(
            &(label(severity, layout) + &padding),
            &escape(&finding.text),
        );
    }

    if let Some(advice) = findings
        .first()
        .and_then(|first| first.verdict.advice.as_ref())
    {
        text += &what_to_do(advice, layout);
    }
    text
}

fn what_to_do(advice: &Advice, layout: Layout) -> String {
    let mut text = layout.paragraph(INDENT, &format!("What to do: {}", escape(&advice.text)));

    for (number, step) in (1..).zip(&advice.steps) {
        text += &layout.paragraph(&format!("{INDENT}{number}. "), &escape(&step.text));
        for command in &step.commands {
            let command = layout.paint(Style::new().bold(), command);
            text += &format!("{COMMAND_INDENT}{command}\n");
        }
    }

    if let Some(alternative) = advice.alternative {
        text += &layout.paragraph(INDENT, alternative);
    }
    text
}
