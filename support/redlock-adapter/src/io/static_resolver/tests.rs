//! Lookups in a hosts file, and against name servers on loopback.

use super::*;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::Record;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 7));

/// How long a lookup waits for a silent server.
const TIMEOUT: Duration = Duration::from_secs(30);

const SEARCH: &str = "search a.test b.test";

#[derive(Clone, Copy)]
enum Reply {
    Address(IpAddr),
    Code(ResponseCode),
    Silence,
}

const UNKNOWN: Reply = Reply::Code(ResponseCode::NXDomain);

/// A name server on loopback.
#[derive(Clone)]
struct Mock {
    port: u16,
    /// The names of the `A` queries so far.
    asked: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    fn start(reply: impl Fn(&str, RecordType) -> Reply + Send + 'static) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mock = Self {
            port: socket.local_addr().unwrap().port(),
            asked: Arc::default(),
        };

        let server = mock.clone();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok((length, client)) = socket.recv_from(&mut buffer) {
                let query = Message::from_vec(&buffer[..length]).unwrap();
                if let Some(response) = server.respond(query, &reply) {
                    socket.send_to(&response.to_vec().unwrap(), client).unwrap();
                }
            }
        });
        mock
    }

    fn always(reply: Reply) -> Self {
        Self::start(move |_, _| reply)
    }

    /// Starts a server that knows only this name.
    fn knowing(known: &'static str, ip: IpAddr) -> Self {
        Self::start(move |name, _| {
            if name == known {
                Reply::Address(ip)
            } else {
                UNKNOWN
            }
        })
    }

    fn respond(
        &self,
        query: Message,
        reply: impl Fn(&str, RecordType) -> Reply,
    ) -> Option<Message> {
        let name = query.queries[0].name().clone();
        let kind = query.queries[0].query_type();
        if kind == RecordType::A {
            self.asked.lock().unwrap().push(name.to_string());
        }

        let mut response = query.into_response();
        match reply(&name.to_string(), kind) {
            Reply::Address(ip) if ip.is_ipv4() == (kind == RecordType::A) => {
                response.add_answer(Record::from_rdata(name, 60, ip.into()));
            }
            Reply::Address(_) => {}
            Reply::Code(code) => response.metadata.response_code = code,
            Reply::Silence => return None,
        }
        Some(response)
    }

    /// Returns the queried names without repeats, which Hickory sends if a reply is late.
    fn asked(&self) -> Vec<String> {
        let mut names = Vec::new();
        for name in self.asked.lock().unwrap().iter() {
            if !names.contains(name) {
                names.push(name.clone());
            }
        }
        names
    }
}

