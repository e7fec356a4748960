//! The grammar of addresses. [`Address`] documents it.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::{Ipv4Addr, Ipv6Addr};

use super::{Address, AddressError, DEFAULT_PORT, Endpoint, MOST_CREDENTIAL, MOST_DATABASE, lower};
use crate::text::Escaped;

/// The longest name that DNS has, without the dot that may end it.
const MOST_HOST: usize = 253;
/// The longest piece of a name between dots.
const MOST_LABEL: usize = 63;
/// Longer than any interface's name.
const MOST_ZONE: usize = 64;
/// The longest socket path that is looked at; operating systems stop at about a hundred bytes.
const MOST_PATH: usize = 4096;

// What can be wrong, where several places find it or tests look for it.
pub(super) const EMPTY: &str =
    "the address is empty; use redis://host:port, rediss://host:port or unix:///path";
pub(super) const SCHEME: &str = "unsupported scheme; use redis://, rediss:// (TLS) or unix:///path";
pub(super) const SCHEME_MISSING: &str = "a socket path or credentials require a scheme, as in unix:///path or \
     redis://user:password@host (in a list, write a comma in a password \
     as %2C)";
pub(super) const NOT_ENCODED: &str =
    "`@`, `/`, `?` and `#` in the user or password must be percent-encoded: %40, %2F, %3F, %23";
pub(super) const HOST_MISSING: &str = "the host is missing; write redis://host:port";
pub(super) const HOST_NAME: &str = "invalid hostname: the limit is 253 characters, with 1 to 63 between dots";
pub(super) const HOST_IPV4: &str = "invalid IPv4 address: expected four numbers from 0 to 255 without \
     leading zeros (to give a port, include the host: localhost:6379)";
pub(super) const HOST_IPV6: &str =
    "expected an IPv6 address in brackets and an optional port, as in redis://[::1]:6379";
pub(super) const HOST_BRACKETS: &str =
    "too many colons; put an IPv6 address in brackets, as in redis://[::1]:6379";
pub(super) const HOST_ZONE: &str =
    "the IPv6 zone must be an interface name, as in redis://[fe80::1%25eth0]:6379";
const FRAGMENT: &str = "URL fragments are not supported; write a literal # as %23";
const INSECURE: &str = "certificate verification cannot be disabled; remove #insecure and configure your \
    private CA (--cacert in the CLI)";
pub(super) const SLASHES: &str =
    "the scheme must be followed by a colon and two slashes, as in redis://host:port or unix:///path";
pub(super) const PORT: &str = "the port is not a number from 1 to 65535";
pub(super) const DATABASE: &str = "the database is not a number from 0 to 2147483647";
pub(super) const PATH: &str = "expected the absolute path of a socket file, as in \
     unix:///run/redis.sock; percent-encode any `#`, `?` or `%` in it";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scheme {
    Tcp,
    Tls,
    Unix,
}

pub(super) fn address(text: &str) -> Result<Address, AddressError> {
    let text = text.trim();
    parts(text).map_err(|why| AddressError::new(why, text))
}

fn parts(text: &str) -> Result<Address, String> {
    if text.is_empty() {
        return Err(EMPTY.into());
    }
    if text.contains(char::is_control) {
        return Err("the address contains a control character; remove or percent-encode it".into());
    }
    let (scheme, rest) = match split_scheme(text) {
        Some((name, rest)) => (scheme(name)?, rest),
        None if has_mistyped_scheme(text) => return Err(SLASHES.into()),
        None if text.contains('@') || text.starts_with('/') => return Err(SCHEME_MISSING.into()),
        None => (Scheme::Tcp, text),
    };
    let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let (credentials, place) = match authority.split_once('@') {
        Some((credentials, place)) => (Some(credentials), place),
        None => (None, authority),
    };
    // A second `@`, or one after what ends the host, was meant as part of a password. Only the path of a socket may
    // have one, where nothing before it can be a password.
    let is_socket = scheme == Scheme::Unix && authority.is_empty();
    if place.contains('@') || (tail.contains('@') && !is_socket) {
        return Err(NOT_ENCODED.into());
    }
    let (path, query) = path_and_query(tail, scheme == Scheme::Unix)?;
    let (endpoint, in_path) = match scheme {
        Scheme::Tcp | Scheme::Tls => (tcp(place)?, database_of_path(path)?),
        Scheme::Unix => (unix(place, path)?, None),
    };
    let in_query = parameters(query, scheme == Scheme::Unix)?;
    if in_path.is_some() && in_query.database.is_some() {
        return Err(given_twice("db"));
    }
    let database = in_path.or(in_query.database).unwrap_or(0);
    let (username, password) = match credentials {
        Some(credentials) => login(credentials)?,
        None => (in_query.username, in_query.password),
    };
    Ok(Address { endpoint, tls: scheme == Scheme::Tls, username, password, database })
}

