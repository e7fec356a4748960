//! `redlock check` on real set-ups in which a planned failover or a slot migration loses locks.

use std::net::TcpStream;

use redlock_test::{
    Kvrocks, RealCluster, RealServer, Reply, SentinelGroup, ask, converge, installed,
    on_each_product, programs, requires,
};

use crate::check::check;

/// Returns the severity of the verdict on the node that contains `words`, or "nothing".
pub(crate) fn severity_of(words: &str, url: &str) -> String {
    let (outcome, json) = check(&[url.to_owned()], "--sampling 0");
    outcome.assert_usable();

    let verdicts = json["nodes"][0]["verdicts"].as_array().unwrap();
    let verdict = verdicts.iter().find(|it| it.to_string().contains(words));
    verdict
        .map_or("nothing", |it| it["severity"].as_str().unwrap())
        .to_owned()
}

#[requires(servers)]
#[test]
fn a_server_that_is_not_replicating_is_reported_until_it_is_marked_as_down() {
    const STALE: &str = "not replicating";
    const NOT_CHECKED: &str = "replicas was not checked";

    let group = SentinelGroup::start(programs().last().unwrap());
    let [primary, replica] = &group.servers;
    let url = group.plain_url();
    let on_sentinels = |line: &str| {
        for sentinel in &group.sentinels {
            sentinel.ok(&line.split(' ').collect::<Vec<_>>());
        }
    };
    on_sentinels("SENTINEL SET locks down-after-milliseconds 600000 quorum 4");
    assert_eq!(severity_of(STALE, &url), "nothing");

    // Without the list or the replica's state, the check cannot tell.
    on_sentinels("ACL SETUSER locks on >pw +sentinel|master +sentinel|get-master-addr-by-name");
    on_sentinels("ACL SETUSER locks +subscribe allchannels");
    let restricted = format!("{url}?sentinel_username=locks&sentinel_password=pw");
    assert_eq!(severity_of(NOT_CHECKED, &restricted), "note");
    on_sentinels("ACL SETUSER locks +sentinel|replicas");
    assert_eq!(severity_of(NOT_CHECKED, &restricted), "nothing");
    for server in &group.servers {
        server.ok(&["ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all"]);
    }
    replica.ok(&["ACL", "SETUSER", "app", "-info"]);
    assert_eq!(
        severity_of("clients refuse it", &url.replace("://", "://app:pw@")),
        "warning"
    );

    // The replica is connected, but waits for its full synchronisation.
    primary.ok(&["CONFIG", "SET", "repl-diskless-sync", "yes"]);
    primary.ok(&["CONFIG", "SET", "repl-diskless-sync-delay", "600"]);
    replica.ok(&["REPLICAOF", "NO", "ONE"]);
    replica.ok(&["REPLICAOF", "127.0.0.1", &primary.addr().port().to_string()]);
    converge("the replica waits", || {
        primary
            .text(&["INFO", "replication"])
            .contains("state=wait_bgsave")
    });
    assert_eq!(severity_of(STALE, &url), "warning");

    // The Sentinels list it as `disconnected`, and then as `s_down`.
    replica.kill();
    assert_eq!(severity_of(NOT_CHECKED, &url), "note");
    on_sentinels("SENTINEL SET locks down-after-milliseconds 100");
    converge("the note ends", || {
        severity_of(NOT_CHECKED, &url) == "nothing"
    });
    assert_eq!(severity_of(STALE, &url), "nothing");
    let unread = format!("not checked on {}", replica.addr());
    assert_eq!(severity_of(&unread, &url), "note");
}

#[requires(servers)]
#[test]
fn a_primary_that_stays_writable_is_a_warning_if_it_has_replicas() {
    const SETTING: &str = "replica-read-only";

    let [primary, replica] = RealServer::start_replicated(programs().next().unwrap());
    assert_eq!(severity_of(SETTING, &primary.plain_url()), "nothing");

    primary.ok(&["CONFIG", "SET", SETTING, "no"]);
    assert_eq!(severity_of(SETTING, &primary.plain_url()), "warning");

    primary.ok(&["ACL", "SETUSER", "default", "-config"]);
    assert_eq!(severity_of(SETTING, &primary.plain_url()), "note");

    replica.ok(&["REPLICAOF", "NO", "ONE"]);
    replica.ok(&["CONFIG", "SET", SETTING, "no"]);
    assert_eq!(severity_of(SETTING, &replica.plain_url()), "nothing");
}

#[requires(servers)]
#[test]
fn a_cluster_gets_the_database_warning_only_if_it_has_several() {
    on_each_product(|program| {
        let has_databases = installed()
            .iter()
            .any(|it| it.path == program && it.product == "Valkey" && it.version >= (9, 0));
        let args: &[&str] = if has_databases {
            &["--cluster-databases", "2"]
        } else {
            &[]
        };
        let member = RealCluster::start_member(program, args);
        let cluster = RealCluster::join(program, vec![member], 1);

        let severity = severity_of("cluster-databases", &cluster.plain_url());

        assert_eq!(severity, if has_databases { "warning" } else { "nothing" });
    });
}

#[requires(servers)]
#[test]
fn a_slot_that_is_open_on_any_primary_is_a_warning() {
    let cluster = RealCluster::start(programs().last().unwrap(), 2, 0);
    let url = cluster.plain_url();
    let seed = cluster.servers[0].text(&["CLUSTER", "MYID"]);
    let other = &cluster.servers[1];

    // The member in the URL does not know of either state.
    for (slot, state) in [("0", "IMPORTING"), ("16383", "MIGRATING")] {
        other.ok(&["CLUSTER", "SETSLOT", slot, state, &seed]);
        let finding = format!("open slot: {slot} on {}", other.addr());
        assert_eq!(severity_of(&finding, &url), "warning");
        other.ok(&["CLUSTER", "SETSLOT", slot, "STABLE"]);
    }
    assert_eq!(severity_of("open slot", &url), "nothing");

    other.ok(&["ACL", "SETUSER", "default", "-cluster", "+cluster|info"]);
    assert_eq!(severity_of("open slot", &url), "note");
}

#[requires(kvrocks)]
#[test]
fn kvrocks_that_stays_writable_is_a_warning() {
    let [primary, replica] = [(); 2].map(|()| Kvrocks::start());
    let run = |server: &Kvrocks, command: &[&str]| {
        let mut stream =
            TcpStream::connect(server.plain_url().trim_start_matches("redis://")).unwrap();
        assert_eq!(
            ask(&mut stream, command).unwrap(),
            Reply::Line("+OK".into())
        );
    };
    let url = primary.plain_url();
    let (_, port) = url.rsplit_once(':').unwrap();

    run(&primary, &["CONFIG", "SET", "slave-read-only", "no"]);
    run(&replica, &["SLAVEOF", "127.0.0.1", port]);

    converge("the check warns", || {
        severity_of("slave-read-only", &url) == "warning"
    });
}
