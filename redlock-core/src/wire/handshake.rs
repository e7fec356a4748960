//! Who answered: the replies to `HELLO` and `INFO`, and the dialect that follows from them (R22).

use alloc::string::String;
use core::fmt;

use super::reply::{Reply, push_escaped};

/// The most bytes of a name, a run id or a mode that are kept.
const MAX_WORD: usize = 64;

/// How a key is deleted if its value is ours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DeleteForm {
    /// `DELEX key IFEQ value`: Redis from 8.4 on.
    Delex,
    /// `DELIFEQ key value`: Valkey from 9.0 on.
    Delifeq,
    /// A script: everywhere.
    #[default]
    Script,
}

/// How a key's expiry is set anew if its value is ours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExtendForm {
    /// `SET key value IFEQ value PX ttl`: Redis from 8.4 on, Valkey from 8.1 on.
    Ifeq,
    /// A script: everywhere.
    #[default]
    Script,
}

/// The forms that a node is asked in: by default those that are understood everywhere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Dialect {
    pub delete: DeleteForm,
    pub extend: ExtendForm,
}

/// Whose server it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Product {
    /// Or something that says it is.
    Redis,
    Valkey,
    Other,
}

/// A server's version. What is not a number counts as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Version {
    pub major: u32,
    pub minor: u32,
    pub patch: u32,
}

/// What a server is in its replication.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// It takes writes, and nobody else writes to its data.
    Master,
    /// It copies another: `replica` in `HELLO`, `slave` in `INFO`.
    Replica,
    /// Something else, in the server's word: KeyDB's `active-replica` takes writes and copies others at the same time.
    Other(String),
}

/// How a server is deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mode {
    Standalone,
    /// As a member of a cluster, which may have no other one.
    Cluster,
    /// As a sentinel, which holds no data.
    Sentinel,
    Other,
}

/// The answer to `HELLO`. What it does not say is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Hello {
    pub(crate) product: Option<Product>,
    pub(crate) version: Option<Version>,
    /// From now on.
    pub protocol: Option<i64>,
    pub mode: Option<Mode>,
    pub role: Option<Role>,
}

/// The answer to `INFO`. What it does not say is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Info {
    /// 40 hex digits that change with every start of the server. One that does not tell it (Dragonfly) is known by its
    /// `master_replid`, which no two masters have in common.
    pub run_id: Option<String>,
    /// Seconds since its start by the wall clock: a clock that was set back makes it negative.
    pub uptime_secs: Option<i64>,
    pub role: Option<Role>,
    pub mode: Option<Mode>,
    /// The version of Redis that it is, or is compatible with: 7.2.4 on every Valkey.
    pub(crate) redis_version: Option<Version>,
    /// The version of Valkey that it is, whatever it says in `HELLO`.
    pub(crate) valkey_version: Option<Version>,
    /// How many masters share the keys of its cluster. Only there if `CLUSTER INFO` was asked.
    pub(crate) masters: Option<u32>,
    /// Whether it is still reading its data. Only there if the section `persistence` was asked for too.
    pub(crate) loading: Option<bool>,
}

impl Hello {
    /// Reads a map, or the flat array that RESP2 has for it; `None` for any other reply. Fields that are unknown,
    /// missing or garbled are passed over.
    pub(crate) fn parse(reply: &Reply) -> Option<Self> {
        let mut hello = Self::default();
        if let Reply::Map(pairs) = reply {
            pairs.iter().for_each(|(key, value)| hello.field(key, value));
            return Some(hello);
        }
        let Reply::Array(items) = reply else { return None };
        items.as_chunks().0.iter().for_each(|[key, value]| hello.field(key, value));
        Some(hello)
    }

    fn field(&mut self, key: &Reply, value: &Reply) {
        match key.as_bytes() {
            Some(b"server") => self.product = value.as_bytes().map(Product::parse),
            Some(b"version") => self.version = value.as_bytes().and_then(Version::parse),
            Some(b"proto") => self.protocol = value.as_integer(),
            Some(b"mode") => self.mode = value.as_bytes().map(Mode::parse),
            Some(b"role") => self.role = value.as_bytes().map(Role::parse),
            Some(_) | None => {}
        }
    }
}

impl Info {
    /// Reads the text, which RESP2 has in a bulk and RESP3 in a verbatim string; `None` for any other reply. Lines
    /// that are unknown or garbled are passed over, and of a field that comes twice the first one counts.
    pub(crate) fn parse(reply: &Reply) -> Option<Self> {
        let mut info = Self::default();
        info.read(reply).then_some(info)
    }

    /// Adds what another section says; answers whether the reply was a text.
    pub(crate) fn read(&mut self, reply: &Reply) -> bool {
        let Reply::Bulk(text) = reply else { return false };
        for line in text.split(|byte| *byte == b'\n') {
            let line = line.trim_ascii();
            if let Some(colon) = line.iter().position(|byte| *byte == b':') {
                let (key, value) = line.split_at(colon);
                self.field(key, value.get(1..).unwrap_or_default().trim_ascii());
            }
        }
        true
    }

