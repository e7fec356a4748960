//! What a client is made of: its nodes, its times, its limits; checked once, before anything is sent.

mod error;
mod limits;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use bytes::Bytes;

use crate::address::{Address, AddressError};
use crate::request::{MOST_RESOURCE, check_ttl};
use crate::time::{Drift, whole_millis};
use crate::wire::command::has_hash_tag;

pub use error::ConfigError;
pub use limits::Limits;

/// The most nodes of one configuration: a set of them is one machine word, and each is asked at every acquire.
/// Redlock over more than nine gains nothing.
const MOST_NODES: usize = 63;
/// The longest client name, in bytes: it is part of every value (R8b).
const MOST_NAME: usize = 64;
/// Below it a counter would be forgotten between two grants, and the order of fences hang on clocks alone.
const LEAST_RETENTION: Duration = Duration::from_secs(1);
/// What is longer is no span that servers know.
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A node as a user names it: its address.
///
/// A string is taken as an [address](Address); one that does not parse is told by [`ConfigBuilder::build`].
#[derive(Clone, PartialEq, Eq)]
pub struct Node {
    address: Result<Arc<Address>, AddressError>,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.address {
            Ok(address) => write!(f, "{address:?}"),
            Err(error) => write!(f, "{error}"),
        }
    }
}

impl<T: AsRef<str>> From<T> for Node {
    fn from(text: T) -> Self {
        Self { address: Address::parse(text.as_ref()).map(Arc::new) }
    }
}

impl From<Address> for Node {
    fn from(address: Address) -> Self {
        Self { address: Ok(Arc::new(address)) }
    }
}

impl From<&Address> for Node {
    fn from(address: &Address) -> Self {
        address.clone().into()
    }
}

impl From<&Self> for Node {
    fn from(node: &Self) -> Self {
        node.clone()
    }
}

/// The configuration of a client: checked, so that nothing in it can fail later.
///
/// ```
/// use core::time::Duration;
/// use redlock_core::Config;
///
/// let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
/// let config = Config::builder().nodes(nodes).client_name("billing").build()?;
/// assert_eq!((config.nodes().len(), config.quorum()), (3, 2));
/// assert_eq!(config.node_timeout_for(Duration::from_secs(10)), Duration::from_millis(500));
/// # Ok::<(), redlock_core::ConfigError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Config {
    nodes: Vec<Arc<Address>>,
    quorum: u8,
    client_name: Option<String>,
    key_prefix: Bytes,
    drift: Drift,
    node_timeout: Option<Duration>,
    retry_delay: (Duration, Duration),
    connect_timeout: Duration,
    handshake_timeout: Duration,
    fence_retention: Option<Duration>,
    watch_clocks: bool,
    wake_ups: bool,
    default_ttl: Duration,
    default_wait: Duration,
    limits: Limits,
}

impl Config {
    /// The ttl of an acquire that names none: long enough for a renewal to fail twice, short enough to wait for.
    pub const DEFAULT_TTL: Duration = Duration::from_secs(10);
    /// The wait of an acquire that names none.
    pub const DEFAULT_WAIT: Duration = Duration::from_secs(10);
    /// The shortest and the longest random delay between two attempts (R9).
    pub const DEFAULT_RETRY_DELAY: (Duration, Duration) =
        (Duration::from_millis(50), Duration::from_millis(250));
    /// How long the first quorum of connections may take (R27).
    pub const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
    /// How long one connection may take, so that two tries fit into the default above.
    pub const DEFAULT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

    /// A configuration with the defaults and no nodes yet.
    pub fn builder() -> ConfigBuilder {
        ConfigBuilder::default()
    }

    /// Where the nodes are, in the order in which they were given; a `NodeId` is an index into it.
    pub fn nodes(&self) -> &[Arc<Address>] {
        &self.nodes
    }

    /// How many nodes must agree: the majority of the configured ones (R3).
    pub fn quorum(&self) -> u8 {
        self.quorum
    }

    /// The number of nodes.
    pub(crate) fn node_count(&self) -> u8 {
        u8::try_from(self.nodes.len()).unwrap_or(u8::MAX)
    }

    /// What operators see of this client, if it was named.
    pub fn client_name(&self) -> Option<&str> {
        self.client_name.as_deref()
    }

