//! Commands on keys.

use super::Call;
use crate::server::dialect::Dialect;
use crate::server::reply::{Reply, parse_integer};
use crate::server::store::Value;

/// The reply of `PTTL` for a key without an expiry.
const PTTL_NO_EXPIRY: i64 = -1;
/// The reply of `PTTL` for a missing key.
const PTTL_NO_KEY: i64 = -2;

impl Call<'_> {
    /// Returns the string at `key`, or `None` if the key is missing. Fails for another type.
    fn text(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, Reply> {
        let Some(entry) = self.core.store.get(self.session.database, key, self.now_ms) else {
            return Ok(None);
        };

        let text = entry.value.text().ok_or_else(Reply::wrong_type)?;
        Ok(Some(text.to_vec()))
    }

    fn has_key(&mut self, key: &[u8]) -> bool {
        self.core
            .store
            .get(self.session.database, key, self.now_ms)
            .is_some()
    }

    fn expiry(&mut self, key: &[u8]) -> Option<i64> {
        self.core
            .store
            .get(self.session.database, key, self.now_ms)?
            .expires_at
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        // An expired key must not count as deleted.
        if !self.has_key(key) {
            return false;
        }

        if self.core.deleted.is_some()
            && let Ok(Some(value)) = self.text(key)
            && let Some(deleted) = &mut self.core.deleted
        {
            deleted.push((key.to_vec(), value));
        }
        self.core.store.remove(self.session.database, key)
    }
}

#[derive(Debug, Default)]
struct SetOptions {
    nx: bool,
    xx: bool,
    get: bool,
    keep_ttl: bool,
    if_equal: Option<Vec<u8>>,
    if_not_equal: Option<Vec<u8>>,
    expiry: Option<(Unit, Vec<u8>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

impl SetOptions {
    /// Returns `None` if the server would reply `syntax error`.
    fn parse(words: &[Vec<u8>], dialect: Dialect) -> Option<Self> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let may_compare = !options.nx && !options.xx;
            match word.to_ascii_uppercase().as_slice() {
                b"NX" if !options.xx && options.accepts_nx_or_xx(dialect) => options.nx = true,
                b"XX" if !options.nx && options.accepts_nx_or_xx(dialect) => options.xx = true,
                b"GET" => options.get = true,
                b"KEEPTTL" if options.expiry.is_none() => options.keep_ttl = true,
                b"EX" => options.expire(Unit::Seconds, words.next()?)?,
                b"PX" => options.expire(Unit::Millis, words.next()?)?,
                b"EXAT" => options.expire(Unit::UnixSeconds, words.next()?)?,
                b"PXAT" => options.expire(Unit::UnixMillis, words.next()?)?,
                b"IFEQ"
                    if dialect.has_set_ifeq() && may_compare && options.if_not_equal.is_none() =>
                {
                    // Valkey rejects a second `IFEQ`, and Redis uses the last one.
                    if options.compares() && dialect.is_valkey() {
                        return None;
                    }
                    options.if_equal = Some(words.next()?.clone());
                }
                b"IFNE" if dialect.has_delex() && may_compare && options.if_equal.is_none() => {
                    options.if_not_equal = Some(words.next()?.clone());
                }
                _ => return None,
            }
        }

        Some(options)
    }

    /// Redis accepts `NX` and `XX` after a comparison, though not before one.
    fn accepts_nx_or_xx(&self, dialect: Dialect) -> bool {
        !self.compares() || dialect == Dialect::Redis84
    }

    const fn compares(&self) -> bool {
        self.if_equal.is_some() || self.if_not_equal.is_some()
    }

    /// Returns whether the key's current value satisfies `IFEQ` or `IFNE`.
    fn comparison_holds(&self, current: Option<&Vec<u8>>) -> bool {
        match (&self.if_equal, &self.if_not_equal) {
            (Some(wanted), _) => current == Some(wanted),
            (None, Some(unwanted)) => current != Some(unwanted),
            (None, None) => true,
        }
    }

