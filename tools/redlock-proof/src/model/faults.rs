//! Injected faults that the model check must detect.
//!
//! They change the harness: the inputs of the claims, or the delivery of commands and replies. The
//! shipped code is the same in all models.

use super::configs::{ALL, Model, Plan, Start};
use super::models::{FENCED, GRANT, GRANTS, HOLDER, RIVAL, at_least, moved, restore};
use super::properties::Property;

/// A protocol error, or a broken assumption about nodes and clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Every attempt of a client has the same token (against R8).
    OneToken,
    /// N/2 nodes count as a quorum (against R3).
    HalfQuorum,
    /// A late reply to one attempt's SET is credited to the next attempt (against R21).
    LateReplyCredited,
    /// Nodes whose reply is unknown get no release (against R7).
    AmbiguousNotReleased,
    /// A pending release is not sent after a reconnect (against R7).
    PendingReleaseSkipped,
    /// A repair counts without the extension that must confirm it (against R15).
    RepairCounted,
    /// A queued repair is sent after the release (against R15).
    RepairAfterRelease,
    /// A shorter extension takes effect only when its reply arrives (against R14 a).
    ShortenedOnReply,
    /// An extension on a broken connection is assumed never to run (against R14 b).
    LateExtensionIgnored,
    /// A node that lost its keys restarts one tick before the longest TTL has passed (against R25).
    EarlyRestart,
    /// A node that lost its keys restarts immediately (against R25).
    ImmediateRestart,
    /// The claims are not told that a server has restarted, and restore no key (against R25).
    RestartIgnored,
    /// A restored key expires one tick before the deadline (against R25).
    RestoredTooBriefly,
    /// The release of a lost lock leaves its restored key (against R25).
    RestoredKeyKept,
    /// A lock that should be renewed relies on `at_least` instead (against R25).
    AtLeastTrusted,
    /// A lock without renewal ends with its TTL, although `at_least` is longer (against R33).
    AtLeastNotTrusted,
    /// An extension gives the key only the holder's lease (against R33).
    AtLeastNotRenewed,
    /// A claim counts its grant as delivered before the caller has it (against R33).
    DeliveredEarly,
    /// A claim is not told that its caller has the grant (against R33).
    DeliveryIgnored,
    /// A detached lock is adopted by extending it instead of replacing its token (against R8).
    AdoptedByExtending,
    /// A check that finds the token counts as an extension (against R14).
    CheckCountedAsExtension,
    /// A check that does not find the token is ignored (against R14).
    MissingTokenIgnored,
    /// The result of a check is processed before earlier replies (against R14).
    CheckReadEarly,
    /// A server accepts the same join through two addresses (against R14a).
    DuplicateJoinAccepted,
    /// The claims are not told that a node has reached a new server (against R24).
    NewServerIgnored,
    /// A reservation counts as a vote without the confirmation round (against R1).
    NotificationCounted,
    /// Counters are raised without checking the lock's value.
    RaiseUnchecked,
    /// The largest counter becomes the fencing token before a quorum stores it.
    FenceNotHeld,
    /// A lost counter restarts from zero.
    CounterFromZero,
    /// A counter restored from an old snapshot is not raised to the clock.
    ClockIgnored,
    /// A repair recreates a lost counter from the fencing token instead of the clock.
    RepairPutsFence,
    /// A late vote changes the fencing token.
    FenceMoves,
    /// A counter above the fencing token counts as storing that token.
    LargerCounterCounted,
    /// A node loses its counter while its clock is behind. This is the documented limit of fencing.
    ClockBehind,
    /// Like `ClockBehind`, but the clock is behind only a token that is about to be granted.
    ClockBehindPendingFence,
    /// The lock key expires with the lease that changed last, instead of the latest lease.
    OneExpiryForAllReaders,
    /// A new marker revives the leases of a deleted one.
    StaleLeasesKept,
    /// A reader joins a marker whose leases were deleted.
    MissingLeasesIgnored,
    /// A node grants a lease that the reader already has (R14a).
    DuplicateLeaseAccepted,
    /// Serving a reader's leftover queue entry replaces its lease.
    LeaseOverwritten,
}

