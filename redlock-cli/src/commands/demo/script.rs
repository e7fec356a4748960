//! The schedule of node failures.

use std::io;
use std::time::Duration;

use redlock_sim::{Memory, TcpNode};

/// The TTL of the demo's lock. It is short because one restart is delayed by a full TTL.
pub(crate) const TTL: Duration = Duration::from_secs(1);

/// A phase of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Healthy,
    MinorityDead,
    MajorityDead,
    Back,
    RestartDelayed,
    BackEmpty,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Up,
    Dead,
    /// Restarted without its data.
    Emptied,
}

impl Phase {
    pub(crate) const ALL: [Self; 6] = [
        Self::Healthy,
        Self::MinorityDead,
        Self::MajorityDead,
        Self::Back,
        Self::RestartDelayed,
        Self::BackEmpty,
    ];

    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Healthy => "all five nodes are up",
            Self::MinorityDead => "two of five nodes are down: locking continues",
            Self::MajorityDead => "three of five nodes are down: no quorum",
            Self::Back => "the nodes restart with their data: locking resumes",
            Self::RestartDelayed => "one node crashes and delays its restart by one TTL",
            Self::BackEmpty => "the node restarts empty after its locks have expired",
        }
    }

    /// Returns the phase's length in a demo of length `total`.
    pub(crate) fn length(self, total: Duration) -> Duration {
        let per_mille = match self {
            Self::Healthy | Self::MinorityDead => 190,
            Self::MajorityDead => 150,
            // Allow for the clients' reconnect backoff.
            Self::Back => 220,
            Self::RestartDelayed | Self::BackEmpty => 125,
        };
        let length = total.saturating_mul(per_mille) / 1_000;

        // An earlier restart could lose a lock that is still held.
        if self == Self::RestartDelayed {
            length.max(TTL.saturating_add(TTL / 10))
        } else {
            length
        }
    }

    /// Returns the state of each node during the phase.
    pub(crate) const fn health(self) -> [Health; 5] {
        use Health::{Dead, Emptied, Up};
        match self {
            Self::Healthy | Self::Back => [Up; 5],
            Self::MinorityDead => [Up, Up, Up, Dead, Dead],
            Self::MajorityDead => [Up, Up, Dead, Dead, Dead],
            Self::RestartDelayed => [Dead, Up, Up, Up, Up],
            Self::BackEmpty => [Emptied, Up, Up, Up, Up],
        }
    }

    /// Stops and restarts nodes to enter the phase. Fails if a node cannot bind its port again.
    pub(crate) fn begin(self, nodes: &[TcpNode]) -> io::Result<()> {
        for (node, health) in nodes.iter().zip(self.health()) {
            match health {
                Health::Dead => node.kill(),
                Health::Up => node.revive(Memory::Keep)?,
                Health::Emptied => node.revive(Memory::Lose)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_node_loses_data_and_its_restart_is_delayed() {
        for (before, phase) in Phase::ALL.iter().zip(Phase::ALL.iter().skip(1)) {
            let emptied: Vec<usize> = (0..5)
                .filter(|node| phase.health()[*node] == Health::Emptied)
                .collect();
            assert!(emptied.len() <= 1, "only a minority may lose data");

            for node in emptied {
                assert_eq!(before.health()[node], Health::Dead);
                for seconds in [1, 12, 25] {
                    assert!(before.length(Duration::from_secs(seconds)) > TTL);
                }
            }
        }
    }

    #[test]
    fn the_phases_add_up_to_the_requested_length() {
        for seconds in [10, 12, 25] {
            let total = Duration::from_secs(seconds);
            let lengths = Phase::ALL.iter().map(|phase| phase.length(total));
            assert_eq!(lengths.sum::<Duration>(), total);
        }
    }
}
