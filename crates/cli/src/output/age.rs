//! Formats and parses durations: `3m12s` in tables, `--since 10m` on the command line.

use std::time::Duration;

use api::time::Time;
use model::{id::Timestamp, quantity::Millis};

/// The time from `then` to `now`; `0s` when `then` is later.
pub fn age(then: Timestamp, now: Timestamp) -> String {
    span(Duration::from_millis(now.millis_since(then)))
}

/// The two largest units: `45s`, `3m12s`, `2h5m`, `9d4h`.
pub fn span(length: Duration) -> String {
    let seconds = length.as_secs();
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm'), (1, 's')];
    let Some(first) = units.iter().position(|(size, _)| seconds >= *size) else { return "0s".to_owned() };
    let (size, letter) = units[first];
    let mut text = format!("{}{letter}", seconds / size);
    if let Some((smaller, letter)) = units.get(first + 1)
        && seconds % size / smaller > 0
    {
        text.push_str(&format!("{}{letter}", seconds % size / smaller));
    }
    text
}

/// With one decimal: `0.4s`, `12.0s`.
pub fn brief(length: Duration) -> String {
    format!("{:.1}s", length.as_secs_f64())
}

/// Saturates instead of failing: no expiry is that far away.
pub fn millis(length: Duration) -> Millis {
    Millis(u64::try_from(length.as_millis()).unwrap_or(u64::MAX))
}

pub fn now() -> Timestamp {
    Timestamp(u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or(0))
}

/// Parses `--since`: a duration (`90s`, `10m`, `1h30m`, `7d`) before `now`, or a time in RFC 3339.
pub fn parse_since(text: &str, now: Timestamp) -> Result<Time, String> {
    if let Ok(length) = parse_span(text) {
        return Ok(Time(Timestamp(now.0.saturating_sub(u64::try_from(length.as_millis()).unwrap_or(u64::MAX)))));
    }
    text.parse().map_err(|_| format!("`{text}` is neither a duration like `10m` nor a time like `2026-01-31T12:00:00Z`"))
}

/// Parses a duration such as `1h30m`. Refuses `M`, which humantime reads as months although users mean minutes.
pub fn parse_span(text: &str) -> Result<Duration, String> {
    // A longer duration would overflow the clock.
    let length = humantime::parse_duration(text).ok().filter(|length| !text.contains('M') && u64::try_from(length.as_millis()).is_ok());
    length.ok_or_else(|| format!("`{text}` is not a duration; write it like `500ms`, `30s`, `5m`, `1h30m` or `7d`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_show_their_two_largest_units() {
        for (seconds, text) in [(0, "0s"), (45, "45s"), (60, "1m"), (192, "3m12s"), (7_500, "2h5m"), (7_230, "2h"), (792_000, "9d4h")] {
            assert_eq!(age(Timestamp(5_000), Timestamp(5_000 + seconds * 1_000 + 999)), text);
        }
        assert_eq!(age(Timestamp(9), Timestamp(3)), "0s");
    }

    #[test]
    fn spans_are_read() {
        for (text, millis) in [("500ms", 500), ("30s", 30_000), ("1h30m", 5_400_000), ("7d", 604_800_000), ("0s", 0), ("1.5h", 5_400_000)] {
            assert_eq!(parse_span(text).map(|span| span.as_millis()), Ok(millis), "{text}");
        }
        for text in ["", "30", "s", "5x", "-1s", "99999999999999999999d", "18446744073709551615s", "5M"] {
            assert!(parse_span(text).is_err(), "{text}");
        }
    }

    #[test]
    fn since_is_a_span_or_a_time() {
        assert_eq!(parse_since("10s", Timestamp(15_000)), Ok(Time(Timestamp(5_000))));
        assert_eq!(parse_since("1970-01-01T00:00:07Z", Timestamp(15_000)), Ok(Time(Timestamp(7_000))));
        assert!(parse_since("yesterday", Timestamp(0)).is_err());
    }
}