/// A fault and the smallest model that reveals it.
#[derive(Clone, Debug)]
pub struct Planted {
    /// The fault.
    pub fault: Fault,
    /// The property that it violates.
    pub property: Property,
    /// A model with the fault injected.
    pub model: Model,
}

/// Returns all injected faults with their models.
#[must_use]
pub fn planted() -> Vec<Planted> {
    let plant = |(fault, property, model): (Fault, Property, Model)| Planted {
        fault,
        property,
        model: model.with(fault),
    };
    models().into_iter().map(plant).collect()
}

/// Returns each fault with the property that it violates and the model that reveals it.
fn models() -> Vec<(Fault, Property, Model)> {
    let attempt = Plan {
        attempts: 1,
        abandons: true,
        ..Plan::NOTHING
    };
    let tries = Model {
        name: "fault",
        clients: [
            Plan {
                attempts: 2,
                ..attempt
            },
            Plan {
                abandons: false,
                ..attempt
            },
        ],
        horizon: 0,
        ..Model::NOTHING
    };
    let alone = Model {
        clients: [attempt, Plan::NOTHING],
        ..tries.clone()
    };

    let holds = Plan {
        attempts: 1,
        extends: &[3],
        extends_at_most: 1,
        ..Plan::NOTHING
    };
    let lossy = Model {
        clients: [holds, Plan::NOTHING],
        horizon: 1,
        data_losses: 1,
        data_loss_at: ALL,
        ..tries.clone()
    };

    let rival = Plan {
        start_from: 1,
        ..RIVAL
    };
    let shorter = Model {
        clients: [
            Plan {
                extends: &[1],
                ..holds
            },
            rival,
        ],
        horizon: 1,
        checks_support: false,
        ..tries.clone()
    };

    let restarts = Model {
        clients: [attempt, attempt],
        restarts: 1,
        restart_at: ALL,
        prunes_lost_keys: false,
        ..tries.clone()
    };

    let checks = Model {
        clients: [
            Plan {
                loss_checks_at_most: 1,
                ..holds
            },
            Plan::NOTHING,
        ],
        horizon: 1,
        data_losses: 1,
        data_loss_at: ALL,
        ..tries.clone()
    };

    let queues = Model {
        entry_lifetime: 2,
        ..alone.clone()
    };
    let duplicate_node = Model {
        alias: Some((1, 2)),
        ..queues.clone()
    };

    let mut all = fence_faults();
    all.extend(at_least_faults());
    all.extend(super::shared::models::FAULTS);
    all.extend([
        (
            Fault::OneToken,
            Property::Exclusion,
            Model {
                breaks: [1, 0],
                checks_support: false,
                ..tries.clone()
            },
        ),
        (Fault::HalfQuorum, Property::Exclusion, tries.clone()),
        (
            Fault::LateReplyCredited,
            Property::Exclusion,
            Model {
                settles_ended: false,
                checks_support: false,
                ..tries.clone()
            },
        ),
        (
            Fault::AmbiguousNotReleased,
            Property::CleanUp,
            alone.clone(),
        ),
        (
            Fault::PendingReleaseSkipped,
            Property::CleanUp,
            Model {
                breaks: [1, 0],
                ..alone
            },
        ),
        (Fault::RepairCounted, Property::Support, lossy.clone()),
        (
            Fault::RepairAfterRelease,
            Property::CleanUp,
            Model {
                clients: [
                    Plan {
                        releases: true,
                        ..holds
                    },
                    Plan::NOTHING,
                ],
                ..lossy
            },
        ),
        (
            Fault::ShortenedOnReply,
            Property::Exclusion,
            shorter.clone(),
        ),
        (
            Fault::LateExtensionIgnored,
            Property::Exclusion,
            Model {
                clients: [
                    Plan {
                        extends: &[1, 3],
                        extends_at_most: 2,
                        extends_in_order: true,
                        extend_until: 0,
                        ..holds
                    },
                    rival,
                ],
                breaks: [1, 0],
                ..shorter
            },
        ),
        (
            Fault::EarlyRestart,
            Property::Exclusion,
            Model {
                clients: [attempt, rival],
                ttl: 2,
                horizon: 2,
                delays_restart: true,
                ..restarts.clone()
            },
        ),
        (Fault::ImmediateRestart, Property::Exclusion, restarts),
        (
            Fault::RestartIgnored,
            Property::Restored,
            restore::one_node(),
        ),
        (
            Fault::RestoredTooBriefly,
            Property::Restored,
            restore::one_node(),
        ),
        (
            Fault::RestoredKeyKept,
            Property::CleanUp,
            restore::one_node(),
        ),
        (
            Fault::AdoptedByExtending,
            Property::Exclusion,
            Model {
                clients: [Plan {
                    adopts: true,
                    ..attempt
                }; 2],
                detached: 2,
                checks_support: false,
                ..tries.clone()
            },
        ),
        (
            Fault::CheckCountedAsExtension,
            Property::Support,
            checks.clone(),
        ),
        (
            Fault::MissingTokenIgnored,
            Property::Support,
            checks.clone(),
        ),
        (Fault::CheckReadEarly, Property::Support, checks),
        (
            Fault::DuplicateJoinAccepted,
            Property::OneVotePerServer,
            duplicate_node,
        ),
        (Fault::NewServerIgnored, Property::Exclusion, moved::rival()),
        (Fault::NotificationCounted, Property::Support, queues),
    ]);
    all
}

