//! The loops over steps in the rustdoc of `redlock-blocking`.

mod guard {
    use crate::steps::{assert_keeps_default_ttl, assert_no_overlap_in_outage, run_healthy};

    example!("guard", "import");

    #[test]
    fn every_batch_runs_on_healthy_nodes() {
        let (result, batches) = run_healthy("import", LONGEST_BATCH, |redlock, step| {
            import(redlock, |_| step())
        });

        result.unwrap();
        assert_eq!(batches, 100);
    }

    #[test]
    fn short_steps_do_not_lower_the_ttl() {
        assert_keeps_default_ttl("import", LONGEST_BATCH, |redlock, step| {
            import(redlock, |_| step())
        });
    }

    #[test]
    fn no_batch_outlasts_the_lock_in_an_outage() {
        assert_no_overlap_in_outage("import", LONGEST_BATCH, |redlock, _, step| {
            import(redlock, |_| step())
        });
    }
}

mod election {
    use crate::fixtures::{MINUTE, start_outage};
    use crate::steps::{assert_keeps_default_ttl, assert_no_overlap_in_outage, run_healthy};
    use std::cell::RefCell;

    example!("election", "lead");

    #[test]
    fn the_leader_keeps_its_term_on_healthy_nodes() {
        const STEPS: usize = 50;
        let epochs = RefCell::new(Vec::new());

        let (result, _) = run_healthy("scheduler", LONGEST_STEP, |redlock, step| {
            lead(redlock, |epoch| {
                step();
                epochs.borrow_mut().push(epoch.unwrap());
                if epochs.borrow().len() == STEPS {
                    redlock.close();
                }
            })
        });

        result.unwrap_err();
        let epochs = epochs.take();
        assert_eq!(epochs, [epochs[0]; STEPS]);
    }

    #[test]
    fn short_steps_do_not_lower_the_ttl() {
        assert_keeps_default_ttl("scheduler", LONGEST_STEP, |redlock, step| {
            lead(redlock, |_| step())
        });
    }

    #[test]
    fn no_step_outlasts_the_term_in_an_outage() {
        assert_no_overlap_in_outage("scheduler", LONGEST_STEP, |redlock, nodes, step| {
            // The next campaign would wait for the end of the outage.
            let candidate = redlock.clone();
            let closer = nodes.clock().spawn(move |clock| {
                clock.sleep(MINUTE);
                candidate.close();
            });

            let result = lead(redlock, |_| step());
            closer.join();
            result
        });
    }

    #[test]
    fn a_timed_campaign_needs_its_round_trips_and_hides_an_outage() {
        const ROUND_TRIP: Duration = Duration::from_millis(40);
        let (_, nodes): (Redlock, _) = redlock_sim::simulated_manual(3);
        let redlock = nodes.builder::<Redlock>().connect().unwrap();
        for node in 0..3 {
            nodes.set_delay(node, ROUND_TRIP);
        }
        let wins = |name, timeout| {
            nodes.advance(MINUTE);
            let mut election = redlock.elect(name).fenced();
            election.campaign_for(timeout).unwrap().is_some()
        };

        assert!(!wins("short", ROUND_TRIP / 2));
        assert!(wins("long", ROUND_TRIP * 5 / 2));

        start_outage(&nodes);
        assert!(!wins("outage", MINUTE));
        redlock.holder("outage").unwrap_err();
    }
}
