//! `redlock check`: probes the nodes and assesses them.

mod output;

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use redlock_core::Config;
use redlock_core::config::parse_list;

use self::output::Summary;
use crate::durations;
use crate::exit::{self, Exit, Failure};
use crate::inspect::assess::{Expectations, assess, compare};
use crate::inspect::probe::{NodeReport, find_duplicates, identify, probe};
use crate::inspect::{NodeResult, Nodes, REPAIR_TIME};
use crate::options::NodeOptions;
use crate::{node_list, out, retry};

/// Check that the nodes are safe to use for locks
///
/// Reads each node's settings, measures its latency and clock, and tests a lock and the wait
/// queue. The test keys are named PREFIX + redlock-check:RANDOM and are deleted afterwards or
/// expire within 30s. In a cluster, every primary that can own locks is checked. Each finding
/// comes with advice.
///
/// A node with a `problem` cannot grant locks or can lose them. A `warning` means that locks work
/// until something else fails. The nodes are safe only if none has either, because clients use
/// every node that grants locks. A `note` is a suggestion, or something to verify yourself.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = "\
Examples:
  export REDLOCK_NODES=redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3
  redlock check
  redlock check --ttl 10m                     # for locks that last up to 10m
  redlock check --verbose                     # show all columns and findings
  redlock check --sampling 1m                 # measure clock drift precisely
  redlock check --like redis://a,redis://b/1  # compare with another node list
  redlock check --json | jq .safe

Topics:
  reach, login   the node accepts connections and the credentials
  role           it is a primary without failover, and read-only if demoted
  replicas       with replicas=N, the replicas acknowledge a test lock; those
                 that a failover can promote are replicating and listed once
  failover       the TTL that outlasts a planned failover or a crash, and
                 whether the Sentinels have a majority for a failover
  routing        the Sentinels agree, are all listed and announce failovers; or
                 clients can follow cluster redirects, and no slot is open
  identity       each address leads to one identifiable server, listed only once
  version        the server's conditional commands and known defects
  locking        a test lock can be acquired, extended and released
  fencing        a test lock gets a fencing token
  scripts        other clients cannot write in the middle of a Lua script
  rights         missing ACL permissions and disabled commands
  wake-ups       the wait queue grants a test lock to a waiter
  connections    free connections below `maxclients`
  eviction       whether `maxmemory-policy` can delete locks and delay new ones
  persistence    which locks a restart loses, and whether durable=true is true
  restart-guard  whether a start, promotion or eviction still delays new locks,
                 and whether the server hides them or the URL has guard=off
  latency        round-trip and write times compared with the node timeout
  clock          offset and drift relative to the other nodes, and the offset
                 between the servers of a Sentinel group or cluster
  node-count     how many nodes may fail
  quorum         enough nodes have no problem
  like           with --like, clients of both lists exclude each other

Changing a server:
  Prefer CONFIG SET to a restart, and edit the configuration too. This check
  sees only the running settings. To save ACL changes, edit the `user` lines,
  or run ACL SAVE if there is an ACL file. Use CONFIG REWRITE only on a server
  with one file of its own, no `include`, and no settings on the command line.
  Otherwise the next start can fail or use the old values.
  To restart, stop the server with SHUTDOWN SAVE, and keep its data directory
  (in a container, on a volume). If the server normally saves nothing, delete
  the snapshot once it is loaded, or every later restart loads it again.
  Before you remove a `rename-command` line that gives a command a new name,
  stop the clients that use that name. With an AOF, also run BGREWRITEAOF and
  wait for it to finish, because the server cannot load the former name.

Persistence:
  Follow the printed steps in order, on every primary and every replica.
  Setting `appendonly yes` only in the configuration file or command line
  erases all data at the next restart, so change a shared file only when all
  of its servers have completed the steps.
  Many server versions load the AOF as the default user. It then needs
  ~* +@all and every database, even if it is off.
  If CONFIG is disabled, remove its `rename-command` line, stop the server with
  SHUTDOWN SAVE, start it, and follow the steps. Then restore the line and
  restart. This check keeps its warning while it cannot read `appendfsync`.
  On a managed service, use the provider's persistence setting.

Delayed restart:
  Clients take no lock from a server in its first 10s, or for one TTL if it
  reports that it has loaded keys. If locks last longer than 10s, a server that
  can lose data in a crash must stay down until they have expired.
  For example (replace 30 with your longest --ttl or --at-least, in seconds):
    sh -c 'sleep 30 && exec redis-server ...'
  The examples/stay-away script in the source repository does this for systemd
  and containers, and records the delay so that this check can verify it.
  The delay also affects the server's other applications. If you cannot delay
  restarts, use --restart-guard on all clients.

Adding or replacing a node:
  Add or remove one node at a time on every client, and add before you remove.
  Swapping nodes or adding two in a single step can give a lock two holders.
  After each change, wait for the longest --ttl or --at-least, including the
  TTLs of extensions. With fencing tokens, add the servers' clock difference.

