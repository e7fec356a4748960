//! `redlock demo`.

use std::time::Duration;

use crate::support::{outcome, redlock};

#[test]
fn the_demo_finishes_without_overlaps() {
    let outcome = outcome(redlock("demo --seconds 8"));

    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    assert!(outcome.took < Duration::from_secs(30), "{outcome:?}");
    assert!(outcome.stdout.contains(" 0 overlaps"), "{outcome:?}");
    assert!(
        outcome.stdout.contains("never two holders at once"),
        "{outcome:?}"
    );
    assert!(
        !outcome.stdout.contains('\x1b'),
        "output to a pipe is plain"
    );

    // Locks are granted exactly in the phases that have a quorum.
    let grants_while = |what: &str| -> u64 {
        let line = outcome
            .stdout
            .lines()
            .find(|line| line.contains("grants,") && line.contains(what));
        let line = line.unwrap_or_else(|| panic!("{outcome:?}"));
        line.split_whitespace().next().unwrap().parse().unwrap()
    };

    assert!(grants_while("all five") > 0, "{outcome:?}");
    assert!(grants_while("two of five") > 0, "{outcome:?}");
    assert!(grants_while("restart with their data") > 0, "{outcome:?}");
    assert!(grants_while("restarts empty") > 0, "{outcome:?}");
    // One grant may have been in flight when the third node stopped.
    assert!(grants_while("three of five") <= 1, "{outcome:?}");
}

#[test]
fn the_checker_detects_two_holders() {
    let outcome = outcome(redlock("demo --plain --seconds 8 --unsafe-quorum 2"));
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
    assert!(
        outcome.stdout.contains("TWO HOLDERS AT ONCE"),
        "{outcome:?}"
    );
}
