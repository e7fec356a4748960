//! The checker finds each kind of violation, and accepts valid logs.

use super::*;

const fn instant(millis: u64) -> Instant {
    Instant::from_millis(millis)
}

const fn grant(process: u32, number: u32) -> Grant {
    Grant {
        process,
        actor: 0,
        number,
    }
}

fn at(millis: u64, what: What) -> Record {
    Record {
        at: instant(millis),
        what,
    }
}

fn fenced(start: u64, grant: Grant, until: u64, fence: Option<u64>) -> Record {
    let what = What::Enter {
        grant,
        flavour: Flavour::Blocking,
        resources: vec!["door".into()],
        until: instant(until),
        fence,
        is_shared: false,
        style: "release".into(),
    };
    at(start, what)
}

fn enter(start: u64, grant: Grant, until: u64) -> Record {
    fenced(start, grant, until, None)
}

fn leave(end: u64, grant: Grant) -> Record {
    at(end, What::Leave { grant })
}

fn lost(seen: u64, grant: Grant, until: u64, reason: Loss) -> Record {
    at(
        seen,
        What::Lost {
            grant,
            until: instant(until),
            reason,
        },
    )
}

#[test]
fn consecutive_grants_pass() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let report = check(&[
        enter(0, a, 100),
        leave(10, a),
        enter(10, b, 110),
        leave(12, b),
    ]);

    assert!(report.is_clean(), "{report:?}");
    assert_eq!((report.grants, report.ends.left), (2, 2));
    assert!(check(&[]).is_clean());
}

#[test]
fn overlaps_are_found_in_any_log_order() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    for records in [
        [
            enter(0, a, 100),
            leave(50, a),
            enter(40, b, 140),
            leave(45, b),
        ],
        [
            enter(40, b, 140),
            leave(45, b),
            enter(0, a, 100),
            leave(50, a),
        ],
    ] {
        let report = check(&records);
        let [overlap] = &report.overlaps[..] else {
            panic!("{report:?}")
        };
        assert_eq!((overlap.first.grant, overlap.second.grant), (a, b));
        assert!(!report.is_clean());
    }
}

#[test]
fn a_long_grant_overlaps_all_within_it() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let second = grant(2, 2);
    let records = [
        enter(0, a, 100),
        enter(10, b, 99),
        leave(20, b),
        enter(30, second, 99),
        leave(40, second),
        leave(50, a),
    ];

    let seconds: Vec<Grant> = check(&records)
        .overlaps
        .iter()
        .map(|overlap| overlap.second.grant)
        .collect();
    assert_eq!(seconds, [b, second]);
}

#[test]
fn only_common_resources_overlap() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let with = |names: &[&str]| {
        let mut records = [
            enter(0, a, 100),
            leave(50, a),
            enter(40, b, 140),
            leave(45, b),
        ];
        if let What::Enter { resources, .. } = &mut records[2].what {
            *resources = names.iter().map(|name| (*name).to_owned()).collect();
        }
        check(&records).overlaps.len()
    };

    assert_eq!(with(&["side"]), 0);
    assert_eq!(with(&["side", "door"]), 1);
}

#[test]
fn a_killed_holder_counts_until_its_deadline() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let killed = [
        enter(0, a, 100),
        at(
            60,
            What::Until {
                grant: a,
                until: instant(160),
            },
        ),
        at(90, What::Dead { process: 1 }),
    ];
    let with = |start| check(&[&killed[..], &[enter(start, b, 300), leave(start + 1, b)]].concat());

    assert_eq!(with(159).overlaps.len(), 1);
    let report = with(160);
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(report.ends.killed, 1);
}

#[test]
fn a_withdrawn_deadline_does_not_count() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let withdrawn = at(
        20,
        What::Until {
            grant: a,
            until: instant(20),
        },
    );
    let records = [
        enter(0, a, 100),
        withdrawn,
        at(30, What::Dead { process: 1 }),
        enter(40, b, 99),
        leave(41, b),
    ];

    assert!(check(&records).is_clean());
}

