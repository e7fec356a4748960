//! `redlock check`.

use core::cmp::Reverse;
use core::time::Duration;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;

use redlock_core::{Config, parse_list};
use serde::Serialize;

use crate::durations;
use crate::exit::{self, Exit, Failure};
use crate::inspect::Nodes;
use crate::inspect::{
    Answer, Assessment, Conversation, End, Expectations, NodeReport, SETTLED, Severity, Topic, Verdict,
    assess, check, compare, look,
};
use crate::options::NodeOptions;
use crate::table::Table;
use crate::text::span;
use crate::{node_list, out};

/// Look whether the nodes are fit for locks, and say what to do where they are not
///
/// Asks every node who it is, how it is set up, how quickly it answers and what its clock says, and takes, extends and
/// releases a lock on a key of its own (PREFIX + redlock-check:RANDOM, gone after 5s at the latest). What it finds is
/// explained: what can go wrong by it, and what to do.
///
/// A node with a `problem` is not counted: locks cannot be had there, or can be lost. A `warning` breaks no lock as long
/// as nothing else goes wrong, such as the crash of a node that forgets. A `note` is worth knowing.
#[derive(clap::Args, Clone, Debug)]
#[command(after_long_help = "\
Examples:
  export REDLOCK_NODES=redis://10.0.0.1,redis://10.0.0.2,redis://10.0.0.3
  redlock check
  redlock check --ttl 10m                      for `redlock acquire`, or --at-least 10m
  redlock check --verbose                      what is as it should be, too
  redlock check --sampling 1m                  measure the drift of clocks well
  redlock check --like redis://a,redis://b/1   does another program use the same nodes
  redlock check --json | jq .safe
  redlock check && redlock run job -- ./job.sh

What is looked at:
  reach, login   can it be connected to, and does it let us in
  role           no replica, no sentinel, no failover: those forget locks; in a
                 cluster of several masters one has to have all locks
  identity       no server counts twice, and no address leads to several
  version        which commands it has for locks
  locking        a lock can be taken, extended and released
  rights         what the user's ACL lacks, by name
  eviction       `maxmemory-policy` does not remove held locks
  persistence    what it forgets in a crash
  latency        against the node timeout that --ttl means
  clock          against the other nodes' clocks, and how it drifts or is slewed
  node-count, quorum   of all nodes together
  like           with --like: do the clients of both lists exclude each other

A node that forgets locks in a crash may come back when all of them have expired.
`examples/stay-away` of redlock's sources has what starts a server so, by systemd
or in a container. In short, with the longest ttl of all locks for 30 (or what they
are to stay `at_least`, where that is longer):
  sh -c 'sleep 30 && exec redis-server ...'

To replace a node while clients run: add the new one to the list of every client,
wait for the longest ttl, and only then remove the old one everywhere. In one step
two lists can each have a majority, and a lock two owners. One node at a time.

Exit codes:
  0    a majority of the nodes has no problem: locks are safe there
  64   the command line makes no sense
  69   fewer: locks cannot be had, or are not safe")]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    pub(crate) node: NodeOptions,
    /// The longest ttl, or `at_least`, that locks will have; their node timeout, against which answers are measured, comes from it
    /// [default: 10s]
    #[arg(long, value_name = "D", value_parser = durations::parse)]
    pub(crate) ttl: Option<Duration>,
    /// The node timeout that locks will have [default: 500ms, or a quarter of a ttl below 2s]
    #[arg(long, value_name = "D", value_parser = durations::parse)]
    pub(crate) node_timeout: Option<Duration>,
    /// The nodes that another program uses, separated by commas: do its locks and ours exclude each other?
    ///
    /// They do where both use the same databases of the same servers, and the same --key-prefix, which is not seen here.
    /// Nodes are told apart by who answers, whatever their names.
    #[arg(long, value_name = "URLS")]
    pub(crate) like: Option<String>,
    /// For how long clocks and answers are looked at
    #[arg(long, value_name = "D", default_value = "1s", value_parser = durations::parse)]
    pub(crate) sampling: Duration,
    /// Say also what is as it should be
    #[arg(long, short)]
    pub(crate) verbose: bool,
    /// As JSON, for programs; the names of its fields stay
    #[arg(long)]
    pub(crate) json: bool,
}

/// The longest time that clocks are looked at.
const MOST_SAMPLING: Duration = Duration::from_secs(3_600);
/// So long nobody at a terminal has to be told why there is nothing yet.
const PATIENCE: Duration = Duration::from_secs(2);

/// What `--json` prints. The names of the fields are a promise to programs: they stay (README, "JSON").
#[derive(Debug, Serialize)]
struct Checked<'a> {
    safe: bool,
    usable: usize,
    quorum: usize,
    nodes: Vec<Node<'a>>,
    verdicts: &'a [Verdict],
}

