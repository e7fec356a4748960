//! A failover that a client cannot see, because it has lost all Sentinels but a stale one.

use super::{Failover, OLD_PRIMARY, SETTLING};
use crate::simulate::Lane;
use redlock_sim::Server;
use redlock_sim::topology::Step;
use std::time::Duration;

/// The time in which a client notices a closed or refused connection.
const NOTICE: Duration = Duration::from_millis(50);

impl Failover {
    /// Two Sentinels name the old primary, but never at the same time. The leader's last
    /// report is outdated by then, and must not complete a lookup.
    pub(super) fn play_with_outdated_report(&mut self) -> Option<()> {
        // A client that starts during the outage has never seen an epoch.
        let mut connected = None;
        if self.dice.chance(40) {
            connected = self.new_client();
            self.pass(SETTLING);
        }

        let followers = self.followers();
        for sentinel in &followers {
            self.schedule(Duration::ZERO, Step::Stop(*sentinel));
        }
        self.pass(NOTICE);
        let client = connected.or_else(|| self.new_client())?;
        self.reset_connections(client);
        let outage = SETTLING + self.dice.up_to(SETTLING);
        self.pass(outage);

        self.note(Lane::World, || "the leader goes silent".into());
        self.world
            .with_server(self.leader, |server, _| server.pause());
        self.schedule(Duration::ZERO, Step::Promote(OLD_PRIMARY + 1));
        self.pass(NOTICE);

        self.note(Lane::World, || "a stale Sentinel returns".into());
        self.world.with_server(followers[0], Server::start);
        self.oracle.coverage.hit("lookup beside an outdated report");
        self.latecomers.push(client);
        self.pass(SETTLING);
        Some(())
    }
}
