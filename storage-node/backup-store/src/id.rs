//! The ids of backups.

use jiff::Timestamp;

/// The id of a backup or another job: its UTC time, so that ids are sorted by time, and a random part.
/// That part begins with the milliseconds.
pub fn create(started_ms: u64, random: u64) -> String {
    let started = Timestamp::from_millisecond(started_ms.cast_signed()).unwrap_or_default();
    format!("{}-{:04x}", started.strftime("%Y%m%dT%H%M%SZ"), (started_ms % 1_000) * 64 + random % 64)
}

/// The end of the ids of backups that the cluster starts by itself, because changes since the last one are
/// missing.
const AUTOMATIC: &str = "-auto";

/// The id of such a backup.
pub fn create_automatic(started_ms: u64, random: u64) -> String {
    create(started_ms, random) + AUTOMATIC
}

/// Whether this is the id of such a backup.
pub fn is_automatic(id: &str) -> bool {
    id.ends_with(AUTOMATIC)
}

/// The time in an id, in milliseconds since 1970; none: it has another form.
pub fn started_ms(id: &str) -> Option<u64> {
    let (time, _) = id.split_once('-')?;
    let started: Timestamp = time.parse().ok()?;
    u64::try_from(started.as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_the_utc_time_and_a_random_part() {
        assert_eq!(create(0, 0x1_0000), "19700101T000000Z-0000");
        assert_eq!(create(1_798_081_200_999, 0x1f0c), "20261224T030000Z-f9cc");
        assert!(create(1_100, u64::MAX) < create(1_101, 0), "two backups can start in one second");
        assert_eq!(started_ms("20261224T030000Z-1f0c"), Some(1_798_081_200_000));
        let automatic = create_automatic(1_798_081_200_999, 0x1f0c);
        assert_eq!(automatic, "20261224T030000Z-f9cc-auto");
        assert_eq!(started_ms(&automatic), Some(1_798_081_200_000));
        assert!(is_automatic(&automatic) && !is_automatic("20261224T030000Z-1f0c"));
        for other in ["", "one", "20261224T030000Z", "20261324T030000Z-1f0c"] {
            assert_eq!(started_ms(other), None, "{other}");
        }
    }
}