    /// What comes before every resource to make its key; empty by default.
    pub fn key_prefix(&self) -> &Bytes {
        &self.key_prefix
    }

    /// Whether a cluster has all locks in one place.
    pub(crate) fn has_one_slot(&self) -> bool {
        has_hash_tag(&self.key_prefix)
    }

    /// The allowance for clocks that run differently (R6).
    pub fn drift(&self) -> Drift {
        self.drift
    }

    /// The node timeout of a lock with this ttl: how long a round waits for its slowest node, a fence's raise included
    /// (R10). The one that was configured, at most the ttl; else half a second, but no more than a quarter of a short ttl, and up to
    /// 1 s with a long one.
    pub fn node_timeout_for(&self, ttl: Duration) -> Duration {
        let usual = (ttl / 20).clamp(Duration::from_millis(500), Duration::from_secs(1));
        let usual = usual.min(ttl / 4).max(Duration::from_millis(10));
        self.node_timeout.map_or(usual, |timeout| timeout.min(ttl))
    }

    /// The shortest and the longest random delay between two attempts (R9).
    pub fn retry_delay(&self) -> (Duration, Duration) {
        self.retry_delay
    }

    /// How long a client may take until a quorum of its nodes can be used (R27).
    pub fn connect_timeout(&self) -> Duration {
        self.connect_timeout
    }

    /// How long one connection may take: the name's resolution, all its addresses, TLS, login (R11).
    pub fn handshake_timeout(&self) -> Duration {
        self.handshake_timeout
    }

    /// How long nodes keep the counter of a fenced resource that nobody takes; `None` for ever.
    pub fn fence_retention(&self) -> Option<Duration> {
        self.fence_retention
    }

    /// Whether nodes are asked for their time now and then.
    pub fn watch_clocks(&self) -> bool {
        self.watch_clocks
    }

    /// Whether those who wait stand in a line on the nodes.
    pub fn wake_ups(&self) -> bool {
        self.wake_ups
    }

    /// The ttl of an acquire that names none.
    pub fn default_ttl(&self) -> Duration {
        self.default_ttl
    }

    /// The wait of an acquire that names none.
    pub fn default_wait(&self) -> Duration {
        self.default_wait
    }

    /// What bounds the client's memory.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }
}

/// Makes a [`Config`]. Nothing is checked before [`build`](Self::build).
#[derive(Clone, Debug)]
#[must_use]
pub struct ConfigBuilder {
    nodes: Vec<Node>,
    quorum: Option<u8>,
    handshake_timeout: Option<Duration>,
    /// All else as it was given; of what is above it has nothing yet.
    config: Config,
}

impl Default for ConfigBuilder {
    fn default() -> Self {
        let config = Config {
            nodes: Vec::new(),
            quorum: 0,
            client_name: None,
            key_prefix: Bytes::new(),
            drift: Drift::DEFAULT,
            node_timeout: None,
            retry_delay: Config::DEFAULT_RETRY_DELAY,
            connect_timeout: Config::DEFAULT_CONNECT_TIMEOUT,
            handshake_timeout: Config::DEFAULT_HANDSHAKE_TIMEOUT,
            fence_retention: None,
            watch_clocks: true,
            wake_ups: true,
            default_ttl: Config::DEFAULT_TTL,
            default_wait: Config::DEFAULT_WAIT,
            limits: Limits::default(),
        };
        Self { nodes: Vec::new(), quorum: None, handshake_timeout: None, config }
    }
}

impl ConfigBuilder {
    /// Adds nodes: by their addresses. At least one, at most 63; an odd number is best, since
    /// four nodes bear the loss of no more nodes than three.
    pub fn nodes<N: Into<Node>>(mut self, nodes: impl IntoIterator<Item = N>) -> Self {
        self.nodes.extend(nodes.into_iter().map(Into::into));
        self
    }

    /// Adds one node.
    pub fn node(mut self, node: impl Into<Node>) -> Self {
        self.nodes.push(node.into());
        self
    }

    /// What operators see: the name of the connections, and in every lock's value after the token (R8b). Printable
    /// ASCII without spaces, 1 to 64 bytes.
    pub fn client_name(mut self, name: impl Into<String>) -> Self {
        self.config.client_name = Some(name.into());
        self
    }

