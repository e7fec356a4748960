//! Sessions with simulated nodes, in virtual time.

mod advice;
mod failover;
mod permissions;

use std::time::Duration;

use redlock_core::internals::handshake::Role;
use redlock_core::{Address, Config, DisconnectReason, Instant, NodeFault};
use redlock_sim::{Condition, Dialect, Memory, Server, SessionId};

use super::assess::clocks::{ClockReading, readings};
use super::assess::{Expectations, Severity, Topic, Verdict, assess};
use super::hostile_tests::{Action, Script};
use super::locks::{KeyReport, KeyState, LockState, Remaining, StoredValue, read};
use super::probe::{NodeReport, identify, probe};
use super::route::with_session;
use super::session::{Abort, Session, Transport};

const TIMEOUT: Duration = Duration::from_secs(2);
/// A test with several hosts gives each its own address with [`Host::at`].
const DEFAULT_ADDRESS: &str = "10.0.0.1";
const SCRATCH: &str = "redlock-check:1";
const TOKEN: &str = "3031323334353637383961626364656600000001";

/// A simulated node with its one-way latency.
struct Host {
    server: Server,
    address: Address,
    latency: Duration,
    /// How much longer a pipeline with `SET` takes.
    write_delay: Duration,
    /// How long the reply to the script of the atomicity test is held back.
    script_delay: Duration,
    /// How many more TLS handshakes succeed.
    handshakes: u32,
}

impl Host {
    fn new(server: Server) -> Self {
        Self {
            server,
            address: Address::parse(DEFAULT_ADDRESS).unwrap(),
            latency: Duration::from_micros(150),
            write_delay: Duration::ZERO,
            script_delay: Duration::ZERO,
            handshakes: u32::MAX,
        }
    }

    fn at(self, address: &str) -> Self {
        Self {
            address: Address::parse(address).unwrap(),
            ..self
        }
    }

    fn request<T>(
        &mut self,
        query: impl Fn(&mut Session<'_>) -> Result<T, Abort>,
    ) -> Result<T, NodeFault> {
        let address = self.address.clone();
        let mut transport = SimTransport {
            host: self,
            now: Instant::from_secs(100),
            session: None,
            standby: None,
            held_back: None,
        };

        let result = with_session(&address, TIMEOUT, &mut transport, query);
        for session in [transport.session, transport.standby].into_iter().flatten() {
            self.server.hang_up(session);
        }
        result
    }

    fn check(&mut self) -> NodeReport {
        let address = self.address.clone();
        let report = self.request(|node| probe(node, &SCRATCH.into(), Duration::from_secs(1)));
        report.unwrap_or_else(|fault| NodeReport::unreachable(address, fault))
    }

    fn read(&mut self, key: &'static str) -> Result<KeyReport, NodeFault> {
        self.request(|node| read(node, &key.into()))
    }

    /// Returns the most severe verdict on a topic.
    fn verdict(&mut self, topic: Topic) -> Option<Verdict> {
        verdict(&self.check(), topic)
    }
}

struct SimTransport<'h> {
    host: &'h mut Host,
    now: Instant,
    session: Option<SessionId>,
    standby: Option<SessionId>,
    /// A connection that receives nothing before this time.
    held_back: Option<(SessionId, Instant)>,
}

