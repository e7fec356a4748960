//! Parses and formats durations such as `500ms`, `1.5h`, `1h30m` and `10 min`.

use std::time::Duration;

use humantime::DurationError;

const EXAMPLES: &str = "as in 500ms, 10s, 1.5h or 1h30m";
const AMBIGUOUS: &str = "unit `M` is ambiguous; use m for minutes or d for days";
const TOO_LONG: &str = "duration is too long; the maximum is 584 years, in at most 18 digits";

/// The range of the engine's clock.
const MAX: Duration = Duration::from_nanos(u64::MAX);
/// `humantime` panics on a sum of exactly 2⁶⁴ seconds, which takes more digits than this.
const MAX_DIGITS: usize = 18;
/// `humantime` rejects a fraction of a nanosecond.
const MAX_DECIMALS: usize = 9;

/// Parses one or more numbers with units. A single number without a unit is in seconds.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let text = &drop_excess_decimals(text.trim());
    if text.bytes().filter(u8::is_ascii_digit).count() > MAX_DIGITS {
        return Err(TOO_LONG.into());
    }

    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let is_bare = !text.is_empty() && text.chars().all(is_numeric);
    let parsed = if is_bare {
        // The zero allows flock's `.5`.
        humantime::parse_duration(&format!("0{text}s"))
    } else {
        humantime::parse_duration(text)
    };

    // `humantime` would read `1 5m` as 15 minutes.
    let mut pairs = text.split_whitespace().zip(text.split_whitespace().skip(1));
    let has_split_number =
        pairs.any(|(word, next)| word.ends_with(is_numeric) && next.starts_with(is_numeric));

    match parsed {
        _ if has_split_number => Err(format!(
            "not a duration; a number has no spaces, {EXAMPLES}"
        )),
        Err(DurationError::UnknownUnit { unit, .. }) if !unit.is_empty() => Err(format!(
            "unknown unit `{unit}`; use ms, s, m, h, d or w, {EXAMPLES}"
        )),
        Err(_) => Err(format!(
            "not a duration; use a number and a unit, {EXAMPLES}"
        )),
        // `humantime` reads it as months.
        Ok(_) if text.contains('M') => Err(AMBIGUOUS.into()),
        Ok(duration) if duration > MAX => Err(TOO_LONG.into()),
        Ok(duration) => Ok(duration),
    }
}

/// Shortens each number to [`MAX_DECIMALS`]. A script that divides passes many more.
fn drop_excess_decimals(text: &str) -> String {
    let mut shortened = String::new();
    let mut decimals = None;
    for character in text.chars() {
        decimals = match character {
            '.' => Some(0),
            '0'..='9' => decimals.map(|count| count + 1),
            _ => None,
        };
        if decimals.is_none_or(|count| count <= MAX_DECIMALS) {
            shortened.push(character);
        }
    }
    shortened
}

/// Like [`parse`], but also accepts `forever` as [`Duration::MAX`].
pub(crate) fn parse_or_forever(text: &str) -> Result<Duration, String> {
    if text.trim().eq_ignore_ascii_case("forever") {
        Ok(Duration::MAX)
    } else {
        parse(text)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn common_spellings_are_accepted() {
        for (text, millis) in [
            ("10s", 10_000),
            ("500ms", 500),
            ("2m", 120_000),
            ("1h", 3_600_000),
            ("7", 7_000),
            ("0", 0),
            ("0ms", 0),
            ("1.5s", 1_500),
            ("0.25", 250),
            (".007", 7),
            ("1.5h", 5_400_000),
            ("007s", 7_000),
            ("1h30m", 5_400_000),
            ("1 hour 30 minutes", 5_400_000),
            ("1d", 86_400_000),
            ("1w", 604_800_000),
            ("10 min", 600_000),
            (" 10s\r", 10_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        assert_eq!(parse("0.5ms"), Ok(Duration::from_micros(500)));
    }

    #[test]
    fn computed_numbers_are_rounded_down_to_nanoseconds() {
        for (text, nanos) in [
            ("8.571428571428571", 8_571_428_571),
            ("8.571428571428571s", 8_571_428_571),
            ("0.30000000000000004", 300_000_000),
            // As printed by `bc -l`.
            (".33333333333333333333", 333_333_333),
            ("1m 0.3333333333333333s", 60_333_333_333),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_nanos(nanos)), "{text}");
        }
    }

    #[test]
    fn errors_name_the_cause() {
        for text in [
            "", "s", "-1s", "+1s", "1,5s", "5.s", "1.2.3s", "ten", "٣s", "1h30", "1 000", "1:30",
            ".", "PT10M", "1 5m",
        ] {
            assert!(
                parse(text).unwrap_err().starts_with("not a duration"),
                "{text}"
            );
        }

        for (text, cause) in [
            ("10x", "`x`"),
            ("10S", "`S`"),
            ("1e3s", "`e`"),
            ("1M", "ambiguous"),
            ("1h30M", "ambiguous"),
            ("18446744073709551615s 1000ms", "too long"),
            ("584542046090y 19767615.5s 0.5s", "too long"),
            ("99999999999999999999s", "too long"),
            ("18446744073709551615s", "too long"),
            ("6000000h", "too long"),
            ("30000w 30000d", "too long"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn forever_is_accepted_only_on_request() {
        assert_eq!(parse_or_forever("forever"), Ok(Duration::MAX));
        assert_eq!(parse_or_forever("3s"), Ok(Duration::from_secs(3)));
        assert!(parse("forever").is_err());
    }

    proptest! {
        #[test]
        fn components_add_up(
            hours in 0..100_000_u64,
            seconds in 0..9_999_u64,
            nanos in 0..1_000_000_000_u32,
        ) {
            let parsed = parse(&format!("{hours}h{seconds}.{nanos:09}s"));
            prop_assert_eq!(parsed, Ok(Duration::new(hours * 3_600 + seconds, nanos)));
        }

        #[test]
        fn surrounding_whitespace_never_changes_the_result(
            text in "([0-9.]{0,22} ?([smhdw]|.)?){0,4}",
        ) {
            prop_assert_eq!(parse(&format!(" {text}\r\n")), parse(&text));
        }
    }
}
