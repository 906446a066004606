//! A duration with a unit.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Units from the longest to the shortest, in milliseconds.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// A duration in whole milliseconds, such as `250ms`, `10s` or `1h30m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimeSpan(u64);

/// An invalid duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a duration: write whole numbers with ms, s, m, h or d, such as 250ms or 1h30m")]
pub struct BadTimeSpan(String);

impl TimeSpan {
    /// Creates a duration in milliseconds.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis)
    }

    /// The duration as a [`Duration`].
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

impl From<Duration> for TimeSpan {
    fn from(duration: Duration) -> Self {
        Self(milliseconds(duration))
    }
}

impl fmt::Display for TimeSpan {
    /// Uses the largest unit that divides the number, so nothing is rounded.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match UNITS.into_iter().find(|&(_, millis)| self.0 != 0 && self.0.is_multiple_of(millis)) {
            Some((unit, millis)) => write!(f, "{}{unit}", self.0 / millis),
            None => f.write_str("0s"),
        }
    }
}

impl FromStr for TimeSpan {
    type Err = BadTimeSpan;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || BadTimeSpan(text.to_owned());
        let mut rest = text.trim();
        let mut total = 0_u64;
        loop {
            let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(bad)?);
            let (unit, next) =
                after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
            let (_, millis) = UNITS.into_iter().find(|(name, _)| *name == unit.trim()).ok_or_else(bad)?;
            let part = number.parse::<u64>().ok().and_then(|number| number.checked_mul(millis));
            total = part.and_then(|part| total.checked_add(part)).ok_or_else(bad)?;
            if next.is_empty() {
                return Ok(Self(total));
            }
            rest = next;
        }
    }
}

/// Converts a duration to whole milliseconds, as in the API.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a duration with its two largest units.
pub fn show_duration(duration: Duration) -> String {
    let mut left = milliseconds(duration);
    let mut parts = Vec::new();
    for (unit, scale) in UNITS {
        if left >= scale && parts.len() < 2 {
            parts.push(format!("{}{unit}", left / scale));
            left %= scale;
        } else if !parts.is_empty() {
            break;
        }
    }
    if parts.is_empty() { "0s".to_owned() } else { parts.concat() }
}

/// Like [`show_duration`], for milliseconds.
pub fn show_ms(milliseconds: u64) -> String {
    show_duration(Duration::from_millis(milliseconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_a_unit() {
        for (text, millis) in [
            ("250ms", 250),
            ("10s", 10_000),
            ("5 m", 300_000),
            ("1h30m", 5_400_000),
            ("14d", 1_209_600_000),
            ("0s", 0),
        ] {
            assert_eq!(text.parse(), Ok(TimeSpan(millis)), "{text}");
        }
        for text in ["", "250", "ms", "-1s", "1.5s", "1 day", "1w", "1h30", "ä", "999999999999999999h"] {
            assert!(text.parse::<TimeSpan>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_printed_duration_parses_to_the_same_duration() {
        for millis in [0, 1, 250, 1_000, 1_500, 60_000, 7_200_000, u64::MAX] {
            assert_eq!(TimeSpan(millis).to_string().parse(), Ok(TimeSpan(millis)));
        }
        assert_eq!(TimeSpan(90_000).to_string(), "90s");
    }

    #[test]
    fn durations_are_formatted() {
        for (ms, text) in [
            (0, "0s"),
            (12, "12ms"),
            (61_000, "1m1s"),
            (3_600_000, "1h"),
            (3_600_500, "1h"),
            (90_061_001, "1d1h"),
        ] {
            assert_eq!(show_ms(ms), text);
        }
    }
}
