//! Cluster hash slots, slot maps and redirects.

use super::command::encode;
use super::error::{ErrorCode, ServerError};
use super::reply::Reply;
use crate::address::{Address, Endpoint};
pub use crate::keys::slot;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::RangeInclusive;

/// The number of hash slots.
pub const SLOTS: u16 = 16_384;

/// The most members that a client remembers. Clusters are designed for up to 1,000.
pub(crate) const MAX_MEMBERS: usize = 2_048;

/// `CLUSTER SLOTS`. Unlike `CLUSTER SHARDS`, all supported servers have it.
pub fn slots() -> Bytes {
    encode(&[b"CLUSTER", b"SLOTS"])
}

/// Returns whether a reply to [`slots`] assigns no slot at all. Such a server has left its cluster
/// or not yet joined one.
pub(crate) fn is_empty_map(reply: &Reply) -> bool {
    matches!(reply, Reply::Array(ranges) if ranges.is_empty())
}

/// `ASKING`, which lets the next command use a slot that the server is importing.
pub fn asking() -> Bytes {
    Bytes::from_static(b"*1\r\n$6\r\nASKING\r\n")
}

/// A `MOVED` or `ASK` error. The command was not executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    pub slot: u16,
    pub to: Endpoint,
    /// Whether the redirect applies to one command only.
    pub is_ask: bool,
}

impl Redirect {
    /// Parses an error from the server at `asked`.
    pub fn parse(error: &ServerError, asked: &Address) -> Option<Self> {
        // A script that has started may have written, so it must not be sent again.
        if !matches!(error.code(), ErrorCode::Moved | ErrorCode::Ask) || error.in_script() {
            return None;
        }

        // The text is `MOVED SLOT HOST:PORT`. An IPv6 host contains colons too.
        let mut words = error.text().split(' ').skip(1);
        let slot = words.next()?.parse().ok().filter(|slot| *slot < SLOTS)?;
        let (host, port) = words.next()?.rsplit_once(':')?;
        let to = endpoint(host.as_bytes(), port.parse().ok()?, asked)?;

        Some(Self {
            slot,
            to,
            is_ask: error.code() == ErrorCode::Ask,
        })
    }
}

/// Returns the target of a `MOVED` error with the credentials of `address`, or `None` for other
/// errors.
pub fn moved_to(address: &Address, error: &ServerError) -> Option<Address> {
    // The text is `MOVED SLOT HOST:PORT`.
    let target = error.text().strip_prefix("MOVED ")?.split(' ').nth(1)?;
    address.redirected_to(target)
}

/// One member's view of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotMap {
    /// The primary of each slot range.
    pub ranges: Vec<(RangeInclusive<u16>, Endpoint)>,
    /// All primaries and replicas.
    pub members: Vec<Endpoint>,
}

impl SlotMap {
    /// Parses the reply to [`slots`] from the server at `asked`, omitting members without a usable
    /// endpoint. Returns `None` if the reply is malformed or assigns no slot.
    pub fn parse(reply: &Reply, asked: &Address) -> Option<Self> {
        let Reply::Array(ranges) = reply else {
            return None;
        };

        let mut map = Self::default();
        let mut covered = 0;
        for range in ranges {
            let Reply::Array(fields) = range else {
                return None;
            };
            let [first, last, servers @ ..] = fields.as_slice() else {
                return None;
            };

            // The limit on the total bounds the work that overlapping ranges can cause.
            let slots = slot_number(first)?..=slot_number(last)?;
            covered += slots.len();
            if slots.is_empty() || covered > SLOTS.into() {
                return None;
            }

            if let Some(primary) = member(servers.first()?, asked) {
                map.ranges.push((slots, primary));
            }
            for member in servers.iter().filter_map(|server| member(server, asked)) {
                if map.members.len() < MAX_MEMBERS && !map.members.contains(&member) {
                    map.members.push(member);
                }
            }
        }

        (!map.ranges.is_empty()).then_some(map)
    }

    /// Returns the primary that serves `slot`.
    pub fn owner(&self, slot: u16) -> Option<&Endpoint> {
        self.ranges
            .iter()
            .find(|(slots, _)| slots.contains(&slot))
            .map(|(_, primary)| primary)
    }

    /// Returns the members that serve at least one slot.
    pub fn primaries(&self) -> Vec<&Endpoint> {
        self.members
            .iter()
            .filter(|member| self.ranges.iter().any(|(_, primary)| primary == *member))
            .collect()
    }
}

fn slot_number(reply: &Reply) -> Option<u16> {
    let slot = u16::try_from(reply.as_integer()?).ok()?;
    (slot < SLOTS).then_some(slot)
}

