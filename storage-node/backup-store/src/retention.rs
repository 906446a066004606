//! Which backups are kept.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::id;

const DAY_MS: i64 = 86_400_000;
/// An automatic backup stays this long after the next other one. It can be the only one with a dropped
/// table, or with the items that a recovery has lost.
const AUTOMATIC_RETENTION_MS: u64 = 7 * DAY_MS.cast_unsigned();
/// The most automatic backups that stay. A failing store can cause one each minute.
const MAX_AUTOMATIC_BACKUPS: usize = 50;

/// The number of the period that a backup belongs to, from its rank and its start.
type Period = fn(i64, i64) -> i64;

/// The rules. Days, weeks and months are those of UTC.
const RULES: [(&str, Period); 4] = [
    ("last", |rank, _| rank),
    ("daily", |_, started_ms| started_ms / DAY_MS),
    // 1 January 1970 was a Thursday, and weeks begin on Monday.
    ("weekly", |_, started_ms| (started_ms / DAY_MS + 3) / 7),
    ("monthly", |_, started_ms| {
        let started = Timestamp::from_millisecond(started_ms).unwrap_or_default().to_zoned(TimeZone::UTC);
        i64::from(started.year()) * 12 + i64::from(started.month())
    }),
];

/// How many backups to keep by each rule. A rule selects the newest backup of each period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention([u32; RULES.len()]);

/// An invalid retention.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "write how many backups to keep as `last=N`, `daily=N`, `weekly=N`, `monthly=N`, or several with commas"
)]
pub struct BadRetention;

impl Retention {
    /// The backups that no rule selects. `ids` are all complete backups, newest first. The newest one
    /// always stays. Those in the future have the time of a wrong clock: they stay, and do not count.
    /// Automatic backups do not count either: they follow an incident, when earlier ones are needed most.
    pub(crate) fn expired<'a>(&self, ids: &'a [String], now_ms: u64) -> Vec<&'a str> {
        let started = ids.iter().filter_map(|id| Some((id.as_str(), id::started_ms(id)?)));
        let past = started.filter(|(_, started_ms)| *started_ms <= now_ms);
        let mut selected = self.0.map(|count| (count, None));
        let mut expired = Vec::new();
        let mut automatic = 0;
        let mut next_other_ms = now_ms;
        for (rank, (id, started_ms)) in (0..).zip(past) {
            if id::is_automatic(id) {
                automatic += 1;
                if automatic > MAX_AUTOMATIC_BACKUPS || now_ms - next_other_ms > AUTOMATIC_RETENTION_MS {
                    expired.push(id);
                }
                continue;
            }
            next_other_ms = started_ms;
            let mut is_kept = rank == 0;
            for ((left, last), (_, period)) in selected.iter_mut().zip(&RULES) {
                let period = Some(period(rank, started_ms.cast_signed()));
                if *left > 0 && *last != period {
                    *left -= 1;
                    *last = period;
                    is_kept = true;
                }
            }
            if !is_kept {
                expired.push(id);
            }
        }
        expired
    }
}

impl FromStr for Retention {
    type Err = BadRetention;

    fn from_str(text: &str) -> Result<Self, BadRetention> {
        let mut counts = [0; RULES.len()];
        for part in text.split(',') {
            let (name, count) = part.split_once('=').ok_or(BadRetention)?;
            let mut rules = counts.iter_mut().zip(&RULES);
            let (known, _) = rules.find(|(_, (rule, _))| *rule == name.trim()).ok_or(BadRetention)?;
            let count = count.trim().parse::<u32>().ok().filter(|count| *count > 0 && *known == 0);
            *known = count.ok_or(BadRetention)?;
        }
        Ok(Self(counts))
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rules = self.0.iter().zip(&RULES).filter(|(count, _)| **count > 0);
        let rules: Vec<String> = rules.map(|(count, (rule, _))| format!("{rule}={count}")).collect();
        f.write_str(&rules.join(","))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn a_retention_names_its_rules() {
        assert_eq!("weekly=4, last=7".parse::<Retention>().unwrap().to_string(), "last=7,weekly=4");
        for bad in ["", "7", "last", "last=0", "last=-1", "last=1,last=2", "yearly=1", "last=1,"] {
            assert_eq!(bad.parse::<Retention>(), Err(BadRetention), "{bad}");
        }
    }

    #[test]
    fn the_newest_backup_of_each_period_is_kept() {
        // The days of December 2026, which begins with a Tuesday, and one in October.
        let ids = ["1224", "1223", "1222", "1221", "1220", "1219", "1213", "1201", "1130", "1007"];
        let ids = ids.map(|day| format!("2026{day}T030000Z-0000"));
        let now_ms = id::started_ms("20261224T040000Z-0000").unwrap();
        let kept = |rules: &str| {
            let expired = rules.parse::<Retention>().unwrap().expired(&ids, now_ms);
            let kept = ids.iter().filter(|id| !expired.contains(&id.as_str()));
            kept.map(|id| id[4..8].to_owned()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(kept("last=1"), "1224");
        assert_eq!(kept("daily=3"), "1224 1223 1222");
        assert_eq!(kept("weekly=3"), "1224 1220 1213");
        assert_eq!(kept("monthly=3"), "1224 1130 1007");
        assert_eq!(kept("last=2,weekly=2,monthly=9"), "1224 1223 1220 1130 1007");
    }

    #[test]
    fn automatic_backups_do_not_take_the_place_of_others() {
        let ids = ["06-auto", "05-auto", "04", "03-auto", "02", "01"];
        let ids = ids.map(|hour| format!("20261224T{}0000Z-0000{}", &hour[..2], &hour[2..]));
        let expired =
            |now| "last=2".parse::<Retention>().unwrap().expired(&ids, id::started_ms(now).unwrap());
        assert_eq!(expired("20261231T040000Z-0"), ["20261224T010000Z-0000"]);
        assert_eq!(expired("20271231T000000Z-0"), ["20261224T030000Z-0000-auto", "20261224T010000Z-0000"]);

        let ids: Vec<_> = (0..=50).rev().map(|hour| id::create_automatic(hour * HOUR_MS, 0)).collect();
        assert_eq!("last=1".parse::<Retention>().unwrap().expired(&ids, 50 * HOUR_MS), [&ids[50]]);
    }

    proptest! {
        /// Backups succeed or fail while the clock moves, sometimes backwards. Each good one applies the rules.
        #[test]
        fn something_good_is_kept_if_anything_good_ever_was(
            counts in any::<[u8; RULES.len()]>(),
            steps in proptest::collection::vec((any::<bool>(), -50_i64..500), 1..100),
        ) {
            let retention = Retention(counts.map(|count| u32::from(count % 5)));
            let mut now_ms = 500_000 * HOUR_MS;
            let mut ids = Vec::new();
            for (number, (is_good, hours)) in (0..).zip(steps) {
                now_ms = now_ms.saturating_add_signed(hours * HOUR_MS.cast_signed());
                if is_good {
                    let id = id::create(now_ms, number);
                    ids.push(id.clone());
                    ids.sort_by(|one, other| other.cmp(one));
                    let expired: Vec<String> =
                        retention.expired(&ids, now_ms).into_iter().map(str::to_owned).collect();
                    ids.retain(|id| !expired.contains(id));
                    prop_assert!(ids.contains(&id), "the new backup is deleted");
                }
            }
        }
    }
}
