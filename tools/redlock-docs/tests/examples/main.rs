//! Runs functions from the manual on simulated nodes.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]
#![allow(
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::std_instead_of_alloc,
    clippy::std_instead_of_core,
    clippy::wildcard_enum_match_arm,
    reason = "the examples are written like application code"
)]

/// Includes the block of `docs/PAGE.md` whose last function has this name, with its imports.
macro_rules! example {
    ($page:literal, $function:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $page, "/", $function, ".rs"));
    };
}

mod own_loop;

mod holding {
    example!("lock-lifetime", "import");

    #[tokio::test(start_paused = true)]
    async fn both_forms_outlast_the_ttl() {
        let (redlock, _nodes) = redlock_sim::simulated(3);
        let work = async || {
            tokio::time::sleep(Duration::from_secs(60)).await;
            3
        };

        assert_eq!(import(&redlock, work).await.unwrap(), 6);
    }
}

mod waiting {
    example!("lock-lifetime", "wait_with_progress");

    #[test]
    fn the_wait_ends_when_the_holder_expires() {
        let (redlock, nodes) = redlock_sim::simulated_manual(3);
        let rival: Redlock = nodes.client();
        let earlier = rival.acquire("import").lock().unwrap();

        let guard = wait_with_progress(&redlock).unwrap();

        assert!(guard.is_held());
        assert!(!earlier.is_held());
    }
}

mod transferring {
    example!("lock-lifetime", "transfer");

    #[test]
    fn the_receiver_releases_the_lock() {
        let (sender, nodes) = redlock_sim::simulated_manual(3);

        transfer(&sender, &nodes.client()).unwrap();

        assert!(sender.try_acquire("export").lock().is_ok());
    }
}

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

mod tokens {
    example!("migration", "unlock");

    #[tokio::test(start_paused = true)]
    async fn the_lock_lasts_until_unlock() {
        let (redlock, _nodes) = redlock_sim::simulated(3);
        let ttl = Duration::from_secs(60);

        let token = lock(&redlock, "import", ttl).await.unwrap();
        assert!(redlock.try_acquire("import").await.is_err());

        unlock(&redlock, &token).await.unwrap();
        assert!(redlock.try_acquire("import").await.is_ok());
    }
}

mod settings {
    example!("migration", "address");

    #[test]
    fn the_password_needs_no_encoding() {
        let from_url = Address::parse("redis://:p%40ss%2Fword@localhost:6379/2").unwrap();

        assert_eq!(address("localhost", 6379, "p@ss/word").unwrap(), from_url);
    }
}
