//! The wall clock of a server's machine: wrong at boot, set, or moved little by little, as time services do.

use crate::clock;
use core::time::Duration;
use redlock_blocking::Instant;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// How far it is off at most, either way, in microseconds.
///
/// Where a node has forgotten the counter of fences, it goes on from its clock. That has to be ahead of all that was counted until the
/// node went away, by the clocks of others, too. It is away for the longest ttl, 2 s: so no clock may be a second ahead while
/// another one is a second behind.
const MOST: u64 = 900_000;
/// How much of the time that passes it is moved by: validity allows for 1 %.
const SLEWED: u32 = 200;

/// One of them; the true one where nothing can be made up for processes.
#[derive(Debug)]
pub(crate) struct WallClock {
    pub(crate) shim: Option<PathBuf>,
    file: PathBuf,
    /// In microseconds.
    ahead: i64,
    /// Where it is moved to.
    goal: i64,
    moved: Instant,
}

/// Builds the library that fakes clocks and DNS. Returns `None` if this machine cannot build it.
pub(crate) fn build_shim(folder: &Path) -> io::Result<Option<PathBuf>> {
    let (source, shim) = (folder.join("shim.c"), folder.join("shim.so"));
    fs::write(&source, include_str!("shim.c"))?;
    let mut command = Command::new("cc");
    command.args(["-O2", "-shared", "-fPIC", "-o"]).arg(&shim).arg(&source).arg("-ldl");
    match command.status() {
        Ok(status) if status.success() => Ok(Some(shim)),
        Ok(status) if cfg!(target_os = "linux") => Err(io::Error::other(format!("cc failed with {status}"))),
        Ok(_) | Err(_) => Ok(None),
    }
}

impl WallClock {
    pub(crate) fn new(shim: Option<PathBuf>, file: PathBuf) -> Self {
        Self { shim, file, ahead: 0, goal: 0, moved: clock::now() }
    }

    /// A process that is started so goes by it.
    pub(crate) fn show(&self, command: &mut Command) {
        if let Some(shim) = &self.shim {
            command.env("LD_PRELOAD", shim).env("WALL_CLOCK", &self.file);
        }
    }

    /// How far off it could be instead.
    pub(crate) fn any(dice: &mut redlock_proof::simulate::Dice<'_>) -> i64 {
        i64::try_from(dice.below(2 * MOST)).unwrap_or(0).saturating_sub_unsigned(MOST)
    }

    pub(crate) const fn ahead(&self) -> i64 {
        self.ahead
    }

    /// Sets it.
    ///
    /// # Errors
    ///
    /// Those of the file system.
    pub(crate) fn set(&mut self, ahead: i64) -> io::Result<()> {
        (self.ahead, self.goal) = (ahead, ahead);
        // Whoever reads it meanwhile reads the old one.
        let new = self.file.with_extension("new");
        fs::write(&new, ahead.to_string())?;
        fs::rename(new, &self.file)
    }

    /// Has it moved there from now on.
    pub(crate) fn slew(&mut self, goal: i64) {
        (self.goal, self.moved) = (goal, clock::now());
    }

    /// Moves it on.
    ///
    /// # Errors
    ///
    /// Those of the file system.
    pub(crate) fn tend(&mut self) -> io::Result<()> {
        let now = clock::now();
        // Little by little, also where nobody looked for a while.
        let most = (now.saturating_duration_since(self.moved) / SLEWED).min(Duration::from_millis(1));
        if self.ahead == self.goal || most < Duration::from_micros(500) {
            return Ok(());
        }
        let (goal, most) = (self.goal, i64::try_from(most.as_micros()).unwrap_or(0));
        self.set(self.ahead.saturating_add((goal - self.ahead).clamp(-most, most)))?;
        self.slew(goal);
        Ok(())
    }
}
