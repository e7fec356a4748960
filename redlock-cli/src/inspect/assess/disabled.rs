//! Verdicts on commands that the server lacks, usually because `rename-command` disables them.

use redlock_core::internals::handshake::{DeleteForm, ExtendForm};

use super::Advice;
use super::permissions::{can_delete, can_extend};
use super::verdict::{Topic, Verdict};
use crate::inspect::probe::permissions::{
    DIAGNOSTICS, FENCES, MULTI_KEY, delete_permissions, extend_permissions,
};
use crate::inspect::probe::{NodeReport, succeeded};

/// Something that a client does, and the commands that it needs.
struct Need {
    name: &'static str,
    permissions: &'static [&'static str],
}

impl Need {
    const fn new(name: &'static str, permissions: &'static [&'static str]) -> Self {
        Self { name, permissions }
    }
}

/// The needs that disabled commands affect.
struct Affected {
    names: Vec<&'static str>,
    /// The permissions of those commands.
    disabled: Vec<&'static str>,
}

/// Reports disabled commands that prevent basic locks.
pub(super) fn required(report: &NodeReport) -> Option<Verdict> {
    let mut failed: Vec<Need> = Vec::new();
    if succeeded(&report.trial.set) {
        if can_extend(report).is_none() {
            failed.push(Need::new(
                "extended",
                extend_permissions(ExtendForm::Script),
            ));
        }
        if can_delete(report).is_none() {
            failed.push(Need::new(
                "released",
                delete_permissions(DeleteForm::Script),
            ));
        }
    } else {
        failed.push(Need::new("acquired", &["+set"]));
    }

    let Affected { names, disabled } = affected(report, &failed)?;
    Some(Verdict::problem(
        Topic::Permissions,
        format!(
            "Locks cannot be {}, because {}.",
            names.join(" or "),
            cause(&disabled)
        ),
        remedy("Enable", &disabled).alternative(
            "Or use Valkey 9.0 or later, where basic locks need only SET and DELIFEQ.",
        ),
    ))
}

/// Reports disabled commands that basic locks can do without.
pub(super) fn optional(report: &NodeReport) -> Option<Verdict> {
    const INFO: &[&str] = &["+info"];

    let mut features = vec![
        Need::new("multi-key locks", &MULTI_KEY),
        Need::new("fencing tokens", &FENCES),
        Need::new("detection of restarts and duplicate nodes", INFO),
        Need::new("complete diagnostics", &DIAGNOSTICS),
    ];
    let delete = report.server.delete_form();
    if delete != DeleteForm::Script {
        features.push(Need::new(
            "releasing without a script",
            delete_permissions(delete),
        ));
    }
    if report.server.extend_form() != ExtendForm::Script {
        features.push(Need::new(
            "extending while the server is out of memory",
            extend_permissions(ExtendForm::Script),
        ));
    }

    let Affected { names, disabled } = affected(report, &features)?;
    let verdict = if report.permissions.disabled_among(INFO).is_empty() {
        Verdict::note
    } else {
        Verdict::warning
    };
    Some(verdict(
        Topic::Permissions,
        format!(
            "Basic locks work, but {}. This affects {}.",
            cause(&disabled),
            names.join(", ")
        ),
        remedy("If that matters, enable", &disabled),
    ))
}

/// Returns `None` if the server has the commands for all `needs`.
fn affected(report: &NodeReport, needs: &[Need]) -> Option<Affected> {
    let mut names = Vec::new();
    let mut disabled = Vec::new();
    for need in needs {
        let own = report.permissions.disabled_among(need.permissions);
        if !own.is_empty() {
            names.push(need.name);
            disabled.extend(own);
        }
    }
    if names.is_empty() {
        return None;
    }

    disabled.sort_unstable();
    disabled.dedup();
    Some(Affected { names, disabled })
}

pub(super) fn cause(disabled: &[&str]) -> String {
    let verb = if disabled.len() == 1 { "is" } else { "are" };
    format!(
        "{} {verb} disabled or not supported on this server",
        commands(disabled)
    )
}

/// Lists the steps that enable commands. Their names complete the sentence that `opening` begins.
///
/// A server cannot load an AOF that uses a former command name, and a plain restart erases a server
/// that saves nothing.
pub(super) fn remedy(opening: &str, disabled: &[&str]) -> Advice {
    let names = commands(disabled);
    let remove = format!("Remove any `rename-command` setting for {names} from the configuration.");

    Advice::new(format!("{opening} {names}, which needs a restart:"))
        .step(
            "If the command has been given a new name, first see `redlock check --help`, or the \
             server may not start again.",
            &[],
        )
        .step(remove, &[])
        .step(
            "Stop the server like this to keep its data, and start it again:",
            &["SHUTDOWN SAVE"],
        )
}

/// Turns rules such as `+config|get` into the names that `rename-command` takes.
fn commands(permissions: &[&str]) -> String {
    let names = permissions
        .iter()
        .filter_map(|rule| rule.strip_prefix('+')?.split('|').next());
    names
        .map(str::to_ascii_uppercase)
        .collect::<Vec<_>>()
        .join(", ")
}