    fn field(&mut self, key: &[u8], value: &[u8]) {
        match key {
            b"run_id" | b"master_replid" => keep(&mut self.run_id, word(value)),
            b"uptime_in_seconds" => keep(&mut self.uptime_secs, integer(value)),
            b"role" => keep(&mut self.role, Some(Role::parse(value))),
            b"redis_mode" | b"server_mode" => keep(&mut self.mode, Some(Mode::parse(value))),
            b"redis_version" => keep(&mut self.redis_version, Version::parse(value)),
            b"valkey_version" => keep(&mut self.valkey_version, Version::parse(value)),
            b"cluster_size" => keep(&mut self.masters, integer(value).and_then(|size| size.try_into().ok())),
            b"loading" => keep(&mut self.loading, integer(value).map(|value| value != 0)),
            _ => {}
        }
    }
}

impl DeleteForm {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Delex => "DELEX",
            Self::Delifeq => "DELIFEQ",
            Self::Script => "script",
        }
    }

    /// Whether it is a command of the server's own, for which the script can stand in.
    pub(crate) const fn is_native(self) -> bool {
        match self {
            Self::Delex | Self::Delifeq => true,
            Self::Script => false,
        }
    }
}

impl ExtendForm {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ifeq => "SET IFEQ",
            Self::Script => "script",
        }
    }
}

impl Dialect {
    /// The cheapest forms that a server with these answers has. One that turns out to be refused is given up (R22).
    ///
    /// `INFO` has the last word: a Valkey with `extended-redis-compatibility` says in `HELLO` that it is Redis 7.2.4.
    pub(crate) fn choose(hello: Option<&Hello>, info: Option<&Info>) -> Self {
        match identity(hello, info) {
            Some((Product::Redis, version)) if version >= Version::new(8, 4, 0) => {
                Self { delete: DeleteForm::Delex, extend: ExtendForm::Ifeq }
            }
            Some((Product::Valkey, version)) if version >= Version::new(9, 0, 0) => {
                Self { delete: DeleteForm::Delifeq, extend: ExtendForm::Ifeq }
            }
            Some((Product::Valkey, version)) if version >= Version::new(8, 1, 0) => {
                Self { delete: DeleteForm::Script, extend: ExtendForm::Ifeq }
            }
            Some(_) | None => Self::default(),
        }
    }
}

/// What the server really is, as far as its answers say.
pub fn identity(hello: Option<&Hello>, info: Option<&Info>) -> Option<(Product, Version)> {
    if let Some(version) = info.and_then(|info| info.valkey_version) {
        return Some((Product::Valkey, version));
    }
    let said = hello.and_then(|hello| Some((hello.product?, hello.version?)));
    said.or_else(|| Some((Product::Redis, info?.redis_version?)))
}

impl Version {
    pub(crate) const fn new(major: u32, minor: u32, patch: u32) -> Self {
        Self { major, minor, patch }
    }

    /// Reads `8.4.0`, `9.1`, `8.4-rc1`; `None` where it does not begin with a number.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut numbers = text.split(|byte| *byte == b'.').map(leading_number);
        let major = numbers.next()??;
        let mut next = || numbers.next().flatten().unwrap_or_default();
        Some(Self { major, minor: next(), patch: next() })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

impl Product {
    /// As an operator types it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Valkey => "valkey",
            Self::Other => "other",
        }
    }

    fn parse(name: &[u8]) -> Self {
        if name.eq_ignore_ascii_case(b"redis") {
            Self::Redis
        } else if name.eq_ignore_ascii_case(b"valkey") {
            Self::Valkey
        } else {
            Self::Other
        }
    }
}

impl Role {
    /// As servers of today say it.
    pub fn name(&self) -> &str {
        match self {
            Self::Master => "master",
            Self::Replica => "replica",
            Self::Other(word) => word,
        }
    }

    fn parse(name: &[u8]) -> Self {
        match name {
            b"master" | b"primary" => Self::Master,
            b"replica" | b"slave" => Self::Replica,
            other => Self::Other(word(other).unwrap_or_default()),
        }
    }
}

impl Mode {
    /// As servers say it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Standalone => "standalone",
            Self::Cluster => "cluster",
            Self::Sentinel => "sentinel",
            Self::Other => "other",
        }
    }

    fn parse(name: &[u8]) -> Self {
        match name {
            b"standalone" => Self::Standalone,
            b"cluster" => Self::Cluster,
            b"sentinel" => Self::Sentinel,
            _ => Self::Other,
        }
    }
}

fn keep<T>(field: &mut Option<T>, value: Option<T>) {
    if field.is_none() {
        *field = value;
    }
}

fn word(value: &[u8]) -> Option<String> {
    let value = value.get(..MAX_WORD).unwrap_or(value);
    if value.is_empty() {
        return None;
    }
    let mut text = String::new();
    push_escaped(&mut text, value);
    Some(text)
}

fn integer(value: &[u8]) -> Option<i64> {
    core::str::from_utf8(value).ok()?.parse().ok()
}

fn leading_number(text: &[u8]) -> Option<u32> {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    core::str::from_utf8(text.get(..digits)?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests;