#[test]
fn an_expired_lock_counts_until_its_deadline() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let with = |reason| {
        check(&[
            enter(0, a, 100),
            lost(10, a, 100, reason),
            enter(50, b, 99),
            leave(51, b),
        ])
    };

    assert_eq!(with(Loss::Expired).overlaps.len(), 1);
    assert!(
        with(Loss::Closed).is_clean(),
        "its own client was closed, and released it"
    );
    assert_eq!(
        with(Loss::Gone).faults.len(),
        1,
        "nobody deletes another's lock here"
    );
}

#[test]
fn a_missing_lock_needs_data_loss_and_no_healthy_majority() {
    let a = grant(1, 1);
    let node = |millis, node, health| at(millis, What::Node { node, health });
    let with = |unhealthy: &[usize], forgets: bool| {
        let mut records = Vec::from([0, 1, 2, 3, 4].map(|number| node(0, number, Health::Healthy)));
        records.extend(
            unhealthy
                .iter()
                .map(|number| node(9_900, *number, Health::Degraded)),
        );
        if forgets {
            records.push(node(10_010, 4, Health::Quarantined));
        }
        records.extend([
            enter(10_000, a, 12_000),
            lost(11_000, a, 12_000, Loss::Gone),
        ]);

        let report = check(&records);
        assert_eq!(report.ends.gone, 1);
        report.faults.len()
    };

    assert_eq!(with(&[0, 1], true), 0);
    assert_eq!(with(&[0], true), 1, "three healthy nodes had the lock");
    assert_eq!(with(&[0, 1], false), 1, "no node lost data");

    let missing = [
        enter(0, a, 100),
        leave(50, a),
        at(60, What::Missing { grant: a }),
    ];
    assert_eq!(
        check(&missing).faults.len(),
        1,
        "the release found the lock missing"
    );
}

#[test]
fn a_child_counts_while_it_lives() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let alive = |millis| {
        at(
            millis,
            What::Until {
                grant: a,
                until: instant(millis),
            },
        )
    };
    let mut records = [
        enter(0, a, 0),
        alive(10),
        alive(20),
        at(5, What::Dead { process: 1 }),
    ];
    if let What::Enter { flavour, .. } = &mut records[0].what {
        *flavour = Flavour::Command;
    }
    let with =
        |start| check(&[&records[..], &[enter(start, b, 300), leave(start + 1, b)]].concat());

    assert_eq!(
        with(19).overlaps.len(),
        1,
        "whatever happened to its parent"
    );

    let report = with(20);
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(report.ends.killed, 1);
}

#[test]
fn an_empty_interval_overlaps_nothing() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let late = [
        fenced(200, a, 100, Some(1)),
        lost(200, a, 100, Loss::Expired),
    ];

    let report = check(&[&late[..], &[fenced(150, b, 300, Some(2)), leave(250, b)]].concat());
    assert!(report.is_clean(), "{report:?}");
    assert_eq!(report.ends.expired, 1);
}

#[test]
fn every_grant_has_an_end() {
    let a = grant(1, 1);
    assert_eq!(check(&[enter(0, a, 100)]).faults.len(), 1, "it has none");
    assert_eq!(
        check(&[enter(0, a, 100), at(9, What::Dead { process: 2 })])
            .faults
            .len(),
        1,
        "another was killed"
    );
    assert_eq!(
        check(&[leave(0, a)]).faults.len(),
        1,
        "it was never granted"
    );
    assert_eq!(
        check(&[enter(0, a, 100), leave(5, a), leave(6, a)])
            .faults
            .len(),
        1,
        "it has two"
    );
    assert_eq!(
        check(&[enter(0, a, 9), enter(1, a, 9), leave(2, a)])
            .faults
            .len(),
        1,
        "it began twice"
    );
}

