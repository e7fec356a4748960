//! Resolves hostnames without NSS, for builds that link glibc statically.
//!
//! A static `getaddrinfo` still loads the host's NSS modules, and crashes if they belong to another
//! glibc version. This module does the equivalent of `hosts: files dns`. It reads the configuration
//! for every lookup and caches nothing, because lookups happen only when connecting.

use hickory_resolver::config::{
    LookupIpStrategy, ResolveHosts, ResolverConfig, ResolverOpts, ServerOrderingStrategy,
};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;
use hickory_resolver::{Hosts, Resolver};
use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::net::ToSocketAddrs as _;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// Hosts files that serve as block lists reach tens of megabytes.
const MAX_MIB: u64 = 64;
const MAX_BYTES: u64 = MAX_MIB * 1024 * 1024;

pub(crate) fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let is_scoped = host
        .split_once('%')
        .is_some_and(|(ip, _)| ip.parse::<Ipv6Addr>().is_ok());
    if is_scoped || host.parse::<IpAddr>().is_ok() {
        // glibc parses literals such as `fe80::1%eth0` without NSS.
        return (host, port).to_socket_addrs().map(Iterator::collect);
    }

    // The relaxed syntax allows underscores, which container names often contain.
    let name = Name::from_str_relaxed(host).map_err(io::Error::other)?;
    let mut ips = search_hosts(&read("/etc/hosts")?, &name)?;
    if ips.is_empty() {
        let (config, options) = parse_resolv_conf(read("/etc/resolv.conf")?).map_err(|error| {
            io::Error::other(format!(
                "not listed in /etc/hosts, and /etc/resolv.conf is unusable: {error}"
            ))
        })?;
        ips = query_dns(config, options, name)?;
    }

    Ok(ips
        .into_iter()
        .map(|ip| SocketAddr::new(ip, port))
        .collect())
}

/// Reads a configuration file. A missing file counts as empty, as minimal images may lack either
/// one.
fn read(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    // The extra byte shows whether the file exceeds the limit.
    let result = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));

    match result {
        Ok(length) if length as u64 > MAX_BYTES => Err(io::Error::other(format!(
            "{path} is too large; the limit is {MAX_MIB} MiB"
        ))),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(io::Error::other(format!("cannot read {path}: {error}")))
        }
        Ok(_) | Err(_) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}

/// Kept apart from the DNS lookup, so that a listed name never depends on a reachable DNS server.
fn search_hosts(text: &str, name: &Name) -> io::Result<Vec<IpAddr>> {
    let mut hosts = Hosts::default();
    hosts.read_hosts_conf(text.as_bytes())?;

    let lookups = [RecordType::A, RecordType::AAAA]
        .map(|kind| hosts.lookup_static_host(&Query::query(name.clone(), kind)));
    let records = lookups.iter().flatten().flat_map(|lookup| lookup.answers());
    Ok(records.filter_map(|record| record.data.ip_addr()).collect())
}

fn query_dns(
    config: ResolverConfig,
    mut options: ResolverOpts,
    name: Name,
) -> io::Result<Vec<IpAddr>> {
    options.use_hosts_file = ResolveHosts::Never;
    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    // Like glibc, prefer the first server: a public fallback would deny that a private name exists.
    options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
    options.num_concurrent_reqs = 1;

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        let resolver = builder
            .with_options(options)
            .build()
            .map_err(io::Error::other)?;

        match resolver.lookup_ip(name).await {
            Ok(found) => Ok(found.iter().collect()),
            Err(error) if error.is_no_records_found() => Ok(Vec::new()),
            Err(error) => Err(io::Error::other(error)),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_resolver::proto::op::Message;
    use hickory_resolver::proto::rr::Record;
    use std::net::UdpSocket;

    fn name(text: &str) -> Name {
        Name::from_str_relaxed(text).unwrap()
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// Starts a DNS server on loopback that knows only `lock_1.svc.test`, and returns its port.
    fn dns_server() -> u16 {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();

        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok((length, client)) = socket.recv_from(&mut buffer) {
                let mut reply = Message::from_vec(&buffer[..length])
                    .unwrap()
                    .into_response();
                let known = name("lock_1.svc.test.");
                if reply.queries == [Query::query(known.clone(), RecordType::A)] {
                    reply.add_answer(Record::from_rdata(known, 60, ip("127.0.0.7").into()));
                }
                socket.send_to(&reply.to_vec().unwrap(), client).unwrap();
            }
        });
        port
    }

    #[test]
    fn the_hosts_file_supplies_aliases_and_both_address_families() {
        let hosts = "::1 lock-1\r\n127.0.0.7 Lock-1 app_redis_1 # lock-2\n";
        let search = |host| search_hosts(hosts, &name(host)).unwrap();
        assert_eq!(search("LOCK-1"), [ip("127.0.0.7"), ip("::1")]);
        assert_eq!(search("app_redis_1"), [ip("127.0.0.7")]);
        assert!(search("lock-2").is_empty());
    }

    #[test]
    fn dns_lookups_use_the_search_list() {
        let text = "nameserver 127.0.0.1\nsearch other.test svc.test\noptions ndots:5\n";
        let (config, options) = parse_resolv_conf(text).unwrap();
        let (domain, search, mut servers) = config.into_parts();
        // Keep only UDP, the first protocol.
        servers[0].connections.truncate(1);
        servers[0].connections[0].port = dns_server();
        let config = ResolverConfig::from_parts(domain, search, servers);

        let query = |host| query_dns(config.clone(), options.clone(), name(host)).unwrap();
        assert_eq!(query("lock_1"), [ip("127.0.0.7")]);
        assert!(query("lock-2").is_empty());
    }

    #[test]
    fn an_endless_file_is_rejected_and_a_missing_one_is_empty() {
        assert_eq!(
            read("/dev/zero").unwrap_err().to_string(),
            "/dev/zero is too large; the limit is 64 MiB"
        );
        assert_eq!(read("/nonexistent/hosts").unwrap(), "");
    }
}
