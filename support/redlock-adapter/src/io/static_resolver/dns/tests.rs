//! Lookups against name servers on loopback.

use super::*;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::CNAME;
use hickory_resolver::proto::rr::{RData, Record, RecordType};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::Mutex;
use std::thread;

const PRIVATE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 7));
const PUBLIC: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 8));

/// A lookup that waits for this fails its test.
const NEVER: Duration = Duration::from_secs(3_600);
const TEST_TIMEOUT: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_millis(20);

const SEARCH: &str = "search a.test b.test";

#[derive(Clone, Copy, Debug)]
enum Reply {
    Address(IpAddr),
    /// A `CNAME` record, without the records of its target.
    Alias,
    Code(ResponseCode),
    /// An empty response from a server that does not offer recursion.
    NoRecursion,
    Truncated,
    Silence,
}

const UNKNOWN: Reply = Reply::Code(ResponseCode::NXDomain);
const SERVFAIL: Reply = Reply::Code(ResponseCode::ServFail);
const REFUSED: Reply = Reply::Code(ResponseCode::Refused);

/// The failures after which glibc tries no further search domain.
const REFUSALS: [Reply; 3] = [
    REFUSED,
    Reply::Code(ResponseCode::NotImp),
    Reply::NoRecursion,
];
const FAILURES: [Reply; 4] = [SERVFAIL, REFUSALS[0], REFUSALS[1], REFUSALS[2]];

/// A name server on loopback.
#[derive(Clone)]
struct Mock {
    port: u16,
    /// The names of the `A` queries so far.
    asked: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    /// Each query gets a thread, so `reply` may block.
    fn start(reply: impl Fn(&str, RecordType) -> Reply + Send + Sync + 'static) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let mock = Self {
            port: socket.local_addr().unwrap().port(),
            asked: Arc::default(),
        };

        let server = mock.clone();
        thread::spawn(move || {
            let mut buffer = [0; 4096];
            thread::scope(|scope| {
                while let Ok((length, client)) = socket.recv_from(&mut buffer) {
                    let query = Message::from_vec(&buffer[..length]).unwrap();
                    let respond = |query| server.respond(query, &reply);
                    let socket = &socket;
                    scope.spawn(move || {
                        if let Some(response) = respond(query) {
                            socket.send_to(&response.to_vec().unwrap(), client).unwrap();
                        }
                    });
                }
            });
        });
        mock
    }

    /// Starts a server that gives this reply over TCP.
    fn over_tcp(reply: Reply) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self {
            port: listener.local_addr().unwrap().port(),
            asked: Arc::default(),
        };

        let server = mock.clone();
        thread::spawn(move || {
            for stream in listener.incoming() {
                server.serve(stream.unwrap(), reply);
            }
        });
        mock
    }

    fn serve(&self, mut stream: TcpStream, reply: Reply) {
        let mut length = [0; 2];
        stream.read_exact(&mut length).unwrap();
        let mut query = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut query).unwrap();

        let response = self.respond(Message::from_vec(&query).unwrap(), |_, _| reply);
        let response = response.unwrap().to_vec().unwrap();
        let length = u16::try_from(response.len()).unwrap().to_be_bytes();
        stream.write_all(&[&length, &*response].concat()).unwrap();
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
        response.metadata.recursion_available = true;
        match reply(&name.to_string(), kind) {
            Reply::Address(ip) if ip.is_ipv4() == (kind == RecordType::A) => {
                response.add_answer(Record::from_rdata(name, 60, ip.into()));
            }
            Reply::Address(_) => {}
            Reply::Alias => {
                let target = CNAME(Name::from_ascii("target.test.").unwrap());
                response.add_answer(Record::from_rdata(name, 60, RData::CNAME(target)));
            }
            Reply::Code(code) => response.metadata.response_code = code,
            Reply::NoRecursion => response.metadata.recursion_available = false,
            Reply::Truncated => response.metadata.truncation = true,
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

    fn wait_for_query(&self, name: &str) {
        while !self.asked().iter().any(|asked| asked == name) {
            thread::sleep(SHORT);
        }
    }
}

/// Returns the settings of a file with these servers and `lines`, in which nothing times out.
fn settings(mocks: &[&Mock], lines: &str) -> Settings {
    let servers = "nameserver 127.0.0.1\n".repeat(mocks.len());
    let mut settings = Settings::parse(&format!("{servers}{lines}"), None).unwrap();
    settings.options.timeout = NEVER;
    settings.fallback_delay = NEVER;

    for (server, mock) in settings.servers.iter_mut().zip(mocks) {
        for connection in &mut server.connections {
            connection.port = mock.port;
        }
    }
    settings
}

