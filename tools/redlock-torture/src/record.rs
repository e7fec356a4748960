//! The protected file: who held the lock, from when until when, and what was done to everyone meanwhile.
//!
//! One line of JSON for each thing that happened, appended with one write, so that a process that is killed leaves whole lines, and
//! those of several processes do not mix. Times are those of the adapters' clock, which on one machine is one for all
//! processes, to some tens of nanoseconds.

use core::fmt;
use redlock_blocking::Instant;
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

/// A grant: the so-many-th of an actor in a process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// Which process; a number is never given twice.
    pub(crate) process: u32,
    /// Which thread or task in it.
    pub(crate) actor: u32,
    /// Counted by the actor.
    pub(crate) number: u32,
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.process, self.actor, self.number)
    }
}

/// The `style` of a grant by adoption.
pub(crate) const ADOPTED: &str = "Adopted";

/// What runs a worker's locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Flavour {
    AsyncStd,
    Blocking,
    /// `redlock run`, whose child is the one who works.
    Command,
    TokioCurrent,
    TokioMulti,
}

impl Flavour {
    pub(crate) const ALL: [Self; 5] =
        [Self::TokioMulti, Self::Blocking, Self::Command, Self::AsyncStd, Self::TokioCurrent];
}

/// Something that happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum What {
    /// The lock was granted, and seen to be held after the instant of this record, unless `until` is before that.
    Enter {
        grant: Grant,
        flavour: Flavour,
        resources: Vec<String>,
        #[serde(with = "nanos")]
        until: Instant,
        fence: Option<u64>,
        is_shared: bool,
        style: String,
    },
    /// It was seen to be held after the instant of this record, and is believed to be until then.
    Until {
        grant: Grant,
        #[serde(with = "nanos")]
        until: Instant,
    },
    /// It is about to be given back. The instant of this record is the last after which it was seen to be held.
    Leave { grant: Grant },
    /// It was lost; the last deadline was `until`. The instant is as in `Leave`.
    Lost {
        grant: Grant,
        #[serde(with = "nanos")]
        until: Instant,
        reason: Loss,
    },
    /// It was given back or adopted before its deadline, and the nodes did not have it any more.
    Missing { grant: Grant },
    /// A process ran a job, which no other run may repeat.
    Job { job: u64, process: u32 },
    /// A worker saw a promise broken.
    Broken { process: u32, text: String },
    /// The process was killed, and is gone.
    Dead { process: u32 },
    /// How a node is from now on.
    Node { node: usize, health: Health },
    /// Something was done to somebody.
    Chaos(String),
}

/// Why a lock was lost, as far as the record needs to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Loss {
    /// Its own client was closed.
    Closed,
    /// Its deadline passed.
    Expired,
    /// Nodes no longer had it before its deadline, though nobody deletes another's lock here.
    Gone,
}

/// How a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Health {
    /// It may have forgotten locks, and nobody reaches it until they are over.
    Away,
    /// It is not there, does not do all that is asked of it, or is hard to reach.
    Ill,
    /// It is as it should be.
    Well,
}

/// One line of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    #[serde(with = "nanos")]
    pub(crate) at: Instant,
    pub(crate) what: What,
}

/// An instant is written as its nanoseconds.
mod nanos {
    use redlock_blocking::Instant;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(instant: &Instant, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(instant.as_nanos())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Instant, D::Error> {
        u64::deserialize(deserializer).map(Instant::from_nanos)
    }
}

/// Writes to the file.
#[derive(Debug)]
pub(crate) struct Recorder(File);

impl Recorder {
    /// Appends to this file.
    ///
    /// # Errors
    ///
    /// Those of the file system.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        OpenOptions::new().append(true).create(true).open(path).map(Self)
    }

    /// Appends one record. What cannot be written must not be done: the process ends.
    pub(crate) fn write(&self, at: Instant, what: What) {
        let written = serde_json::to_string(&Record { at, what }).is_ok_and(|mut line| {
            line.push('\n');
            (&self.0).write(line.as_bytes()).is_ok_and(|length| length == line.len())
        });
        if !written {
            std::process::exit(CANNOT_WRITE);
        }
    }
}

/// The exit code of a process that cannot write to the record.
const CANNOT_WRITE: i32 = 74;