fn name(text: &str) -> Name {
    Name::from_str_relaxed(text).unwrap()
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Looks up `host` with a `resolv.conf` that has these servers and `lines`, on a machine whose own
/// domain is `own.test`.
fn look_up(mocks: &[&Mock], lines: &str, host: &str) -> Answer {
    look_up_with_delay(mocks, lines, host, FALLBACK_DELAY)
}

fn look_up_with_delay(mocks: &[&Mock], lines: &str, host: &str, delay: Duration) -> Answer {
    let servers = "nameserver 127.0.0.1\n".repeat(mocks.len());
    let (config, mut options) = parse_resolv_conf(format!("{servers}{lines}")).unwrap();
    options.timeout = TIMEOUT;

    let (_, search, mut servers) = config.into_parts();
    for (server, mock) in servers.iter_mut().zip(mocks) {
        // Keep only UDP, the first protocol.
        server.connections.truncate(1);
        server.connections[0].port = mock.port;
    }

    let config = ResolverConfig::from_parts(Some(name("own.test")), search, servers);
    query_dns(config, options, &name(host), delay)
}

#[test]
fn the_hosts_file_supplies_aliases_and_both_address_families() {
    let hosts = "::1 lock-1\r\n127.0.0.7 Lock-1 app_redis_1 # lock-2\n";
    let search = |host| search_hosts(hosts, &name(host)).unwrap();
    assert_eq!(search("LOCK-1"), [ip("127.0.0.7"), ip("::1")]);
    assert_eq!(search("app_redis_1"), [ip("127.0.0.7")]);
    assert!(search("lock-2").is_empty());
}

#[test]
fn an_endless_file_is_rejected_and_a_missing_one_is_empty() {
    assert_eq!(
        read("/dev/zero").unwrap_err().to_string(),
        "/dev/zero is too large; the limit is 64 MiB"
    );
    assert_eq!(read("/nonexistent/hosts").unwrap(), "");
}

#[test]
fn dns_lookups_use_the_search_list() {
    for (lines, host, expected) in [
        ("", "lock_1", "lock_1.a.test. lock_1.b.test. lock_1."),
        ("", "x.y", "x.y. x.y.a.test. x.y.b.test."),
        ("", "x.", "x."),
        ("options ndots:2", "x.y", "x.y.a.test. x.y.b.test. x.y."),
        ("domain c.test", "x", "x.c.test. x."),
        ("domain c.test\nsearch b.test", "x", "x.b.test. x."),
        ("search .", "x", "x."),
        ("search cluster.local", "x", "x.cluster.local. x."),
    ] {
        let server = Mock::always(UNKNOWN);

        let ips = look_up(&[&server], &format!("{SEARCH}\n{lines}"), host).unwrap();

        assert!(ips.is_empty());
        assert_eq!(server.asked().join(" "), expected, "{lines}");
    }
}

#[test]
fn without_a_search_list_the_own_domain_is_searched() {
    let server = Mock::knowing("x.own.test.", ADDRESS);
    assert_eq!(look_up(&[&server], "", "x").unwrap(), [ADDRESS]);
}

#[test]
fn a_hostname_under_localhost_needs_no_server() {
    let ips = look_up(&[&Mock::always(UNKNOWN)], SEARCH, "x.localhost").unwrap();
    assert_eq!(ips[0], Ipv4Addr::LOCALHOST);
}

#[test]
fn both_address_families_are_found() {
    let ipv6 = IpAddr::from(Ipv6Addr::LOCALHOST);
    let failure = Reply::Code(ResponseCode::ServFail);
    for (a, aaaa, expected) in [
        (
            Reply::Address(ADDRESS),
            Reply::Address(ipv6),
            vec![ADDRESS, ipv6],
        ),
        (Reply::Address(ADDRESS), failure, vec![ADDRESS]),
        (failure, Reply::Address(ipv6), vec![ipv6]),
    ] {
        let server = Mock::start(move |_, kind| if kind == RecordType::A { a } else { aaaa });
        assert_eq!(look_up(&[&server], "", "x.").unwrap(), expected);
    }
}

#[test]
fn dead_servers_are_passed_without_waiting_for_their_timeout() {
    let working = Mock::knowing("x.b.test.", ADDRESS);

    for reply in [
        Reply::Silence,
        Reply::Code(ResponseCode::ServFail),
        Reply::Code(ResponseCode::Refused),
    ] {
        let dead = Mock::always(reply);
        for count in [1, 2] {
            let (dead, working) = (dead.clone(), working.clone());
            let (sender, found) = mpsc::channel();

            thread::spawn(move || {
                let mut servers = vec![&dead; count];
                servers.push(&working);
                sender.send(look_up(&servers, SEARCH, "x").unwrap())
            });

            assert_eq!(found.recv_timeout(TIMEOUT / 2).unwrap(), [ADDRESS]);
        }
    }
}

#[test]
fn the_first_server_that_knows_the_name_decides() {
    let first = Mock::always(Reply::Address(ADDRESS));
    let second = Mock::always(Reply::Address(ip("127.0.0.8")));

    let ips = look_up_with_delay(&[&first, &second], "", "x.", TIMEOUT);
    assert_eq!(ips.unwrap(), [ADDRESS]);
    assert!(second.asked().is_empty());
}

#[test]
fn a_server_that_fails_for_one_search_domain_is_passed() {
    let first = Mock::start(|name, _| match name {
        "x.a.test." => Reply::Code(ResponseCode::ServFail),
        _ => UNKNOWN,
    });
    let second = Mock::knowing("x.a.test.", ADDRESS);

    assert_eq!(look_up(&[&first, &second], SEARCH, "x").unwrap(), [ADDRESS]);
}

#[test]
fn a_denial_does_not_overrule_a_slow_first_server() {
    const LATENCY: Duration = Duration::from_millis(100);
    let first = Mock::start(|_, _| {
        thread::sleep(LATENCY);
        Reply::Address(ADDRESS)
    });
    let second = Mock::always(UNKNOWN);

    let ips = look_up_with_delay(&[&first, &second], "", "x.", LATENCY / 10);
    assert_eq!(ips.unwrap(), [ADDRESS]);
}

#[test]
fn a_failing_server_is_an_error_and_not_an_unknown_name() {
    for code in [ResponseCode::ServFail, ResponseCode::Refused] {
        look_up(&[&Mock::always(Reply::Code(code))], SEARCH, "x").unwrap_err();
    }
}
