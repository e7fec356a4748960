//! The loops over steps in the rustdoc of `redlock-blocking`.

mod guard {
    use crate::steps::assert_keeps_default_ttl;

    example!("guard", "import");

    #[test]
    fn short_steps_do_not_lower_the_ttl() {
        assert_keeps_default_ttl("import", LONGEST_BATCH, |redlock, step| {
            import(redlock, |_| step())
        });
    }
}

mod election {
    use crate::fixtures::{MINUTE, start_outage};
    use crate::steps::assert_keeps_default_ttl;

    example!("election", "lead");

    #[test]
    fn short_steps_do_not_lower_the_ttl() {
        assert_keeps_default_ttl("scheduler", LONGEST_STEP, |redlock, step| {
            lead(redlock, |_| step())
        });
    }

    #[test]
    fn a_timed_campaign_finishes_its_attempt_and_reports_an_outage() {
        const ROUND_TRIP: Duration = Duration::from_millis(40);
        let (_, nodes): (Redlock, _) = redlock_sim::simulated_manual(3);
        let redlock = nodes.builder::<Redlock>().connect().unwrap();
        for node in 0..3 {
            nodes.set_delay(node, ROUND_TRIP);
        }
        let wins = |name, timeout| {
            nodes.advance(MINUTE);
            let mut election = redlock.elect(name).fenced();
            election.campaign_for(timeout).map(|term| term.is_some())
        };

        assert!(wins("short", ROUND_TRIP / 2).unwrap());

        start_outage(&nodes);
        assert!(wins("outage", MINUTE).unwrap_err().is_no_quorum());
    }
}