impl Transport for SimTransport<'_> {
    fn now(&self) -> Instant {
        self.now
    }

    fn connect(&mut self, _: &Address) -> Result<(), DisconnectReason> {
        let left = self.host.handshakes.checked_sub(1);
        self.host.handshakes =
            left.ok_or_else(|| DisconnectReason::Tls("internal error".into()))?;
        self.session = Some(self.host.server.open(self.now));
        Ok(())
    }

    fn switch(&mut self) {
        std::mem::swap(&mut self.session, &mut self.standby);
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), DisconnectReason> {
        self.now = self.now.saturating_add(self.host.latency);
        if String::from_utf8_lossy(bytes).contains("\r\nSET\r\n") {
            self.now = self.now.saturating_add(self.host.write_delay);
        }
        if String::from_utf8_lossy(bytes).contains(include_str!("probe/atomicity.lua")) {
            let arrival = self.now.saturating_add(self.host.script_delay);
            self.held_back = Some((self.session.unwrap(), arrival));
        }
        self.host
            .server
            .receive(self.session.unwrap(), bytes, self.now);
        Ok(())
    }

    fn receive(&mut self, until: Instant) -> Result<Vec<u8>, DisconnectReason> {
        if let Some((session, arrival)) = self.held_back
            && self.session == Some(session)
            && self.now < arrival
        {
            self.now = until.min(arrival);
            return Ok(Vec::new());
        }

        let result = self.host.server.output(self.session.unwrap());
        if !result.is_empty() {
            self.now = self.now.saturating_add(self.host.latency);
        } else if self.host.server.wants_close(self.session.unwrap()) {
            return Err(DisconnectReason::Closed);
        } else {
            self.now = until;
        }
        Ok(result)
    }
}

/// Returns the default lock settings.
fn expected() -> Expectations {
    Expectations {
        node_timeout: Config::DEFAULT_TTL / 20,
        ttl: Some(Config::DEFAULT_TTL),
        ..Expectations::default()
    }
}

fn verdict(report: &NodeReport, topic: Topic) -> Option<Verdict> {
    let assessment = assess(std::slice::from_ref(report), &expected());
    let of_topic = assessment.nodes[0]
        .iter()
        .filter(|verdict| verdict.topic == topic);
    of_topic.max_by_key(|verdict| verdict.severity).cloned()
}

fn all(report: &NodeReport) -> Vec<Verdict> {
    assess(std::slice::from_ref(report), &expected())
        .nodes
        .remove(0)
}

fn node(dialect: Dialect) -> Host {
    Host::new(Server::new(dialect, 7))
}

fn with_rules(dialect: Dialect, rules: &[&str]) -> Host {
    Host::new(Server::new(dialect, 7).with_user("ann", "pw", rules)).at("redis://ann:pw@10.0.0.1")
}

fn severity(verdict: Option<Verdict>) -> Option<Severity> {
    verdict.map(|verdict| verdict.severity)
}

#[test]
fn a_healthy_node_passes_and_keeps_no_key() {
    for dialect in Dialect::ALL {
        let server = Server::new(dialect, 7)
            .with_config("appendonly", "yes")
            .with_config("appendfsync", "always");
        let mut host = Host::new(server);

        let mut report = host.check();
        assert_eq!(report.fault, None);

        report.server.uptime_secs = Some(3_600);
        let verdicts = all(&report);
        for verdict in &verdicts {
            let expected = if verdict.topic == Topic::Version
                && dialect != Dialect::Redis84
                && dialect != Dialect::Valkey9
            {
                Severity::Note
            } else {
                Severity::Ok
            };
            assert_eq!(verdict.severity, expected, "{dialect:?}: {verdict:?}");
        }

        for topic in [
            Topic::Reach,
            Topic::Role,
            Topic::Version,
            Topic::Locking,
            Topic::Permissions,
            Topic::WakeUps,
            Topic::Eviction,
            Topic::Persistence,
            Topic::Latency,
        ] {
            assert!(
                verdicts.iter().any(|verdict| verdict.topic == topic),
                "{dialect:?} {topic:?}"
            );
        }

        assert_eq!(
            host.server.keys(Instant::from_secs(106)),
            Vec::<Vec<u8>>::new()
        );
        assert_eq!(
            report.server.version.unwrap().to_string(),
            dialect.version()
        );
        assert_eq!(report.samples.len(), 12);
        assert!(
            report
                .samples
                .iter()
                .all(|sample| sample.round_trip() == Duration::from_micros(300))
        );
    }
}

