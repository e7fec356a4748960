//! The examples of `docs/lock-types.md`.

mod shared {
    use crate::fixtures::{HOUR, SECOND, work_for};
    use redlock_tokio::error::LockLost;
    use std::cell::RefCell;
    use tokio::time::{Instant, sleep};

    example!("lock-types", "write_index");

    #[tokio::test(start_paused = true)]
    async fn readers_work_together_and_writers_in_turn() {
        let (_, nodes): (Redlock, _) = redlock_sim::simulated(3);
        let step = || work_for(20 * SECOND, Ok(()));
        let reader = async || read_index(&nodes.client(), step()).await;
        let writer = async || write_index(&nodes.client(), step()).await;
        let start = Instant::now();

        tokio::try_join!(reader(), reader(), reader()).unwrap();
        assert_eq!(start.elapsed().as_secs(), 20);

        tokio::try_join!(writer(), writer(), writer()).unwrap();
        assert_eq!(start.elapsed().as_secs(), 80);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hung_reader_and_a_waiting_writer_stop_new_readers_until_max_hold() {
        let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
        let start = Instant::now();
        let hung = read_index(&redlock, work_for(HOUR, Ok(())));
        let writer = async {
            sleep(SECOND).await;
            write_index(&nodes.client(), async || Ok(())).await.unwrap();
        };
        let reader = async {
            sleep(2 * SECOND).await;
            read_index(&nodes.client(), async || Ok(())).await.unwrap();
            start.elapsed()
        };

        let (hung, (), read_at) = tokio::join!(hung, writer, reader);

        assert!(hung.unwrap_err().is::<LockLost>());
        assert!(read_at.abs_diff(MAX_HOLD) < 5 * SECOND, "{read_at:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_owner_nests_a_read_while_a_writer_waits() {
        for is_reader in [true, false] {
            let (redlock, nodes): (Redlock, _) = redlock_sim::simulated(3);
            let owner = redlock.reentrant();
            let outer = owner.acquire("lock:index");
            let outer = if is_reader { outer.shared() } else { outer };
            let _outer = outer.await.unwrap();
            let writer: Redlock = nodes.client();
            tokio::spawn(async move { write_index(&writer, async || Ok(())).await });
            sleep(SECOND).await;

            let plain = redlock.try_acquire("lock:index").shared().await;
            let nested = owner.try_acquire("lock:index").shared().await;

            assert!(plain.unwrap_err().is_contended());
            assert!(nested.is_ok(), "{nested:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_gate_keeps_other_writers_out_of_a_downgrade() {
        let (_, nodes): (Redlock, _) = redlock_sim::simulated(3);
        let log = RefCell::new(Vec::new());
        let step = async |name| {
            sleep(SECOND).await;
            log.borrow_mut().push(name);
            Ok(())
        };
        let downgrade = async || {
            let redlock: Redlock = nodes.client();
            let gate = redlock.acquire("lock:index-gate").await?;
            write_index(&redlock, || step("write")).await?;
            let _reader = redlock.acquire("lock:index").shared().await?;
            drop(gate);
            step("read").await
        };

        tokio::try_join!(downgrade(), downgrade()).unwrap();

        assert_eq!(log.take(), ["write", "read", "write", "read"]);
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
