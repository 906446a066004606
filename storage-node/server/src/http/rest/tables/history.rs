//! The retention of a table's history of changes.

use proto::v1::HistorySettings;
use proto::v1::history_settings::Keep;
use serde::Deserialize;
use state_machine::partition::history::DEFAULT_RETENTION;
use utoipa::ToSchema;
use views::seconds;

use crate::http::rest::problem::Problem;
use crate::http::rest::values::ttl_ms;

/// The maximum retention: 30 days.
const MAX_RETENTION_SECONDS: f64 = 2_592_000.0;

/// A new retention of the history of changes. An empty object restores the default.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewHistory)]
pub struct HistoryInput {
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
    /// Converts to the settings of the `Admin` service.
    pub fn settings(self) -> Result<HistorySettings, Problem> {
        let before = self.before.unwrap_or(false);
        let backup = self.backup.unwrap_or(false);
        let (keep, keep_ms, keep_bytes) = match (self.seconds, self.bytes) {
            (None, None) => (Keep::Default, 0, 0),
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
                let default = seconds(u64::try_from(DEFAULT_RETENTION.time.as_millis()).unwrap_or(u64::MAX));
                let keep_ms = ttl_ms(time.unwrap_or(default))?;
                (Keep::Bounded, keep_ms, bytes.unwrap_or(DEFAULT_RETENTION.bytes))
            }
        };
        Ok(HistorySettings { keep: keep.into(), keep_ms, keep_bytes, before, backup })
    }
}