#[test]
fn eviction_is_a_problem_if_it_can_delete_locks() {
    let with = |policy: &str, limit: &str| {
        Host::new(
            Server::new(Dialect::Valkey9, 7)
                .with_config("maxmemory-policy", policy)
                .with_config("maxmemory", limit),
        )
    };

    for policy in [
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-random",
        "volatile-ttl",
        "volatile-lru",
        "unheard-of",
    ] {
        let verdict = with(policy, "1000000").verdict(Topic::Eviction).unwrap();
        assert_eq!(verdict.severity, Severity::Problem, "{policy}");
        assert!(
            verdict.finding.contains(policy)
                && verdict.advice.unwrap().to_string().contains("noeviction")
        );
        assert_eq!(
            severity(with(policy, "0").verdict(Topic::Eviction)),
            Some(Severity::Warning),
            "{policy}"
        );
    }

    assert_eq!(
        severity(with("noeviction", "1000000").verdict(Topic::Eviction)),
        Some(Severity::Ok)
    );
}

#[test]
fn persistence_is_rated_by_what_a_crash_loses() {
    let report = |appendonly: &str, fsync: &str| {
        Host::new(
            Server::new(Dialect::Redis7, 7)
                .with_config("appendonly", appendonly)
                .with_config("appendfsync", fsync),
        )
        .check()
    };

    let mut durable = report("yes", "always");
    durable.server.uptime_secs = Some(2);
    let fresh = verdict(&durable, Topic::Persistence).unwrap();
    assert!(
        fresh.severity == Severity::Note && fresh.advice.unwrap().to_string().contains("restored")
    );

    durable.server.uptime_secs = Some(3_600);
    assert_eq!(
        severity(verdict(&durable, Topic::Persistence)),
        Some(Severity::Ok)
    );

    durable.settings.fsync_pauses = Some(true);
    assert_eq!(
        severity(verdict(&durable, Topic::Persistence)),
        Some(Severity::Warning)
    );

    for (appendonly, fsync) in [("no", "always"), ("yes", "everysec"), ("yes", "no")] {
        let report = report(appendonly, fsync);
        let verdict = verdict(&report, Topic::Persistence).unwrap();
        assert_eq!(verdict.severity, Severity::Warning);
        assert!(
            verdict
                .advice
                .unwrap()
                .to_string()
                .contains("longest --ttl")
        );
    }
}

#[test]
fn a_negative_uptime_reveals_a_clock_step() {
    let mut report = node(Dialect::Valkey9).check();
    report.server.uptime_secs = Some(-3_599);

    assert!(
        all(&report)
            .iter()
            .any(|v| v.topic == Topic::Clock && v.severity == Severity::Warning)
    );
}

#[test]
fn one_slow_reply_is_a_warning() {
    let mut report = node(Dialect::Valkey9).check();
    assert_eq!(
        severity(verdict(&report, Topic::Latency)),
        Some(Severity::Ok)
    );

    report.samples[7].received = report.samples[7]
        .sent
        .saturating_add(Duration::from_secs(2));
    assert_eq!(
        severity(verdict(&report, Topic::Latency)),
        Some(Severity::Warning)
    );
}

#[test]
fn a_new_server_is_sampled_until_holders_have_repaired_it() {
    for (uptime, min_secs) in [(0, 5), (4, 1), (60, 0)] {
        let mut host = Host::new(Server::new(Dialect::Redis7, 7));
        host.server
            .restart(Memory::Keep, Instant::from_secs(100 - uptime));

        let report = host.check();
        let [first, .., last] = &report.samples[..] else {
            panic!("no samples")
        };

        let took = last.received.saturating_duration_since(first.sent);
        assert!(
            took >= Duration::from_secs(min_secs) && took < Duration::from_secs(6),
            "{uptime}: {took:?}"
        );
    }
}

