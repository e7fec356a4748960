//! Commands on the connection itself.

use super::Call;
use crate::server::Imitation;
use crate::server::acl::DEFAULT_USER;
use crate::server::dialect::Dialect;
use crate::server::reply::{Protocol, Reply, parse_integer};
use crate::server::session::Session;
use crate::server::store::DATABASES;
use crate::server::tracking::Tracking;

pub(in super::super) fn ping(call: &mut Call<'_>) -> Reply {
    match call.args {
        [_] => Reply::Simple("PONG"),
        [_, text] => Reply::Bulk(text.clone()),
        _ => Reply::wrong_arity("ping"),
    }
}

pub(in super::super) fn echo(call: &mut Call<'_>) -> Reply {
    Reply::bulk(call.arg(1))
}

pub(in super::super) fn quit(call: &mut Call<'_>) -> Reply {
    call.session.closing = true;
    Reply::OK
}

pub(in super::super) fn reset(call: &mut Call<'_>) -> Reply {
    let session = &mut *call.session;
    stop_tracking(session);
    session.protocol = Protocol::Resp2;
    session.database = call.core.translate_database(0);
    session.name = Vec::new();
    session.user = call.core.users.initial_user();
    Reply::Simple("RESET")
}

pub(in super::super) fn select(call: &mut Call<'_>) -> Reply {
    let Some(number) = parse_integer(call.arg(1)) else {
        return Reply::not_an_integer();
    };

    let database = usize::try_from(number)
        .ok()
        .filter(|database| *database < DATABASES);
    let in_cluster = call.core.mode_name() == "cluster";
    match database {
        Some(database) if database == 0 || !in_cluster => {
            call.session.database = call.core.translate_database(database);
            Reply::OK
        }
        Some(_) if call.core.dialect != Dialect::Valkey9 => {
            Reply::error("ERR SELECT is not allowed in cluster mode")
        }
        Some(_) | None => Reply::error("ERR DB index is out of range"),
    }
}

pub(in super::super) fn auth(call: &mut Call<'_>) -> Reply {
    let (name, password) = match call.args {
        [_, _] if call.core.users.default_is_open() => {
            return Reply::error(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            );
        }
        [_, password] => (DEFAULT_USER.as_bytes(), password),
        [_, name, password] => (name.as_slice(), password),
        _ => return Reply::syntax_error(),
    };

    match call.core.users.authenticate(name, password) {
        Some(user) => {
            call.session.user = Some(user);
            if call.core.imitation == Some(Imitation::Dragonfly) {
                call.session.database = call.core.translate_database(0);
            }
            Reply::OK
        }
        None => wrong_password(),
    }
}

fn wrong_password() -> Reply {
    Reply::error("WRONGPASS invalid username-password pair or user is disabled.")
}

pub(in super::super) fn hello(call: &mut Call<'_>) -> Reply {
    try_hello(call).unwrap_or_else(|error| error)
}

/// The arguments of `HELLO`.
#[derive(Default)]
struct HelloOptions<'a> {
    protocol: Option<Protocol>,
    credentials: Option<Credentials<'a>>,
    name: Option<&'a Vec<u8>>,
}

struct Credentials<'a> {
    user: &'a [u8],
    password: &'a [u8],
}

impl<'a> HelloOptions<'a> {
    fn parse(words: &'a [Vec<u8>]) -> Result<Self, Reply> {
        let mut options = Self::default();
        let Some((version, mut words)) = words.split_first() else {
            return Ok(options);
        };
        options.protocol = Some(parse_protocol(version)?);

        while let [option, rest @ ..] = words {
            words = match rest {
                [user, password, rest @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    options.credentials = Some(Credentials { user, password });
                    rest
                }
                [name, rest @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    options.name = Some(name);
                    rest
                }
                _ => {
                    let mut text = b"ERR Syntax error in HELLO option '".to_vec();
                    text.extend_from_slice(option);
                    text.push(b'\'');
                    return Err(Reply::Error(text));
                }
            };
        }

        Ok(options)
    }
}

fn parse_protocol(version: &[u8]) -> Result<Protocol, Reply> {
    match parse_integer(version) {
        Some(2) => Ok(Protocol::Resp2),
        Some(3) => Ok(Protocol::Resp3),
        Some(_) => Err(Reply::error("NOPROTO unsupported protocol version")),
        None => Err(Reply::error(
            "ERR Protocol version is not an integer or out of range",
        )),
    }
}

/// Changes the session only if all options are valid.
fn try_hello(call: &mut Call<'_>) -> Result<Reply, Reply> {
    let options = HelloOptions::parse(call.args_from(1))?;

    let user = match options.credentials {
        Some(Credentials { user, password }) => {
            let user = call.core.users.authenticate(user, password);
            Some(user.ok_or_else(wrong_password)?)
        }
        None => call.session.user.clone(),
    };
    if user.is_none() {
        let usage = if call.core.dialect == Dialect::Redis7 {
            ""
        } else {
            "<proto> "
        };
        return Err(Reply::error(format!(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO {usage}AUTH <user> <pass> option can be used to authenticate the client and \
             select the RESP protocol version at the same time"
        )));
    }

    if let Some(name) = options.name {
        check_name(name, "Client names")?;
        call.session.name.clone_from(name);
    }
    call.session.user = user;
    call.session.protocol = options.protocol.unwrap_or(call.session.protocol);

    Ok(hello_reply(call))
}

