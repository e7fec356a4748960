//! Which server versions need more than `appendfsync always`, and what a check says about them.

use redlock_core::internals::handshake::{Product, Version};
use redlock_sim::{Dialect, Server};

use super::failover::{group, member};
use super::{Host, all, node, verdict};
use crate::inspect::assess::{Severity, Topic};
use crate::inspect::probe::{Fsync, Member, NodeReport, Settings};

fn with_aof(dialect: Dialect) -> Host {
    let server = Server::new(dialect, 7)
        .with_config("appendonly", "yes")
        .with_config("appendfsync", "always");
    Host::new(server)
}

/// Returns the report on a server with an AOF that has not answered for its default user.
fn report_on(product: Product, [major, minor, patch]: [u32; 3]) -> NodeReport {
    let mut report = with_aof(Dialect::Redis7).check();
    report.server.uptime_secs = Some(3_600);
    report.server.product = Some(product);
    report.server.version = Some(Version {
        major,
        minor,
        patch,
    });
    report
}

fn make_durable(settings: &mut Settings) {
    settings.appendonly = Some(true);
    settings.appendfsync = Some(Fsync::Always);
    settings.default_user_may_write = Some(true);
}

#[test]
fn the_default_user_is_asked_about_only_with_an_aof_on_a_version_that_may_be_affected() {
    for (mut host, is_asked) in [
        (with_aof(Dialect::Redis7), true),
        (with_aof(Dialect::Valkey81), true),
        (with_aof(Dialect::Redis84), false),
        (with_aof(Dialect::Valkey9), false),
        (node(Dialect::Redis7), false),
    ] {
        let report = host.check();

        let has_asked = host.server.log().iter().any(|it| it.is("acl dryrun"));
        assert_eq!(has_asked, is_asked, "{:?}", report.server);
    }
}

#[test]
fn only_versions_that_are_known_to_ignore_the_default_user_need_no_answer() {
    for (product, version, needs_answer) in [
        (Product::Redis, [6, 2, 20], false),
        (Product::Redis, [7, 0, 0], true),
        (Product::Redis, [8, 2, 9], true),
        (Product::Redis, [8, 4, 3], true),
        (Product::Redis, [8, 4, 4], false),
        (Product::Redis, [8, 6, 0], false),
        (Product::Valkey, [8, 0, 10], true),
        (Product::Valkey, [8, 1, 9], true),
        (Product::Valkey, [8, 1, 10], false),
        (Product::Valkey, [9, 0, 5], true),
        (Product::Valkey, [9, 0, 6], false),
        (Product::Valkey, [9, 1, 1], true),
        (Product::Valkey, [9, 1, 2], false),
        (Product::Other, [10, 0, 0], true),
    ] {
        let verdict = verdict(&report_on(product, version), Topic::Persistence).unwrap();

        let (severity, words) = if needs_answer {
            (Severity::Note, "The default user's permissions")
        } else {
            (Severity::Ok, "Locks survive a restart")
        };
        assert_eq!(verdict.severity, severity, "{product:?} {version:?}");
        assert!(verdict.finding.starts_with(words), "{verdict:?}");
    }
}

#[test]
fn valkey_9_without_the_fixes_gets_a_note_that_recommends_an_upgrade() {
    for (product, version, is_advised) in [
        (Product::Valkey, [8, 1, 9], false),
        (Product::Valkey, [9, 0, 0], true),
        (Product::Valkey, [9, 0, 5], true),
        (Product::Valkey, [9, 0, 6], false),
        (Product::Valkey, [9, 1, 1], true),
        (Product::Valkey, [9, 1, 2], false),
        (Product::Redis, [9, 0, 0], false),
    ] {
        let mut verdicts = all(&report_on(product, version));
        verdicts.retain(|it| it.topic == Topic::Version && it.is_actionable);

        assert_eq!(verdicts.len(), usize::from(is_advised), "{version:?}");
        for verdict in verdicts {
            assert_eq!(verdict.severity, Severity::Note);
            assert!(verdict.advice.unwrap().text.contains("9.1.2"));
        }
    }
}

#[test]
fn a_replica_is_judged_by_its_own_version_and_settings() {
    type Change = fn(&mut Member);
    let table: [(Change, Severity, &str); 5] = [
        (
            |it| it.settings.default_user_may_write = Some(false),
            Severity::Warning,
            "Even a clean restart",
        ),
        (
            |it| it.settings.default_user_may_write = None,
            Severity::Note,
            "could not be checked",
        ),
        (
            |it| it.settings.is_aof_rewriting = Some(true),
            Severity::Note,
            "rewrite is in progress",
        ),
        (
            |it| {
                it.server = report_on(Product::Redis, [8, 6, 2]).server;
                it.settings.io_threads = Some(2);
            },
            Severity::Warning,
            "io-threads",
        ),
        (
            |it| it.server = report_on(Product::Valkey, [9, 0, 3]).server,
            Severity::Note,
            "Valkey 9.0.3",
        ),
    ];

    for (change, severity, words) in table {
        let mut report = group(0);
        make_durable(&mut report.primaries[0].1.settings);
        for index in 0..report.members.len() {
            make_durable(&mut member(&mut report, index).settings);
        }
        change(member(&mut report, 2));

        let mut verdicts = all(&report);
        verdicts.retain(|it| it.finding.contains("once promoted"));

        assert_eq!(verdicts.len(), 1, "{verdicts:?}");
        assert_eq!(verdicts[0].severity, severity, "{verdicts:?}");
        assert!(verdicts[0].finding.contains(words), "{verdicts:?}");
    }
}

#[test]
fn the_steps_do_not_mention_a_preload_file_that_is_unset() {
    let mut report = report_on(Product::Redis, [8, 10, 0]);
    report.settings.has_preload_file = Some(false);
    report.settings.appendonly = Some(false);

    let text = format!("{:?}", verdict(&report, Topic::Persistence));

    assert!(text.contains("CONFIG SET appendonly yes"), "{text}");
    assert!(!text.contains("preload-file"), "{text}");
}

#[test]
fn durability_is_claimed_only_if_every_deciding_setting_is_known_to_be_safe() {
    type Change = fn(&mut Settings);
    let table: [(Change, Severity, &str); 5] = [
        (|_| {}, Severity::Ok, "Locks survive"),
        (
            |it| it.has_preload_file = Some(true),
            Severity::Warning,
            "Remove `preload-file`",
        ),
        (
            |it| it.has_preload_file = None,
            Severity::Note,
            "no `preload-file`",
        ),
        (
            |it| it.fsync_pauses = None,
            Severity::Note,
            "`no-appendfsync-on-rewrite no`",
        ),
        (|it| it.io_threads = None, Severity::Note, "`io-threads 1`"),
    ];

    for (change, severity, words) in table {
        let mut report = report_on(Product::Redis, [8, 10, 0]);
        report.settings.has_preload_file = Some(false);
        change(&mut report.settings);

        let verdict = verdict(&report, Topic::Persistence).unwrap();

        assert_eq!(verdict.severity, severity, "{verdict:?}");
        assert!(format!("{verdict:?}").contains(words), "{verdict:?}");
    }
}