    /// Sets the expiry. Returns `None` if it conflicts with an earlier option.
    fn expire(&mut self, unit: Unit, value: &[u8]) -> Option<()> {
        let has_other_unit = matches!(self.expiry, Some((earlier, _)) if earlier != unit);
        if self.keep_ttl || has_other_unit {
            return None;
        }

        self.expiry = Some((unit, value.to_vec()));
        Some(())
    }

    /// Returns the absolute expiry in server milliseconds.
    fn expires_at(&self, now_ms: i64) -> Result<Option<i64>, Reply> {
        let Some((unit, value)) = &self.expiry else {
            return Ok(None);
        };

        let number = parse_integer(value).ok_or_else(Reply::not_an_integer)?;
        let millis = match unit {
            Unit::Seconds | Unit::UnixSeconds => number.checked_mul(1_000),
            Unit::Millis | Unit::UnixMillis => Some(number),
        };
        let invalid = || Reply::invalid_expire("set");
        let millis = millis.filter(|millis| *millis > 0).ok_or_else(invalid)?;

        let at = match unit {
            Unit::Seconds | Unit::Millis => millis.checked_add(now_ms).ok_or_else(invalid)?,
            Unit::UnixSeconds | Unit::UnixMillis => millis,
        };
        Ok(Some(at))
    }
}

pub(in super::super) fn set(call: &mut Call<'_>) -> Reply {
    try_set(call).unwrap_or_else(|error| error)
}

fn try_set(call: &mut Call<'_>) -> Result<Reply, Reply> {
    let key = call.arg(1);
    let options =
        SetOptions::parse(call.args_from(3), call.core.dialect).ok_or_else(Reply::syntax_error)?;
    let expires_at = options.expires_at(call.now_ms)?;

    let found = call.has_key(key);
    let exists_as_wanted = (!options.nx || !found) && (!options.xx || found);
    // Only `GET` and the comparisons fail on another type. A plain `SET` overwrites it.
    let is_read = options.get || (options.compares() && exists_as_wanted);
    let held = if is_read { call.text(key)? } else { None };
    let allowed = exists_as_wanted && options.comparison_holds(held.as_ref());

    let previous = if options.get {
        held.map_or(Reply::Null, Reply::Bulk)
    } else {
        Reply::Null
    };
    if !allowed {
        return Ok(previous);
    }

    let expires_at = if options.keep_ttl {
        call.expiry(key)
    } else {
        expires_at
    };
    let value = call.arg(2).to_vec();
    call.core
        .store
        .set(call.session.database, key, Value::Text(value), expires_at);
    // The lookup removes the key again if its expiry is in the past.
    call.has_key(key);

    Ok(if options.get { previous } else { Reply::OK })
}

pub(in super::super) fn get(call: &mut Call<'_>) -> Reply {
    let key = call.arg(1);
    match call.text(key) {
        Ok(text) => text.map_or(Reply::Null, Reply::Bulk),
        Err(error) => error,
    }
}

pub(in super::super) fn getrange(call: &mut Call<'_>) -> Reply {
    let (Some(start), Some(end)) = (parse_integer(call.arg(2)), parse_integer(call.arg(3))) else {
        return Reply::not_an_integer();
    };
    let key = call.arg(1);
    let text = match call.text(key) {
        Ok(text) => text.unwrap_or_default(),
        Err(error) => return error,
    };

    let part = substring(&text, start, end);
    Reply::bulk(part.unwrap_or_default())
}

/// Returns the bytes from `start` to `end` inclusive. Negative positions count from the end, and
/// −1 is the last byte.
fn substring(text: &[u8], start: i64, end: i64) -> Option<&[u8]> {
    // Otherwise both could be clamped to 0, and select the first byte.
    if start < 0 && end < 0 && start > end {
        return None;
    }

    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    let position = |at: i64| {
        if at < 0 {
            length.saturating_add(at).max(0)
        } else {
            at
        }
    };

    let start = usize::try_from(position(start)).ok()?;
    let end = usize::try_from(position(end).min(length - 1)).ok()?;
    text.get(start..=end)
}