#[derive(Debug, Serialize)]
struct Node<'a> {
    address: String,
    severity: Severity,
    reached: bool,
    fault: Option<String>,
    product: Option<&'static str>,
    version: Option<String>,
    protocol: Option<u8>,
    role: Option<&'a str>,
    mode: Option<&'static str>,
    replicas: Option<u64>,
    sentinels: Option<u64>,
    run_id: Option<&'a str>,
    uptime_seconds: Option<i64>,
    extend_by: Option<&'static str>,
    release_by: Option<&'static str>,
    trial: Trial,
    missing_rights: Vec<&'static str>,
    latency_min_ms: Option<f64>,
    latency_median_ms: Option<f64>,
    appendonly: Option<bool>,
    appendfsync: Option<&'static str>,
    stays_away_seconds: Option<u64>,
    maxmemory: Option<u64>,
    maxmemory_policy: Option<&'a str>,
    evicted_keys: Option<u64>,
    clock_offset_ms: Option<f64>,
    clock_error_ms: Option<f64>,
    clock_drift_ppm: Option<i64>,
    clock_drift_error_ppm: Option<i64>,
    verdicts: &'a [Verdict],
}

/// Whether each step worked, where it was tried.
#[derive(Debug, Serialize)]
struct Trial {
    set: Option<bool>,
    extend: Option<bool>,
    extend_by_script: Option<bool>,
    release: Option<bool>,
}

/// Asks, and says what was found.
pub(crate) fn run(args: &CheckArgs) -> Result<Exit, Failure> {
    let own = node_list::nodes(&args.node.named.nodes)?;
    let others = args.like.as_deref().map(parse_list).transpose();
    let others = others.map_err(|error| format!("--like: {error}"))?.unwrap_or_default();
    let all = [&own[..], &others[..]].concat();
    let nodes = Nodes::of(&own, &all, &args.node)?;
    if args.sampling > MOST_SAMPLING {
        return Err(format!("--sampling {:?} is too long; an hour is the most", args.sampling).into());
    }
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| format!("no random bytes: {error}"))?;
    let name = format!("redlock-check:{:032x}", u128::from_be_bytes(random));
    let (looks, is_done) = mpsc::channel::<()>();
    let takes =
        format!("looking at the nodes for {:?}, at one that has just started for {SETTLED:?}", args.sampling);
    // Without a thread for it nothing is said.
    let _explains = thread::Builder::new().spawn(move || {
        if is_done.recv_timeout(PATIENCE) == Err(RecvTimeoutError::Timeout) && out::is_watched() {
            out::say(takes);
        }
    });
    // A key for each node: two of them may be one server.
    let reports = reports(&nodes, |number, node| {
        check(node, &nodes.prefixed(format!("{name}:{number}").as_bytes()), args.sampling)
    });
    drop(looks);
    let ttl = args.ttl.unwrap_or(Config::DEFAULT_TTL);
    let node_timeout = args.node_timeout.unwrap_or_else(|| nodes.config.node_timeout_for(ttl));
    let mut assessment = assess(&reports, &Expectations { node_timeout, ttl: args.ttl });
    if args.like.is_some() {
        let others = Nodes::of(&others, &all, &args.node).map_err(|error| format!("--like: {error}"))?;
        let others = self::reports(&others, |_, node| look(node, &others.prefixed(b"redlock-check")));
        assessment.fleet.insert(0, compare(&reports, &others));
    }
    let checked = Checked::new(&reports, &assessment);
    if args.json {
        out::print_json(&checked)?;
    } else {
        out::print(&checked.text(args.verbose))?;
    }
    Ok(Exit(if checked.safe { 0 } else { exit::UNAVAILABLE }))
}

