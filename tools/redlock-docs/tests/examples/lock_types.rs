//! The examples of `docs/lock-types.md`.

mod downgrade {
    use crate::fixtures::{JOB_FAILED, failing_job, work_for};
    use redlock_tokio::error::LockLost;
    use std::cell::RefCell;
    use tokio::time::sleep;

    example!("lock-types", "write_then_read");

    const SECOND: Duration = Duration::from_secs(1);
    const INDEX: &str = "lock:index";
    const GATE: &str = "lock:index-gate";

    #[tokio::test(start_paused = true)]
    async fn a_waiting_reader_enters_but_no_writer_comes_between() {
        let (_, nodes): (Redlock, _) = redlock_sim::simulated(3);
        let log = RefCell::new(Vec::new());
        let step = async |name| {
            sleep(3 * SECOND).await;
            log.borrow_mut().push(name);
            Ok(())
        };
        let writer = async |delay, write, read| {
            sleep(delay).await;
            write_then_read(&nodes.client(), || step(write), || step(read)).await
        };
        let reader = async {
            sleep(2 * SECOND).await;
            let redlock: Redlock = nodes.client();
            let _guard = redlock.acquire(INDEX).shared().await?;
            log.borrow_mut().push("reader enters");
            sleep(SECOND).await;
            step("reader leaves").await
        };

        tokio::try_join!(
            writer(Duration::ZERO, "write 1", "read 1"),
            writer(SECOND, "write 2", "read 2"),
            reader,
        )
        .unwrap();

        assert_eq!(
            log.take(),
            [
                "write 1",
                "reader enters",
                "read 1",
                "reader leaves",
                "write 2",
                "read 2"
            ]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn every_writer_outwaits_a_crashed_one_and_the_work_ahead() {
        let (crashed, nodes): (Redlock, _) = redlock_sim::simulated(3);
        let _gate = crashed.acquire(GATE).await.unwrap();
        let _index = crashed.acquire(INDEX).await.unwrap();
        nodes.crash(&crashed);
        let step = || work_for(20 * SECOND, Ok(()));
        let writer = async || write_then_read(&nodes.client(), step(), step()).await;

        tokio::try_join!(writer(), writer(), writer()).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_step_skips_the_rest_and_frees_both_locks() {
        let (redlock, _nodes): (Redlock, _) = redlock_sim::simulated(3);
        let skipped = async || anyhow::bail!("the read has run");

        let failed_write = write_then_read(&redlock, failing_job, skipped).await;
        let failed_read = write_then_read(&redlock, async || Ok(()), failing_job).await;

        assert_eq!(failed_write.unwrap_err().to_string(), JOB_FAILED);
        assert_eq!(failed_read.unwrap_err().to_string(), JOB_FAILED);
        assert!(
            redlock
                .acquire_all([INDEX, GATE])
                .wait(SECOND)
                .await
                .is_ok()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_lock_that_is_lost_during_the_write_prevents_the_read() {
        for name in [GATE, INDEX] {
            let (redlock, nodes) = redlock_sim::simulated(3);
            let write = async || {
                nodes.lose(name);
                Ok(())
            };

            let error = write_then_read(&redlock, write, failing_job)
                .await
                .unwrap_err();

            assert!(error.is::<LockLost>(), "{name}: {error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_read_fails_only_if_its_lock_is_lost() {
        for is_lost in [false, true] {
            let (redlock, nodes) = redlock_sim::simulated(3);
            let read = async || {
                sleep(60 * SECOND).await;
                if is_lost {
                    nodes.lose(INDEX);
                }
                Ok(())
            };

            let result = write_then_read(&redlock, async || Ok(()), read).await;

            assert_eq!(result.is_err(), is_lost, "{result:?}");
        }
    }
}

mod reentrant {
    example!("lock-types", "lock_twice");

    #[test]
    fn only_the_owner_re_enters() {
        let (redlock, nodes) = redlock_sim::simulated_manual(3);

        lock_twice(&redlock).unwrap();

        assert_eq!(nodes.now(), redlock_core::Instant::ZERO, "it had to wait");
        assert!(redlock.try_acquire("lock:account:7").lock().is_ok());
    }
}

mod semaphore {
    use crate::steps::assert_keeps_default_ttl;

    example!("lock-types", "encode");

    #[test]
    fn short_calls_do_not_lower_the_ttl() {
        assert_keeps_default_ttl(SLOTS[0], LONGEST_CALL, |redlock, step| {
            // This leaves the call only the first slot.
            let _others = redlock.acquire_all(&SLOTS[1..]).lock().unwrap();
            encode(redlock, || {
                step();
                Ok(())
            })
        });
    }

    #[test]
    fn a_full_semaphore_is_contended() {
        let (redlock, _nodes): (Redlock, _) = redlock_sim::simulated_manual(3);
        let _all_slots = redlock.acquire_all(SLOTS).lock().unwrap();

        let result = redlock.acquire_any(SLOTS).wait(Duration::ZERO).lock();

        assert!(result.unwrap_err().is_contended());
    }
}

mod multi_key {
    example!("lock-types", "lock_accounts");

    #[tokio::test(start_paused = true)]
    async fn a_transfer_to_the_same_account_is_rejected() {
        let (redlock, _nodes) = redlock_sim::simulated(3);

        let error = lock_accounts(&redlock, 2, 2).await.unwrap_err();

        assert!(error.to_string().contains("same account"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn opposite_transfers_take_turns_with_increasing_tokens() {
        let (first, nodes) = redlock_sim::simulated(3);
        let second: Redlock = nodes.client();
        let earlier = lock_accounts(&first, 1, 2).await.unwrap();
        let earlier_fence = earlier.fence().unwrap();

        for name in ["lock:account:1", "lock:account:2"] {
            assert!(second.try_acquire(name).await.unwrap_err().is_contended());
        }
        let (later, _) = tokio::join!(lock_accounts(&second, 2, 1), earlier.release());

        assert!(later.unwrap().fence().unwrap() > earlier_fence);
    }
}

#[cfg(unix)]
mod election {
    use crate::fixtures::{ConnectSimulated, HOUR, JOB_FAILED, MINUTE, failing_job, start_outage};
    use std::cell::Cell;
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};
    use tokio::time::{Instant, timeout};

    example!("lock-types", "lead");

    /// Leads until a shutdown after one minute. Returns how long that took, in whole seconds.
    async fn lead_for_a_minute<F: Future<Output = anyhow::Result<()>>>(
        redlock: &Redlock,
        step: impl Fn(Option<Fence>) -> F,
    ) -> anyhow::Result<u64> {
        let start = Instant::now();
        let shutdown = CancellationToken::new();
        let cancel = async {
            sleep(MINUTE).await;
            shutdown.cancel();
        };

        let (result, ()) = tokio::join!(timeout(HOUR, lead(redlock, &shutdown, step)), cancel);
        result??;
        Ok(start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_finishes_its_step_before_the_next_takes_over() {
        let (leader, nodes) = redlock_sim::simulated(3);
        let next: Redlock = nodes.client();
        let start = Instant::now();
        let step = async |_fence| {
            sleep(2 * MINUTE).await;
            Ok(())
        };
        let take_over = async {
            sleep(MINUTE / 2).await;
            let _term = next.elect("lock:scheduler").campaign().await.unwrap();
            start.elapsed().as_secs()
        };

        let (stopped, taken_over) = tokio::join!(lead_for_a_minute(&leader, step), take_over);

        assert_eq!(stopped.unwrap(), 120);
        assert_eq!(taken_over, 120);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_ends_the_wait_for_a_leader_or_an_outage() {
        let (leader, nodes): (Redlock, _) = redlock_sim::simulated(3);
        let candidate = nodes.client();
        let step = async |_fence| failing_job().await;

        let _term = leader.elect("lock:scheduler").campaign().await.unwrap();
        assert_eq!(lead_for_a_minute(&candidate, step).await.unwrap(), 60);

        start_outage(&nodes);
        assert_eq!(lead_for_a_minute(&candidate, step).await.unwrap(), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_step_ends_the_term_of_a_spawned_leader() {
        let (redlock, _nodes): (Redlock, _) = redlock_sim::simulated(3);
        let leader = redlock.clone();
        let task = tokio::spawn(async move {
            let step = async |_fence| {
                assert!(leader.holder("lock:scheduler").await?.is_some());
                failing_job().await
            };
            lead(&leader, &CancellationToken::new(), step).await
        });

        let result = timeout(MINUTE, task).await.unwrap().unwrap();

        assert_eq!(result.unwrap_err().to_string(), JOB_FAILED);
        assert!(redlock.try_acquire("lock:scheduler").await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_term_stops_the_step_and_starts_a_new_campaign() {
        let (redlock, nodes) = redlock_sim::simulated(3);
        let steps = Cell::new(0);
        let step = async |_fence| {
            steps.set(steps.get() + 1);
            if steps.get() == 1 {
                nodes.lose("lock:scheduler");
                std::future::pending::<()>().await;
            }
            Ok(())
        };

        lead_for_a_minute(&redlock, step).await.unwrap();

        assert!(steps.get() > 1);
    }

    /// Signal handlers apply to a whole process, so the test runs itself again as the program.
    #[test]
    fn a_signal_ends_the_program_successfully() {
        const IS_PROGRAM: &str = "REDLOCK_DOCS_IS_PROGRAM";
        const NAME: &str = "a_signal_ends_the_program_successfully";
        const MAX_STEPS: usize = 30;
        if std::env::var_os(IS_PROGRAM).is_some() {
            return main().unwrap();
        }

        for name in ["TERM", "INT"] {
            let mut program = Command::new(std::env::current_exe().unwrap())
                .args([NAME, "--nocapture"])
                .env(IS_PROGRAM, "1")
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            let lines = BufReader::new(program.stdout.take().unwrap()).lines();
            let mut steps = lines
                .map(Result::unwrap)
                .filter(|line| line.contains("scheduling"));
            steps.next().unwrap();

            let kill = format!("kill -{name} {}", program.id());
            Command::new("sh").args(["-c", &kill]).status().unwrap();
            let is_still_leading = steps.nth(MAX_STEPS).is_some();
            if is_still_leading {
                program.kill().unwrap();
            }

            assert!(program.wait().unwrap().success(), "SIG{name}");
        }
    }
}