/// Returns all keys in one page, unlike a real server. `MATCH` supports only `prefix*`.
pub(in super::super) fn scan(call: &mut Call<'_>) -> Reply {
    let escaped_prefix = call.arg(3).strip_suffix(b"*").unwrap_or_default();
    let prefix = unescape(escaped_prefix);

    let keys = call.core.store.keys(call.session.database, call.now_ms);
    let matching = keys.into_iter().filter(|key| key.starts_with(&prefix));
    let page = Reply::Array(matching.map(Reply::bulk).collect());
    Reply::Array(vec![Reply::bulk(b"0"), page])
}

/// Removes the backslashes that escape characters in a glob pattern.
fn unescape(pattern: &[u8]) -> Vec<u8> {
    let mut literal = Vec::new();
    let mut is_escape = false;
    for &byte in pattern {
        is_escape = byte == b'\\' && !is_escape;
        if !is_escape {
            literal.push(byte);
        }
    }
    literal
}

pub(in super::super) fn del(call: &mut Call<'_>) -> Reply {
    let mut removed = 0;
    for key in call.args_from(1) {
        removed += usize::from(call.remove(key));
    }
    Reply::count(removed)
}

pub(in super::super) fn exists(call: &mut Call<'_>) -> Reply {
    let mut found = 0;
    for key in call.args_from(1) {
        found += usize::from(call.has_key(key));
    }
    Reply::count(found)
}

pub(in super::super) fn type_of(call: &mut Call<'_>) -> Reply {
    let key = call.arg(1);
    let entry = call.core.store.get(call.session.database, key, call.now_ms);
    Reply::Simple(entry.map_or("none", |entry| entry.value.type_name()))
}

pub(in super::super) fn pttl(call: &mut Call<'_>) -> Reply {
    let key = call.arg(1);
    let Some(entry) = call.core.store.get(call.session.database, key, call.now_ms) else {
        return Reply::Integer(PTTL_NO_KEY);
    };

    match entry.expires_at {
        Some(at) => Reply::Integer(at.saturating_sub(call.now_ms).max(0)),
        None => Reply::Integer(PTTL_NO_EXPIRY),
    }
}

pub(in super::super) fn pexpire(call: &mut Call<'_>) -> Reply {
    try_pexpire(call, call.now_ms).unwrap_or_else(|error| error)
}

pub(in super::super) fn pexpireat(call: &mut Call<'_>) -> Reply {
    try_pexpire(call, 0).unwrap_or_else(|error| error)
}

#[derive(Debug, Default)]
struct ExpireOptions {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl ExpireOptions {
    fn parse(words: &[Vec<u8>]) -> Result<Self, Reply> {
        let mut options = Self::default();
        for word in words {
            match word.to_ascii_uppercase().as_slice() {
                b"NX" => options.nx = true,
                b"XX" => options.xx = true,
                b"GT" => options.gt = true,
                b"LT" => options.lt = true,
                _ => {
                    let word = String::from_utf8_lossy(word);
                    return Err(Reply::error(format!("ERR Unsupported option {word}")));
                }
            }
        }

        if options.nx && (options.xx || options.gt || options.lt) {
            return Err(Reply::error(
                "ERR NX and XX, GT or LT options at the same time are not compatible",
            ));
        }
        if options.gt && options.lt {
            return Err(Reply::error(
                "ERR GT and LT options at the same time are not compatible",
            ));
        }

        Ok(options)
    }

