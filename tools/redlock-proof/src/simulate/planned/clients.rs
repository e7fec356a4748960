//! The clients of a planned failover, and the faults that their lookups meet.

use super::Failover;
use crate::simulate::Lane;
use redlock_core::{Config, NodeId};
use redlock_sim::topology::{SERVICE, host};
use redlock_sim::{ConnectionFault, Connects, Flow, Link};
use std::time::Duration;

const NODE: NodeId = NodeId::new(0);

/// The shortest time in which a client reaches no server. It notices a reset within this time.
const MIN_OUTAGE: Duration = Duration::from_millis(50);

/// The longest such time, which is below the timeout of a handshake.
const MAX_OUTAGE: Duration = Duration::from_secs(1);

/// How much later than the others a slow Sentinel answers. With its handshake, that is within the
/// 300 ms of a lookup.
const MAX_SLOWNESS: Duration = Duration::from_millis(200);

impl Failover {
    /// Returns a new client, an existing one, or an existing one that has to reconnect.
    pub(super) fn random_client(&mut self) -> Option<usize> {
        if self.oracle.clients() == 0 || self.dice.chance(40) {
            return self.new_client();
        }

        let client = self.dice.index(self.oracle.clients());
        if self.dice.chance(25) {
            self.reset_connections(client);
            self.refuse_connections(client);
            self.begin_lookup(client, "lookup after lost connections");
        }
        Some(client)
    }

    pub(super) fn new_client(&mut self) -> Option<usize> {
        let hosts: Vec<String> = self.sentinels.iter().copied().map(host).collect();
        let url = format!("redis+sentinel://{}/{SERVICE}", hosts.join(","));
        let config = Config::builder().nodes([url]).key_prefix(self.site.prefix);
        let client =
            self.oracle
                .add_client(&self.site, &mut self.world, config, Duration::ZERO, 0)?;

        let branch = match self.dice.below(5) {
            0 => {
                self.refuse_connections(client);
                "lookup after refused connections"
            }
            1 => {
                self.note(Lane::Client(client), || "connections open late".into());
                self.play_outage(client, |link| link.to_server = Flow::Held);
                "lookup after slow connections"
            }
            _ => "lookup by a new client",
        };
        self.begin_lookup(client, branch);
        Some(client)
    }

    pub(super) fn reset_connections(&mut self, client: usize) {
        self.world.with_network(|network, now| {
            for (connection, _) in network.open_connections(client) {
                network.disturb(client, connection, ConnectionFault::Reset, now);
            }
        });
    }

    fn refuse_connections(&mut self, client: usize) {
        self.note(Lane::Client(client), || "connections are refused".into());
        self.play_outage(client, |link| link.connects = Connects::Refused);
    }

    /// Applies `fault` to a client's link for a random time. All servers return together.
    fn play_outage(&mut self, client: usize, fault: impl FnOnce(&mut Link)) {
        // The leader cannot answer a lookup that is under way, so a stale Sentinel may decide it.
        // The rule for lookups applies again as soon as the outage ends.
        self.latecomers.retain(|latecomer| *latecomer != client);

        let healthy = self.world.network().link(client, NODE).clone();
        let mut faulty = healthy.clone();
        fault(&mut faulty);
        let span = MIN_OUTAGE + self.dice.up_to(MAX_OUTAGE - MIN_OUTAGE);

        self.world
            .with_network(|network, now| network.set_link(client, NODE, faulty, now));
        self.pass(span);
        self.world
            .with_network(|network, now| network.set_link(client, NODE, healthy, now));
    }

    /// Records that a client without connections can now reach the Sentinels, and slows some down.
    fn begin_lookup(&mut self, client: usize, branch: &'static str) {
        self.note(Lane::Client(client), || branch.into());
        if self.world.now() > self.announced_at {
            self.oracle.coverage.hit(branch);
            self.latecomers.push(client);
        }

        for sentinel in self.sentinels.clone() {
            // A second delay could add up with the first to more than the time of a lookup.
            if self.dice.chance(30) && !self.world.servers()[sentinel].is_paused() {
                let span = self.dice.up_to(MAX_SLOWNESS);
                self.note(Lane::World, || {
                    format!("Sentinel {sentinel} hangs for {span:?}")
                });
                self.world
                    .with_server(sentinel, |server, now| server.pause_for(span, now));
            }
        }
    }
}
