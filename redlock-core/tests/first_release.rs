//! Uses the API as a program written for release f591a5b does.
#![expect(deprecated, reason = "tests the deprecated forms")]

use std::time::Duration;

use redlock_core::{
    AcquireErrorKind, Address, AddressErrorKind, AddressPart, Config, ConfigError, Instant,
    NameFault, Node, NodeConfig, NodeFault, RoundLoss, parse_list,
};
use redlock_sim::{Dialect, Network, Server, World};

#[test]
fn nodes_are_built_and_read_back() {
    let owned = String::from("b");
    let nodes = [
        Node::new("a"),
        Node::new(&owned),
        Node::new(Address::try_from("c").unwrap()),
    ];
    let config = Config::builder().nodes(nodes).build().unwrap();

    let nodes: &[NodeConfig] = config.nodes();
    let addresses: Vec<_> = nodes
        .iter()
        .map(|node| node.address().to_string())
        .collect();
    assert_eq!(
        addresses,
        ["redis://a:6379", "redis://b:6379", "redis://c:6379"]
    );

    assert_eq!(Address::try_from(&owned), Address::parse("b"));
    assert_eq!(Address::try_from(owned), Address::parse("b"));
}

#[test]
fn address_errors_have_accessors() {
    let error = parse_list("a,redis://:100%@b").unwrap_err();
    assert_eq!(
        error.kind(),
        &AddressErrorKind::Escape {
            part: AddressPart::Password
        }
    );
    assert_eq!((error.address(), error.entry()), ("redis://***@b", Some(1)));
}

#[test]
fn instants_have_checked_arithmetic() {
    let early = Instant::from_secs(1);
    let late = Instant::from_secs(3);
    let span = Duration::from_secs(2);

    assert_eq!(early.checked_add(span), Some(late));
    assert_eq!(Instant::MAX.checked_add(Duration::ZERO), Some(Instant::MAX));
    assert_eq!(Instant::MAX.checked_add(Duration::from_nanos(1)), None);
    assert_eq!(Instant::ZERO.checked_add(Duration::MAX), None);

    assert_eq!(late.checked_duration_since(early), Some(span));
    assert_eq!(late.checked_duration_since(late), Some(Duration::ZERO));
    assert_eq!(early.checked_duration_since(late), None);
}

#[test]
fn former_config_variants_compile_but_are_not_produced() {
    let is_former = |error: &ConfigError| {
        matches!(
            error,
            ConfigError::ClientName {
                reason: NameFault::Empty | NameFault::Character { found: _ }
            } | ConfigError::ClientName {
                reason: NameFault::TooLong { len: _, most: _ }
            } | ConfigError::ConnectTimeout
                | ConfigError::Drift { drift: _ }
                | ConfigError::FenceRetention {
                    retention: _,
                    least: _
                }
                | ConfigError::HandshakeTimeout {
                    handshake_timeout: _,
                    connect_timeout: _
                }
                | ConfigError::KeyPrefixTooLong { len: _, most: _ }
                | ConfigError::Limit {
                    name: _,
                    limit: _,
                    least: _
                }
                | ConfigError::NodeTimeout
                | ConfigError::Quorum {
                    quorum: _,
                    nodes: _
                }
                | ConfigError::RetryDelay { min: _, max: _ }
                | ConfigError::TooManyNodes { nodes: _, most: _ }
        )
    };

    let error = Config::builder()
        .node("a")
        .client_name("")
        .build()
        .unwrap_err();
    assert!(!is_former(&error));
    assert!(
        error.to_string().starts_with(
            &ConfigError::ClientName {
                reason: NameFault::Empty
            }
            .to_string()
        )
    );
}

#[test]
fn mixed_variants_exist() {
    assert_eq!(
        AcquireErrorKind::Mixed.to_string(),
        RoundLoss::Mixed.to_string()
    );
    assert_eq!(
        AcquireErrorKind::from(RoundLoss::Mixed),
        AcquireErrorKind::Mixed
    );
}

#[test]
fn faults_report_whether_connect_gives_up() {
    assert!(NodeFault::NotRedis("HTTP".into()).is_final_for_connect());
    assert!(!NodeFault::Connecting.is_final_for_connect());
}

#[test]
fn a_world_adopts_a_configured_server() {
    assert_eq!(const { Network::new(1) }.next_due(&[]), None);

    let mut world = World::new(1);
    assert_eq!(
        world.adopt_server(Server::new(Dialect::Valkey9, 1).with_password("secret")),
        0
    );

    let client = world.add_client(Config::builder().node("redis://:secret@a").build().unwrap());
    let request = world.request("job");
    world.acquire(client, request);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.holders(b"job").len(), 1);
}

#[test]
fn cargo_feature_names_exist() {
    let (_, features) = include_str!("../Cargo.toml")
        .split_once("[features]")
        .unwrap();
    for name in ["std", "no-std", "task", "sim", "tracing", "metrics"] {
        assert!(features.contains(&format!("\n{name} = [")), "{name}");
    }
}