fn hello_reply(call: &Call<'_>) -> Reply {
    let dialect = call.core.dialect;
    let protocol = match call.session.protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    };
    let role = if call.core.is_replica() {
        "replica"
    } else {
        "master"
    };

    let text = |text: &str| Reply::bulk(text);
    let mut fields = vec![
        (text("server"), text(dialect.server_name())),
        (text("version"), text(dialect.version())),
        (text("proto"), Reply::Integer(protocol)),
        (text("id"), session_id(call)),
        (text("mode"), text(call.core.mode_name())),
        (text("role"), text(role)),
        (text("modules"), Reply::Array(modules(dialect))),
    ];
    if call.core.imitation == Some(Imitation::Dragonfly) {
        fields.push((text("dragonfly_version"), text("df-v1.40.1")));
    }
    Reply::Map(fields)
}

/// Returns the built-in modules.
fn modules(dialect: Dialect) -> Vec<Reply> {
    let module = |name: &str, path: &str| {
        vec![Reply::Map(vec![
            (Reply::bulk("name"), Reply::bulk(name)),
            (Reply::bulk("ver"), Reply::ONE),
            (Reply::bulk("path"), Reply::bulk(path)),
            (Reply::bulk("args"), Reply::Array(Vec::new())),
        ])]
    };

    match dialect {
        Dialect::Redis84 => module("vectorset", ""),
        Dialect::Valkey9 => module("lua", "lua"),
        Dialect::Redis7 | Dialect::Valkey81 => Vec::new(),
    }
}

fn session_id(call: &Call<'_>) -> Reply {
    Reply::Integer(i64::try_from(call.session.id).unwrap_or(i64::MAX))
}

fn check_name(name: &[u8], what: &str) -> Result<(), Reply> {
    if name.iter().all(u8::is_ascii_graphic) {
        return Ok(());
    }

    Err(Reply::error(format!(
        "ERR {what} cannot contain spaces, newlines or special characters."
    )))
}

pub(in super::super) fn client_setname(call: &mut Call<'_>) -> Reply {
    if let Err(error) = check_name(call.arg(2), "Client names") {
        return error;
    }

    call.session.name = call.arg(2).to_vec();
    Reply::OK
}

pub(in super::super) fn client_getname(call: &mut Call<'_>) -> Reply {
    if call.session.name.is_empty() {
        Reply::Null
    } else {
        Reply::bulk(call.session.name.as_slice())
    }
}

pub(in super::super) fn client_id(call: &mut Call<'_>) -> Reply {
    session_id(call)
}

pub(in super::super) fn client_setinfo(call: &mut Call<'_>) -> Reply {
    let option = call.arg(2).to_ascii_uppercase();
    if !matches!(option.as_slice(), b"LIB-NAME" | b"LIB-VER") {
        return Reply::error(format!(
            "ERR Unrecognized option '{}'",
            String::from_utf8_lossy(call.arg(2))
        ));
    }

    match check_name(call.arg(3), &String::from_utf8_lossy(&option)) {
        Ok(()) => Reply::OK,
        Err(error) => error,
    }
}

/// `CLIENT NO-EVICT` and `CLIENT NO-TOUCH`, which change nothing here.
pub(in super::super) fn client_switch(call: &mut Call<'_>) -> Reply {
    if call.arg(2).eq_ignore_ascii_case(b"on") || call.arg(2).eq_ignore_ascii_case(b"off") {
        Reply::OK
    } else {
        Reply::syntax_error()
    }
}

pub(in super::super) fn client_tracking(call: &mut Call<'_>) -> Reply {
    let on = match call.arg(2).to_ascii_lowercase().as_slice() {
        b"on" => true,
        b"off" => false,
        _ => return Reply::syntax_error(),
    };
    let tracking = match call.args_from(3) {
        [] => Tracking::All,
        [mode] if mode.eq_ignore_ascii_case(b"optin") => Tracking::OptIn,
        _ => return Reply::syntax_error(),
    };

    if on {
        call.session.tracking = Some(tracking);
        call.core.store.watch();
    } else {
        stop_tracking(call.session);
    }
    Reply::OK
}

pub(in super::super) fn client_caching(call: &mut Call<'_>) -> Reply {
    let Some(tracking) = call.session.tracking else {
        return Reply::error(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN \
             or OPTOUT mode enabled",
        );
    };

    match (call.arg(2).to_ascii_lowercase().as_slice(), tracking) {
        (b"yes", Tracking::OptIn) => call.session.is_caching = true,
        (b"yes", Tracking::All) => {
            return Reply::error(
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            );
        }
        (b"no", _) => {
            return Reply::error(
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            );
        }
        _ => return Reply::syntax_error(),
    }
    Reply::OK
}

/// The session's registrations stay in the server's table, and apply again if it re-enables
/// tracking before the keys change.
fn stop_tracking(session: &mut Session) {
    session.tracking = None;
    session.is_caching = false;
}