#[test]
fn r23_unusable_servers_are_reported_and_not_written_to() {
    for (condition, topic, word) in [
        (Condition::Readonly, Topic::Role, "replica"),
        (Condition::Loading, Topic::Locking, "starting up"),
        (Condition::Misconf, Topic::Locking, "cannot save to disk"),
    ] {
        let mut host = node(Dialect::Valkey9);
        host.server.set_condition(Some(condition));

        let report = host.check();
        let verdict = all(&report)
            .into_iter()
            .find(|v| v.severity == Severity::Problem)
            .unwrap();
        assert_eq!(verdict.topic, topic);
        assert!(verdict.finding.contains(word), "{verdict:?}");
        assert_eq!(report.trial, Default::default());

        let sets = host
            .server
            .log()
            .iter()
            .filter(|entry| entry.args[0].eq_ignore_ascii_case(b"set"))
            .count();
        assert_eq!(sets, 0);
        assert_eq!(
            report.server.version.unwrap().to_string(),
            "9.1.2",
            "the version is still reported"
        );
    }

    for condition in [Condition::Oom, Condition::Noreplicas] {
        let mut host = node(Dialect::Valkey9);
        host.server.set_condition(Some(condition));
        assert_eq!(
            severity(host.verdict(Topic::Locking)),
            Some(Severity::Problem)
        );
    }

    for condition in [Condition::MaxClients, Condition::ProtectedMode] {
        let mut host = node(Dialect::Valkey9);
        host.server.set_condition(Some(condition));
        assert_eq!(
            severity(host.verdict(Topic::Reach)),
            Some(Severity::Problem)
        );
    }
}

#[test]
fn r23_an_unknown_role_is_a_problem() {
    let replies = [
        "%2\r\n$7\r\nversion\r\n$5\r\n6.3.4\r\n$4\r\nrole\r\n$14\r\nactive-replica\r\n",
        "$12\r\nrun_id:00ff\n\r\n+PONG\r\n",
    ];
    let address = Address::parse("10.0.0.1").unwrap();

    let report = with_session(&address, TIMEOUT, &mut script(&replies), |node| {
        identify(node, &"k".into())
    })
    .unwrap();

    assert_eq!(
        report.server.role.as_ref().map(Role::name),
        Some("active-replica")
    );
    let verdict = verdict(&report, Topic::Role).unwrap();
    assert_eq!(verdict.severity, Severity::Problem);
    assert!(verdict.finding.contains("`active-replica`"), "{verdict:?}");
}

#[test]
fn a_possible_failover_is_a_warning() {
    let mut report = node(Dialect::Valkey9).check();
    for (replicas, sentinels, expected, word) in [
        (0, 0, Severity::Ok, "standalone"),
        (2, 0, Severity::Warning, "replicas (2)"),
        (2, 3, Severity::Warning, "Sentinels: 3"),
        (0, 3, Severity::Warning, "a second time"),
    ] {
        report.settings.replicas = Some(replicas);
        report.settings.sentinels = Some(sentinels);

        let verdict = verdict(&report, Topic::Role).unwrap();
        assert_eq!(verdict.severity, expected, "{verdict:?}");
        assert!(verdict.finding.contains(word), "{verdict:?}");
    }
}

#[test]
fn login_failures_do_not_show_the_password() {
    let server = || Server::new(Dialect::Redis7, 7).with_password("sesame");
    for address in ["redis://10.0.0.1", "redis://:hunter2@10.0.0.1"] {
        let report = Host::new(server()).at(address).check();
        let verdict = verdict(&report, Topic::Login).unwrap();
        assert_eq!(verdict.severity, Severity::Problem);
        assert!(!format!("{verdict:?} {report:?}").contains("hunter2"));
    }

    let report = Host::new(server()).at("redis://:sesame@10.0.0.1").check();
    assert_eq!(
        (report.fault.clone(), verdict(&report, Topic::Login)),
        (None, None)
    );
}

#[test]
fn silent_and_foreign_servers_fail_the_handshake() {
    let mut host = node(Dialect::Valkey9);
    host.server.mute(true);
    assert!(matches!(
        host.check().fault,
        Some(NodeFault::HandshakeTimeout(_))
    ));

    let begun = Instant::from_secs(1);
    let address = Address::parse("10.0.0.1").unwrap();
    let result = |replies: &[&str]| {
        let mut script = script(replies);
        let fault = with_session(&address, TIMEOUT, &mut script, |node| {
            read(node, &"k".into())
        })
        .unwrap_err();
        (fault, script.now.saturating_duration_since(begun))
    };

    assert_eq!(result(&[]), (NodeFault::HandshakeTimeout(TIMEOUT), TIMEOUT));
    assert!(matches!(
        result(&["HTTP/1.1 400 Bad Request\r\n"]).0,
        NodeFault::NotRedis(_)
    ));
}

