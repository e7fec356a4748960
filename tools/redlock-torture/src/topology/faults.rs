//! Failovers of a primary whose replicas lag.

use super::deployment::{Deployment, converge};
use super::network::Host;
use crate::dice::Dice;
use crate::options::Failover;
use redlock_test::await_replication;
use std::thread;
use std::time::Duration;

/// Lets the workers run in an intermediate state.
pub(super) fn linger(dice: &mut Dice) {
    thread::sleep(Duration::from_millis(dice.between(0, 1_000)));
}

impl Failover {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Planned => "planned failover",
            Self::Crash => "primary crashed",
            Self::DrainedCrash => "primary drained and crashed",
            Self::Isolate => "primary isolated",
            Self::Split => "replicas split",
        }
    }

    /// Replaces the primary of the most contended lock. Each replica lags by up to `max_lag`
    /// milliseconds meanwhile.
    pub(super) fn inject(self, deployment: &dyn Deployment, max_lag: u64, dice: &mut Dice) {
        let network = deployment.network();
        let (old, mut replicas) = deployment.hot_shard();
        let first = dice.index(replicas.len());
        replicas.rotate_left(first);
        let Some((&chosen, others)) = replicas.split_first() else {
            return;
        };

        let lags: Vec<_> = replicas
            .iter()
            .map(|it| (*it, Duration::from_millis(dice.between(0, max_lag))))
            .collect();
        converge("the proxies know the replicas", || {
            replicas.iter().all(|it| network.knows_replica(*it))
        });
        network.set_lags(lags);
        linger(dice);

        match self {
            Self::Planned => {
                deployment.fail_over(chosen);
                await_promotion(deployment, &replicas);
            }
            Self::Crash => crash(deployment, old, &replicas),
            Self::DrainedCrash => {
                deployment
                    .server(old)
                    .ok(&["CLIENT", "PAUSE", "600000", "WRITE"]);
                for replica in &replicas {
                    await_replication(deployment.server(old), deployment.server(*replica));
                }
                crash(deployment, old, &replicas);
            }
            Self::Isolate => {
                network.partition([Host::MinorityClient, Host::Server(old)]);
                await_promotion(deployment, &replicas);
                for _ in 0..3 {
                    linger(dice);
                }
            }
            Self::Split => {
                // The old primary keeps the other replicas until `chosen` is promoted, and then
                // loses them to it.
                let minority = [Host::MinorityClient, Host::Server(old)];
                network.partition(
                    minority
                        .into_iter()
                        .chain(others.iter().copied().map(Host::Server)),
                );
                await_promotion(deployment, &[chosen]);

                network.partition(minority);
                network.set_lags([]);
                converge("the replicas follow", || {
                    others.iter().all(|it| deployment.follows(*it, chosen))
                });
                for _ in 0..3 {
                    linger(dice);
                }
            }
        }

        network.partition([]);
        network.set_lags([]);
    }
}

/// Waits until one of `replicas` is a primary, and returns it.
fn await_promotion(deployment: &dyn Deployment, replicas: &[usize]) -> usize {
    let mut promoted = None;
    converge("a replica is promoted", || {
        promoted = replicas
            .iter()
            .copied()
            .find(|it| deployment.is_primary(*it));
        promoted.is_some()
    });
    promoted.unwrap_or_default()
}

/// Kills the primary and loses what it has not delivered. It returns empty once no replica can copy
/// it any more.
fn crash(deployment: &dyn Deployment, old: usize, replicas: &[usize]) {
    deployment.network().partition([Host::Server(old)]);
    deployment.server(old).kill();

    let new = await_promotion(deployment, replicas);
    converge("the replicas follow", || {
        replicas
            .iter()
            .all(|it| *it == new || deployment.follows(*it, new))
    });

    deployment.await_announcement(new);
    deployment.server(old).restart();
}
