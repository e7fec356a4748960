//! How to call an example, and what its text promises.

use super::stage::Outcome;
use super::witness::Work;
use futures_lite::future::BoxedLocal;
use redlock_core::Config;
use std::time::Duration;

/// The default limit of `hold`.
pub(super) const DAY: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fault {
    Drop,
    Shutdown,
    Hang,
    SlowStep,
    OutageBefore,
    OutageDuring,
    CrashOrPause,
    LateWrite,
}

pub(super) enum Call {
    Async(Box<dyn Fn(redlock_tokio::Redlock, Work) -> BoxedLocal<Outcome>>),
    Blocking(fn(&redlock_blocking::Redlock, &Work) -> Outcome),
}

pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) call: Call,
    /// How many holders may work at once.
    pub(super) capacity: usize,
    /// How long the lock of a crashed holder lasts.
    pub(super) ttl: Duration,
    pub(super) longest_hold: Duration,
    pub(super) longest_step: Option<Duration>,
    pub(super) is_fenced: bool,
    pub(super) outwaits_crash: bool,
    /// Passages that the example's section must contain.
    pub(super) quotes: Vec<&'static str>,
    exemptions: Vec<Fault>,
    has_stated_hold: bool,
    is_safe_to_repeat: bool,
}

impl Row {
    pub(super) fn tokio<T: Into<Outcome>>(
        call: impl AsyncFn(redlock_tokio::Redlock, Work) -> T + Copy + 'static,
    ) -> Self {
        Self::new(Call::Async(Box::new(move |redlock, work| {
            Box::pin(async move { call(redlock, work).await.into() })
        })))
    }

    pub(super) const fn blocking(call: fn(&redlock_blocking::Redlock, &Work) -> Outcome) -> Self {
        Self::new(Call::Blocking(call))
    }

    const fn new(call: Call) -> Self {
        Self {
            name: "",
            call,
            capacity: 1,
            ttl: Config::DEFAULT_TTL,
            longest_hold: DAY,
            longest_step: None,
            is_fenced: false,
            outwaits_crash: false,
            quotes: Vec::new(),
            exemptions: Vec::new(),
            has_stated_hold: false,
            is_safe_to_repeat: false,
        }
    }

    pub(super) const fn capacity(mut self, holders: usize) -> Self {
        self.capacity = holders;
        self
    }

    pub(super) const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets the longest step that the text allows.
    pub(super) const fn steps_of(mut self, longest: Duration) -> Self {
        self.longest_step = Some(longest);
        self
    }

    pub(super) const fn fenced(mut self) -> Self {
        self.is_fenced = true;
        self
    }

    /// Requires one call to wait until the lock of a crashed holder has expired.
    pub(super) const fn outwaits_crash(mut self) -> Self {
        self.outwaits_crash = true;
        self
    }

    /// Sets when hung work loses its lock, and the passage that says so.
    pub(super) fn held_for(mut self, longest: Duration, quote: &'static str) -> Self {
        self.longest_hold = longest;
        self.has_stated_hold = true;
        self.quotes.push(quote);
        self
    }

    /// Omits a fault, because this passage tells the reader about it.
    pub(super) fn exempt(mut self, fault: Fault, quote: &'static str) -> Self {
        self.exemptions.push(fault);
        self.quotes.push(quote);
        self
    }

    /// Omits the faults that only repeat work. The passage names work that is safe to repeat.
    pub(super) fn safe_to_repeat(mut self, quote: &'static str) -> Self {
        self.is_safe_to_repeat = true;
        self.exempt(Fault::LateWrite, quote)
    }

    pub(super) const fn is_blocking(&self) -> bool {
        matches!(self.call, Call::Blocking(_))
    }

    pub(super) fn is_exempt(&self, fault: Fault) -> bool {
        // An example that limits its steps promises that they do not overlap.
        let may_overlap = self.is_safe_to_repeat && self.longest_step.is_none();
        self.exemptions.contains(&fault) || (fault == Fault::SlowStep && may_overlap)
    }

    /// Work that is safe to repeat may leave the default limit of `hold` unstated.
    pub(super) fn states_longest_hold(&self) -> bool {
        self.has_stated_hold || self.is_safe_to_repeat || self.is_exempt(Fault::Hang)
    }
}
