//! Recognises a proxy that relays a server's `INFO`, and would otherwise pass for that server.

use redlock_core::internals::Greeting;
use redlock_core::internals::handshake::identity;

/// The first major version of Redis that has `HELLO`.
const HELLO_SINCE: u32 = 6;

/// Why an endpoint seems to be such a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyEvidence {
    /// `HELLO 3` names Envoy's Redis filter, which answers it only in its RESP3 mode.
    NamesEnvoy,
    /// `HELLO 3` is refused, although `INFO` reports a version that has it. An ACL cannot cause
    /// that, but `rename-command` can.
    RefusesHello,
}

impl ProxyEvidence {
    pub(crate) fn of(greeting: &Greeting) -> Option<Self> {
        if let Some(hello) = &greeting.hello {
            return hello.is_envoy.then_some(Self::NamesEnvoy);
        }

        // These products refuse `HELLO 3` if RESP3 is disabled. They have only database 0, so no
        // `SELECT` can move a lock.
        let info = greeting.info.as_ref()?;
        if info.is_redis_software {
            return None;
        }

        // A handshake sends `INFO` only after `HELLO` has been answered.
        let (_, version) = identity(None, Some(info))?;
        (version.major >= HELLO_SINCE).then_some(Self::RefusesHello)
    }
}