#[test]
fn latency_is_compared_with_the_node_timeout() {
    for (latency, expected) in [
        (1, Severity::Ok),
        (30, Severity::Note),
        (260, Severity::Problem),
    ] {
        let mut host = node(Dialect::Valkey9);
        host.latency = Duration::from_millis(latency);
        assert_eq!(
            severity(host.verdict(Topic::Latency)),
            Some(expected),
            "{latency} ms"
        );
    }
}

/// Returns a node that sends these replies and then stays silent.
fn script(replies: &[&str]) -> Script {
    let actions: Vec<Action> = replies
        .iter()
        .map(|reply| Action::Bytes(reply.as_bytes().to_vec()))
        .collect();
    Script {
        actions: actions.into_iter(),
        now: Instant::from_secs(1),
    }
}

/// Checks one node for each pair of a clock offset in milliseconds and a drift in ppm.
fn clocks(shifts: &[(i64, i64)]) -> Vec<NodeReport> {
    let mut reports = Vec::new();
    for (index, (offset_ms, rate_ppm)) in shifts.iter().enumerate() {
        let mut server = Server::new(Dialect::ALL[index % 4], index as u64);
        server.set_clock(*offset_ms, *rate_ppm, Instant::from_secs(100));
        let mut host = Host::new(server).at(&format!("10.0.0.{index}"));
        host.latency = Duration::from_micros(50 * (index as u64 + 1));
        reports.push(host.check());
    }
    reports
}

#[test]
fn clocks_are_compared_within_their_error() {
    let reports = clocks(&[(0, 0), (3, 0), (-2_000, 0), (7, 0), (400, 0)]);
    let readings: Vec<ClockReading> = readings(&reports).into_iter().flatten().collect();

    // The median clock is 3 ms ahead.
    for (reading, expected) in readings.iter().zip([-3_000, 0, -2_003_000, 4_000, 397_000]) {
        assert!(
            (reading.offset_micros - expected).abs() <= reading.error_micros,
            "{reading:?} {expected}"
        );
        assert!(reading.error_micros < 600, "{reading:?}");
    }

    let assessment = assess(&reports, &expected());
    let worst = |node: usize| {
        let clock = assessment.nodes[node]
            .iter()
            .filter(|verdict| verdict.topic == Topic::Clock);
        clock.map(|verdict| verdict.severity).max().unwrap()
    };
    assert_eq!(
        [0, 1, 2, 3, 4].map(worst),
        [
            Severity::Ok,
            Severity::Ok,
            Severity::Warning,
            Severity::Ok,
            Severity::Note
        ]
    );
    assert!(
        assessment.is_safe(),
        "a constant offset does not break locks"
    );

    for node in [2, 4] {
        let slewed = assessment.nodes[node]
            .iter()
            .find(|verdict| verdict.topic == Topic::Clock)
            .unwrap();
        let advice = slewed.advice.as_ref().unwrap().to_string();
        assert!(
            advice.contains("maxslewrate") && advice.contains("8.3 %"),
            "{advice}"
        );
    }
}

#[test]
fn excessive_drift_is_a_problem() {
    let reports = clocks(&[(0, 0), (0, 50_000), (0, 20), (0, 3_000), (0, 0)]);
    let assessment = assess(&reports, &expected());
    let worst = |node: usize| {
        let clock = assessment.nodes[node]
            .iter()
            .filter(|verdict| verdict.topic == Topic::Clock);
        clock.map(|verdict| verdict.severity).max().unwrap()
    };

    assert_eq!(
        [0, 1, 2, 3, 4].map(worst),
        [
            Severity::Ok,
            Severity::Problem,
            Severity::Ok,
            Severity::Warning,
            Severity::Ok
        ]
    );
    assert_eq!((assessment.usable, assessment.quorum), (4, 3));
}

