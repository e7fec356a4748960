//! Decides when a Sentinel node connects to a primary, and when it leaves one (R23).

use super::sentinel::{Report, View, choose, queries};
use super::{Link, LinkId, Links};
use crate::address::{Address, Endpoint};
use crate::error::{NodeFault, SentinelFault};
use crate::machine::Reach;
use crate::time::Instant;
use crate::wire::reply::Reply;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The interval between queries, which make up for lost announcements.
const POLL: Duration = Duration::from_secs(1);

/// How long a lookup waits for the remaining Sentinels, any of which may know of a newer primary.
const GRACE: Duration = Duration::from_millis(300);

/// How long an epoch overrules lower ones after a Sentinel last reported it. Sentinels exchange their epochs every
/// 2 s, so one that stays lower was reset by `SENTINEL MONITOR`.
const EPOCH_MEMORY: Duration = Duration::from_secs(10);

/// What to do with the main link.
#[derive(Debug)]
pub(crate) enum Decision {
    /// A lookup has found this primary, which is the first or the same as before.
    Connect(Endpoint),
    /// Another server is the primary now.
    Switch(Endpoint),
    /// A lookup has failed.
    Fail(NodeFault),
}

#[derive(Clone, Debug, Default)]
struct Replies {
    /// The reply to the first query, until the second arrives.
    state: Option<Reply>,
    report: Option<Report>,
}

#[derive(Debug)]
pub(crate) struct Discovery {
    address: Arc<Address>,
    pub(crate) queries: [Bytes; 2],
    /// One entry per Sentinel.
    replies: Vec<Replies>,
    /// The accepted view, and when a Sentinel last reported it.
    current: Option<(View, Instant)>,
    grace_until: Option<Instant>,
    poll_at: Instant,
}

impl Discovery {
    /// Returns `None` unless `address` is a Sentinel URL.
    pub(super) fn new(address: &Arc<Address>) -> Option<Self> {
        Some(Self {
            queries: queries(address.sentinel_service()?),
            address: Arc::clone(address),
            replies: alloc::vec![Replies::default(); address.sentinels().len()],
            current: None,
            grace_until: None,
            poll_at: Instant::ZERO,
        })
    }

    /// Discards all reports, because every new connection needs a fresh lookup.
    pub(crate) fn start_lookup(&mut self, now: Instant) {
        self.replies.iter_mut().for_each(|replies| replies.report = None);
        (self.grace_until, self.poll_at) = (Some(now.saturating_add(GRACE)), now.saturating_add(POLL));
    }

    /// Records a Sentinel's reply to one of the two queries.
    pub(crate) fn on_reply(&mut self, link: LinkId, reply: Reply) {
        let Some(replies) = self.replies.get_mut(link.wrapping_sub(1)) else { return };
        match replies.state.take() {
            None => replies.state = Some(reply),
            Some(state) => replies.report = Some(Report::parse(&state, &reply)),
        }
    }

    pub(crate) fn on_disconnected(&mut self, link: LinkId) {
        if let Some(replies) = self.replies.get_mut(link.wrapping_sub(1)) {
            *replies = Replies::default();
        }
    }

    /// Returns whether it is time to query the Sentinels.
    pub(crate) fn on_timeout(&mut self, now: Instant) -> bool {
        self.grace_until.take_if(|until| now >= *until);
        let is_due = now >= self.poll_at;
        if is_due {
            self.poll_at = now.saturating_add(POLL);
        }
        is_due
    }

    pub(super) fn next_timeout(&self) -> Instant {
        self.grace_until.map_or(self.poll_at, |until| until.min(self.poll_at))
    }

    /// Evaluates the reports. The main link is idle during a lookup.
    pub(crate) fn decide(&mut self, links: &Links, now: Instant) -> Option<Decision> {
        let sentinels = || self.replies.iter().zip(&links.others);
        let report = |(replies, link): (&Replies, &Link)| {
            replies.report.clone().unwrap_or_else(|| Report::Failed(link.fault()))
        };
        let reports: Vec<Report> = sentinels().map(report).collect();
        let is_pending = sentinels().any(|(it, link)| it.report.is_none() && link.reach() != Reach::Down);
        let is_lookup = links.main.is_idle();
        if is_lookup && is_pending && self.grace_until.is_some() {
            return None;
        }
        let view = match self.judge(&reports, now) {
            Ok(view) => view,
            Err(fault) => return (is_lookup && !is_pending).then_some(Decision::Fail(fault)),
        };
        let primary = view.primary.clone();
        if self.is_overruled(&view, now) {
            // It names the accepted primary, but must not make the client forget the higher epoch.
            return is_lookup.then_some(Decision::Connect(primary));
        }
        match self.current.replace((view, now)) {
            Some((old, _)) if old.primary != primary => Some(Decision::Switch(primary)),
            Some(_) if !is_lookup => None,
            Some(_) | None => Some(Decision::Connect(primary)),
        }
    }

    fn is_overruled(&self, view: &View, now: Instant) -> bool {
        self.current.as_ref().is_some_and(|(current, seen_at)| {
            view.epoch < current.epoch && now < seen_at.saturating_add(EPOCH_MEMORY)
        })
    }

    /// Chooses a view that is not older than the accepted one.
    fn judge(&self, reports: &[Report], now: Instant) -> Result<View, NodeFault> {
        let Some((current, _)) = &self.current else { return choose(&self.address, reports) };
        let views = || reports.iter().filter_map(Report::view);
        // A single Sentinel with a higher epoch proves that a failover has happened.
        if let Some(newer) = views().filter(|view| view.epoch > current.epoch).max_by_key(|view| view.epoch) {
            return Ok(newer.clone());
        }
        let view = choose(&self.address, reports)?;
        let is_majority = views().filter(|other| **other == view).count() * 2 > reports.len();
        if view.primary == current.primary || (is_majority && !self.is_overruled(&view, now)) {
            Ok(view)
        } else {
            Err(NodeFault::Sentinel(SentinelFault::Disagreement))
        }
    }
}