    /// What comes before every resource to make its key. None by default: only clients that use the same keys exclude
    /// each other, those of other libraries too.
    ///
    /// Where a node is a cluster of several masters it has to have something in braces, as `{locks}:`: then all locks are with one of
    /// these, which is found and followed.
    pub fn key_prefix(mut self, prefix: impl Into<Bytes>) -> Self {
        self.config.key_prefix = prefix.into();
        self
    }

    /// The allowance for clocks that run differently, below 100 %; 1 % by default, and 2 ms on top (R6).
    pub fn drift(mut self, drift: Drift) -> Self {
        self.config.drift = drift;
        self
    }

    /// How long a round waits for its slowest node, but no longer than the lock's ttl. By default half a second: less where that is more
    /// than a quarter of the ttl, up to 1 s where it is less than a twentieth.
    pub fn node_timeout(mut self, timeout: Duration) -> Self {
        self.config.node_timeout = Some(timeout);
        self
    }

    /// The shortest and the longest random delay between two attempts; 50 and 250 ms by default, never below 1 ms (R9).
    pub fn retry_delay(mut self, min: Duration, max: Duration) -> Self {
        self.config.retry_delay = (min, max);
        self
    }

    /// How long `connect` waits for a quorum of nodes (R27); 5 s by default. Nodes that are not ready by then go on in
    /// the background.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.config.connect_timeout = timeout;
        self
    }

    /// How long one connection may take before it is given up and another is tried: the name's resolution, all its
    /// addresses, TLS and login (R11). 2 s by default, or the connect timeout where that is shorter; not above it, or
    /// `connect` would end with its first try still on the way.
    pub fn handshake_timeout(self, timeout: Duration) -> Self {
        Self { handshake_timeout: Some(timeout), ..self }
    }

    /// Has nodes forget the counter of a fenced resource when nobody took it for so long; whole milliseconds, at least one
    /// second. By default, and from a hundred years on, counters stay for ever, which costs a key for each resource that was ever fenced.
    ///
    /// **It assumes more**: a counter that was forgotten starts again from its node's clock, so fences grow only while the
    /// nodes' clocks are less than this apart. Choose days, not seconds, and the same for all clients: whoever takes the
    /// resource sets it anew.
    pub fn fence_retention(mut self, retention: Duration) -> Self {
        self.config.fence_retention = Some(whole_millis(retention)).filter(|retention| *retention < FOR_EVER);
        self
    }

    /// Whether a node that is in use is asked for its time every ten seconds, along with what is sent to it anyway, so that
    /// a wall clock that was set is told as [`Event::ClockStepped`](crate::Event::ClockStepped): locks there expire too
    /// early or too late. On by default; a user without the right to `TIME` is not asked again.
    pub fn watch_clocks(mut self, watch: bool) -> Self {
        self.config.watch_clocks = watch;
        self
    }

    /// Whether an acquire that waits stands in a line on the nodes, which hand the lock over and tell it, in the place of trying
    /// again and again. On by default. It takes RESP3 and some rights, which `redlock check` names; where a quorum of nodes lacks
    /// them the [`retry_delay`](Self::retry_delay) rules, as it does without, and there is no order.
    pub fn wake_ups(mut self, wake_ups: bool) -> Self {
        self.config.wake_ups = wake_ups;
        self
    }

    /// The ttl of an acquire that names none; 10 s by default.
    pub fn default_ttl(mut self, ttl: Duration) -> Self {
        self.config.default_ttl = ttl;
        self
    }

    /// The wait of an acquire that names none; 10 s by default, `Duration::MAX` is for ever, zero does not wait for one that is held.
    pub fn default_wait(mut self, wait: Duration) -> Self {
        self.config.default_wait = wait;
        self
    }

    /// What bounds the client's memory.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.config.limits = limits;
        self
    }

    /// Another quorum than the majority. **Below the majority, two owners can hold one lock.** It exists only so that
    /// the checks which look for two owners can be shown to find them.
    #[doc(hidden)]
    pub fn unsafe_quorum(self, quorum: u8) -> Self {
        Self { quorum: Some(quorum), ..self }
    }

    /// Checks all of it.
    ///
    /// # Errors
    ///
    /// The first thing that is wrong, with what to do about it; see [`ConfigError`].
    pub fn build(self) -> Result<Config, ConfigError> {
        let refuse = |text: String| Err(ConfigError::Setting(text));
        let mut config = self.config;
        config.nodes = checked_nodes(self.nodes)?;
        let majority = u8::try_from(config.nodes.len() / 2 + 1).unwrap_or(u8::MAX);
        config.quorum = self.quorum.unwrap_or(majority);
        if !(1..=config.node_count()).contains(&config.quorum) {
            return refuse(format!(
                "a quorum of {} out of {} nodes is not possible",
                config.quorum,
                config.nodes.len()
            ));
        }
        if let Some(fault) = config.client_name.as_deref().and_then(name_fault) {
            return refuse(format!("invalid client name: {fault}"));
        }
        if config.key_prefix.len() >= MOST_RESOURCE {
            return refuse(format!(
                "the key prefix is {} bytes long; the maximum is {}, which leaves one byte for the \
                 resource name",
                config.key_prefix.len(),
                MOST_RESOURCE - 1
            ));
        }
        if config.drift.parts_per_million() >= 1_000_000 {
            return refuse(format!(
                "a drift of {} ppm leaves locks no validity; it must be below 1000000 (the default is \
                 10000, or 1%)",
                config.drift.parts_per_million()
            ));
        }
        if config.node_timeout.is_some_and(|timeout| timeout.is_zero()) {
            return refuse("the node timeout must be greater than zero; omit it to use the default".into());
        }
        let (min, max) = config.retry_delay;
        if min < Duration::from_millis(1) || max < min {
            let (usual_min, usual_max) = Config::DEFAULT_RETRY_DELAY;
            return refuse(format!(
                "invalid retry delay of {min:?} to {max:?}: the minimum must be at least 1ms and must \
                 not exceed the maximum (the default is {usual_min:?} to {usual_max:?})"
            ));
        }
        let whole = config.connect_timeout;
        if whole.is_zero() {
            return refuse("the connect timeout must be greater than zero (the default is 5s)".into());
        }
        let one = self.handshake_timeout.unwrap_or_else(|| config.handshake_timeout.min(whole));
        if one.is_zero() || one > whole {
            return refuse(format!(
                "the handshake timeout of {one:?} must be greater than zero and must not exceed the \
                 connect timeout of {whole:?}"
            ));
        }
        config.handshake_timeout = one;
        if let Some(retention) = config.fence_retention.filter(|retention| *retention < LEAST_RETENTION) {
            return refuse(format!(
                "a fence retention of {retention:?} is too short: it must be at least \
                 {LEAST_RETENTION:?} and exceed any clock difference between nodes; use several days"
            ));
        }
        config.default_ttl = check_ttl(config.default_ttl, config.drift).map_err(ConfigError::DefaultTtl)?;
        config.limits.check()?;
        Ok(config)
    }
}

