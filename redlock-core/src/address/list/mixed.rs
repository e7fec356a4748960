//! Detects lists that look like one URL with several hosts.
//!
//! `redis://a,b,c/1` and `a,b,c/1` resemble a cluster URL, but only `c` gets database 1. Such lists
//! keep that meaning, because clients that read one list differently would not exclude each other.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Address, Entry, has_known_scheme};

/// The addresses of a node list, and whether its spelling is misleading.
#[derive(Debug, Default)]
pub struct NodeList {
    /// The nodes, in the order of the list.
    pub addresses: Vec<Address>,
    /// Whether commas join a bare host and an entry with different settings.
    pub is_mixed: bool,
}

impl NodeList {
    /// What to do about a [`warning`](Self::warning).
    pub const ADVICE: &str = "Give each node a full URL. Writing the list out as shown, with its \
        passwords, is safe. Changing a database is a change of nodes, which can give a lock two \
        holders: first stop all clients and let their locks end.";

    /// Shows how a mixed list was read, with its passwords masked. `name` starts the sentence.
    #[must_use]
    pub fn warning(&self, name: &str) -> Option<String> {
        if !self.is_mixed {
            return None;
        }

        let urls: Vec<String> = self
            .addresses
            .iter()
            .map(|address| format!("{address:?}"))
            .collect();
        Some(format!(
            "{name} mixes different settings: a database, TLS, credentials and `replicas` apply \
             only to the entry that has them. It is read as {}",
            urls.join(", ")
        ))
    }
}

/// Takes one address for each entry.
pub(super) fn is_mixed(entries: &[Entry<'_>], addresses: &[Address]) -> bool {
    let nodes: Vec<_> = entries.iter().zip(addresses).collect();

    nodes
        .chunk_by(|_, (next, _)| next.follows_comma)
        .any(|joined| {
            let has_bare_host = joined
                .iter()
                .any(|(entry, _)| !has_known_scheme(entry.text));
            let mut neighbours = joined.iter().zip(joined.iter().skip(1));

            has_bare_host && neighbours.any(|((_, one), (_, next))| settings_differ(one, next))
        })
}

fn settings_differ(one: &Address, other: &Address) -> bool {
    one.database != other.database
        || one.tls != other.tls
        || one.username != other.username
        || one.password != other.password
        || one.replicas != other.replicas
}
