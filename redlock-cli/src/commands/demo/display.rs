//! Shows the demo's progress: a live table on a terminal, and plain lines otherwise.

use std::fmt::Write as _;
use std::time::Duration;

use super::contenders::{NAMES, Score, Scoreboard, State, Tally};
use super::script::{Health, Phase};
use crate::exit::Failure;
use crate::out;

// ANSI text styles.
const BOLD: &str = "1";
const RED: &str = "31";
const GREEN: &str = "32";
const YELLOW: &str = "33";

const LIVE_INTERVAL: Duration = Duration::from_millis(100);
const PLAIN_INTERVAL: Duration = Duration::from_millis(50);

/// The output mode and what has been printed so far.
#[derive(Debug)]
pub(crate) struct Display {
    is_live: bool,
    is_coloured: bool,
    /// How many lines the table on the screen has.
    drawn: usize,
    /// The totals in the last plain line.
    printed: Tally,
    printed_second: u64,
}

/// The current phase and time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) phase: Phase,
    pub(crate) elapsed: Duration,
    pub(crate) total: Duration,
}

impl Display {
    pub(crate) fn new(is_plain: bool) -> Self {
        let is_live = !is_plain && out::stdout_is_terminal();
        let is_coloured =
            is_live && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self {
            is_live,
            is_coloured,
            drawn: 0,
            printed: Tally::default(),
            printed_second: 0,
        }
    }

    /// How often to call [`show`](Self::show).
    pub(crate) const fn interval(&self) -> Duration {
        if self.is_live {
            LIVE_INTERVAL
        } else {
            PLAIN_INTERVAL
        }
    }

    pub(crate) fn begin(&self, progress: Progress) -> Result<(), Failure> {
        if !self.is_live {
            out::print(&format!(
                "{:5.1} s  {}\n",
                progress.elapsed.as_secs_f64(),
                progress.phase.title()
            ))?;
        }
        Ok(())
    }

    pub(crate) fn show(
        &mut self,
        progress: Progress,
        scoreboard: &Scoreboard,
    ) -> Result<(), Failure> {
        if self.is_live {
            out::print(&self.draw(progress, scoreboard))?;
        } else if progress.elapsed.as_secs() > self.printed_second {
            self.printed_second = progress.elapsed.as_secs();
            let total = scoreboard.total();
            let new = total.since(self.printed);
            self.printed = total;

            out::print(&format!(
                "{:5.1} s    grants {} (+{}), timeouts {} (+{}), quorum failures {} (+{})\n",
                progress.elapsed.as_secs_f64(),
                total.grants,
                new.grants,
                total.busy,
                new.busy,
                total.refused,
                new.refused
            ))?;
        }
        Ok(())
    }

    /// Returns the text that overwrites the table on the screen.
    fn draw(&mut self, progress: Progress, scoreboard: &Scoreboard) -> String {
        let lines = self.table(progress, scoreboard);

        // Move the cursor up to the previous table, and erase each line before rewriting it.
        let mut text = String::new();
        if self.drawn > 0 {
            push(&mut text, format_args!("\x1b[{}A", self.drawn));
        }
        for line in &lines {
            push(&mut text, format_args!("\r\x1b[2K{line}\n"));
        }

        self.drawn = lines.len();
        text
    }

    fn table(&self, progress: Progress, scoreboard: &Scoreboard) -> Vec<String> {
        let mut lines = vec![
            format!(
                "{}  {:.1} s of {} s",
                self.paint("redlock demo", BOLD),
                progress.elapsed.as_secs_f64(),
                progress.total.as_secs()
            ),
            self.paint(progress.phase.title(), BOLD),
            self.nodes(progress.phase),
            String::new(),
            format!(
                "  {:<10}{:>8}{:>10}{:>11}   {}",
                "client", "grants", "timeouts", "no quorum", "state"
            ),
        ];

        for (name, Score { tally, state }) in NAMES.iter().zip(scoreboard.scores()) {
            let now = match state {
                State::Waiting => "waiting".to_owned(),
                State::Holding => self.paint("HOLDS THE LOCK", GREEN),
                State::NoQuorum => self.paint("no quorum", RED),
            };
            lines.push(format!("  {name:<10}{}   {now}", numbers(tally)));
        }
        lines.push(format!("  {:<10}{}", "total", numbers(scoreboard.total())));
        lines
    }

    fn nodes(&self, phase: Phase) -> String {
        let mut line = format!("  {:<10}", "nodes");
        for (number, health) in (1..).zip(phase.health()) {
            let state = match health {
                Health::Up => self.paint("up     ", GREEN),
                Health::Dead => self.paint("down   ", RED),
                Health::Emptied => self.paint("wiped  ", YELLOW),
            };
            push(&mut line, format_args!("{number} {state}  "));
        }
        line
    }

    fn paint(&self, text: &str, style: &str) -> String {
        if self.is_coloured {
            format!("\x1b[{style}m{text}\x1b[0m")
        } else {
            text.to_owned()
        }
    }
}

fn numbers(tally: Tally) -> String {
    format!("{:>8}{:>10}{:>11}", tally.grants, tally.busy, tally.refused)
}

fn push(text: &mut String, piece: std::fmt::Arguments<'_>) {
    // Writing to a string does not fail.
    let _written = text.write_fmt(piece);
}
