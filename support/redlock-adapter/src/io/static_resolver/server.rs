//! Asks one name server about one full name.

use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::xfer::FirstAnswer as _;
use hickory_resolver::net::{DnsError, DnsHandle as _, NetError};
use hickory_resolver::proto::op::{DnsRequestOptions, DnsResponse, Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::{ConnectionProvider as _, PoolContext, TlsConfig};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long IPv4 addresses wait for the IPv6 ones. Some servers ignore that query, and its timeout
/// would use up the time to connect.
const IPV6_WAIT: Duration = Duration::from_secs(1);

const ALIAS_WITHOUT_ADDRESS: &str = "the name is an alias, and the server gave no address for it";
const NO_RECURSION: &str = "the server does not offer recursion";

/// The addresses of a name. It is empty if a server has answered that there are none.
pub(super) type Answer = Result<Vec<IpAddr>, NetError>;

/// A server's answer about one address family.
enum Records {
    NoSuchName,
    Addresses(Vec<IpAddr>),
}

impl Records {
    /// Returns whether this decides the lookup of the name, even if the other family has failed.
    const fn is_final(&self) -> bool {
        match self {
            Self::NoSuchName => true,
            Self::Addresses(ips) => !ips.is_empty(),
        }
    }

    fn into_ips(self) -> Vec<IpAddr> {
        match self {
            Self::NoSuchName => Vec::new(),
            Self::Addresses(ips) => ips,
        }
    }
}

/// A name server during one lookup.
pub(super) struct Server {
    config: NameServerConfig,
    context: PoolContext,
    asks_for_ipv6: bool,
    has_answered: AtomicBool,
}

impl Server {
    pub(super) fn new(
        config: &NameServerConfig,
        options: &ResolverOpts,
        asks_for_ipv6: bool,
    ) -> Result<Arc<Self>, NetError> {
        Ok(Arc::new(Self {
            config: config.clone(),
            context: PoolContext::new(options.clone(), TlsConfig::new()?),
            asks_for_ipv6,
            has_answered: AtomicBool::new(false),
        }))
    }

    /// Returns whether it has given a positive or negative answer.
    pub(super) fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    /// Asks for both address families at once. Addresses of either are an answer.
    pub(super) async fn ask(self: &Arc<Self>, name: &Name) -> Answer {
        let ipv6 = tokio::spawn(Arc::clone(self).query_ipv6(name.clone()));
        let ipv4 = self.query(name, RecordType::A).await;

        let has_ipv4 = matches!(&ipv4, Ok(Records::Addresses(ips)) if !ips.is_empty());
        let limit = if has_ipv4 { IPV6_WAIT } else { Duration::MAX };
        let ipv6 = match tokio::time::timeout(limit, ipv6).await {
            Ok(ended) => ended.map_err(io::Error::from)?,
            Err(_) => Err(NetError::Timeout),
        };

        match (ipv4, ipv6) {
            (Ok(ipv4), Ok(ipv6)) => Ok([ipv4.into_ips(), ipv6.into_ips()].concat()),
            (Ok(records), Err(_)) | (Err(_), Ok(records)) if records.is_final() => {
                Ok(records.into_ips())
            }
            (Err(error), _) | (_, Err(error)) if is_alias(&error) => Err(error),

            // glibc takes these for a name without addresses. A failure here would skip the search
            // domain at which it finds its server.
            (Ok(_), Err(_)) => Ok(Vec::new()),
            (Err(NetError::Dns(_)), Ok(_)) if self.asks_for_ipv6 => Ok(Vec::new()),

            (Err(error), _) => Err(error),
        }
    }

    async fn query_ipv6(self: Arc<Self>, name: Name) -> Result<Records, NetError> {
        if self.asks_for_ipv6 {
            self.query(&name, RecordType::AAAA).await
        } else {
            Ok(Records::Addresses(Vec::new()))
        }
    }

    /// Asks over UDP, and again over TCP if the response is truncated.
    async fn query(&self, name: &Name, kind: RecordType) -> Result<Records, NetError> {
        for connection in &self.config.connections {
            let query = Query::query(name.clone(), kind);
            let response = self.exchange(connection, query).await?;
            if !response.truncation {
                let records = records_of(&response)?;
                self.has_answered.store(true, Ordering::Relaxed);
                return Ok(records);
            }
        }
        Err("the response is truncated".into())
    }

    async fn exchange(
        &self,
        connection: &ConnectionConfig,
        query: Query,
    ) -> Result<DnsResponse, NetError> {
        let mut options = DnsRequestOptions::default();
        options.use_edns = self.context.options.edns0;

        // The provider owns the connection's task, so it must last until the response.
        let provider = TokioRuntimeProvider::default();
        let connecting = provider.new_connection(self.config.ip, connection, &self.context)?;
        let connection = connecting.await?;
        connection.lookup(query, options).first_answer().await
    }
}

/// Returns whether the name exists, although the server has given no address for it.
pub(super) fn is_alias(error: &NetError) -> bool {
    matches!(error, NetError::Message(ALIAS_WITHOUT_ADDRESS))
}

/// Returns whether the server has replied that it cannot or will not search, as with `REFUSED`.
pub(super) fn is_reply(error: &NetError) -> bool {
    matches!(error, NetError::Dns(_) | NetError::Message(NO_RECURSION))
}

fn records_of(response: &DnsResponse) -> Result<Records, NetError> {
    if response.response_code == ResponseCode::NXDomain {
        return Ok(Records::NoSuchName);
    }
    if response.response_code != ResponseCode::NoError {
        return Err(DnsError::ResponseCode(response.response_code).into());
    }

    // Such a server has not searched, so its empty response says nothing about the name.
    if response.answers.is_empty() && !response.authoritative && !response.recursion_available {
        return Err(NetError::Message(NO_RECURSION));
    }

    let records = response.answers.iter();
    let ips: Vec<IpAddr> = records.filter_map(|record| record.data.ip_addr()).collect();

    // The name exists, so the search must not go on to another host's name.
    if ips.is_empty() && !response.answers.is_empty() {
        return Err(NetError::Message(ALIAS_WITHOUT_ADDRESS));
    }
    Ok(Records::Addresses(ips))
}
