//! When backups start, and when one is missing. Times are milliseconds since 1970.

use std::fmt;
use std::str::FromStr;

use cronexpr::{Crontab, FallbackTimezoneOption, MakeTimestamp, ParseOptions};

/// A backup may always be late by this time: large ones take long.
const MIN_DELAY_MS: u64 = 3_600_000;

/// The times of scheduled backups: the five fields of cron, and optionally a time zone.
#[derive(Debug, Clone)]
pub struct Schedule {
    text: String,
    crontab: Crontab,
}

/// An invalid schedule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not a schedule: write minute, hour, day, month and weekday, and optionally a time zone, such as \
     `0 3 * * * Europe/Berlin`"
)]
pub struct BadSchedule;

impl Schedule {
    /// Whether a backup must start. `known` are the starts of earlier backups, and when the schedule was
    /// set. A backup that was missed while the nodes were down is due once.
    pub fn is_due(&self, known: impl IntoIterator<Item = u64>, now_ms: u64) -> bool {
        // Times in the future are those of a wrong clock. They must not stop the schedule.
        let last = known.into_iter().filter(|at| *at <= now_ms).max().unwrap_or(0);
        self.next_ms(last).is_some_and(|next| next <= now_ms)
    }

    /// For how long the newest complete backup has been too old: older than 1.5 intervals of the schedule.
    /// None: it is not. Without a backup, `newest_ms` is when the schedule was set.
    pub fn overdue_ms(&self, newest_ms: u64, now_ms: u64) -> Option<u64> {
        let next = self.next_ms(newest_ms)?;
        let interval = self.next_ms(next)? - next;
        now_ms.checked_sub(next + (interval / 2).max(MIN_DELAY_MS))
    }

    /// The first scheduled time after another time.
    fn next_ms(&self, after_ms: u64) -> Option<u64> {
        let after = MakeTimestamp::from_millisecond(after_ms.cast_signed()).ok()?;
        let next = self.crontab.find_next(after).ok()?;
        u64::try_from(next.timestamp().as_millisecond()).ok()
    }
}

impl FromStr for Schedule {
    type Err = BadSchedule;

    fn from_str(text: &str) -> Result<Self, BadSchedule> {
        let mut options = ParseOptions::default();
        options.fallback_timezone_option = FallbackTimezoneOption::UTC;
        let text = cronexpr::normalize_crontab(text);
        let crontab = cronexpr::parse_crontab_with(&text, options).map_err(|_| BadSchedule)?;
        let schedule = Self { text, crontab };
        // For example, there is no 30 February.
        let has_times = schedule.next_ms(0).is_some();
        has_times.then_some(schedule).ok_or(BadSchedule)
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl PartialEq for Schedule {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Schedule {}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    const NIGHTLY: &str = "0 3 * * *";
    const BERLIN: &str = "0 3 * * * Europe/Berlin";

    fn ms(time: &str) -> u64 {
        time.parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned()
    }

    #[test]
    fn a_schedule_has_five_fields_and_optionally_a_time_zone() {
        for good in [NIGHTLY, BERLIN, "*/15 8-18 * * MON-FRI", "0 3 29 2 *"] {
            assert_eq!(good.parse::<Schedule>().unwrap().to_string(), good);
        }
        for bad in ["", "daily", "0 3 * *", "0 0 3 * * *", "0 24 * * *", "0 3 30 2 *", "0 3 * * * Berlin"] {
            assert_eq!(bad.parse::<Schedule>(), Err(BadSchedule), "{bad}");
        }
    }

    #[test]
    fn a_backup_is_due_once_for_each_scheduled_time() {
        let cases = [
            ("a minute too early", NIGHTLY, "2026-12-22T03:00:01Z", "2026-12-23T02:59:59Z", false),
            ("in time", NIGHTLY, "2026-12-22T03:00:01Z", "2026-12-23T03:00:00Z", true),
            ("already started", NIGHTLY, "2026-12-23T03:00:00Z", "2026-12-24T02:59:59Z", false),
            ("all nodes were down for days", NIGHTLY, "2026-12-20T03:00:01Z", "2026-12-23T12:00:00Z", true),
            ("winter time", BERLIN, "2026-03-27T12:00:00Z", "2026-03-28T01:59:59Z", false),
            ("winter time", BERLIN, "2026-03-27T12:00:00Z", "2026-03-28T02:00:00Z", true),
            ("summer time begins", BERLIN, "2026-03-28T12:00:00Z", "2026-03-29T00:59:59Z", false),
            ("summer time begins", BERLIN, "2026-03-28T12:00:00Z", "2026-03-29T01:00:00Z", true),
            ("summer time ends", BERLIN, "2026-10-24T12:00:00Z", "2026-10-25T01:59:59Z", false),
            ("summer time ends", BERLIN, "2026-10-24T12:00:00Z", "2026-10-25T02:00:00Z", true),
            ("no leap day", "0 3 29 2 *", "2026-01-01T00:00:00Z", "2027-12-31T00:00:00Z", false),
            ("a leap day", "0 3 29 2 *", "2026-01-01T00:00:00Z", "2028-02-29T03:00:00Z", true),
            ("the clock was a year ahead", NIGHTLY, "2027-12-23T03:00:00Z", "2026-12-23T12:00:00Z", true),
        ];
        for (what, schedule, last, now, is_due) in cases {
            let schedule: Schedule = schedule.parse().unwrap();
            assert_eq!(schedule.is_due([ms(last)], ms(now)), is_due, "{what}: {now}");
        }
        let schedule: Schedule = NIGHTLY.parse().unwrap();
        let known = ["2027-12-23T03:00:00Z", "2026-12-23T11:59:00Z"].map(ms);
        assert!(!schedule.is_due(known, ms("2026-12-23T12:00:00Z")), "the next one has the correct time");
    }

    #[test]
    fn a_backup_is_overdue_after_one_and_a_half_intervals() {
        let cases = [
            (NIGHTLY, "2026-12-22T03:00:01Z", "2026-12-23T15:00:00Z"),
            ("0 * * * *", "2026-12-22T03:00:01Z", "2026-12-22T05:00:00Z"),
            // From Friday to Monday.
            ("0 3 * * 1-5", "2026-12-18T03:00:01Z", "2026-12-21T15:00:00Z"),
        ];
        for (schedule, newest, overdue) in cases {
            let schedule: Schedule = schedule.parse().unwrap();
            let overdue = ms(overdue);
            assert_eq!(schedule.overdue_ms(ms(newest), overdue - 1), None, "{schedule}");
            assert_eq!(schedule.overdue_ms(ms(newest), overdue + 5), Some(5), "{schedule}");
        }
    }
}
