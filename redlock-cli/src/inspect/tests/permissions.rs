//! What a check reports for an ACL user with missing permissions.

use redlock_core::Instant;
use redlock_core::internals::handshake::{DeleteForm, ExtendForm};
use redlock_sim::Dialect;

use super::{all, severity, verdict, with_rules};
use crate::inspect::assess::{Severity, Topic};
use crate::inspect::probe::permissions::{
    FENCES, MULTI_KEY, delete_permissions, extend_permissions,
};

const ALL_BUT_CONFIG: [&str; 17] = [
    "+info",
    "+ping",
    "+set",
    "+delex",
    "+delifeq",
    "+eval",
    "+get",
    "+del",
    "+pexpire",
    "+exists",
    "+incr",
    "+persist",
    "+time",
    "+pttl",
    "+getrange",
    "+client|tracking",
    "+client|caching",
];

/// Returns the permissions that basic locks need with these command variants.
fn minimal_permissions(extend: ExtendForm, delete: DeleteForm) -> Vec<&'static str> {
    let mut permissions = vec!["+info", "+ping", "+set"];
    for permission in extend_permissions(extend)
        .iter()
        .chain(delete_permissions(delete))
    {
        if !permissions.contains(permission) {
            permissions.push(*permission);
        }
    }
    permissions
}

fn minimal(dialect: Dialect) -> Vec<&'static str> {
    match dialect {
        Dialect::Redis7 => minimal_permissions(ExtendForm::Script, DeleteForm::Script),
        Dialect::Redis84 => minimal_permissions(ExtendForm::Script, DeleteForm::Delex),
        Dialect::Valkey81 => minimal_permissions(ExtendForm::Ifeq, DeleteForm::Script),
        Dialect::Valkey9 => minimal_permissions(ExtendForm::Ifeq, DeleteForm::Delifeq),
    }
}

#[test]
fn r22_minimal_permissions_pass_and_each_missing_one_is_named() {
    for dialect in Dialect::ALL {
        let minimal = minimal(dialect);
        let report = with_rules(dialect, &minimal).check();

        let worst = all(&report)
            .into_iter()
            .max_by_key(|verdict| verdict.severity);
        assert!(
            worst
                .as_ref()
                .is_none_or(|v| v.severity <= Severity::Warning && v.topic != Topic::Permissions),
            "{worst:?}"
        );
        assert_eq!(
            severity(verdict(&report, Topic::Permissions)),
            Some(Severity::Note),
            "{dialect:?}"
        );

        for missing in &minimal {
            let rules: Vec<&str> = minimal
                .iter()
                .copied()
                .filter(|permission| permission != missing)
                .collect();
            let mut host = with_rules(dialect, &rules);
            let report = host.check();

            let verdicts = all(&report);
            let named = verdicts
                .iter()
                .find(|v| v.topic == Topic::Permissions && v.finding.contains(missing));
            let named = named.or_else(|| {
                verdicts
                    .iter()
                    .find(|v| v.finding.contains("INFO") && *missing == "+info")
            });
            let expected = match *missing {
                "+ping" => Severity::Note,
                _ => Severity::Problem,
            };
            assert_eq!(
                named.map(|v| v.severity),
                Some(expected),
                "{dialect:?} without {missing:?}: {verdicts:?}"
            );

            let left = host.server.keys(Instant::from_secs(106));
            assert_eq!(
                left,
                Vec::<Vec<u8>>::new(),
                "{dialect:?} without {missing:?}"
            );
        }
    }
}

#[test]
fn r22_missing_fencing_and_multi_key_permissions_are_named() {
    for dialect in Dialect::ALL {
        let minimal = minimal(dialect);
        for (what, permissions) in [
            ("fencing tokens", &FENCES[..]),
            ("multi-key locks", &MULTI_KEY),
        ] {
            let finding = |without: Option<&str>| {
                let wanted = minimal
                    .iter()
                    .chain(permissions)
                    .filter(|permission| Some(**permission) != without);
                let rules: Vec<&str> = wanted.copied().collect();
                let verdicts = all(&with_rules(dialect, &rules).check());
                verdicts
                    .into_iter()
                    .find(|v| v.topic == Topic::Permissions && v.finding.contains(what))
                    .map(|verdict| verdict.finding)
            };

            assert_eq!(finding(None), None, "{dialect:?}");
            for missing in permissions
                .iter()
                .filter(|permission| !minimal.contains(permission))
            {
                let text = finding(Some(*missing)).unwrap_or_default();
                assert!(
                    text.contains(missing),
                    "{dialect:?} {what} without {missing:?}: {text}"
                );
            }
        }
    }
}