fn with_fallback(mocks: &[&Mock], lines: &str) -> Settings {
    Settings {
        fallback_delay: SHORT,
        ..settings(mocks, lines)
    }
}

fn look_up(settings: &Settings, host: &str) -> io::Result<Vec<IpAddr>> {
    let name = Name::from_str_relaxed(host).unwrap();
    let lookup = async { tokio::time::timeout(TEST_TIMEOUT, settings.look_up(&name)).await };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let ended = runtime.enable_all().build().unwrap().block_on(lookup);
    ended.expect("the lookup does not end")
}

#[test]
fn dns_lookups_use_the_search_list() {
    for (lines, host, expected) in [
        ("", "lock_1", "lock_1.a.test. lock_1.b.test. lock_1."),
        ("", "x.y", "x.y. x.y.a.test. x.y.b.test."),
        ("", "x.", "x."),
        ("options ndots:2", "x.y", "x.y.a.test. x.y.b.test. x.y."),
        ("options no-tld-query", "x", "x.a.test. x.b.test."),
        (
            "options no-tld-query ndots:2",
            "x.y",
            "x.y.a.test. x.y.b.test. x.y.",
        ),
        ("domain c.test", "x", "x.c.test. x."),
        ("domain c.test\nsearch b.test", "x", "x.b.test. x."),
        ("search .", "x", "x."),
        ("search . c.test", "x", "x. x.c.test."),
        ("search .c.test", "x", "x.c.test. x."),
        ("search ~. c..test c.test", "x", "x.c.test. x."),
        (
            "search localhost invalid",
            "x",
            "x.localhost. x.invalid. x.",
        ),
        ("search ", "x", "x.a.test. x.b.test. x."),
        (" search c.test", "x", "x.a.test. x.b.test. x."),
    ] {
        let server = Mock::always(UNKNOWN);
        let settings = settings(&[&server], &format!("{SEARCH}\n{lines}"));

        assert!(look_up(&settings, host).unwrap().is_empty());
        assert_eq!(server.asked().join(" "), expected, "{lines}");
    }
}

#[test]
fn without_a_search_list_the_own_domain_is_searched() {
    let (config, _) = parse_resolv_conf("nameserver 127.0.0.1").unwrap();
    let (own_domain, _, _) = config.into_parts();

    let domains = Settings::parse("", None).unwrap().domains;
    assert_eq!(domains, Vec::from_iter(own_domain));
}

#[test]
fn localdomain_replaces_the_search_list() {
    for (value, expected) in [("c.test d.test", "c.test d.test"), ("", "")] {
        let domains = Settings::parse(SEARCH, Some(value)).unwrap().domains;
        let domains: Vec<String> = domains.iter().map(Name::to_string).collect();
        assert_eq!(domains.join(" "), expected);
    }
}

#[test]
fn a_hostname_under_localhost_needs_no_server() {
    let settings = settings(&[&Mock::always(UNKNOWN)], SEARCH);
    let ips = look_up(&settings, "x.localhost").unwrap();
    assert_eq!(ips[0], Ipv4Addr::LOCALHOST);
}

#[test]
fn a_fourth_server_is_not_asked() {
    let refusing = Mock::always(Reply::Code(ResponseCode::Refused));
    let fourth = Mock::always(Reply::Address(PUBLIC));

    let settings = settings(&[&refusing, &refusing, &refusing, &fourth], "");
    look_up(&settings, "x.").unwrap_err();
}

#[test]
fn both_address_families_are_found() {
    let ipv6 = IpAddr::from(Ipv6Addr::LOCALHOST);
    let failure = Reply::Code(ResponseCode::ServFail);
    for (a, aaaa, expected) in [
        (
            Reply::Address(PRIVATE),
            Reply::Address(ipv6),
            vec![PRIVATE, ipv6],
        ),
        (Reply::Address(PRIVATE), failure, vec![PRIVATE]),
        (failure, Reply::Address(ipv6), vec![ipv6]),
        (Reply::Address(PRIVATE), Reply::Alias, vec![PRIVATE]),
        (Reply::Alias, Reply::Address(ipv6), vec![ipv6]),
    ] {
        let server = Mock::start(move |_, kind| if kind == RecordType::A { a } else { aaaa });
        assert_eq!(look_up(&settings(&[&server], ""), "x.").unwrap(), expected);
    }
}

