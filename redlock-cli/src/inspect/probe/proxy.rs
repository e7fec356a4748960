//! Recognises a proxy that relays a server's `INFO`, and would otherwise pass for that server.

use redlock_core::internals::Greeting;
use redlock_core::internals::handshake::identity;

/// The first major version of Redis that has `HELLO`.
const HELLO_SINCE: u32 = 6;

/// Why an endpoint may be such a proxy, whose run ID does not identify the server of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyEvidence {
    /// `HELLO 3` names Envoy's Redis filter, which answers it only in its RESP3 mode.
    NamesEnvoy,
    /// `HELLO 3` is refused, although `INFO` reports a version that has it. An ACL cannot cause
    /// that, but `rename-command` can.
    RefusesHello,
    /// `HELLO 3` is refused, and `INFO` comes from Redis Cloud or Redis Software. Those refuse it
    /// too if RESP3 is disabled, so a proxy is only possible.
    Inconclusive,
}

impl ProxyEvidence {
    pub(crate) fn of(greeting: &Greeting) -> Option<Self> {
        if let Some(hello) = &greeting.hello {
            return hello.is_envoy.then_some(Self::NamesEnvoy);
        }

        let info = greeting.info.as_ref()?;
        if info.is_redis_software {
            return Some(Self::Inconclusive);
        }

        // A handshake sends `INFO` only after `HELLO` has been answered.
        let (_, version) = identity(None, Some(info))?;
        (version.major >= HELLO_SINCE).then_some(Self::RefusesHello)
    }
}
