//! The syntax of durations in URLs, in the CLI and in language bindings, and their rounding.

use std::time::Duration;

use crate::error::{Error, ErrorKind, Result};

/// Spellings and nanoseconds, the largest unit first.
const UNITS: [(&str, u128); 8] = [
    ("w week weeks", 604_800_000_000_000),
    ("d day days", 86_400_000_000_000),
    ("h hr hrs hour hours", 3_600_000_000_000),
    ("m min mins minute minutes", 60_000_000_000),
    ("s sec secs second seconds", 1_000_000_000),
    ("ms msec millisecond milliseconds", 1_000_000),
    ("us µs usec", 1_000),
    ("ns nsec", 1),
];

/// Parses a duration such as `250ms`, `1.5s`, `30 s`, `5min`, `1h 30m` or `1w`.
///
/// # Errors
///
/// [`ErrorKind::Invalid`], with a hint. Ambiguous input is refused: `30`, `1h30`, `5M`.
pub fn parse_duration(text: &str) -> Result<Duration> {
    let invalid = |message: String| {
        Error::new(ErrorKind::Invalid, message)
            .with_hint("write numbers with units, largest first: 250ms, 1.5s, 5min, 1h30m, 2d, 1w")
    };
    let malformed = || invalid(format!("{text:?} is not a duration"));
    let (mut rest, mut nanos, mut units) = (text.trim(), 0_u128, UNITS.iter());
    if rest.is_empty() {
        return Err(invalid("a duration is missing".into()));
    }
    while !rest.is_empty() {
        let number = take(&mut rest, |c| c.is_ascii_digit() || c == '.');
        let unit = take(&mut rest, char::is_alphabetic);
        if unit.is_empty() && rest.is_empty() {
            let hint = format!("add one, as in {0}s or {0}m", text.trim());
            return Err(invalid("a duration needs a unit".into()).with_hint(hint));
        }
        let unit = units.find(|(names, _)| names.split(' ').any(|name| name == unit));
        let part = unit.and_then(|&(_, scale)| scaled(number, scale));
        nanos = nanos.saturating_add(part.ok_or_else(malformed)?);
    }
    u64::try_from(nanos)
        .map(Duration::from_nanos)
        .map_err(|_| invalid(format!("duration {text:?} is too large")))
}

/// [`parse_duration`], and a bare number is seconds.
#[allow(dead_code)] // only the networked stores need it
pub(crate) fn parse_seconds(text: &str) -> Result<Duration> {
    match text.trim().parse::<f64>() {
        Ok(_) => parse_duration(&format!("{text}s")),
        Err(_) => parse_duration(text),
    }
}

/// A measured duration for a message: two significant digits, and whole seconds from 10 s on.
pub(crate) fn rounded(span: Duration) -> Duration {
    let nanos = span.as_nanos();
    let unit = 10_u128.pow(nanos.max(10).ilog10() - 1).min(1_000_000_000);
    u64::try_from((nanos + unit / 2) / unit * unit).map_or(span, Duration::from_nanos)
}

/// Removes the leading characters that `fit` from `rest`, and the spaces after them.
fn take<'a>(rest: &mut &'a str, fit: fn(char) -> bool) -> &'a str {
    let (taken, tail) = rest.split_at(rest.find(|c| !fit(c)).unwrap_or(rest.len()));
    *rest = tail.trim_start();
    taken
}

/// `number`, which may have a fraction, times `scale`, rounded up.
fn scaled(number: &str, scale: u128) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let digits = u32::try_from(fraction.len()).ok().filter(|&n| n <= 18)?;
    let (whole, part): (u128, u128) = (whole.parse().ok()?, fraction.parse().ok()?);
    let part = (part * scale).div_ceil(10_u128.pow(digits));
    whole.checked_mul(scale)?.checked_add(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measured_durations_are_rounded() {
        for (nanos, shown) in [
            (0, "0ns"),
            (31_416, "31µs"),
            (254_900_000, "250ms"),
            (9_824_876_563, "9.8s"),
            (9_960_000_000, "10s"),
            (3_601_500_000_001, "3602s"),
        ] {
            assert_eq!(format!("{:?}", rounded(Duration::from_nanos(nanos))), shown);
        }
        assert_eq!(rounded(Duration::MAX), Duration::MAX);
    }
}
