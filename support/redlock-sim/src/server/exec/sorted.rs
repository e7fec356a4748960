//! Sorted-set commands, which the wait queue and shared locks use.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};

use super::Call;
use crate::server::reply::{Reply, parse_integer};
use crate::server::store::Value;

type Scores = BTreeMap<Vec<u8>, f64>;

impl Call<'_> {
    /// Replies with the result of `read` on the set at the first key. A missing key is an empty
    /// set.
    fn read_set(&mut self, read: impl FnOnce(&Scores) -> Reply) -> Reply {
        let key = self.arg(1);
        let entry = self.core.store.get(self.session.database, key, self.now_ms);
        match entry.map(|entry| &entry.value) {
            None => read(&Scores::new()),
            Some(Value::Sorted(scores)) => read(scores),
            Some(Value::Text(_) | Value::List(_)) => Reply::wrong_type(),
        }
    }

    /// Applies `update`, which returns the number of members that it changed. An empty set is
    /// deleted.
    fn update_set(&mut self, update: impl FnOnce(&mut Scores) -> usize) -> Result<usize, Reply> {
        let database = self.session.database;
        let key = self.arg(1);
        let store = &mut self.core.store;

        let mut created = Scores::new();
        let entry = store.get_mut(database, key, self.now_ms);
        let scores = match entry.map(|entry| &mut entry.value) {
            None => &mut created,
            Some(Value::Sorted(scores)) => scores,
            Some(Value::Text(_) | Value::List(_)) => return Err(Reply::wrong_type()),
        };

        let changed = update(scores);
        if scores.is_empty() {
            store.remove(database, key);
        } else if !created.is_empty() {
            store.set(database, key, Value::Sorted(created), None);
        } else if changed > 0 {
            store.changed(key);
        }

        Ok(changed)
    }

    /// Parses the `min` and `max` arguments that follow the key.
    fn score_range(&self) -> Option<(Bound<f64>, Bound<f64>)> {
        let bound = |word: &[u8]| match word.strip_prefix(b"(") {
            Some(score) => parse_score(score).map(Bound::Excluded),
            None => parse_score(word).map(Bound::Included),
        };
        bound(self.arg(2)).zip(bound(self.arg(3)))
    }
}

fn parse_score(word: &[u8]) -> Option<f64> {
    let score: f64 = std::str::from_utf8(word).ok()?.parse().ok()?;
    if score.is_nan() { None } else { Some(score) }
}

fn invalid_range() -> Reply {
    Reply::error("ERR min or max is not a float")
}

/// Returns the members ordered by score, then by name.
fn in_order(scores: &Scores) -> Vec<(&[u8], f64)> {
    let mut members: Vec<_> = scores
        .iter()
        .map(|(member, score)| (member.as_slice(), *score))
        .collect();

    // The sort is stable, so members with equal scores keep the map's order.
    members.sort_by(|(_, one), (_, other)| one.total_cmp(other));
    members
}

fn list<'a>(members: impl Iterator<Item = (&'a [u8], f64)>, with_scores: bool) -> Reply {
    if with_scores {
        let pairs = members.map(|(member, score)| vec![Reply::bulk(member), Reply::Double(score)]);
        Reply::Pairs(pairs.collect())
    } else {
        Reply::Array(members.map(|(member, _)| Reply::bulk(member)).collect())
    }
}

/// Supports the options `NX`, `XX` and `CH`.
pub(in super::super) fn zadd(call: &mut Call<'_>) -> Reply {
    const OPTIONS: [&[u8]; 3] = [b"nx", b"xx", b"ch"];

    let words = call.args_from(2);
    let is_option = |word: &&Vec<u8>| {
        OPTIONS
            .iter()
            .any(|option| word.eq_ignore_ascii_case(option))
    };
    let (options, words) = words.split_at(words.iter().take_while(is_option).count());
    let [nx, xx, ch] =
        OPTIONS.map(|option| options.iter().any(|word| word.eq_ignore_ascii_case(option)));

    let (pairs, unpaired) = words.as_chunks::<2>();
    if pairs.is_empty() || !unpaired.is_empty() {
        return Reply::syntax_error();
    }
    if nx && xx {
        return Reply::error("ERR XX and NX options at the same time are not compatible");
    }

    // Parse all scores first, so that an invalid one leaves the set unchanged.
    let pairs: Option<Vec<_>> = pairs
        .iter()
        .map(|[score, member]| Some((parse_score(score)?, member)))
        .collect();
    let Some(pairs) = pairs else {
        return Reply::error("ERR value is not a valid float");
    };

    let mut added = 0;
    let mut updated = 0;
    let changed = call.update_set(|scores| {
        for (score, member) in pairs {
            match scores.get_mut(member) {
                Some(old) if !nx && *old != score => {
                    *old = score;
                    updated += 1;
                }
                None if !xx => {
                    scores.insert(member.clone(), score);
                    added += 1;
                }
                Some(_) | None => {}
            }
        }
        added + updated
    });

    match changed {
        Ok(changed) if ch => Reply::count(changed),
        Ok(_) => Reply::count(added),
        Err(error) => error,
    }
}

