//! How a check compares the servers' clocks.

use std::time::Duration;

use redlock_core::Instant;
use redlock_sim::{Dialect, Server};

use super::{Host, all, expected, node};
use crate::inspect::assess::clocks::{ClockReading, readings};
use crate::inspect::assess::{Severity, Topic, assess};
use crate::inspect::probe::NodeReport;

#[test]
fn a_negative_uptime_reveals_a_clock_step() {
    let mut report = node(Dialect::Valkey9).check();
    report.server.uptime_secs = Some(-3_599);

    assert!(
        all(&report)
            .iter()
            .any(|v| v.topic == Topic::Clock && v.severity == Severity::Warning)
    );
}

/// Checks one node for each pair of a clock offset in milliseconds and a drift in ppm.
fn clocks(shifts: &[(i64, i64)]) -> Vec<NodeReport> {
    let mut reports = Vec::new();
    for (index, (offset_ms, rate_ppm)) in shifts.iter().enumerate() {
        let mut server = Server::new(Dialect::ALL[index % 4], index as u64);
        server.set_clock(*offset_ms, *rate_ppm, Instant::from_secs(100));
        let mut host = Host::new(server).at(&format!("10.0.0.{index}"));
        host.latency = Duration::from_micros(50 * (index as u64 + 1));
        reports.push(host.check());
    }
    reports
}

#[test]
fn clocks_are_compared_within_their_error() {
    let reports = clocks(&[(0, 0), (3, 0), (-2_000, 0), (7, 0), (400, 0)]);
    let readings: Vec<ClockReading> = readings(&reports).into_iter().flatten().collect();

    // The median clock is 3 ms ahead.
    for (reading, expected) in readings.iter().zip([-3_000, 0, -2_003_000, 4_000, 397_000]) {
        assert!(
            (reading.offset_micros - expected).abs() <= reading.error_micros,
            "{reading:?} {expected}"
        );
        assert!(reading.error_micros < 600, "{reading:?}");
    }

    let assessment = assess(&reports, &expected());
    let worst = |node: usize| {
        let clock = assessment.nodes[node]
            .iter()
            .filter(|verdict| verdict.topic == Topic::Clock);
        clock.map(|verdict| verdict.severity).max().unwrap()
    };
    assert_eq!(
        [0, 1, 2, 3, 4].map(worst),
        [
            Severity::Ok,
            Severity::Ok,
            Severity::Warning,
            Severity::Ok,
            Severity::Note
        ]
    );
    assert!(
        assessment.is_usable(),
        "a constant offset does not break locks"
    );

    for node in [2, 4] {
        let slewed = assessment.nodes[node]
            .iter()
            .find(|verdict| verdict.topic == Topic::Clock)
            .unwrap();
        let advice = slewed.advice.as_ref().unwrap().to_string();
        assert!(advice.contains("let it slew the clock"), "{advice}");
    }
}

#[test]
fn the_fastest_slew_of_chrony_leaves_a_node_usable() {
    let reports = clocks(&[(0, 0), (0, 83_333), (0, 0)]);
    assert_eq!(assess(&reports, &expected()).usable, 3);
}

#[test]
fn excessive_drift_is_a_problem() {
    let reports = clocks(&[(0, 0), (0, 150_000), (0, 20), (0, 3_000), (0, 0)]);
    let assessment = assess(&reports, &expected());
    let worst = |node: usize| {
        let clock = assessment.nodes[node]
            .iter()
            .filter(|verdict| verdict.topic == Topic::Clock);
        clock.map(|verdict| verdict.severity).max().unwrap()
    };

    assert_eq!(
        [0, 1, 2, 3, 4].map(worst),
        [
            Severity::Ok,
            Severity::Problem,
            Severity::Ok,
            Severity::Warning,
            Severity::Ok
        ]
    );
    assert_eq!((assessment.usable, assessment.quorum), (4, 3));
}

#[test]
fn a_single_clock_is_not_assessed() {
    assert!(
        !all(&clocks(&[(5_000, 0)])[0])
            .iter()
            .any(|verdict| verdict.topic == Topic::Clock)
    );
}