#[test]
fn missing_queue_permissions_are_named() {
    let mut rules = ALL_BUT_CONFIG.to_vec();
    let verdict = with_rules(Dialect::Valkey9, &rules)
        .verdict(Topic::WakeUps)
        .unwrap();
    assert_eq!(verdict.severity, Severity::Note);
    assert_eq!(
        verdict.advice.map(|it| it.to_string()).as_deref(),
        Some(
            "Grant +subscribe +publish +pubsub|numsub &redlock:* +zadd +zrem +zscore \
             +zrangebyscore +zrevrange."
        )
    );

    rules.extend(["+subscribe", "+publish", "+pubsub|numsub", "&redlock:*"]);
    rules.extend(["+zadd", "+zrem", "+zscore", "+zrangebyscore", "+zrevrange"]);
    for dialect in Dialect::ALL {
        let verdict = with_rules(dialect, &rules).verdict(Topic::WakeUps).unwrap();
        assert_eq!(verdict.severity, Severity::Ok, "{dialect:?}: {verdict:?}");
    }
}

#[test]
fn r22_a_denied_native_command_is_a_note_if_the_script_works() {
    let rules = [
        "+info", "+ping", "+set", "+eval", "+get", "+del", "+pexpire",
    ];
    for (dialect, permission) in [(Dialect::Valkey9, "+delifeq"), (Dialect::Redis84, "+delex")] {
        let report = with_rules(dialect, &rules).check();
        let verdicts = all(&report);
        let note = verdicts
            .iter()
            .find(|v| v.finding.contains(permission))
            .unwrap();

        assert_eq!(
            (note.topic, note.severity),
            (Topic::Permissions, Severity::Note)
        );
        assert_eq!(
            severity(verdict(&report, Topic::Locking)),
            Some(Severity::Ok)
        );
    }
}

#[test]
fn a_denied_key_pattern_is_a_problem() {
    for (pattern, expected) in [
        ("~lock:*", Severity::Problem),
        ("~redlock-check:*", Severity::Ok),
        ("~*", Severity::Ok),
    ] {
        let mut rules = ALL_BUT_CONFIG.to_vec();
        rules.extend(["+config|get", pattern]);

        let verdict = with_rules(Dialect::Redis7, &rules)
            .verdict(Topic::Permissions)
            .unwrap();
        assert_eq!(verdict.severity, expected, "{pattern}: {verdict:?}");
        assert!(
            expected == Severity::Ok
                || verdict.advice.unwrap().to_string().contains("--key-prefix")
        );
    }
}

#[test]
fn info_substitutes_for_denied_config() {
    let rules: Vec<&str> = ALL_BUT_CONFIG.to_vec();
    let mut host = with_rules(Dialect::Valkey9, &rules);
    let report = host.check();

    assert!(report.permissions.denied().contains(&"+config|get"));
    assert_eq!(report.settings.appendonly, Some(false));
    assert_eq!(
        report.settings.maxmemory_policy.as_deref(),
        Some("noeviction")
    );
    assert_eq!(
        severity(verdict(&report, Topic::Eviction)),
        Some(Severity::Ok)
    );

    let mut host = with_rules(Dialect::Valkey9, &["+set", "+delifeq", "+ping"]);
    let report = host.check();
    assert_eq!(
        severity(verdict(&report, Topic::Eviction)),
        Some(Severity::Note)
    );
    assert_eq!(
        severity(verdict(&report, Topic::Persistence)),
        Some(Severity::Note)
    );
}

#[test]
fn a_rule_that_extending_and_releasing_both_need_is_advised_once() {
    for (dialect, denied, rules) in [
        (Dialect::Redis7, "-eval", "+eval"),
        (Dialect::Redis7, "-get -del", "+get, and +del"),
        (Dialect::Redis84, "-eval -delex", "+eval, and +delex"),
        (
            Dialect::Redis84,
            "-eval -del -delex",
            "+eval, and +delex (or +del)",
        ),
    ] {
        let mut acl = vec!["+@all", "~*"];
        acl.extend(denied.split(' '));

        let verdict = with_rules(dialect, &acl).verdict(Topic::Permissions);

        let advice = verdict.unwrap().advice.unwrap().text;
        assert_eq!(advice, format!("Grant {rules} with ACL SETUSER."));
    }
}