#[test]
fn an_ipv4_address_does_not_wait_for_the_timeout_of_the_other_family() {
    let server = Mock::start(|_, kind| {
        if kind == RecordType::A {
            Reply::Address(PRIVATE)
        } else {
            Reply::Silence
        }
    });
    assert_eq!(look_up(&settings(&[&server], ""), "x.").unwrap(), [PRIVATE]);
}

#[test]
fn an_alias_without_an_address_does_not_lead_to_a_later_search_domain() {
    let server = Mock::start(|name, _| match name {
        "x.a.test." => Reply::Alias,
        _ => Reply::Address(PUBLIC),
    });

    let error = look_up(&settings(&[&server], SEARCH), "x").unwrap_err();
    assert!(error.to_string().contains("is an alias"), "{error}");
}

#[test]
fn silent_servers_are_passed_without_waiting_for_their_timeout() {
    let silent = Mock::always(Reply::Silence);
    let working = Mock::knowing("x.b.test.", PRIVATE);

    for servers in [&[&silent, &working][..], &[&silent, &silent, &working]] {
        let settings = with_fallback(servers, SEARCH);
        assert_eq!(look_up(&settings, "x").unwrap(), [PRIVATE]);
    }
}

#[test]
fn a_failure_passes_that_name_to_the_next_server() {
    for failure in FAILURES {
        let first = Mock::start(move |name, _| match name {
            "x.b.test." => failure,
            _ => UNKNOWN,
        });
        let second = Mock::always(Reply::Address(PRIVATE));

        let settings = settings(&[&first, &second], SEARCH);
        assert_eq!(look_up(&settings, "x").unwrap(), [PRIVATE], "{failure:?}");
        assert_eq!(second.asked(), ["x.b.test."]);
    }
}

#[test]
fn the_answer_of_the_first_server_is_final() {
    for (reply, expected) in [(Reply::Address(PRIVATE), vec![PRIVATE]), (UNKNOWN, vec![])] {
        let public = Mock::always(Reply::Address(PUBLIC));
        let settings = settings(&[&Mock::always(reply), &public], SEARCH);

        assert_eq!(look_up(&settings, "x").unwrap(), expected);
        assert!(public.asked().is_empty());
    }
}

#[test]
fn a_denial_by_the_second_server_does_not_override_a_slow_first_one() {
    let public = Mock::always(UNKNOWN);
    let watched = public.clone();
    let slow = Mock::start(move |_, _| {
        watched.wait_for_query("x.");
        thread::sleep(SHORT * 10);
        Reply::Address(PRIVATE)
    });

    let settings = with_fallback(&[&slow, &public], SEARCH);
    assert_eq!(look_up(&settings, "x").unwrap(), [PRIVATE]);
}

#[test]
fn an_address_from_the_second_server_does_not_override_a_first_one_that_is_answering() {
    let slow = Mock::start(|name, _| {
        if name == "x.a.test." {
            return UNKNOWN;
        }
        thread::sleep(SHORT * 10);
        Reply::Address(PRIVATE)
    });

    // However busy the machine is, the first server has answered once before the second does.
    let watched = slow.clone();
    let public = Mock::start(move |_, _| {
        watched.wait_for_query("x.b.test.");
        Reply::Address(PUBLIC)
    });

    for fallback_delay in [Duration::ZERO, SHORT] {
        slow.asked.lock().unwrap().clear();
        let settings = Settings {
            fallback_delay,
            ..settings(&[&slow, &public], SEARCH)
        };
        assert_eq!(look_up(&settings, "x").unwrap(), [PRIVATE]);
    }
}

#[test]
fn a_failure_of_the_first_server_does_not_lead_to_a_later_search_domain() {
    for failure in FAILURES {
        let first = Mock::start(move |name, _| match name {
            "x.a.test." => failure,
            _ => Reply::Address(PUBLIC),
        });
        let second = Mock::knowing("x.a.test.", PRIVATE);

        let settings = settings(&[&first, &second], SEARCH);
        assert_eq!(look_up(&settings, "x").unwrap(), [PRIVATE], "{failure:?}");
    }
}

#[test]
fn the_search_ends_if_all_servers_refuse_a_name() {
    for (host, first_name) in [("x", "x.a.test."), ("x.y", "x.y.")] {
        for failure in REFUSALS {
            let server = Mock::start(move |name, _| {
                if name == first_name {
                    failure
                } else {
                    Reply::Address(PUBLIC)
                }
            });

            look_up(&settings(&[&server, &server], SEARCH), host).unwrap_err();
            assert_eq!(server.asked(), [first_name], "{failure:?}");
        }
    }
}

