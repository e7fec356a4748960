//! Simultaneous tries, or crowds of waiters, while a minority of the nodes may hang.

use super::{Draft, START, millis};
use crate::simulate::script::{
    ClientSpec, FOR_EVER, Fault, JobSpec, Kind, Moment, Phase, Script, Servers,
};
use crate::simulate::{Dice, Topology};
use redlock_sim::Link;
use std::time::Duration;

/// Longer than a try takes, so that no loser finds the lock free again.
const HOLD: Duration = millis(3_000);

pub(in crate::simulate) fn burst(topology: Topology, dice: &mut Dice<'_>) -> Script {
    let mut draft = Draft::new(dice, topology, &[1, 3, 3, 5]);
    draft.site.may_acknowledge = true;
    draft.ttl = Duration::from_secs(draft.dice.mostly(&[10, 30], &[5, 60]));

    let clients = draft.dice.mostly(&[2, 3, 6], &[8]);
    let link = Link {
        latency: Duration::from_micros(draft.dice.pick(&[100, 2_500, 10_000])),
        jitter: millis(1),
        ..Link::default()
    };
    let client = ClientSpec {
        links: vec![link; draft.site.nodes],
        polls: false,
        starts_late: false,
    };
    draft.site.clients = vec![client; clients];

    // There may be one free slot too few, exactly enough, or some to spare.
    let free = draft.dice.pick(&[clients - 1, clients, 2 * clients]);
    let has_crowd = draft.dice.chance(20);
    if has_crowd {
        let taken = draft.dice.pick(&[0, 3]);
        draft.kind = Kind::Semaphore { taken, free };
    } else if draft.dice.chance(35) {
        let taken = draft.dice.mostly(&[0, 20, 40], &[130]);
        draft.kind = Kind::Semaphore { taken, free };
        draft.features.push("simultaneous tries for slots");
    } else {
        let kinds = [Kind::Exclusive, Kind::Shared, draft.multi_key()];
        draft.kind = draft.dice.pick(&kinds);
        draft.features.push("simultaneous tries for a lock");
    }

    let mut start = Moment::At(START);
    if draft.site.nodes > 2 && draft.dice.chance(70) {
        start = hang_a_minority(&mut draft);
    }

    let crowds = if has_crowd {
        draft.dice.pick(&[1, 1, 2])
    } else {
        0
    };
    for client in 0..crowds {
        draft.add_crowd(client, start, 15);
    }
    for client in crowds..clients {
        let mut job = draft.job(client, start);
        if !has_crowd {
            job.name = None;
            job.wait = Duration::ZERO;
            job.hold = HOLD;
        }
        draft.add_job(job);
    }
    draft.finish()
}

/// Returns a moment at which the clients are in different states of giving up the hung nodes.
fn hang_a_minority(draft: &mut Draft<'_, '_>) -> Moment {
    let mut nodes = draft.rotated_nodes();
    nodes.truncate(1 + draft.dice.index(nodes.len() - draft.quorum()));
    let mut start = Moment::At(START);
    draft.add_fault(Fault::Hung(Servers::All), nodes, start, FOR_EVER);
    draft.features.push("burst with a hung minority");

    // A client that has used a hung node alternates between reconnecting and backing off.
    for client in 0..draft.site.clients.len() {
        if draft.dice.chance(50) {
            let job = draft.add_job(JobSpec {
                name: Some(draft.kind.taken_count()),
                ..JobSpec::new(client, start)
            });
            start = Moment::after(job, Phase::End, millis(50));
        }
    }
    start.plus(draft.dice.up_to(millis(6_000)))
}