/// The scheme and what comes after `://`; `None` where there is no scheme.
pub(super) fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.split_once("://")?;
    let ok = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
    (!name.is_empty() && name.bytes().all(ok)).then_some((name, rest))
}

pub(super) fn has_known_scheme(text: &str) -> bool {
    split_scheme(text).is_some_and(|(name, _)| scheme(name).is_ok())
}

fn has_mistyped_scheme(text: &str) -> bool {
    [":/", "//", ":\\"].iter().filter_map(|typo| text.split_once(typo)).any(|(name, _)| scheme(name).is_ok())
}

fn scheme(name: &str) -> Result<Scheme, String> {
    match lower(name).as_str() {
        "redis" | "valkey" => Ok(Scheme::Tcp),
        "rediss" | "valkeys" => Ok(Scheme::Tls),
        "unix" | "redis+unix" => Ok(Scheme::Unix),
        _ => Err(SCHEME.into()),
    }
}

fn login(credentials: &str) -> Result<(Option<String>, Option<String>), String> {
    let (user, password) = match credentials.split_once(':') {
        Some(both) => both,
        None if credentials.is_empty() => ("", ""),
        // Some programs take it for a user, others for a password.
        None => {
            return Err(
                "the text before `@` could be a username or a password; write redis://:PASSWORD@host, \
                 redis://USER:PASSWORD@host, or redis://USER:@host for a user without a password"
                    .into(),
            );
        }
    };
    Ok((credential(user, "user")?, credential(password, "password")?))
}

fn credential(text: &str, part: &str) -> Result<Option<String>, String> {
    let text = decoded(text, part)?;
    if text.len() > MOST_CREDENTIAL {
        return Err(too_long(part, MOST_CREDENTIAL));
    }
    Ok((!text.is_empty()).then_some(text))
}

fn path_and_query(tail: &str, is_socket: bool) -> Result<(&str, Option<&str>), String> {
    if tail.contains('#') {
        let why = match tail {
            _ if is_socket => PATH,
            _ if tail.ends_with("#insecure") => INSECURE,
            _ => FRAGMENT,
        };
        return Err(why.into());
    }
    Ok(match tail.split_once('?') {
        Some((path, query)) => (path, Some(query)),
        None => (tail, None),
    })
}

fn tcp(place: &str) -> Result<Endpoint, String> {
    if let Some(bracketed) = place.strip_prefix('[') {
        let (inside, after) = bracketed.split_once(']').ok_or(HOST_IPV6)?;
        let host = ipv6(inside)?;
        let port = match after.strip_prefix(':') {
            Some(digits) => port(digits)?,
            None if after.is_empty() => DEFAULT_PORT,
            None => return Err(HOST_IPV6.into()),
        };
        return Ok(Endpoint::Tcp { host, port });
    }
    if place.contains(' ') {
        return Err(character(' '));
    }
    let (name, port) = match place.split_once(':') {
        Some((_, digits)) if digits.contains(':') => return Err(HOST_BRACKETS.into()),
        Some((name, digits)) => (host(name)?, port(digits)?),
        None => (host(place)?, DEFAULT_PORT),
    };
    Ok(Endpoint::Tcp { host: name, port })
}

fn ipv6(inside: &str) -> Result<String, String> {
    let (ip, zone) = match inside.split_once('%') {
        // `%25` is the `%` of a URL; `%` alone is what people paste.
        Some((ip, zone)) => {
            (ip, Some(zone.strip_prefix("25").filter(|rest| !rest.is_empty()).unwrap_or(zone)))
        }
        None => (inside, None),
    };
    let mut host = ip.parse::<Ipv6Addr>().map_err(|_| HOST_IPV6)?.to_string();
    if let Some(zone) = zone {
        if zone.is_empty() || zone.len() > MOST_ZONE || !zone.bytes().all(is_unreserved) {
            return Err(HOST_ZONE.into());
        }
        host.push('%');
        host.push_str(zone);
    }
    Ok(host)
}

fn host(name: &str) -> Result<String, String> {
    if name.is_empty() {
        return Err(HOST_MISSING.into());
    }
    let allowed = |byte: char| byte.is_ascii_alphanumeric() || matches!(byte, '-' | '.' | '_');
    if let Some(found) = name.chars().find(|found| !allowed(*found)) {
        return Err(character(found));
    }
    let labels = name.strip_suffix('.').unwrap_or(name);
    if labels.len() > MOST_HOST || labels.split('.').any(|label| label.is_empty() || label.len() > MOST_LABEL)
    {
        return Err(HOST_NAME.into());
    }
    // Resolvers read `10.1`, `0x7f.1` and `6379` as addresses, each in its own way; nobody means that.
    let last = labels.rsplit('.').next().unwrap_or(labels);
    let hex = last.strip_prefix("0x").or_else(|| last.strip_prefix("0X"));
    let number = last.bytes().all(|byte| byte.is_ascii_digit())
        || hex.is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
    if number && name.parse::<Ipv4Addr>().is_err() {
        return Err(HOST_IPV4.into());
    }
    Ok(lower(name))
}

