//! The examples of `docs/alternatives.md`.

mod settings {
    example!("alternatives", "address");

    #[test]
    fn the_password_needs_no_encoding() {
        let from_url = Address::parse("redis://:p%40ss%2Fword@localhost:6379/2").unwrap();

        assert_eq!(address("localhost", 6379, "p@ss/word").unwrap(), from_url);
    }
}
