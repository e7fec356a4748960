//! Follows the event log while it is written.

use crate::record::{Grant, Record, What};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The records read so far.
#[derive(Debug)]
pub(crate) struct Tail {
    file: File,
    /// An incomplete last line.
    rest: Vec<u8>,
    pub(crate) records: Vec<Record>,
    /// Lines that are not valid records.
    pub(crate) unreadable: Vec<String>,
    open: BTreeSet<Grant>,
    pub(crate) grants: u64,
}

impl Tail {
    /// Opens the log at its beginning.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: File::open(path)?,
            rest: Vec::new(),
            records: Vec::new(),
            unreadable: Vec::new(),
            open: BTreeSet::new(),
            grants: 0,
        })
    }

    /// Reads the new lines.
    pub(crate) fn read(&mut self) -> io::Result<()> {
        self.file.read_to_end(&mut self.rest)?;
        let whole = self
            .rest
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |index| index + 1);
        let lines: Vec<u8> = self.rest.drain(..whole).collect();

        for line in String::from_utf8_lossy(&lines).lines() {
            match serde_json::from_str(line) {
                Ok(record) => self.take(record),
                Err(_) => self.unreadable.push(line.to_owned()),
            }
        }
        Ok(())
    }

    fn take(&mut self, record: Record) {
        match &record.what {
            What::Enter { grant, .. } => {
                self.grants += 1;
                self.open.insert(*grant);
            }
            What::Leave { grant } | What::Lost { grant, .. } => {
                self.open.remove(grant);
            }
            What::Dead { process } => self.open.retain(|grant| grant.process != *process),
            What::Broken { .. }
            | What::Chaos(_)
            | What::Confirmed { .. }
            | What::Job { .. }
            | What::Missing { .. }
            | What::Node { .. }
            | What::Probed
            | What::Starved { .. }
            | What::Until { .. } => {}
        }

        self.records.push(record);
    }

    /// Returns a process that holds a lock, according to the records read so far.
    pub(crate) fn holder(&self) -> Option<u32> {
        self.open.first().map(|grant| grant.process)
    }

    /// Returns whether the last line is incomplete.
    pub(crate) fn is_cut(&self) -> bool {
        !self.rest.is_empty()
    }
}
