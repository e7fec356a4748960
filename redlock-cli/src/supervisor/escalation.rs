//! When to ask the command to end, and when to make it.
//!
//! Plain data: it is told until when the lock is held and what time it is, and says what to do. Who hears nothing more
//! need not do anything for the kill to come before the lock is over.

use core::time::Duration;

use redlock_blocking::Instant;

/// Between TERM and KILL where the lock is gone already, so that others may hold it: enough for a clean-up that is
/// prompt, short against what a rival can do.
pub(crate) const SUDDEN_GRACE: Duration = Duration::from_millis(100);

/// What to do to the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Ask it to end.
    Ask,
    /// End it.
    Kill,
}

/// From running to killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Escalation {
    /// When the lock ends, as far as is known.
    held_until: Instant,
    /// How long before that the command is asked. It is killed when half of that is over.
    notice: Duration,
    /// When it is killed, because the lock was taken away. Nothing calls that off.
    doomed: Option<Instant>,
    was_asked: bool,
}

impl Escalation {
    pub(crate) const fn new(held_until: Instant, notice: Duration) -> Self {
        Self { held_until, notice, doomed: None, was_asked: false }
    }

    /// The lock is held until then: longer, since it was renewed, or shorter.
    pub(crate) const fn held_until(&mut self, end: Instant) {
        self.held_until = end;
    }

    /// The lock was taken away, or nobody is there any more who would renew it.
    pub(crate) fn taken_away(&mut self, now: Instant) {
        self.doomed.get_or_insert_with(|| now.saturating_add(SUDDEN_GRACE));
    }

    /// Whether nothing may run any more.
    pub(crate) fn is_over(&self, now: Instant) -> bool {
        now >= self.kill_at()
    }

    /// What to do now. To be called at [`due`](Self::due), and after all that is told.
    pub(crate) fn step(&mut self, now: Instant) -> Option<Step> {
        if self.is_over(now) {
            return Some(Step::Kill);
        }
        let is_near = self.doomed.is_some() || now >= self.ask_at();
        // A renewal that came in after all lets who does not end take the time that it needs.
        let was_asked = core::mem::replace(&mut self.was_asked, is_near);
        (is_near && !was_asked).then_some(Step::Ask)
    }

    /// When [`step`](Self::step) has something to say, unless the lock is renewed.
    pub(crate) fn due(&self) -> Instant {
        if self.was_asked { self.kill_at() } else { self.ask_at() }
    }

    /// Whether the command was asked to end, and the lock was not renewed since.
    pub(crate) const fn is_asked(&self) -> bool {
        self.was_asked
    }

    const fn ask_at(&self) -> Instant {
        self.held_until.saturating_sub(self.notice)
    }

    fn kill_at(&self) -> Instant {
        let before_the_end = self.held_until.saturating_sub(self.notice / 2);
        self.doomed.map_or(before_the_end, |doomed| doomed.min(before_the_end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Instant {
        Instant::from_millis(millis)
    }

    /// Of a lock of ten seconds that was not renewed.
    const fn escalation() -> Escalation {
        Escalation::new(ms(10_000), Duration::from_millis(2_500))
    }

    #[test]
    fn asked_when_the_end_is_near_and_killed_halfway_however_often_one_looks() {
        for interval in [1, 7, 100, 1_250, 100_000] {
            let (mut escalation, mut now, mut steps) = (escalation(), 0, Vec::new());
            while steps.last().is_none_or(|(_, step)| *step != Step::Kill) {
                now = (now + interval).min(escalation.due().as_millis());
                steps.extend(escalation.step(ms(now)).map(|step| (now, step)));
            }
            assert_eq!(steps, [(7_500, Step::Ask), (8_750, Step::Kill)], "looking every {interval} ms");
        }
    }

    #[test]
    fn it_may_run_while_the_lock_is_renewed() {
        let mut escalation = escalation();
        for now in (0..1_000_000).step_by(3_333) {
            escalation.held_until(ms(now + 10_000));
            assert_eq!(escalation.step(ms(now)), None);
        }
    }

    #[test]
    fn a_renewal_that_comes_in_after_all_calls_off_the_kill() {
        let mut escalation = escalation();
        assert_eq!(escalation.step(ms(7_500)), Some(Step::Ask));
        escalation.held_until(ms(18_000));
        assert_eq!(escalation.step(ms(8_000)), None);
        assert!(!escalation.is_asked());
        assert_eq!(escalation.step(ms(15_500)), Some(Step::Ask), "and is asked anew");
        assert_eq!(escalation.due(), ms(16_750));
    }

    #[test]
    fn a_deadline_that_moves_closer_brings_the_kill_closer() {
        let mut escalation = escalation();
        escalation.held_until(ms(5_000));
        assert_eq!(escalation.step(ms(3_000)), Some(Step::Ask));
        escalation.held_until(ms(4_500));
        assert_eq!(escalation.step(ms(3_000)), None);
        assert_eq!(escalation.step(ms(3_250)), Some(Step::Kill));
    }

    #[test]
    fn a_lock_that_was_taken_away_leaves_a_short_grace_whatever_is_told_later() {
        let mut escalation = escalation();
        escalation.taken_away(ms(3_000));
        assert_eq!(escalation.step(ms(3_000)), Some(Step::Ask));
        escalation.taken_away(ms(3_050));
        escalation.held_until(ms(20_000));
        assert_eq!(escalation.step(ms(3_099)), None);
        assert_eq!(escalation.due(), ms(3_100));
        assert_eq!(escalation.step(ms(3_100)), Some(Step::Kill));
    }

    #[test]
    fn taken_away_shortly_before_its_end_it_is_not_prolonged() {
        let mut escalation = escalation();
        assert_eq!(escalation.step(ms(8_700)), Some(Step::Ask));
        escalation.taken_away(ms(8_700));
        assert_eq!(escalation.due(), ms(8_750));
    }

    #[test]
    fn after_a_sleep_through_the_end_it_is_killed_at_once() {
        let mut escalation = escalation();
        assert_eq!(escalation.step(ms(1_000)), None);
        assert_eq!(escalation.step(ms(90_000)), Some(Step::Kill));
    }
}