fn at_least_faults() -> [(Fault, Property, Model); 5] {
    let restart = Model {
        checks_support: false,
        ..at_least::restart()
    };

    [
        (Fault::AtLeastTrusted, Property::Exclusion, restart),
        (
            Fault::AtLeastNotTrusted,
            Property::Lease,
            at_least::unrenewed(),
        ),
        (
            Fault::AtLeastNotRenewed,
            Property::AtLeast,
            at_least::renewed(),
        ),
        (
            Fault::DeliveredEarly,
            Property::CleanUp,
            at_least::renewed(),
        ),
        (
            Fault::DeliveryIgnored,
            Property::AtLeast,
            at_least::renewed(),
        ),
    ]
}

fn fence_faults() -> Vec<(Fault, Property, Model)> {
    let two = Model {
        name: "fault",
        clients: [GRANT, GRANT],
        ..FENCED
    };
    let lossy = Model {
        starts: &[0],
        data_losses: 1,
        data_loss_at: ALL,
        ..two.clone()
    };
    let behind = |starts_after_loss| Model {
        starts_after_loss,
        starts: &[0, 1],
        ..lossy.clone()
    };
    let repairs = Model {
        clients: [
            HOLDER,
            Plan {
                start_after_extend: true,
                ..GRANTS
            },
        ],
        ..lossy.clone()
    };

    vec![
        (Fault::RaiseUnchecked, Property::Fence, two.clone()),
        (Fault::FenceNotHeld, Property::Fence, two.clone()),
        (Fault::LargerCounterCounted, Property::Fence, two.clone()),
        (
            Fault::FenceMoves,
            Property::Fence,
            Model {
                starts: &[0, 1, 2],
                ..two
            },
        ),
        (Fault::CounterFromZero, Property::Fence, lossy.clone()),
        (
            Fault::ClockIgnored,
            Property::Fence,
            Model {
                snapshots: true,
                ..lossy.clone()
            },
        ),
        (Fault::RepairPutsFence, Property::Fence, repairs),
        (
            Fault::ClockBehind,
            Property::Fence,
            behind(&[Start::Behind]),
        ),
        (
            Fault::ClockBehindPendingFence,
            Property::Fence,
            behind(&[Start::Granted]),
        ),
    ]
}