/// There is one on each node, whatever it does.
fn reports(
    nodes: &Nodes,
    interview: impl Fn(usize, &mut Conversation<'_>) -> Result<NodeReport, End> + Sync,
) -> Vec<NodeReport> {
    let report =
        |Answer { address, said }| said.unwrap_or_else(|fault| NodeReport::unreachable(address, fault));
    nodes.ask(interview).into_iter().map(report).collect()
}

impl<'a> Checked<'a> {
    fn new(reports: &'a [NodeReport], assessment: &'a Assessment) -> Self {
        let node = |(index, report): (usize, &'a NodeReport)| Node::new(index, report, assessment);
        Self {
            safe: assessment.is_safe(),
            usable: assessment.usable,
            quorum: assessment.quorum,
            nodes: reports.iter().enumerate().map(node).collect(),
            verdicts: &assessment.fleet,
        }
    }

    /// For people: a table of the nodes, then what is to be said of them, the worst first, and of all together.
    fn text(&self, is_verbose: bool) -> String {
        let mut said: Vec<(&Verdict, Vec<&str>)> = Vec::new();
        for node in &self.nodes {
            for verdict in
                node.verdicts.iter().filter(|verdict| is_verbose || verdict.severity > Severity::Ok)
            {
                match said.iter_mut().find(|(known, _)| *known == verdict) {
                    Some((_, nodes)) => nodes.push(&node.address),
                    None => said.push((verdict, vec![&node.address])),
                }
            }
        }
        said.sort_by_key(|(verdict, _)| Reverse(verdict.severity));
        let mut lines = vec![self.table()];
        for (verdict, nodes) in said {
            let is_all = nodes.len() == self.nodes.len() && nodes.len() > 1;
            let who = if is_all { "all nodes".to_owned() } else { nodes.join(", ") };
            lines.push(line(verdict, &format!("{who}: ")));
        }
        for verdict in self.verdicts {
            if is_verbose || verdict.topic == Topic::Quorum || verdict.severity > Severity::Ok {
                lines.push(line(verdict, ""));
            }
        }
        lines.join("\n") + "\n"
    }

    fn table(&self) -> String {
        let mut table = Table::default();
        table.row([
            "node",
            "server",
            "role",
            "up",
            "answers in",
            "extend, release",
            "disk",
            "eviction",
            "clock",
            "verdict",
        ]);
        for node in &self.nodes {
            let server = node.product.zip(node.version.as_ref());
            let role = node.mode.filter(|mode| matches!(*mode, "cluster" | "sentinel")).or(node.role);
            let up = node.uptime_seconds.map(|secs| match u64::try_from(secs) {
                Ok(secs) => span(Duration::from_secs(secs)).replace(".0s", "s"),
                Err(_) => format!("{secs}s"),
            });
            let trips = node.latency_min_ms.zip(node.latency_median_ms);
            let forms = node.extend_by.zip(node.release_by);
            let disk =
                node.appendonly.map(|is_on| if is_on { node.appendfsync.unwrap_or("some") } else { "none" });
            let clock = node.clock_offset_ms.zip(node.clock_error_ms);
            let cells = [
                Some(node.address.clone()),
                server.map(|(product, version)| format!("{product} {version}")),
                role.map(str::to_owned),
                up,
                trips.map(|(least, median)| format!("{least:.2}/{median:.2}ms")),
                forms.map(|(extend, release)| format!("{extend}, {release}")),
                disk.map(str::to_owned),
                node.maxmemory_policy.map(str::to_owned),
                clock.map(|(offset, error)| format!("{offset:+.2}±{error:.2}ms")),
                Some(node.severity.name().to_owned()),
            ];
            table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned())));
        }
        table.render()
    }
}

fn line(verdict: &Verdict, who: &str) -> String {
    let said = format!("{:<8} {who}{}", verdict.severity.name(), verdict.finding);
    match &verdict.advice {
        Some(advice) if verdict.severity > Severity::Ok => format!("{said}\n         What to do: {advice}"),
        Some(_) | None => said,
    }
}

impl<'a> Node<'a> {
    fn new(index: usize, report: &'a NodeReport, assessment: &'a Assessment) -> Self {
        let NodeReport { server, settings, trial, .. } = report;
        let clock = assessment.clocks.get(index).copied().flatten();
        let trips = report.round_trips();
        let verdicts = assessment.nodes.get(index).map(Vec::as_slice).unwrap_or_default();
        Self {
            address: report.address.to_string(),
            severity: verdicts.iter().map(|verdict| verdict.severity).max().unwrap_or(Severity::Ok),
            reached: report.is_reached,
            fault: report.fault.as_ref().map(ToString::to_string),
            product: server.product.map(|product| product.name()),
            version: server.version.map(|version| version.to_string()),
            protocol: server.protocol,
            role: server.role.as_ref().map(|role| role.name()),
            mode: server.mode.map(|mode| mode.name()),
            replicas: settings.replicas,
            sentinels: settings.sentinels,
            run_id: server.run_id.as_deref(),
            uptime_seconds: server.uptime_secs,
            extend_by: server.extend.map(|form| form.name()),
            release_by: server.delete.map(|form| form.name()),
            trial: Trial {
                set: trial.set.as_ref().map(Result::is_ok),
                extend: trial.extend.as_ref().map(Result::is_ok),
                extend_by_script: trial.extend_by_script.as_ref().map(Result::is_ok),
                release: trial.delete.as_ref().map(Result::is_ok),
            },
            missing_rights: report.rights.denied(),
            latency_min_ms: trips.map(|(least, ..)| millis(least)),
            latency_median_ms: trips.map(|(_, median, _)| millis(median)),
            appendonly: settings.appendonly,
            appendfsync: settings.appendfsync.map(|fsync| fsync.name()),
            stays_away_seconds: settings.stays_away.map(|away| away.as_secs()),
            maxmemory: settings.maxmemory,
            maxmemory_policy: settings.maxmemory_policy.as_deref(),
            evicted_keys: settings.evicted_keys,
            clock_offset_ms: clock.map(|clock| from_micros(clock.offset_micros)),
            clock_error_ms: clock.map(|clock| from_micros(clock.error_micros)),
            clock_drift_ppm: clock.and_then(|clock| clock.drift_ppm),
            clock_drift_error_ppm: clock.and_then(|clock| clock.drift_error_ppm),
            verdicts,
        }
    }
}

/// To the microsecond.
fn millis(span: Duration) -> f64 {
    (span.as_secs_f64() * 1_000_000.0).round() / 1_000.0
}

fn from_micros(micros: i64) -> f64 {
    let span = millis(Duration::from_micros(micros.unsigned_abs()));
    if micros < 0 { -span } else { span }
}
