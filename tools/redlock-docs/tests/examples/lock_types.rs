//! The examples of `docs/lock-types.md`.

mod shared {
    example!("lock-types", "read_together");

    #[test]
    fn readers_exclude_only_a_writer() {
        let (redlock, nodes) = redlock_sim::simulated_manual(3);

        read_together(&redlock).unwrap();

        assert_eq!(nodes.now(), redlock_core::Instant::ZERO, "it had to wait");
        assert!(redlock.try_acquire("index").lock().is_ok());
    }
}

mod reentrant {
    example!("lock-types", "lock_twice");

    #[test]
    fn only_the_owner_re_enters() {
        let (redlock, nodes) = redlock_sim::simulated_manual(3);

        lock_twice(&redlock).unwrap();

        assert_eq!(nodes.now(), redlock_core::Instant::ZERO, "it had to wait");
        assert!(redlock.try_acquire("account:7").lock().is_ok());
    }
}

mod semaphore {
    use crate::fixtures::MINUTE;
    use tokio::{task::JoinSet, time::Instant};

    example!("lock-types", "encode");

    #[tokio::test(start_paused = true)]
    async fn three_jobs_run_at_a_time() {
        let (first, nodes): (Redlock, _) = redlock_sim::simulated(3);
        let hosts = [first, nodes.client()];
        let start = Instant::now();

        let mut jobs = JoinSet::new();
        for host in hosts.iter().cycle().take(7) {
            let host = host.clone();
            jobs.spawn(async move {
                let work = async || {
                    tokio::time::sleep(MINUTE).await;
                    Ok(())
                };
                encode(&host, work).await.unwrap();
                start.elapsed().as_secs() / MINUTE.as_secs()
            });
        }

        assert_eq!(jobs.join_all().await, [1, 1, 1, 2, 2, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_semaphore_is_contended() {
        let (redlock, _nodes): (Redlock, _) = redlock_sim::simulated(3);
        let _all_slots = redlock.acquire_all(SLOTS).await.unwrap();

        let result = redlock.acquire_any(SLOTS).wait(Duration::ZERO).await;

        assert!(result.unwrap_err().is_contended());
    }
}

mod multi_key {
    use std::cell::Cell;
    use std::time::Duration;

    example!("lock-types", "transfer");

    #[tokio::test(start_paused = true)]
    async fn opposite_transfers_take_turns_with_increasing_tokens() {
        let (first, nodes) = redlock_sim::simulated(3);
        let second = nodes.client();
        let highest = Cell::new(0);
        let move_money = async |fence| {
            let previous = highest.replace(fence);
            assert!(fence > previous);

            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(highest.get(), fence, "the transfers overlap");
            Ok(())
        };

        tokio::try_join!(
            transfer(&first, 1, 2, move_money),
            transfer(&second, 2, 1, move_money),
            transfer(&second, 2, 2, move_money),
        )
        .unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_spawned_transfer_excludes_both_single_names() {
        let (redlock, nodes) = redlock_sim::simulated(3);
        let rival: Redlock = nodes.client();
        let move_money = async move |_fence| {
            for account in [1, 2] {
                let result = rival.try_acquire(format!("account:{account}")).await;
                assert!(result.unwrap_err().is_contended());
            }
            Ok(())
        };

        let task = tokio::spawn(async move { transfer(&redlock, 1, 2, move_money).await });

        task.await.unwrap().unwrap();
    }
}