#[test]
fn a_single_clock_is_not_assessed() {
    assert!(
        !all(&clocks(&[(5_000, 0)])[0])
            .iter()
            .any(|verdict| verdict.topic == Topic::Clock)
    );
}

#[test]
fn r24_a_duplicate_node_counts_once() {
    let mut one = node(Dialect::Valkey9).at("redis://localhost");
    let mut two = Host::new(Server::new(Dialect::Valkey9, 8)).at("redis://10.0.0.2");
    let first = one.check();
    let mut again = first.clone();
    again.address = Address::parse("redis://127.0.0.1").unwrap();

    let assessment = assess(&[first, two.check(), again], &expected());
    let problem = |node: usize| {
        assessment.nodes[node]
            .iter()
            .find(|v| v.severity == Severity::Problem)
            .cloned()
    };

    assert_eq!((problem(0), problem(1)), (None, None));
    let duplicate = problem(2).unwrap();
    assert_eq!(duplicate.topic, Topic::Identity);
    assert!(
        duplicate.finding.contains("redis://localhost:6379"),
        "{duplicate:?}"
    );
    assert_eq!((assessment.usable, assessment.is_safe()), (2, true));
}

#[test]
fn safety_requires_a_quorum_without_problems() {
    let good = node(Dialect::Valkey9).check();
    let bad = NodeReport::unreachable(
        Address::parse("10.0.0.9").unwrap(),
        NodeFault::Refused("no".into()),
    );

    for (count, faults) in [
        (1, 0),
        (1, 1),
        (3, 1),
        (3, 2),
        (4, 1),
        (4, 2),
        (5, 2),
        (5, 3),
    ] {
        let reports: Vec<NodeReport> = (0..count)
            .map(|index| {
                let mut report = if index < faults {
                    bad.clone()
                } else {
                    good.clone()
                };
                report.server.run_id = Some(index.to_string());
                report
            })
            .collect();

        let assessment = assess(&reports, &expected());
        let is_safe = (count - faults) * 2 > count;
        assert_eq!(assessment.is_safe(), is_safe, "{count} {faults}");

        let worst = assessment
            .overall
            .iter()
            .map(|verdict| verdict.severity)
            .max()
            .unwrap();
        assert_eq!(worst == Severity::Problem, !is_safe);

        let has_note = assessment
            .overall
            .iter()
            .any(|v| v.topic == Topic::NodeCount && v.severity == Severity::Note);
        assert_eq!(has_note, count % 2 == 0 || count == 1);
    }

    assert!(!assess(&[], &expected()).is_safe());
}

#[test]
fn reading_a_lock_does_not_reveal_its_token() {
    let now = Instant::from_secs(100);
    for dialect in Dialect::ALL {
        let mut host = node(dialect);
        assert_eq!(host.read("job").unwrap().key, KeyState::Free);

        let value = format!("{TOKEN}:billing");
        host.server
            .put(b"job", value.as_bytes(), Some(Duration::from_secs(5)), now);
        host.server
            .put(b"job:fence", b"1800000000000000007", None, now);

        let found = host.read("job").unwrap();
        assert!(!format!("{found:?}").contains(TOKEN));
        let KeyState::Held(held) = found.key else {
            panic!("{found:?}")
        };
        assert_eq!(held.client_name().as_deref(), Some("billing"));

        let Remaining::For(left) = held.remaining() else {
            panic!("{held:?}")
        };
        assert!(
            left <= Duration::from_secs(5) && left > Duration::from_millis(4_990),
            "{left:?}"
        );
        assert_eq!(found.fence.as_deref(), Some("1800000000000000007"));

        host.server.put(b"job", b"", None, now);
        let KeyState::Held(empty) = host.read("job").unwrap().key else {
            panic!("an empty string is held")
        };
        assert_eq!(
            (empty.is_redlock_token(), empty.remaining()),
            (false, Remaining::Forever)
        );

        host.server.put_list(b"job", &[b"a"], None, now);
        assert_eq!(
            host.read("job").unwrap().key,
            KeyState::NotAString(Remaining::Forever)
        );

        host.server.put_list(b"job:fence", &[b"a"], None, now);
        assert_eq!(host.read("job").unwrap().fence, None);
    }

    let found = with_rules(Dialect::Valkey9, &["+info", "+pttl"])
        .read("job")
        .unwrap();
    assert_eq!(
        found.key,
        KeyState::Free,
        "PTTL alone shows that the key is absent"
    );

    let denied = with_rules(Dialect::Valkey9, &["+info"]).read("job");
    assert!(matches!(denied, Err(NodeFault::Server(_))), "{denied:?}");
}