/// The expected results are those of glibc 2.36.
#[test]
fn the_search_goes_on_if_the_last_reply_is_servfail() {
    let (next_domain, as_written) = (PRIVATE, PUBLIC);
    for (replies, expected) in [
        ([SERVFAIL, SERVFAIL], next_domain),
        ([REFUSED, SERVFAIL], next_domain),
        ([SERVFAIL, Reply::Silence], next_domain),
        ([SERVFAIL, REFUSED], as_written),
        ([SERVFAIL, Reply::NoRecursion], as_written),
    ] {
        let [first, second] = replies.map(|reply| {
            Mock::start(move |name, _| match name {
                "x.y.a.test." => reply,
                "x.y.b.test." => Reply::Address(next_domain),
                _ => Reply::Address(as_written),
            })
        });
        let mut settings = settings(&[&first, &second], &format!("{SEARCH}\noptions ndots:5"));
        settings.options.timeout = Duration::from_secs(2);
        settings.options.attempts = 1;

        assert_eq!(
            look_up(&settings, "x.y").unwrap(),
            [expected],
            "{replies:?}"
        );
    }
}

/// In Kubernetes, the node's own search domain precedes the full name of a Service.
#[test]
fn a_name_with_dots_is_asked_for_as_written_after_a_search_domain_has_failed() {
    for failure in REFUSALS.into_iter().chain([Reply::Silence]) {
        let server = Mock::start(move |name, _| match name {
            "x.y.a.test." => failure,
            "x.y." => Reply::Address(PRIVATE),
            _ => Reply::Address(PUBLIC),
        });
        let mut settings = settings(&[&server], &format!("{SEARCH}\noptions ndots:5"));
        settings.options.timeout = Duration::from_secs(2);
        settings.options.attempts = 1;

        assert_eq!(look_up(&settings, "x.y").unwrap(), [PRIVATE], "{failure:?}");
        assert_eq!(server.asked(), ["x.y.a.test.", "x.y."]);
    }
}

#[test]
fn the_failure_of_a_search_domain_is_reported_if_the_other_names_are_unknown() {
    for ndots in [1, 5] {
        let server = Mock::start(|name, _| match name {
            "x.y.a.test." => Reply::Code(ResponseCode::ServFail),
            _ => UNKNOWN,
        });
        let settings = settings(&[&server], &format!("{SEARCH}\noptions ndots:{ndots}"));

        let error = look_up(&settings, "x.y").unwrap_err().to_string();
        assert!(error.contains("Server Failure"), "{error}");
    }
}

#[test]
fn an_alias_without_an_address_does_not_lead_to_the_name_as_written() {
    let first = Mock::start(|name, _| match name {
        "x.y.a.test." => Reply::Alias,
        _ => Reply::Address(PUBLIC),
    });
    let refusing = Mock::always(Reply::Code(ResponseCode::Refused));
    let settings = settings(&[&first, &refusing], &format!("{SEARCH}\noptions ndots:5"));

    let error = look_up(&settings, "x.y").unwrap_err().to_string();
    assert!(error.contains("is an alias"), "{error}");
}

/// The search goes on exactly if that of glibc 2.36 does.
#[test]
fn a_failure_ends_the_search_only_without_an_answer_for_the_other_address_family() {
    let none = Reply::Code(ResponseCode::NoError);
    for (a, aaaa, expected) in [
        (none, REFUSED, Some(vec![PRIVATE])),
        (REFUSED, none, Some(vec![PRIVATE])),
        (Reply::NoRecursion, none, None),
        (REFUSED, SERVFAIL, None),
        (SERVFAIL, REFUSED, Some(vec![PRIVATE])),
        (UNKNOWN, REFUSED, Some(vec![PRIVATE])),
        (none, none, Some(vec![PRIVATE])),
    ] {
        let server = Mock::start(move |name, kind| match name {
            "x.a.test." if kind == RecordType::A => a,
            "x.a.test." => aaaa,
            _ => Reply::Address(PRIVATE),
        });

        let found = look_up(&settings(&[&server], SEARCH), "x");
        assert_eq!(found.ok(), expected, "{a:?} {aaaa:?}");
    }
}

