//! Parses and formats durations such as `500ms`, `1.5h`, `1h30m` and `10 min`.

use std::time::Duration;

const EXAMPLES: &str = "as in 500ms, 10s, 1.5h or 1h30m";
const TOO_LONG: &str = "duration is too long; the maximum is 584 years";
const SECOND: u64 = 1_000_000_000;

/// Parses one or more numbers with units, largest unit first. A single number without a unit is in
/// seconds.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let mut rest = text.trim();
    if rest.starts_with('P') {
        return Err(format!(
            "ISO 8601 durations are not supported; use a number and a unit, {EXAMPLES}"
        ));
    }

    let mut total = 0_u64;
    let mut previous_unit = None;
    loop {
        let (number, tail) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (name, tail) = split_while(tail, char::is_alphabetic);
        let is_bare_number = previous_unit.is_none() && name.is_empty() && tail.is_empty();
        let is_number =
            number.ends_with(|c: char| c.is_ascii_digit()) && number.matches('.').count() <= 1;
        if !is_number || (name.is_empty() && !is_bare_number) {
            return Err(format!(
                "not a duration; use a number and a unit, {EXAMPLES}"
            ));
        }

        let unit = if is_bare_number {
            SECOND
        } else {
            unit_nanos(name)?
        };
        if previous_unit.is_some_and(|previous| previous <= unit) {
            return Err(format!("use each unit once, largest first, {EXAMPLES}"));
        }
        previous_unit = Some(unit);

        total = scale(number, unit)
            .and_then(|nanos| total.checked_add(nanos))
            .ok_or(TOO_LONG)?;
        if tail.is_empty() {
            return Ok(Duration::from_nanos(total));
        }
        rest = tail;
    }
}

/// Like [`parse`], but also accepts `forever` as [`Duration::MAX`].
pub(crate) fn parse_or_forever(text: &str) -> Result<Duration, String> {
    if text.trim().eq_ignore_ascii_case("forever") {
        Ok(Duration::MAX)
    } else {
        parse(text)
    }
}

/// Formats a duration as one argument that [`parse`] reads back, exact to the millisecond.
pub(crate) fn argument(duration: Duration) -> String {
    const UNIT_MILLIS: [(&str, u128); 3] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000)];

    let millis = duration.as_millis();
    for (name, unit) in UNIT_MILLIS {
        if millis >= unit && millis.is_multiple_of(unit) {
            return format!("{}{name}", millis / unit);
        }
    }
    format!("{millis}ms")
}

/// Splits off the leading characters that match, and skips the whitespace after them.
fn split_while(text: &str, matches: impl Fn(char) -> bool) -> (&str, &str) {
    let (head, tail) = text.split_at(text.find(|c| !matches(c)).unwrap_or(text.len()));
    (head, tail.trim_start())
}

fn unit_nanos(name: &str) -> Result<u64, String> {
    // systemd reads `M` as months.
    if name == "M" {
        return Err("unit `M` is ambiguous; use m for minutes or d for days".to_owned());
    }

    Ok(match name.to_ascii_lowercase().as_str() {
        "ms" | "msec" | "msecs" | "millis" | "millisecond" | "milliseconds" => SECOND / 1_000,
        "s" | "sec" | "secs" | "second" | "seconds" => SECOND,
        "m" | "min" | "mins" | "minute" | "minutes" => 60 * SECOND,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3_600 * SECOND,
        "d" | "day" | "days" => 86_400 * SECOND,
        "w" | "week" | "weeks" => 7 * 86_400 * SECOND,
        _ => {
            return Err(format!(
                "unknown unit `{name}`; use ms, s, m, h, d or w, {EXAMPLES}"
            ));
        }
    })
}

/// Multiplies a decimal number by `unit`, rounding down. Returns `None` on overflow.
fn scale(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole: u64 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };

    // Starting at the last digit keeps the carry below `unit`, however long the fraction is.
    let fraction = fraction.bytes().rfold(0, |carry, digit| {
        (carry + u64::from(digit - b'0') * unit) / 10
    });

    whole.checked_mul(unit)?.checked_add(fraction)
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
            (" 10S\r", 10_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        assert_eq!(parse("0.5ms"), Ok(Duration::from_micros(500)));
    }

    #[test]
    fn errors_name_the_cause() {
        for text in [
            "", "s", "-1s", "+1s", "1,5s", "5.s", "1.2.3s", "ten", "٣s", "1h30", "1 000", "1:30",
        ] {
            assert!(
                parse(text).unwrap_err().starts_with("not a duration"),
                "{text}"
            );
        }

        for (text, cause) in [
            ("10x", "`x`"),
            ("1e3s", "`e`"),
            ("1M", "ambiguous"),
            ("PT10M", "ISO 8601"),
            ("1s2m", "largest first"),
            ("1m1m", "each unit once"),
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
