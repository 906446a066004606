//! Durations in arguments, and the age of events.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use units::{TimeSpan, milliseconds, show_ms};

/// Parses a duration that is not zero.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    match text.parse::<TimeSpan>().map_err(|error| error.to_string())?.duration() {
        Duration::ZERO => Err(format!("the duration {text:?} is zero: the minimum is 1ms")),
        duration => Ok(duration),
    }
}

/// The current time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, milliseconds)
}

/// How long ago something happened, in whole seconds. Both times are in milliseconds since 1970.
pub fn show_age(at_ms: u64, now_ms: u64) -> String {
    format!("{} ago", show_ms(now_ms.saturating_sub(at_ms) / 1000 * 1000))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_duration_of_zero_is_rejected() {
        assert!(super::parse_duration("0s").is_err() && super::parse_duration("1ms").is_ok());
    }
}
