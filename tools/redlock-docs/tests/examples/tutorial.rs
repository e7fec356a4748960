//! The programs of `docs/tutorial.md`.

mod fallible_work {
    use crate::fixtures::{ConnectSimulated, Situation, is_outage, start_outage};

    example!("tutorial", "report");

    #[test]
    fn the_program_runs() {
        Situation::Free.run(main).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn one_result_has_the_errors_of_the_work_and_the_lock() {
        let (redlock, nodes) = redlock_sim::simulated(3);

        let error = report(&redlock, "many").await.unwrap_err();
        assert!(error.is::<std::num::ParseIntError>());
        assert!(redlock.try_acquire("lock:report").await.is_ok());

        start_outage(&nodes);
        assert!(is_outage(&report(&redlock, "42").await.unwrap_err()));
    }
}

mod once_per_period {
    use crate::fixtures::{
        ConnectSimulated, JOB_FAILED, MINUTE, Situation, failing_job, is_outage, work_for,
    };

    example!("tutorial", "nightly");

    #[test]
    fn only_an_outage_is_a_failure() {
        Situation::Free.run(main).unwrap();
        Situation::Busy("lock:nightly-report").run(main).unwrap();
        assert!(is_outage(&Situation::Outage.run(main).unwrap_err()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_lock_outlasts_a_failed_job_and_its_client() {
        let (first, nodes) = redlock_sim::simulated(3);
        let second = nodes.client();

        let error = nightly(&first, failing_job).await.unwrap_err();
        assert_eq!(error.to_string(), JOB_FAILED);
        first.close().await;

        tokio::time::sleep(7 * MINUTE).await;
        assert_eq!(
            nightly(&second, write_report).await.unwrap(),
            Outcome::Skipped
        );

        tokio::time::sleep(2 * MINUTE).await;
        assert_eq!(nightly(&second, write_report).await.unwrap(), Outcome::Ran);
    }

    #[tokio::test(start_paused = true)]
    async fn one_host_runs_the_job_after_a_restart() {
        let (first, nodes) = redlock_sim::simulated(1);
        let second = nodes.client();
        tokio::time::sleep(MINUTE).await;
        nodes.kill(0);
        nodes.revive(0, redlock_sim::Memory::Lose);

        let outcomes = tokio::join!(
            nightly(&first, write_report),
            nightly(&second, write_report)
        );

        let outcomes = [outcomes.0.unwrap(), outcomes.1.unwrap()];
        assert!(outcomes.contains(&Outcome::Ran) && outcomes.contains(&Outcome::Skipped));
    }

    #[tokio::test(start_paused = true)]
    async fn the_job_survives_an_outage_of_19_seconds() {
        for start in (1..60).step_by(4).map(Duration::from_secs) {
            let (redlock, nodes) = redlock_sim::simulated(1);
            let outage = async {
                tokio::time::sleep(start).await;
                nodes.freeze(0);
                tokio::time::sleep(Duration::from_secs(19)).await;
                nodes.thaw(0);
            };

            let job = nightly(&redlock, work_for(2 * MINUTE, Ok(())));
            let (outcome, ()) = tokio::join!(job, outage);

            assert_eq!(outcome.unwrap(), Outcome::Ran, "{start:?}");
        }
    }

    // The reader appends these tests to the program, so they cannot run as a doctest.
    example!("tutorial", "an_outage_is_an_error");
}