pub(in super::super) fn zrem(call: &mut Call<'_>) -> Reply {
    let members = call.args_from(2);
    let removed = call.update_set(|scores| {
        let before = scores.len();
        for member in members {
            scores.remove(member);
        }
        before - scores.len()
    });
    removed.map_or_else(|error| error, Reply::count)
}

pub(in super::super) fn zremrangebyscore(call: &mut Call<'_>) -> Reply {
    let Some(range) = call.score_range() else {
        return invalid_range();
    };

    let removed = call.update_set(|scores| {
        let before = scores.len();
        scores.retain(|_, score| !range.contains(score));
        before - scores.len()
    });
    removed.map_or_else(|error| error, Reply::count)
}

pub(in super::super) fn zscore(call: &mut Call<'_>) -> Reply {
    let member = call.arg(2);
    call.read_set(|scores| {
        scores
            .get(member)
            .map_or(Reply::Null, |score| Reply::Double(*score))
    })
}

pub(in super::super) fn zcard(call: &mut Call<'_>) -> Reply {
    call.read_set(|scores| Reply::count(scores.len()))
}

pub(in super::super) fn zcount(call: &mut Call<'_>) -> Reply {
    let Some(range) = call.score_range() else {
        return invalid_range();
    };

    call.read_set(|scores| {
        let in_range = scores.values().filter(|score| range.contains(*score));
        Reply::count(in_range.count())
    })
}

pub(in super::super) fn zrangebyscore(call: &mut Call<'_>) -> Reply {
    let mut with_scores = false;
    let mut skip = 0;
    let mut take = usize::MAX;

    let mut options = call.args_from(4);
    loop {
        options = match options {
            [] => break,
            [word, rest @ ..] if word.eq_ignore_ascii_case(b"withscores") => {
                with_scores = true;
                rest
            }
            [word, offset, count, rest @ ..] if word.eq_ignore_ascii_case(b"limit") => {
                let (Some(offset), Some(count)) = (parse_integer(offset), parse_integer(count))
                else {
                    return Reply::not_an_integer();
                };
                // A negative offset selects nothing, and a negative count everything.
                skip = usize::try_from(offset).unwrap_or(usize::MAX);
                take = usize::try_from(count).unwrap_or(usize::MAX);
                rest
            }
            _ => return Reply::syntax_error(),
        };
    }

    let Some(range) = call.score_range() else {
        return invalid_range();
    };
    call.read_set(|scores| {
        let members = in_order(scores)
            .into_iter()
            .filter(|(_, score)| range.contains(score));
        list(members.skip(skip).take(take), with_scores)
    })
}

pub(in super::super) fn zrange(call: &mut Call<'_>) -> Reply {
    by_rank(call, Order::Ascending)
}

pub(in super::super) fn zrevrange(call: &mut Call<'_>) -> Reply {
    by_rank(call, Order::Descending)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Ascending,
    Descending,
}

/// Lists the members between two ranks. Negative ranks count from the end.
fn by_rank(call: &mut Call<'_>, order: Order) -> Reply {
    let with_scores = match call.args_from(4) {
        [] => false,
        [word] if word.eq_ignore_ascii_case(b"withscores") => true,
        _ => return Reply::syntax_error(),
    };
    let (Some(first), Some(last)) = (parse_integer(call.arg(2)), parse_integer(call.arg(3))) else {
        return Reply::not_an_integer();
    };

    call.read_set(|scores| {
        let mut members = in_order(scores);
        if order == Order::Descending {
            members.reverse();
        }

        let count = i64::try_from(members.len()).unwrap_or(i64::MAX);
        let from_start = |rank: i64| if rank < 0 { rank + count } else { rank };
        let ranks = from_start(first)..=from_start(last);
        let selected = (0..).zip(members).filter(|(rank, _)| ranks.contains(rank));
        list(selected.map(|(_, member)| member), with_scores)
    })
}