fn checked_nodes(nodes: Vec<Node>) -> Result<Vec<Arc<Address>>, ConfigError> {
    if nodes.is_empty() {
        return Err(ConfigError::NoNodes);
    }
    if nodes.len() > MOST_NODES {
        let text = format!(
            "too many nodes ({}); the maximum is {MOST_NODES}, and 3, 5 or 7 are typical",
            nodes.len()
        );
        return Err(ConfigError::Setting(text));
    }
    let mut known = BTreeMap::new();
    let mut checked = Vec::with_capacity(nodes.len());
    for (index, Node { address }) in nodes.into_iter().enumerate() {
        let wrong = |error: AddressError| ConfigError::Address(error.at_entry(index));
        let address = address.map_err(wrong)?;
        address.check().map_err(wrong)?;
        if let Some(first) = known.insert(address.server_key(), Arc::clone(&address)) {
            return Err(ConfigError::DuplicateNode { first: first.to_string(), second: address.to_string() });
        }
        checked.push(address);
    }
    Ok(checked)
}

/// What a server would refuse a client's name for.
fn name_fault(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("it is empty; set a name or omit the setting".into());
    }
    if name.len() > MOST_NAME {
        return Some(format!("it is {} bytes long; the maximum is {MOST_NAME}", name.len()));
    }
    let found = name.chars().find(|letter| !letter.is_ascii_graphic())?;
    Some(format!("{found:?} is not allowed; use printable ASCII without spaces, such as `billing-1`"))
}