/// Takes one character per node: a value, `-` for free, `?` for unreachable or `l` for a list.
fn lock_state(letters: &str) -> LockState {
    let of = |(index, letter): (usize, char)| match letter {
        '?' => None,
        '-' => Some(KeyState::Free),
        'l' => Some(KeyState::NotAString(Remaining::Forever)),
        letter => {
            let left = Remaining::For(Duration::from_secs(index as u64 + 1));
            Some(KeyState::Held(StoredValue::new(
                String::from(letter).into(),
                left,
            )))
        }
    };
    let states: Vec<Option<KeyState>> = letters.chars().enumerate().map(of).collect();
    LockState::of(states.iter().map(Option::as_ref))
}

#[test]
fn a_lock_is_held_only_if_a_quorum_has_one_value() {
    let describe = |letters: &str| match lock_state(letters) {
        LockState::Held { on, remaining, .. } => format!("held {on} {remaining:?}"),
        LockState::Free { leftovers } => format!("free {leftovers}"),
        LockState::Split { free_in } => format!("split {free_in:?}"),
        LockState::Unknown => "unknown".into(),
    };

    for (letters, expected) in [
        ("aaaaa", "held 5 For(3s)"),
        ("aaa--", "held 3 For(1s)"),
        ("--aaa", "held 3 For(3s)"),
        ("aaa??", "held 3 For(1s)"),
        ("aab??", "unknown"),
        ("aabb-", "split For(4s)"),
        ("aab--", "split For(3s)"),
        ("aa---", "free 2"),
        ("-----", "free 0"),
        ("---??", "free 0"),
        ("--???", "unknown"),
        ("?????", "unknown"),
        ("llll-", "split Forever"),
        ("a", "held 1 For(1s)"),
        ("?", "unknown"),
        ("ab", "split For(2s)"),
        ("aa", "held 2 For(1s)"),
        ("a-", "split For(1s)"),
    ] {
        assert_eq!(describe(letters), expected, "{letters}");
    }

    let is_holder = |value: &str| {
        lock_state("aaab-").is_held_by(&StoredValue::new(
            value.to_owned().into(),
            Remaining::Unknown,
        ))
    };
    assert_eq!((is_holder("a"), is_holder("b")), (true, false));
}

#[test]
fn a_server_that_refuses_every_reconnect_is_a_problem() {
    let mut host = Host {
        handshakes: 1,
        ..Host::new(Server::new(Dialect::Valkey9, 1))
    };

    let verdict = host.verdict(Topic::Reach).unwrap();
    assert!(
        verdict.severity == Severity::Problem && verdict.finding.contains("reconnecting"),
        "{verdict:?}"
    );
}

#[test]
fn missing_replicas_are_to_be_restored() {
    let mut host = Host::new(Server::new(Dialect::Valkey9, 1));
    host.server.set_condition(Some(Condition::Noreplicas));

    let verdict = format!("{:?}", host.verdict(Topic::Locking).unwrap());
    assert!(
        verdict.contains("Restore the server's replicas") && verdict.contains("only if"),
        "{verdict}"
    );
}

#[test]
fn a_script_that_replies_after_the_last_write_still_gets_a_verdict() {
    let mut host = node(Dialect::Valkey9);
    host.write_delay = TIMEOUT / 8;
    host.script_delay = TIMEOUT * 3 / 2;

    assert_eq!(severity(host.verdict(Topic::Scripts)), Some(Severity::Ok));
}