fn member(server: &Reply, asked: &Address) -> Option<Endpoint> {
    let Reply::Array(fields) = server else {
        return None;
    };
    let [host, port, ..] = fields.as_slice() else {
        return None;
    };

    let host = if *host == Reply::Null {
        b""
    } else {
        host.as_bytes()?
    };
    endpoint(host, port.as_number()?, asked)
}

/// An empty host means the one that was asked. `?` means unknown, and is not a valid host.
fn endpoint(host: &[u8], port: i64, asked: &Address) -> Option<Endpoint> {
    let Endpoint::Tcp { host: own, .. } = asked.endpoint() else {
        return None;
    };

    let host = if host.is_empty() {
        own.as_bytes()
    } else {
        host
    };
    Endpoint::announced(host, port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::decode::Decoder;
    use crate::wire::frame::Protocol;
    use alloc::string::ToString;
    use alloc::{format, vec};
    use core::fmt::Write as _;

    fn range(first: i64, last: i64, host: &'static str) -> Reply {
        let server = Reply::Array(vec![Reply::Bulk(host.into()), Reply::Integer(7000)]);
        Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), server])
    }

    #[test]
    fn a_map_resolves_empty_hosts_and_omits_unusable_ones() {
        let parse = |ranges| SlotMap::parse(&Reply::Array(ranges), &"seed".parse().unwrap());
        let map = parse(vec![
            range(0, 0, ""),
            range(1, 1, "?"),
            range(2, 2, "::1"),
            range(3, 3, "\x1b"),
        ])
        .unwrap();

        let owners = [0, 1, 2, 3].map(|slot| map.owner(slot).map_or_default(ToString::to_string));
        assert_eq!(owners, ["seed:7000", "", "[::1]:7000", ""]);

        for bad in [
            vec![],
            vec![range(2, 1, "a")],
            vec![range(0, 16_384, "a")],
            vec![range(0, 9_000, "a"); 2],
        ] {
            assert_eq!(parse(bad), None);
        }
    }

    #[test]
    fn a_redirect_to_an_unknown_endpoint_is_not_followed() {
        let asked: Address = "seed".parse().unwrap();
        for text in ["MOVED 1 ?:7000", "ASK 1 ?:7000"] {
            let error = ServerError::parse(text.as_bytes());
            assert_eq!(
                (Redirect::parse(&error, &asked), moved_to(&asked, &error)),
                (None, None)
            );
            assert!(error.is_not_applied() && !error.is_fatal());
            assert!(
                error.to_string().contains("cluster-announce-hostname"),
                "{error}"
            );
        }

        let same_host = Redirect::parse(&ServerError::parse(b"MOVED 1 :7000"), &asked).unwrap();
        assert_eq!(same_host.to.to_string(), "seed:7000");
    }

    #[test]
    fn a_fully_fragmented_map_with_two_replicas_is_decoded() {
        let server = |port: u16| {
            let id = "0".repeat(40);
            let host = "h".repeat(60);
            let metadata =
                format!("%2\r\n$8\r\nhostname\r\n$60\r\n{host}\r\n$4\r\nzone\r\n$1\r\na\r\n");
            format!("*4\r\n$8\r\n10.0.0.1\r\n:{port}\r\n$40\r\n{id}\r\n{metadata}")
        };
        let shards = [7000, 7003].map(|port| [port, port + 1, port + 2].map(server).concat());
        let mut text = format!("*{SLOTS}\r\n");
        for (slot, shard) in (0..SLOTS).zip(shards.iter().cycle()) {
            write!(text, "*5\r\n:{slot}\r\n:{slot}\r\n{shard}").unwrap();
        }

        let mut decoder = Decoder::new();
        decoder.allow_slot_map();
        decoder.set_protocol(Protocol::Resp3);
        let reply = decoder.next(&mut text.as_bytes()).unwrap().unwrap();
        let map = SlotMap::parse(&reply, &"seed".parse().unwrap()).unwrap();

        assert_eq!((map.ranges.len(), map.members.len()), (SLOTS.into(), 6));
    }

    proptest::proptest! {
        #[test]
        fn a_redirect_has_a_valid_slot_and_endpoint(
            text in "(MOVED|ASK) -?[0-9]{0,5} [a:?.1\\[\\]%]{0,4}:[0-9]{0,5}",
        ) {
            let asked: Address = "seed".parse().unwrap();
            if let Some(redirect) = Redirect::parse(&ServerError::parse(text.as_bytes()), &asked) {
                assert!(redirect.slot < SLOTS);
                assert!(Address::parse(&asked.with_endpoint(redirect.to).to_string()).is_ok());
            }
        }
    }
}
