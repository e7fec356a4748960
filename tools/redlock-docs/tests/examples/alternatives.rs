//! The examples of `docs/alternatives.md`.

mod tokens {
    example!("alternatives", "unlock");

    #[tokio::test(start_paused = true)]
    async fn the_lock_lasts_until_unlock() {
        let (redlock, _nodes) = redlock_sim::simulated(3);
        let ttl = Duration::from_secs(60);

        let token = lock(&redlock, "import", ttl).await.unwrap();
        assert!(redlock.try_acquire("import").await.is_err());

        unlock(&redlock, &token).await.unwrap();
        assert!(redlock.try_acquire("import").await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_outlasts_a_caller_that_never_unlocks() {
        let (redlock, nodes) = redlock_sim::simulated(3);
        let ttl = Duration::from_secs(60);
        let abandoned = lock(&redlock, "import", ttl).await.unwrap();

        lock(&nodes.client(), "import", ttl).await.unwrap();

        unlock(&redlock, &abandoned).await.unwrap_err();
    }
}

mod settings {
    example!("alternatives", "address");

    #[test]
    fn the_password_needs_no_encoding() {
        let from_url = Address::parse("redis://:p%40ss%2Fword@localhost:6379/2").unwrap();

        assert_eq!(address("localhost", 6379, "p@ss/word").unwrap(), from_url);
    }
}