fn port(digits: &str) -> Result<u16, String> {
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    let port = digits.parse().ok().filter(|port| is_number && *port > 0);
    port.ok_or_else(|| PORT.into())
}

fn database_of_path(path: &str) -> Result<Option<u32>, String> {
    match path.strip_prefix('/') {
        None | Some("") => Ok(None),
        Some(digits) => database(digits).map(Some),
    }
}

/// What may be said behind the `?`.
#[derive(Default)]
struct Parameters {
    database: Option<u32>,
    username: Option<String>,
    password: Option<String>,
}

fn parameters(query: Option<&str>, is_socket: bool) -> Result<Parameters, String> {
    let mut found = Parameters::default();
    let mut names = Vec::new();
    for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if names.contains(&name) {
            return Err(given_twice(name));
        }
        names.push(name);
        // In this place a blank is written `+`.
        let credential = |part| credential(&value.replace('+', " "), part);
        match (name, value) {
            ("db", _) => found.database = Some(database(value)?),
            // Whatever the server speaks is found out.
            ("protocol", "2" | "3" | "resp2" | "resp3") => {}
            ("user", _) if is_socket => found.username = credential("user")?,
            ("pass", _) if is_socket => found.password = credential("password")?,
            _ => {
                let name = shown(name);
                return Err(format!(
                    "unsupported parameter `{name}`; use only db=N and protocol=2 or 3, and put \
                     credentials before `@`"
                ));
            }
        }
    }
    Ok(found)
}

fn database(digits: &str) -> Result<u32, String> {
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    let database = digits.parse().ok().filter(|number| is_number && *number <= MOST_DATABASE);
    database.ok_or_else(|| DATABASE.into())
}

fn unix(place: &str, path: &str) -> Result<Endpoint, String> {
    if !place.is_empty() || !path.starts_with('/') {
        return Err(PATH.into());
    }
    let path = decoded(path, "path")?;
    if path.len() > MOST_PATH {
        return Err(too_long("path", MOST_PATH));
    }
    if path.ends_with('/') || path.contains('\0') {
        return Err(PATH.into());
    }
    Ok(Endpoint::Unix { path })
}

/// Letters, digits and `-._~`: what a URL never needs to encode.
pub(super) fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~".contains(&byte)
}

/// Percent-decodes `text`.
fn decoded(text: &str, part: &str) -> Result<String, String> {
    let not_hex =
        || format!("a `%` in the {part} is not followed by two hex digits; write a literal `%` as %25");
    let mut pieces = text.split('%');
    let mut bytes: Vec<u8> = pieces.next().unwrap_or_default().into();
    for piece in pieces {
        let (digits, plain) = piece.split_at_checked(2).ok_or_else(not_hex)?;
        if !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(not_hex());
        }
        bytes.push(u8::from_str_radix(digits, 16).map_err(|_| not_hex())?);
        bytes.extend_from_slice(plain.as_bytes());
    }
    String::from_utf8(bytes).map_err(|_| format!("the percent-encoded {part} is not UTF-8"))
}

pub(super) fn too_long(part: &str, most: usize) -> String {
    format!("the {part} is longer than {most} bytes")
}

fn given_twice(name: &str) -> String {
    format!("`{}` is given twice; remove one", shown(name))
}

/// What is wrong with a host that has this in it.
fn character(found: char) -> String {
    match found {
        ',' => "the host contains a comma; pass each address separately".to_owned(),
        ' ' => "the host contains a space; separate addresses with commas".to_owned(),
        '=' => "connection strings such as `host:port,password=…,ssl=True` are not supported; use \
             rediss://:PASSWORD@host:port"
            .to_owned(),
        _ if found.is_ascii() => format!(
            "the host contains `{}`; a hostname may contain only letters, digits, `-`, `_` and dots",
            found.escape_debug()
        ),
        _ => format!(
            "the host contains `{}`; write an internationalized hostname in Punycode (xn--…)",
            found.escape_debug()
        ),
    }
}

/// The name of a parameter, escaped and shortened.
fn shown(name: &str) -> String {
    Escaped(name.chars().take(64).collect::<String>().as_bytes()).to_string()
}
