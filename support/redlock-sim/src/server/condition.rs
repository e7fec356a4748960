//! Server states in which commands or connections are rejected.

use super::dialect::Dialect;

/// A condition that a node is in until [`Server::set_condition`](super::Server::set_condition) ends
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Condition {
    /// The data set is loading. Key commands and `PING` fail with `LOADING`; `HELLO`, `AUTH` and
    /// `INFO` work.
    Loading,
    /// `maxmemory` is exceeded. Commands that need memory fail with `OOM`; deletes and expiry
    /// changes work.
    Oom,
    /// Snapshots are failing. Writes and `PING` fail with `MISCONF`.
    Misconf,
    /// Too few replicas are connected. Writes fail with `NOREPLICAS`.
    Noreplicas,
    /// A script has exceeded its time limit. Most commands fail with `BUSY`.
    Busy,
    /// The node is a replica, as `ROLE`, `INFO` and `HELLO` report. Writes fail with `READONLY`.
    Readonly,
    /// The node is a replica without a primary. Reads fail with `MASTERDOWN` and writes with
    /// `READONLY`.
    Masterdown,
    /// The node is a cluster member without slots. Key commands fail with `MOVED`, or with
    /// `CLUSTERDOWN` if `moved` is `None`.
    Cluster {
        /// `host:port` of the node that has the keys.
        moved: Option<String>,
    },
    /// New connections receive `max number of clients reached` and are closed.
    MaxClients,
    /// New connections receive the protected-mode error `DENIED` and are closed.
    ProtectedMode,
}

impl Condition {
    /// Returns the error line, without its `-`.
    pub(super) fn text(&self, dialect: Dialect) -> String {
        let product = dialect.product();
        match self {
            Self::Loading => format!("LOADING {product} is loading the dataset in memory"),
            Self::Oom => "OOM command not allowed when used memory > 'maxmemory'.".into(),
            Self::Misconf => format!(
                "MISCONF {product} is configured to save RDB snapshots, but it's currently unable \
                 to persist to disk. Commands that may modify the data set are disabled, because \
                 this instance is configured to report errors during writes if RDB snapshotting \
                 fails (stop-writes-on-bgsave-error option). Please check the {product} logs for \
                 details about the RDB error."
            ),
            Self::Noreplicas => "NOREPLICAS Not enough good replicas to write.".into(),
            Self::Busy => format!(
                "BUSY {product} is busy running a script. You can only call SCRIPT KILL or \
                 SHUTDOWN NOSAVE."
            ),
            Self::Readonly => "READONLY You can't write against a read only replica.".into(),
            Self::Masterdown => {
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."
                    .into()
            }
            Self::Cluster { moved } => match moved {
                Some(address) => format!("MOVED 0 {address}"),
                None => "CLUSTERDOWN Hash slot not served".into(),
            },
            Self::MaxClients => "ERR max number of clients reached".into(),
            Self::ProtectedMode => denied(dialect),
        }
    }

    pub(super) const fn is_replica(&self) -> bool {
        matches!(self, Self::Readonly | Self::Masterdown)
    }

    pub(super) const fn is_cluster(&self) -> bool {
        matches!(self, Self::Cluster { .. })
    }
}

fn denied(dialect: Dialect) -> String {
    let product = dialect.product();
    format!(
        "DENIED {product} is running in protected mode because protected mode is enabled and no \
         password is set for the default user. In this mode connections are only accepted from the \
         loopback interface. If you want to connect from external computers to {product} you may \
         adopt one of the following solutions: 1) Just disable protected mode sending the command \
         'CONFIG SET protected-mode no' from the loopback interface by connecting to {product} \
         from the same host the server is running, however MAKE SURE {product} is not publicly \
         accessible from internet if you do so. Use CONFIG REWRITE to make this change permanent. \
         2) Alternatively you can just disable the protected mode by editing the {product} \
         configuration file, and setting the protected mode option to 'no', and then restarting \
         the server. 3) If you started the server manually just for testing, restart it with the \
         '--protected-mode no' option. 4) Setup a an authentication password for the default user. \
         NOTE: You only need to do one of the above things in order for the server to start \
         accepting connections from the outside."
    )
}