Exit codes:
  0    the nodes are safe: there is no warning and no problem
  1    a quorum of nodes can grant locks, but the nodes are not safe
  64   invalid arguments
  69   too few nodes pass, or the --like list is incompatible")]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// Longest TTL or --at-least that your locks use
    ///
    /// Without it, the check cannot tell whether the restart guard covers your locks, and warns of
    /// a server that can lose them. Its other findings assume a TTL of 10s.
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) ttl: Option<Duration>,
    /// Restart guard that all your clients use
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) restart_guard: Option<Duration>,
    /// Node timeout that your clients use [default: 500ms, or a quarter of a TTL below 2s]
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) node_timeout: Option<Duration>,
    /// Check that clients of this comma-separated node list exclude yours
    ///
    /// Servers are compared by run ID and database, not by address. Both sides must also use the
    /// same --key-prefix, which this check cannot verify.
    #[arg(long, value_name = "URLS")]
    pub(crate) like: Option<String>,
    /// How long to measure clocks and latency, at most 1h
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = durations::parse)]
    pub(crate) sampling: Duration,
    /// Also show latency, clocks, the checks that pass and notes that need no action
    #[arg(long, short)]
    pub(crate) verbose: bool,
    /// Print JSON with stable field names
    #[arg(long)]
    pub(crate) json: bool,
}

const MAX_SAMPLING: Duration = Duration::from_hours(1);
/// After this time, the check explains on a terminal why it is still running.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

pub(crate) fn run(args: &CheckArgs) -> Result<Exit, Failure> {
    let own = node_list::nodes(&args.node.named.nodes)?;
    let others = match &args.like {
        Some(list) => parse_list(list).map_err(|error| format!("--like: {error}"))?,
        None => Vec::new(),
    };
    let all = [&own[..], &others[..]].concat();
    let nodes = Nodes::of(&own, &all, &args.node)?;
    if let Some(guard) = args.restart_guard {
        // Clients with these settings could not start, for example because a URL has guard=off.
        let clients = Config::builder().nodes(&own).restart_guard(guard);
        clients.build().map_err(|error| error.to_string())?;
    }
    if args.sampling > MAX_SAMPLING {
        return Err("--sampling must be at most 1h".to_owned().into());
    }

    let reports = probe_all(&nodes, args.sampling)?;
    let mut assessment = assess(&reports, &expectations(args, &nodes.config));
    if args.like.is_some() {
        let others =
            Nodes::of(&others, &all, &args.node).map_err(|error| format!("--like: {error}"))?;
        let others = collect_reports(&others, || {
            others.query(|_, node| identify(node, &others.prefixed(b"redlock-check")))
        });
        assessment.overall.insert(0, compare(&reports, &others));
    }

    let summary = Summary::new(&reports, &assessment);
    if args.json {
        out::print_json(&summary)?;
    } else {
        out::print(&summary.text(args.verbose))?;
    }

    Ok(Exit(if assessment.is_safe() {
        0
    } else if assessment.is_usable() {
        exit::NOT_SAFE
    } else {
        exit::UNAVAILABLE
    }))
}

fn expectations(args: &CheckArgs, config: &Config) -> Expectations {
    let ttl = args.ttl.unwrap_or(Config::DEFAULT_TTL);
    let node_timeout = args
        .node_timeout
        .unwrap_or_else(|| config.node_timeout_for(ttl));

    Expectations {
        node_timeout,
        ttl: args.ttl,
        restart_guard: args.restart_guard,
        key_prefix: config.key_prefix().clone(),
    }
}

fn probe_all(nodes: &Nodes, sampling: Duration) -> Result<Vec<NodeReport>, Failure> {
    let mut random = [0; 16];
    getrandom::fill(&mut random)
        .map_err(|error| format!("cannot generate a random key name: {error}"))?;
    let name = format!("redlock-check:{:032x}", u128::from_be_bytes(random));

    let _running = schedule_notice(sampling);

    // Every probe gets its own key: two nodes may be one server, and a failed probe may leave its
    // key behind.
    let attempts = AtomicU32::new(0);
    let mut reports = collect_reports(nodes, || {
        let attempt = attempts.fetch_add(1, Ordering::Relaxed);
        nodes.query(|index, node| {
            let key = nodes.prefixed(format!("{name}:{attempt}:{index}").as_bytes());
            probe(node, &key, sampling)
        })
    });

    find_duplicates(nodes, &nodes.prefixed(name.as_bytes()), &mut reports);
    Ok(reports)
}

/// Explains the wait after [`NOTICE_DELAY`], unless the returned sender is dropped first.
fn schedule_notice(sampling: Duration) -> mpsc::Sender<()> {
    let (running, done) = mpsc::channel();
    let notice = format!(
        "measuring for {sampling:?}; a new or unreachable server can take {REPAIR_TIME:?} or more"
    );

    // The notice is optional, so a failure to spawn is ignored.
    let _notifier = thread::Builder::new().spawn(move || {
        let is_running = done.recv_timeout(NOTICE_DELAY) == Err(RecvTimeoutError::Timeout);
        if is_running && out::stderr_is_terminal() {
            out::log(notice);
        }
    });
    running
}

/// Returns one report per node. Retries while transient faults leave fewer than a quorum.
fn collect_reports(
    nodes: &Nodes,
    query: impl Fn() -> Vec<NodeResult<NodeReport>>,
) -> Vec<NodeReport> {
    let report = |NodeResult { address, result }| {
        result.unwrap_or_else(|fault| NodeReport::unreachable(address, fault))
    };

    retry::repeat(
        || query().into_iter().map(report).collect(),
        |reports: &Vec<NodeReport>| {
            let faults: Vec<_> = reports
                .iter()
                .filter_map(|report| report.fault.as_ref())
                .collect();
            reports.len() - faults.len() < nodes.quorum() && nodes.may_recover(faults)
        },
    )
}
