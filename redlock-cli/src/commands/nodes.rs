//! `redlock nodes`: simulated nodes behind real sockets.

use core::net::{Ipv4Addr, SocketAddr};
use std::io;

use redlock_sim::{Dialect, Server, TcpNode};

use crate::exit::{self, Exit, Failure};
use crate::{clock, out, signals};

/// Serve simulated nodes on this machine, for development
///
/// Starts N independent nodes on 127.0.0.1, which speak enough of Valkey for locks, and prints the line to
/// paste where redlock is to use them. They keep everything in memory and end with SIGINT or SIGTERM.
#[derive(clap::Args, Debug)]
#[command(after_long_help = "\
Example:
  redlock nodes --count 3 --port 7001
in another terminal, with the line that it has printed:
  export REDLOCK_NODES=redis://127.0.0.1:7001,redis://127.0.0.1:7002,…
  redlock run my-job -- ./job.sh")]
pub(crate) struct NodesArgs {
    /// How many nodes
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) count: u16,
    /// The port of the first; the others have the next ones. 0 takes any that are free
    #[arg(long, value_name = "P", default_value = "7001")]
    pub(crate) port: u16,
}

/// Serves until it is asked to end.
pub(crate) fn run(args: &NodesArgs) -> Result<Exit, Failure> {
    let ports = ports(args.port, args.count)
        .ok_or_else(|| format!("{} ports from {} on go beyond 65535", args.count, args.port))?;
    // Before anybody can know that we are there.
    let wait_for_end = signals::end()
        .map_err(|error| Failure::new(exit::UNAVAILABLE, format_args!("cannot wait for signals: {error}")))?;
    let node = |port: u16| {
        let fault = |error| format!("cannot serve on 127.0.0.1:{port}: {error}");
        start(port, Dialect::Valkey9).map_err(|error| Failure::new(exit::UNAVAILABLE, fault(error)))
    };
    let nodes = ports.into_iter().map(node).collect::<Result<Vec<TcpNode>, _>>()?;
    let urls: Vec<String> = nodes.iter().map(|node| format!("redis://{}", node.addr())).collect();
    out::print(&format!("export REDLOCK_NODES={}\n", urls.join(",")))?;
    out::say(format_args!("serving {} simulated nodes; Ctrl-C ends them", nodes.len()));
    wait_for_end();
    Ok(Exit(0))
}

/// The ports to serve on. Any free ones for 0.
fn ports(first: u16, count: u16) -> Option<Vec<u16>> {
    if first == 0 {
        return Some(vec![0; count.into()]);
    }
    let last = first.checked_add(count.checked_sub(1)?)?;
    Some((first..=last).collect())
}

/// One node. Its identity is new each time: nodes of two fleets may be used together.
pub(crate) fn start(port: u16, dialect: Dialect) -> io::Result<TcpNode> {
    let server = Server::new(dialect, clock::now().as_nanos());
    TcpNode::start_at(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port), server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_do_not_go_beyond_the_last() {
        assert_eq!(ports(7001, 3).unwrap(), [7001, 7002, 7003]);
        assert_eq!(ports(65_535, 1).unwrap(), [65_535]);
        assert_eq!(ports(65_535, 2), None);
        assert_eq!(ports(0, 2).unwrap(), [0, 0]);
    }
}
