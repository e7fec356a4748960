//! Prints a script with one line for each client, job and fault.

use super::{FOR_EVER, JobSpec, Moment, Script};
use std::fmt::{Display, Formatter, Result};
use std::time::Duration;

impl Display for Script {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        let site = &self.site;
        let timeouts = if site.has_short_timeouts {
            "short"
        } else {
            "default"
        };
        writeln!(
            f,
            "{:?}, TTL {:?}, {timeouts} timeouts, {:?}, nodes: {}",
            self.kind, self.ttl, site.topology, site.nodes
        )?;

        for (index, client) in site.clients.iter().enumerate() {
            let latencies: Vec<Duration> = client.links.iter().map(|it| it.latency).collect();
            write!(f, "client {index}: latencies {latencies:?}")?;
            write_if(f, client.polls, "polls")?;
            write_if(f, client.starts_late, "starts with its first job")?;
            writeln!(f)?;
        }
        for (index, job) in self.jobs.iter().enumerate() {
            writeln!(f, "job {index}: {job}")?;
        }
        for spec in &self.faults {
            write!(
                f,
                "fault: {:?} on {:?} {}",
                spec.fault, spec.nodes, spec.start
            )?;
            write_span(f, "for", spec.span, FOR_EVER)?;
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Display for JobSpec {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        write!(f, "client {} {}", self.client, self.start)?;
        if let Some(name) = self.name {
            write!(f, ", name {name}")?;
        }
        write_if(f, self.is_reader, "shared")?;
        write_if(f, self.is_fenced, "fenced")?;
        write_if(f, self.watches_loss, "watch_loss")?;
        write_span(f, "at_least", self.at_least, Duration::ZERO)?;
        write_span(f, "max_hold", self.max_hold, FOR_EVER)?;
        write_span(f, "wait", self.wait, FOR_EVER)?;
        write_span(f, "hold", self.hold, FOR_EVER)?;
        write_if(f, self.extends, "extends")?;
        if let Some(stop) = self.stop {
            write!(f, ", stops {stop}")?;
        }
        write!(f, ", {:?}", self.end)
    }
}

impl Display for Moment {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        match self {
            Self::At(at) => write!(f, "at {at:?}"),
            Self::After { job, phase, delay } => write!(f, "at {phase:?} of job {job} + {delay:?}"),
        }
    }
}

fn write_if(f: &mut Formatter<'_>, is_set: bool, text: &str) -> Result {
    if is_set {
        write!(f, ", {text}")
    } else {
        Ok(())
    }
}

fn write_span(f: &mut Formatter<'_>, name: &str, span: Duration, default: Duration) -> Result {
    write_if(f, span != default, &format!("{name} {span:?}"))
}