    /// Returns whether the options forbid changing the expiry from `current` to `new`.
    const fn forbid(&self, current: Option<i64>, new: i64) -> bool {
        match current {
            Some(current) => self.nx || (self.gt && new <= current) || (self.lt && new >= current),
            // No expiry counts as the latest one.
            None => self.xx || self.gt,
        }
    }
}

/// Sets an expiry that counts from `base`, in Unix milliseconds.
fn try_pexpire(call: &mut Call<'_>, base: i64) -> Result<Reply, Reply> {
    let key = call.arg(1);
    let options = ExpireOptions::parse(call.args_from(3))?;
    let millis = parse_integer(call.arg(2)).ok_or_else(Reply::not_an_integer)?;
    let at = millis
        .checked_add(base)
        .ok_or_else(|| Reply::invalid_expire("pexpire"))?;

    if !call.has_key(key) || options.forbid(call.expiry(key), at) {
        return Ok(Reply::ZERO);
    }

    if at <= call.now_ms {
        call.remove(key);
    } else {
        call.core
            .store
            .set_expiry(call.session.database, key, Some(at));
    }
    Ok(Reply::ONE)
}

pub(in super::super) fn persist(call: &mut Call<'_>) -> Reply {
    let key = call.arg(1);
    if call.expiry(key).is_none() {
        return Reply::ZERO;
    }

    call.core.store.set_expiry(call.session.database, key, None);
    Reply::ONE
}

pub(in super::super) fn incr(call: &mut Call<'_>) -> Reply {
    let key = call.arg(1);
    let number = match call.text(key) {
        Ok(None) => 0,
        Ok(Some(text)) => match parse_integer(&text) {
            Some(number) => number,
            None => return Reply::not_an_integer(),
        },
        Err(error) => return error,
    };
    let Some(next) = number.checked_add(1) else {
        return Reply::error("ERR increment or decrement would overflow");
    };

    let expires_at = call.expiry(key);
    let value = Value::Text(format!("{next}").into_bytes());
    call.core
        .store
        .set(call.session.database, key, value, expires_at);
    Reply::Integer(next)
}

pub(in super::super) fn delex(call: &mut Call<'_>) -> Reply {
    let key = call.arg(1);
    if call.args.len() == 2 {
        return Reply::count(usize::from(call.remove(key)));
    }
    if call.args.len() != 4 {
        return Reply::wrong_arity("delex");
    }

    let on_equal = match call.arg(2).to_ascii_uppercase().as_slice() {
        b"IFEQ" => true,
        b"IFNE" => false,
        b"IFDEQ" | b"IFDNE" => {
            return Reply::error("ERR simulated node: digests are not simulated");
        }
        _ => return Reply::error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"),
    };

    let Ok(held) = call.text(key) else {
        return Reply::error("ERR Key should be of string type if conditions are specified");
    };
    match held {
        Some(held) if (held == call.arg(3)) == on_equal => {
            Reply::count(usize::from(call.remove(key)))
        }
        Some(_) | None => Reply::ZERO,
    }
}

pub(in super::super) fn delifeq(call: &mut Call<'_>) -> Reply {
    let key = call.arg(1);
    match call.text(key) {
        Ok(Some(held)) if held == call.arg(2) => Reply::count(usize::from(call.remove(key))),
        Ok(_) => Reply::ZERO,
        Err(error) => error,
    }
}

/// Returns whether `options` are valid for `FLUSHALL` or `SCRIPT FLUSH`.
pub(in super::super) fn are_flush_options(options: &[Vec<u8>]) -> bool {
    match options {
        [] => true,
        [mode] => mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async"),
        _ => false,
    }
}

pub(in super::super) fn flushall(call: &mut Call<'_>) -> Reply {
    if !are_flush_options(call.args_from(1)) {
        return Reply::syntax_error();
    }

    call.core.store.clear();
    if call.core.dialect == Dialect::Redis84 {
        // A tracking client gets the invalidation before the reply.
        call.session.send_invalidation(None);
    }
    Reply::OK
}
