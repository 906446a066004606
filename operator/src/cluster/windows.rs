//! Maintenance windows: when nodes that work may be restarted.

use std::fmt;

use k8s_openapi::jiff::Timestamp;

const DAY: i64 = 86_400;
const WEEK: i64 = 7 * DAY;
/// The first Monday after 1970-01-01, which was a Thursday.
const FIRST_MONDAY: i64 = 4 * DAY;

/// The maintenance windows of a week. Without any, nodes may be restarted at any time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Windows(pub Vec<Window>);

/// A maintenance window. It opens once a week.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// When it opens, in seconds since Monday, 00:00 UTC.
    pub start: i64,
    /// How long it stays open, in seconds.
    pub duration: i64,
}

/// When the next maintenance window opens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextWindow {
    /// The time, in seconds since 1970.
    pub at: i64,
    /// The seconds until then.
    pub seconds: u64,
}

impl Window {
    /// A window that opens on this day, where 0 is Monday.
    pub fn on(day: i64, seconds_since_midnight: i64, duration: i64) -> Self {
        Self { start: day * DAY + seconds_since_midnight, duration }
    }

    /// The time since the window opened last, in seconds.
    fn age(self, now: i64) -> i64 {
        (now - FIRST_MONDAY - self.start).rem_euclid(WEEK)
    }
}

impl Windows {
    /// When the next window opens. None: nodes may be restarted now.
    pub fn next_opening(&self, now: i64) -> Option<NextWindow> {
        if self.0.iter().any(|window| window.age(now) < window.duration) {
            return None;
        }
        let left = self.0.iter().map(|window| WEEK - window.age(now)).min()?;
        Some(NextWindow { at: now + left, seconds: left.unsigned_abs() })
    }
}

impl fmt::Display for NextWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Timestamp::from_second(self.at).unwrap_or_default().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600;

    /// When the next window opens, or `open`.
    fn next(windows: &Windows, now: &str) -> String {
        let now: Timestamp = now.parse().unwrap();
        windows.next_opening(now.as_second()).map_or_else(|| "open".to_owned(), |next| next.to_string())
    }

    #[test]
    fn a_window_is_open_on_its_days_and_past_midnight() {
        // Saturday at 22:00, for eight hours.
        let windows = Windows(vec![Window::on(5, 22 * HOUR, 8 * HOUR)]);
        assert_eq!(next(&windows, "2026-12-25T23:00:00Z"), "2026-12-26T22:00:00Z", "on a Friday");
        assert_eq!(next(&windows, "2026-12-26T21:59:59Z"), "2026-12-26T22:00:00Z");
        assert_eq!(next(&windows, "2026-12-26T22:00:00Z"), "open");
        assert_eq!(next(&windows, "2026-12-27T05:59:59Z"), "open");
        assert_eq!(next(&windows, "2026-12-27T06:00:00Z"), "2027-01-02T22:00:00Z");
    }

    #[test]
    fn a_window_may_span_the_end_of_a_week() {
        let windows = Windows(vec![Window::on(6, 23 * HOUR, 2 * HOUR), Window::on(2, 0, HOUR)]);
        assert_eq!(next(&windows, "2026-12-28T00:30:00Z"), "open", "on a Monday");
        assert_eq!(next(&windows, "2026-12-28T01:00:00Z"), "2026-12-30T00:00:00Z");
    }

    #[test]
    fn without_windows_nodes_may_be_restarted_at_any_time() {
        assert_eq!(Windows::default().next_opening(0), None);
    }
}
