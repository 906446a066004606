//! The retention of a table's history of changes.

use proto::v1::HistorySettings;
use proto::v1::history_settings::Keep;
use serde::Deserialize;
use utoipa::ToSchema;

use crate::http::rest::problem::Problem;
use crate::http::rest::values::ttl_ms;

/// The maximum retention: 30 days.
const MAX_RETENTION_SECONDS: f64 = 2_592_000.0;

/// The history of changes. Members that are left out get their default in a new table, and otherwise stay.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewHistory)]
pub(crate) struct HistoryInput {
    /// The retention in seconds; 0 disables the history. Default: ten minutes.
    #[schema(minimum = 0, maximum = 2_592_000)]
    seconds: Option<f64>,
    /// The maximum size of the history in each partition in bytes. Default: 64 MiB.
    #[schema(minimum = 1_048_576, maximum = 68_719_476_736_u64)]
    bytes: Option<u64>,
    /// Whether changes include the previous item. Default: false.
    before: Option<bool>,
    /// Whether changes are also saved in the backup store, so that the table can be restored to any time.
    /// Default: false.
    backup: Option<bool>,
}

impl HistoryInput {
    /// Applies the members that are given to the present settings of a table.
    pub(crate) fn applied_to(self, present: HistorySettings) -> Result<HistorySettings, Problem> {
        let (keep, keep_ms, keep_bytes) = match (self.seconds, self.bytes) {
            (None, None) => (present.keep(), present.keep_ms, present.keep_bytes),
            (Some(0.0), None) => (Keep::Off, 0, 0),
            (Some(0.0), Some(_)) => {
                return Err(Problem::invalid(
                    "a history of 0 seconds is disabled and cannot have a size: leave out one of the two",
                ));
            }
            (Some(retention), _) if retention > MAX_RETENTION_SECONDS => {
                return Err(Problem::invalid("the history can be kept for at most 30 days"));
            }
            (time, bytes) => {
                let default = (HistorySettings::DEFAULT_KEEP_MS, HistorySettings::DEFAULT_KEEP_BYTES);
                let (present_ms, present_bytes) = present.limits().unwrap_or(default);
                (Keep::Bounded, time.map_or(Ok(present_ms), ttl_ms)?, bytes.unwrap_or(present_bytes))
            }
        };
        let before = self.before.unwrap_or(present.before);
        let backup = self.backup.unwrap_or(present.backup);
        Ok(HistorySettings { keep: keep.into(), keep_ms, keep_bytes, before, backup })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_are_left_out_stay() {
        let keep = Keep::Bounded.into();
        let present =
            HistorySettings { keep, keep_ms: 5_000, keep_bytes: 2 << 20, before: true, backup: true };
        for (patch, expected) in [
            ("{}", present),
            (r#"{"before": false}"#, HistorySettings { before: false, ..present }),
            (r#"{"backup": false}"#, HistorySettings { backup: false, ..present }),
            (r#"{"seconds": 7}"#, HistorySettings { keep_ms: 7_000, ..present }),
            (r#"{"bytes": 1048576}"#, HistorySettings { keep_bytes: 1 << 20, ..present }),
        ] {
            let input: HistoryInput = serde_json::from_str(patch).unwrap();
            assert_eq!(input.applied_to(present).unwrap(), expected, "{patch}");
        }
    }
}
