//! Whether two were ever in the critical section at once, judged afterwards from what everyone wrote down, on one clock.

use redlock_core::Instant;

/// One time in the critical section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Visit {
    /// Whose.
    pub(crate) name: &'static str,
    /// The lock was held then, and from then on.
    pub(crate) enter: Instant,
    /// The last moment at which it was seen to be held.
    pub(crate) leave: Instant,
}

/// All who came while somebody else was still there, by time, each with who that was.
pub(crate) fn overlaps(mut visits: Vec<Visit>) -> Vec<(Visit, Visit)> {
    visits.sort_by_key(|visit| (visit.enter, visit.leave));
    let mut found = Vec::new();
    // Of all before, the one that stayed longest.
    let mut longest: Option<Visit> = None;
    for visit in visits {
        // At one and the same instant the first may have left before the second came.
        if let Some(first) = longest.filter(|first| first.leave > visit.enter && first.name != visit.name) {
            found.push((first, visit));
        }
        if longest.is_none_or(|first| first.leave < visit.leave) {
            longest = Some(visit);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visit(name: &'static str, enter: u64, leave: u64) -> Visit {
        Visit { name, enter: Instant::from_millis(enter), leave: Instant::from_millis(leave) }
    }

    #[test]
    fn one_after_the_other_is_fine() {
        assert_eq!(overlaps(vec![]), []);
        let visits =
            vec![visit("ann", 20, 30), visit("ben", 10, 20), visit("ann", 0, 10), visit("cat", 31, 31)];
        assert_eq!(overlaps(visits), []);
    }

    #[test]
    fn two_at_once_are_found_whatever_the_order() {
        let (long, short) = (visit("ann", 0, 100), visit("ben", 40, 50));
        assert_eq!(overlaps(vec![short, long]), [(long, short)]);
        assert_eq!(overlaps(vec![long, short]), [(long, short)]);
    }

    #[test]
    fn a_long_one_is_held_against_all_that_come_within() {
        let visits =
            vec![visit("ann", 0, 100), visit("ben", 10, 20), visit("cat", 30, 40), visit("ben", 101, 110)];
        let seconds: Vec<&str> = overlaps(visits).iter().map(|(_, second)| second.name).collect();
        assert_eq!(seconds, ["ben", "cat"]);
    }
}
