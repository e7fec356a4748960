//! The examples of `docs/services.md`.

mod status {
    example!("services", "status_code");

    mod handler {
        use super::status_code;
        use crate::fixtures::{HOUR, start_outage};

        example!("services", "charge");

        #[tokio::test(start_paused = true)]
        async fn a_busy_lock_and_an_outage_have_different_codes() {
            let (redlock, nodes): (redlock_tokio::Redlock, _) = redlock_sim::simulated(3);
            handle(redlock.clone()).await.unwrap();

            let _guard = redlock.acquire("lock:invoice:42").ttl(HOUR).await.unwrap();
            let busy = handle(nodes.client()).await.unwrap_err();
            assert_eq!(status_code(&*busy), 409);

            let wrapped = redlock
                .try_acquire("lock:invoice:42")
                .hold(async |_| ())
                .await;
            assert_eq!(status_code(&wrapped.unwrap_err()), 409);

            start_outage(&nodes);
            let outage = handle(nodes.client()).await.unwrap_err();
            assert_eq!(status_code(&*outage), 503);

            assert_eq!(status_code(&*Error::from("card declined")), 500);
        }
    }

    mod job {
        use super::status_code;
        use crate::fixtures::{HOUR, JOB_FAILED, start_outage};

        example!("lock-lifetime", "run");

        #[tokio::test(start_paused = true)]
        async fn a_job_error_keeps_its_cause() {
            let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
            let work = async || Err(std::io::Error::other(JOB_FAILED).into());
            assert_eq!(status_code(&run(&redlock, work).await.unwrap_err()), 500);

            let _guard = redlock.acquire("import").ttl(HOUR).await.unwrap();
            let busy = run(&nodes.client(), work).await.unwrap_err();
            assert_eq!(status_code(&busy), 409);

            start_outage(&nodes);
            let outage = run(&nodes.client(), work).await.unwrap_err();
            assert_eq!(status_code(&outage), 503);
            assert_eq!(status_code(&*anyhow::Error::from(outage)), 503);
        }
    }
}

mod own_trait {
    use crate::fixtures::{HOUR, JOB_FAILED, failing_job, start_outage};

    example!("services", "with_lock");

    /// Uses the trait in a spawned task, without knowing its implementation.
    async fn spawn_job(
        locks: impl Locks + Send + 'static,
    ) -> Result<anyhow::Result<()>, LockError> {
        let task = tokio::spawn(async move { locks.with_lock("invoice", failing_job()).await });
        task.await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn each_failure_has_its_variant() {
        let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
        let rival: Redlock = nodes.client();

        let failed = spawn_job(redlock.clone()).await.unwrap();
        assert_eq!(failed.unwrap_err().to_string(), JOB_FAILED);

        let lost = redlock.with_lock("invoice", async { nodes.lose("invoice") });
        assert!(matches!(lost.await, Err(LockError::Lost(_))));

        let _guard = rival.acquire("invoice").ttl(HOUR).await.unwrap();
        let busy = spawn_job(redlock.clone()).await;
        assert_eq!(busy.unwrap_err().to_string(), "invoice is busy");

        start_outage(&nodes);
        let outage = spawn_job(redlock.clone()).await;
        assert!(matches!(outage, Err(LockError::Unavailable(_))));

        redlock.close().await;
        let closed = spawn_job(redlock).await;
        assert!(matches!(closed, Err(LockError::ShuttingDown)));
    }
}

mod blocking_work {
    example!("services", "post");

    #[tokio::test(start_paused = true)]
    async fn the_lock_ends_with_the_closure() {
        let (redlock, _nodes) = redlock_sim::simulated(3);

        assert_eq!(post(&redlock, || 3).await.unwrap(), 3);
        assert!(redlock.try_acquire("account:1").await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_loss_during_the_work_is_an_error() {
        let (redlock, nodes) = redlock_sim::simulated(3);
        let same_nodes = nodes.clone();
        let work = move || {
            same_nodes.lose("account:1");
            3
        };

        let error = post(&redlock, work).await.unwrap_err();

        assert!(error.is::<redlock_tokio::error::ReleaseError>());
        drop(nodes);
    }
}

mod shutdown {
    use crate::fixtures::MINUTE;

    example!("services", "shut_down");

    #[tokio::test(start_paused = true)]
    async fn running_work_finishes_under_its_lock() {
        let (redlock, _nodes): (Redlock, _) = redlock_sim::simulated(3);
        let tasks = TaskTracker::new();
        let client = redlock.clone();
        let task = tasks.spawn(async move {
            client
                .acquire("invoice")
                .hold(|_guard| tokio::time::sleep(MINUTE))
                .await
        });

        shut_down(&redlock, &tasks).await;

        assert!(redlock.is_closed());
        task.await.unwrap().unwrap();
    }
}