#[test]
fn fences_must_increase() {
    let with = |fences: [Option<u64>; 3]| {
        let intervals = fences.into_iter().zip(1..).flat_map(|(fence, number)| {
            let start = u64::from(number) * 10;
            [
                fenced(start, grant(1, number), start + 9, fence),
                leave(start + 5, grant(1, number)),
            ]
        });
        let report = check(&intervals.collect::<Vec<_>>());
        (report.fence_regressions.len(), report.fenced)
    };

    assert_eq!(with([Some(1), Some(2), Some(5)]), (0, 3));
    assert_eq!(with([Some(1), None, Some(1)]), (1, 2), "the same again");
    assert_eq!(
        with([Some(5), Some(4), Some(4)]),
        (2, 3),
        "both are below the first"
    );
    assert_eq!(with([None, None, None]), (0, 0));
}

#[test]
fn fences_of_empty_intervals_must_be_unique() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    let late = [
        fenced(200, a, 100, Some(7)),
        lost(200, a, 100, Loss::Expired),
    ];
    let with = |fence| {
        let report = check(
            &[
                &late[..],
                &[fenced(150, b, 300, Some(fence)), leave(250, b)],
            ]
            .concat(),
        );
        report.fence_regressions.len()
    };

    assert_eq!((with(7), with(8)), (1, 0));
}

#[test]
fn worker_violations_are_reported() {
    let report = check(&[at(
        3,
        What::Broken {
            process: 7,
            text: "is_held() after the deadline".into(),
        },
    )]);

    assert_eq!(
        report.faults,
        [(
            instant(3),
            "process 7: is_held() after the deadline".to_owned()
        )]
    );
}

#[test]
fn only_readers_may_overlap() {
    let a = grant(1, 1);
    let b = grant(2, 1);
    for kinds in [[true, true], [true, false], [false, true]] {
        let mut records = [
            enter(0, a, 100),
            enter(40, b, 140),
            leave(45, b),
            leave(50, a),
        ];
        for (record, kind) in records.iter_mut().zip(kinds) {
            if let What::Enter { is_shared, .. } = &mut record.what {
                *is_shared = kind;
            }
        }

        assert_eq!(check(&records).is_clean(), kinds == [true, true]);
    }
}

#[test]
fn a_job_that_runs_twice_is_found() {
    let run = |millis, job| at(millis, What::Job { job, process: 1 });
    assert!(check(&[run(1, 7), run(2, 8)]).is_clean());

    let report = check(&[run(1, 7), run(2, 8), run(3, 7)]);
    assert!(!report.is_clean());
    assert_eq!(
        (report.jobs, report.repeated_jobs),
        (2, vec![(instant(3), 7)])
    );
}

/// Returns the probes of a period of service, in seconds, and one grant `lag` milliseconds after
/// its start.
fn service(from: u64, to: u64, lag: u64) -> Vec<Record> {
    let probes = (from..=to).map(|second| at(second * 1_000, What::Probed));
    probes
        .chain([at(
            from * 1_000 + lag,
            What::Job {
                job: from,
                process: 1,
            },
        )])
        .collect()
}

#[test]
fn a_waiter_starves_only_if_its_wait_included_enough_service() {
    let is_starved = |periods: &[(u64, u64)]| {
        let mut records: Vec<_> = periods
            .iter()
            .flat_map(|(from, to)| service(*from, *to, 0))
            .collect();
        records.push(at(
            80_000,
            What::Starved {
                process: 1,
                since: instant(20_000),
                text: String::new(),
            },
        ));
        !check(&records).is_clean()
    };

    assert!(is_starved(&[]), "a run without failovers has no probe");
    assert!(is_starved(&[(0, 10), (40, 71)]));
    assert!(!is_starved(&[(0, 50), (66, 100)]));
    assert!(!is_starved(&[(0, 34), (40, 70), (76, 100)]));
}

#[test]
fn the_first_grant_must_follow_the_probe_promptly() {
    let report = |lag| check(&[service(0, 10, 0), service(30, 60, lag)].concat());
    assert!(report(21_000).is_clean());
    assert_eq!(report(1_800).grant_lag, Duration::from_millis(1_800));
    assert!(!report(21_001).is_clean() && !report(60_000).is_clean());
}
