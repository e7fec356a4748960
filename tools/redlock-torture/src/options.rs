//! Command-line options.

use std::path::PathBuf;

/// Checks mutual exclusion on real servers while injecting faults. The last line of output is a
/// summary of NAME=COUNT pairs.
#[derive(Clone, Debug, clap::Parser)]
#[command(name = "torture")]
pub(crate) struct Options {
    /// Duration of the run, including the phases without faults
    #[arg(
        long,
        value_name = "N",
        default_value_t = 60,
        value_parser = clap::value_parser!(u64).range(3..=1_000_000)
    )]
    pub(crate) seconds: u64,

    /// Number of nodes
    #[arg(
        long,
        value_name = "N",
        default_value_t = 5,
        value_parser = clap::value_parser!(u8).range(1..=9),
        conflicts_with = "is_day"
    )]
    pub(crate) nodes: u8,

    /// Make most acquires shared, and fail if a reader or writer waits for a minute without a grant
    #[arg(long = "readers", conflicts_with = "is_day")]
    pub(crate) has_readers: bool,

    /// Seed for the choice of faults [default: random, printed at the start]
    #[arg(long, value_name = "S")]
    pub(crate) seed: Option<u64>,

    /// The `redlock` executable to test [default: build it with Cargo]
    #[arg(long, value_name = "PATH", env = "REDLOCK_COMMAND")]
    pub(crate) command: Option<PathBuf>,

    /// Test routine maintenance instead of random faults: hold many locks while passwords, ACLs and
    /// clocks change, and while nodes are restarted, upgraded, restored and failed over one at a
    /// time
    #[arg(long = "day")]
    pub(crate) is_day: bool,

    /// Run the servers without persistence, and crash most of them at once instead of the usual
    /// faults. They return without a delay, and new clients start meanwhile
    #[arg(long = "crashes", conflicts_with_all = ["is_day", "has_network", "topology"])]
    pub(crate) has_crashes: bool,

    /// Let most servers evict their locks at once instead of the usual faults
    #[arg(
        long = "evictions",
        conflicts_with_all = ["is_day", "has_crashes", "has_network", "has_readers", "topology"]
    )]
    pub(crate) has_evictions: bool,

    /// Put the servers and clients in network namespaces, and drop packets between them instead of
    /// the usual faults. Needs root, iproute2 and nftables; without root, the exit code is 77
    #[arg(long = "network", conflicts_with_all = ["is_day", "has_readers", "plant", "failovers"])]
    pub(crate) has_network: bool,

    /// Use one Sentinel group or cluster, and inject failovers and slot migrations. The seed
    /// selects the server version
    #[arg(long, conflicts_with_all = ["is_day", "nodes", "plant"])]
    pub(crate) topology: Option<Topology>,

    /// Number of replicas of each primary
    #[arg(
        long,
        value_name = "N",
        default_value_t = 2,
        value_parser = clap::value_parser!(u8).range(1..=4),
        requires = "topology"
    )]
    pub(crate) replicas: u8,

    /// The clients' `replicas=N` setting; 0 turns it off [default: all replicas]
    #[arg(long, value_name = "N", requires = "topology")]
    pub(crate) acknowledgements: Option<u8>,

    /// The kinds of failover to inject, in turn
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "planned,crash,isolate,split",
        requires = "topology"
    )]
    pub(crate) faults: Vec<Failover>,

    /// The longest delay of a replica's stream around a failover, in milliseconds
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 200,
        value_parser = clap::value_parser!(u64).range(..=500),
        requires = "topology"
    )]
    pub(crate) lag: u64,

    /// End after this many failovers instead of after a duration
    #[arg(
        long,
        value_name = "N",
        requires = "topology",
        conflicts_with = "seconds"
    )]
    pub(crate) failovers: Option<usize>,

    /// Introduce a deliberate defect to verify that the checker detects it
    #[arg(long)]
    pub(crate) plant: Option<Plant>,
}

/// A deployment that counts as one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Topology {
    /// A primary with replicas, and three Sentinels
    Sentinel,
    /// Three primaries with replicas
    Cluster,
}

/// A way in which a replica takes over from its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Failover {
    /// An operator requests it
    Planned,
    /// The primary is killed, and the writes on their way to the replicas are lost
    Crash,
    /// The primary is killed once its replicas have every write
    DrainedCrash,
    /// The primary and half of the clients are cut off from everything else
    Isolate,
    /// The same, but all replicas except the promoted one stay with the old primary until the
    /// promotion
    Split,
}

/// A deliberate defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Plant {
    /// Servers restart without their data, and a majority is flushed from time to time
    Forgetting,
    /// Workers use different subsets of the nodes, so that their quorums need not overlap
    HalfQuorum,
    /// The URLs turn off the protection that --crashes and --evictions test
    Unguarded,
}