#[test]
fn no_aaaa_asks_only_for_ipv4_addresses() {
    let server = Mock::start(|_, kind| {
        if kind == RecordType::A {
            Reply::Address(PRIVATE)
        } else {
            Reply::Address(Ipv6Addr::LOCALHOST.into())
        }
    });

    let settings = settings(&[&server], "options no-aaaa");
    assert_eq!(look_up(&settings, "x.").unwrap(), [PRIVATE]);
}

#[test]
fn no_aaaa_does_not_take_a_refusal_for_an_answer() {
    let settings = settings(&[&Mock::always(REFUSED)], "options no-aaaa");
    look_up(&settings, "x.").unwrap_err();
}

#[test]
fn use_vc_asks_only_over_tcp() {
    let server = Mock::over_tcp(Reply::Address(PRIVATE));
    let settings = settings(&[&server], "options use-vc");
    assert_eq!(look_up(&settings, "x.").unwrap(), [PRIVATE]);
}

#[test]
fn a_truncated_response_is_fetched_over_tcp() {
    let mut settings = settings(&[&Mock::always(Reply::Truncated)], "");
    settings.servers[0].connections[1].port = Mock::over_tcp(Reply::Address(PRIVATE)).port;
    assert_eq!(look_up(&settings, "x.").unwrap(), [PRIVATE]);
}

#[test]
fn a_silent_server_does_not_hide_an_earlier_error_code() {
    let first = Mock::start(|name, _| match name {
        "x.a.test." => REFUSED,
        "x.b.test." => Reply::Address(PRIVATE),
        _ => UNKNOWN,
    });
    let second = Mock::always(Reply::Silence);
    let mut settings = settings(&[&first, &second], SEARCH);
    settings.options.timeout = Duration::from_secs(2);
    settings.options.attempts = 1;

    let error = look_up(&settings, "x").unwrap_err().to_string();
    assert!(error.contains("Refused"), "{error}");
}

#[test]
fn a_timeout_does_not_lead_to_a_later_search_domain() {
    let server = Mock::start(|name, _| match name {
        "x.a.test." => Reply::Silence,
        "x.b.test." => Reply::Address(PUBLIC),
        _ => UNKNOWN,
    });
    let mut settings = settings(&[&server], SEARCH);
    settings.options.timeout = SHORT * 10;

    let error = look_up(&settings, "x").unwrap_err().to_string();
    assert!(error.contains("DNS lookup at 127.0.0.1 failed"), "{error}");
}

#[test]
fn a_timeout_does_not_lead_a_fallback_to_another_name() {
    let first = Mock::always(REFUSED);
    let second = Mock::start(|name, _| match name {
        "x." => Reply::Address(PUBLIC),
        _ => Reply::Silence,
    });
    let mut settings = with_fallback(&[&first, &second], SEARCH);
    settings.options.timeout = Duration::from_secs(2);
    settings.options.attempts = 1;

    look_up(&settings, "x").unwrap_err();
    assert_eq!(second.asked(), ["x.a.test."]);
}

#[test]
fn each_attempt_asks_every_server_in_turn() {
    for (attempts, expected) in [(1, None), (2, Some(vec![PRIVATE]))] {
        let second = Mock::always(Reply::Code(ResponseCode::Refused));
        let watched = second.clone();
        let first = Mock::start(move |_, _| {
            if watched.asked().is_empty() {
                Reply::Code(ResponseCode::ServFail)
            } else {
                Reply::Address(PRIVATE)
            }
        });

        let settings = settings(&[&first, &second], &format!("options attempts:{attempts}"));
        assert_eq!(look_up(&settings, "x.").ok(), expected);
    }
}

#[test]
fn timeout_and_attempts_have_the_defaults_and_limits_of_glibc() {
    for (line, seconds, attempts) in [
        ("", 5, 2),
        ("options timeout:3 attempts:4", 3, 4),
        ("options timeout:0 attempts:0", 1, 1),
        ("options timeout:4294967295 attempts:99", 30, 5),
    ] {
        let text = format!("nameserver 127.0.0.1\n{line}");
        let options = Settings::parse(&text, None).unwrap().options;

        assert_eq!(options.timeout, Duration::from_secs(seconds), "{line}");
        assert_eq!(options.attempts, attempts, "{line}");
    }
}

#[test]
fn a_file_without_a_name_server_means_the_local_host() {
    for text in ["", SEARCH, "nameserver nonsense"] {
        let servers = Settings::parse(text, None).unwrap().servers;
        let ips: Vec<IpAddr> = servers.iter().map(|server| server.ip).collect();
        assert_eq!(ips, [Ipv4Addr::LOCALHOST], "{text}");
    }
}
