//! `redlock nodes`: serves simulated nodes over TCP.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use redlock_sim::{Dialect, Server, TcpNode};

use crate::exit::{self, Exit, Failure};
use crate::{clock, out, signals};

/// Start simulated nodes for development
///
/// Starts independent nodes on 127.0.0.1 and prints an `export REDLOCK_NODES=...` line for use in
/// another shell. The nodes implement only the commands that locks need and keep their data in
/// memory. Stop them with SIGINT or SIGTERM.
#[derive(clap::Args, Debug)]
#[command(after_long_help = "\
Example:
  redlock nodes --count 3 --port 7001

  # In another terminal, paste the printed line:
  export REDLOCK_NODES=redis://127.0.0.1:7001,redis://127.0.0.1:7002,...
  redlock run lock:job -- ./job.sh")]
pub(crate) struct NodesArgs {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value = "3")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) count: u16,
    /// Port of the first node; the others use the following ports. 0 picks free ports
    #[arg(long, value_name = "PORT", default_value = "7001")]
    pub(crate) port: u16,
    /// Server version to simulate
    #[arg(long, value_name = "SERVER", value_enum, default_value = "valkey9")]
    dialect: DialectArg,
    /// Require this password; the printed export line includes it
    #[arg(long, value_name = "PASSWORD")]
    password: Option<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum DialectArg {
    /// Redis 7.0: extends and releases with scripts
    Redis7,
    /// Redis 8.4: DELEX
    Redis84,
    /// Valkey 8.1: SET IFEQ
    Valkey81,
    /// Valkey 9: SET IFEQ and DELIFEQ
    Valkey9,
}

impl From<DialectArg> for Dialect {
    fn from(argument: DialectArg) -> Self {
        match argument {
            DialectArg::Redis7 => Self::Redis7,
            DialectArg::Redis84 => Self::Redis84,
            DialectArg::Valkey81 => Self::Valkey81,
            DialectArg::Valkey9 => Self::Valkey9,
        }
    }
}

/// Serves until a termination signal arrives.
pub(crate) fn run(args: &NodesArgs) -> Result<Exit, Failure> {
    let ports = ports(args.port, args.count).ok_or_else(|| {
        format!(
            "{} ports starting at {} would exceed 65535; lower --port",
            args.count, args.port
        )
    })?;

    // Install the handler first: the caller may send a signal as soon as it sees the addresses.
    let wait_for_shutdown = signals::on_shutdown().map_err(|error| {
        Failure::new(
            exit::UNAVAILABLE,
            format_args!("cannot wait for signals: {error}"),
        )
    })?;

    let dialect = Dialect::from(args.dialect);
    let password = args.password.as_deref();
    let mut nodes = Vec::new();
    for port in ports {
        let node = start(port, dialect, password).map_err(|error| {
            let message =
                format!("cannot listen on 127.0.0.1:{port}: {error}; choose another --port");
            Failure::new(exit::UNAVAILABLE, message)
        })?;
        nodes.push(node);
    }

    let urls: Vec<String> = nodes
        .iter()
        .map(|node| url(node.addr(), password))
        .collect();
    out::print(&format!("export REDLOCK_NODES={}\n", urls.join(",")))?;

    let server = dialect.server_name();
    let version = dialect.version();
    out::log(format_args!(
        "serving {} simulated {server} {version} nodes; press Ctrl-C to stop",
        nodes.len()
    ));

    wait_for_shutdown();
    Ok(Exit(0))
}

/// Returns consecutive ports, or all zeros if `first` is 0.
fn ports(first: u16, count: u16) -> Option<Vec<u16>> {
    if first == 0 {
        return Some(vec![0; count.into()]);
    }
    let last = first.checked_add(count.checked_sub(1)?)?;
    Some((first..=last).collect())
}

/// Starts a node with a unique run ID, so that nodes from separate invocations can be combined.
pub(crate) fn start(port: u16, dialect: Dialect, password: Option<&str>) -> io::Result<TcpNode> {
    let mut server = Server::new(dialect, clock::now().as_nanos());
    if let Some(password) = password {
        server = server.with_password(password);
    }
    TcpNode::start_at(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port), server)
}

/// Formats a node URL that needs no quoting in a shell or in a node list.
fn url(address: SocketAddr, password: Option<&str>) -> String {
    let Some(password) = password else {
        return format!("redis://{address}");
    };

    let encode = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-._".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    let encoded: String = password.bytes().map(encode).collect();
    format!("redis://:{encoded}@{address}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_ranges_stop_at_65535() {
        assert_eq!(ports(7001, 3).unwrap(), [7001, 7002, 7003]);
        assert_eq!(ports(65_535, 1).unwrap(), [65_535]);
        assert_eq!(ports(65_535, 2), None);
        assert_eq!(ports(0, 2).unwrap(), [0, 0]);
    }
}
