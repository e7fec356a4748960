//! The async programs of the README. `.ci/snippets` runs all of its programs on a real server.

mod holding {
    use crate::fixtures::{ConnectSimulated, Situation};

    example!("README", "main");

    #[test]
    fn the_program_runs() {
        Situation::Free.run(main).unwrap();
    }

    #[test]
    fn the_wait_outlasts_a_crash() {
        Situation::AfterCrash("lock:invoice:42").run(main).unwrap();
    }
}

mod skipping {
    use crate::fixtures::{ConnectSimulated, Situation};
    use redlock_tokio::error::HoldError;

    example!("README", "main-2");

    #[test]
    fn only_an_outage_is_a_failure() {
        Situation::Free.run(main).unwrap();
        Situation::Busy("lock:report").run(main).unwrap();

        let error = Situation::Outage.run(main).unwrap_err();
        assert!(error.downcast::<HoldError<()>>().unwrap().is_no_quorum());
    }
}
