//! Matches per-node TLS overrides to hosts and ports.

use crate::error::TlsError;
use std::fmt;
use std::net::IpAddr;

/// A host with an optional port.
#[derive(PartialEq, Eq)]
pub(crate) struct HostPort {
    host: String,
    port: Option<u16>,
}

impl HostPort {
    pub(crate) fn parse(text: &str) -> Result<Self, TlsError> {
        Self::read(text).ok_or_else(|| {
            // Omit the text before `@`, which may be a password.
            let shown = text.rsplit('@').next().unwrap_or_default().to_owned();
            TlsError::Node {
                node: shown,
                detail: "expected HOST or HOST:PORT".into(),
            }
        })
    }

    fn read(text: &str) -> Option<Self> {
        let (host, port) = match text.strip_prefix('[') {
            Some(rest) => match rest.split_once(']')? {
                (host, "") => (host, None),
                (host, port) => (host, Some(port.strip_prefix(':')?)),
            },
            None => match text.split_once(':') {
                // More than one colon means an IPv6 address.
                Some((host, port)) if !port.contains(':') => (host, Some(port)),
                _ => (text, None),
            },
        };

        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:%".contains(&byte);
        if host.is_empty() || !host.bytes().all(is_allowed) {
            return None;
        }

        Some(Self {
            host: canonical(host),
            port: port.map(str::parse).transpose().ok()?,
        })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            None => f.write_str(&self.host),
            Some(port) if self.host.contains(':') => write!(f, "[{}]:{port}", self.host),
            Some(port) => write!(f, "{}:{port}", self.host),
        }
    }
}

impl fmt::Debug for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Normalizes a host for comparison.
fn canonical(host: &str) -> String {
    match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_string(),
        Err(_) => host.trim_suffix('.').to_ascii_lowercase(),
    }
}

/// Finds a node's override. A match on host and port takes precedence over a match on the host
/// alone.
pub(crate) fn find<'a, T>(nodes: &'a [(HostPort, T)], host: &str, port: u16) -> Option<&'a T> {
    let host = canonical(host);
    let with_port = |port: Option<u16>| {
        nodes
            .iter()
            .find(|(address, _)| address.host == host && address.port == port)
    };

    let (_, setting) = with_port(Some(port)).or_else(|| with_port(None))?;
    Some(setting)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_ports_are_read_as_users_write_them() {
        for (text, shown) in [
            ("10.0.0.1", "10.0.0.1"),
            ("10.0.0.1:6379", "10.0.0.1:6379"),
            ("LOCALHOST.:7001", "localhost:7001"),
            ("::1", "::1"),
            ("0:0:0:0:0:0:0:1", "::1"),
            ("[::1]", "::1"),
            ("[::1]:7001", "[::1]:7001"),
            ("fe80::1%eth0", "fe80::1%eth0"),
            ("redis_1", "redis_1"),
        ] {
            assert_eq!(HostPort::parse(text).unwrap().to_string(), shown);
        }

        for text in [
            "",
            ":6379",
            "host:",
            "host:port",
            "host:65536",
            "[::1",
            "[::1]7001",
            "[]:1",
            "a b",
        ] {
            assert!(HostPort::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn r26_an_address_is_refused_without_its_password() {
        let error = HostPort::parse("rediss://:pass@word@10.0.0.1:6379")
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("10.0.0.1:6379") && !error.contains("word"),
            "{error}"
        );
    }

    #[test]
    fn an_override_with_a_port_takes_precedence() {
        let addresses = ["localhost", "localhost:7001", "[::1]:7001", "10.0.0.1"];
        let nodes: Vec<_> = addresses
            .iter()
            .map(|address| (HostPort::parse(address).unwrap(), (*address).to_owned()))
            .collect();

        for (host, port, found) in [
            ("localhost", 7001, Some("localhost:7001")),
            ("localhost", 7002, Some("localhost")),
            ("Localhost.", 7001, Some("localhost:7001")),
            ("::1", 7001, Some("[::1]:7001")),
            ("::1", 7002, None),
            ("10.0.0.1", 1, Some("10.0.0.1")),
            ("10.0.0.2", 1, None),
        ] {
            assert_eq!(
                find(&nodes, host, port).map(String::as_str),
                found,
                "{host}:{port}"
            );
        }
    }
}
