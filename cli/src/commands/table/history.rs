//! The history settings of a table, as flags and as a column.

use std::time::Duration;

use clap::Args;
use proto::v1::HistorySettings;
use proto::v1::history_settings::Keep;
use units::{milliseconds, show_bytes, show_duration};

use crate::duration::parse_duration;
use crate::exit::UsageError;
use crate::quantity::parse_bytes;

/// The flags for the history of a table.
#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a separate flag")]
pub struct HistoryFlags {
    /// How long changes are kept for watches: a time, `default` (ten minutes and 64 MiB per
    /// partition) or `off`.
    #[arg(id = "history", long = "history", value_name = "TIME", value_parser = parse_time)]
    duration: Option<HistoryDuration>,
    /// The maximum size of the history of each partition, for example 256MiB.
    #[arg(id = "history-bytes", long = "history-bytes", value_name = "SIZE", value_parser = parse_bytes)]
    bytes: Option<u64>,
    /// Record the previous item with each change. Every write then also reads.
    #[arg(id = "history-before", long = "history-before", overrides_with = "no-history-before")]
    before: bool,
    /// Do not record previous items.
    #[arg(id = "no-history-before", long = "no-history-before")]
    no_before: bool,
    /// Save all changes in the backup store, so that the table can be restored to any time.
    #[arg(id = "history-backup", long = "history-backup", overrides_with = "no-history-backup")]
    backup: bool,
    /// Do not save changes in the backup store.
    #[arg(id = "no-history-backup", long = "no-history-backup")]
    no_backup: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HistoryDuration {
    Default,
    Off,
    For(Duration),
}

fn parse_time(text: &str) -> Result<HistoryDuration, String> {
    match text {
        "default" => Ok(HistoryDuration::Default),
        "off" => Ok(HistoryDuration::Off),
        time => parse_duration(time).map(HistoryDuration::For),
    }
}

impl HistoryFlags {
    /// Whether any of the flags is given.
    pub fn is_given(&self) -> bool {
        let has_flag = self.before || self.no_before || self.backup || self.no_backup;
        self.duration.is_some() || self.bytes.is_some() || has_flag
    }

    /// Applies the flags to the current settings of a table. Returns `None` without flags.
    pub fn apply_to(&self, current: HistorySettings) -> Result<Option<HistorySettings>, UsageError> {
        if !self.is_given() {
            return Ok(None);
        }
        let before = (current.before || self.before) && !self.no_before;
        let backup = (current.backup || self.backup) && !self.no_backup;
        let current_bounds =
            (current.keep() == Keep::Bounded).then_some((current.keep_ms, current.keep_bytes));
        let (keep, keep_ms, keep_bytes) = match (self.duration, self.bytes) {
            (Some(HistoryDuration::Default | HistoryDuration::Off), Some(_)) => {
                return Err(UsageError(
                    "--history-bytes requires a time: --history 1h --history-bytes 256MiB".into(),
                ));
            }
            (Some(HistoryDuration::Default), None) => (Keep::Default, 0, 0),
            (Some(HistoryDuration::Off), None) => (Keep::Off, 0, 0),
            (Some(HistoryDuration::For(time)), bytes) => {
                let bytes = bytes
                    .or(current_bounds.map(|bounds| bounds.1))
                    .unwrap_or(HistorySettings::DEFAULT_KEEP_BYTES);
                (Keep::Bounded, milliseconds(time), bytes)
            }
            (None, Some(bytes)) => (
                Keep::Bounded,
                current_bounds.map_or(HistorySettings::DEFAULT_KEEP_MS, |bounds| bounds.0),
                bytes,
            ),
            (None, None) => (current.keep(), current.keep_ms, current.keep_bytes),
        };
        Ok(Some(HistorySettings { keep: keep.into(), keep_ms, keep_bytes, before, backup }))
    }
}

/// Formats the settings for a column.
pub fn show(history: Option<&HistorySettings>) -> String {
    let history = history.copied().unwrap_or_default();
    let kept = match history.keep() {
        Keep::Default => "default".to_owned(),
        Keep::Off => "off".to_owned(),
        Keep::Bounded => {
            let time = show_duration(Duration::from_millis(history.keep_ms));
            format!("{time}, {}", show_bytes(history.keep_bytes))
        }
    };
    let before = if history.before { ", with previous items" } else { "" };
    let backup = if history.backup { ", continuous backup" } else { "" };
    format!("{kept}{before}{backup}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(time: Option<&str>, bytes: Option<u64>) -> HistoryFlags {
        let time = time.map(|time| parse_time(time).unwrap());
        HistoryFlags {
            duration: time,
            bytes,
            before: false,
            no_before: false,
            backup: false,
            no_backup: false,
        }
    }

    #[test]
    fn omitted_flags_keep_the_current_settings() {
        let over = |history: HistoryFlags, current: HistorySettings| {
            show(history.apply_to(current).unwrap().as_ref())
        };
        let hour = given(Some("1h"), None).apply_to(HistorySettings::default()).unwrap().unwrap();
        assert_eq!(show(Some(&hour)), "1h, 64 MiB");
        assert_eq!(over(given(None, Some(1 << 30)), hour), "1h, 1.0 GiB");
        assert_eq!(
            over(given(Some("2h"), None), HistorySettings { keep_bytes: 1 << 20, ..hour }),
            "2h, 1.0 MiB"
        );
        assert_eq!(over(given(Some("default"), None), hour), "default");
        let before = HistoryFlags { before: true, ..given(None, None) };
        let with_before = before.apply_to(hour).unwrap().unwrap();
        assert_eq!(show(Some(&with_before)), "1h, 64 MiB, with previous items");
        assert_eq!(over(given(Some("off"), None), with_before), "off, with previous items");
        let backup = HistoryFlags { backup: true, ..given(None, None) }.apply_to(hour).unwrap().unwrap();
        assert_eq!(show(Some(&backup)), "1h, 64 MiB, continuous backup");
        assert_eq!(over(HistoryFlags { no_backup: true, ..given(None, None) }, backup), "1h, 64 MiB");
        assert!(given(None, None).apply_to(hour).unwrap().is_none());
        given(Some("off"), Some(1)).apply_to(hour).unwrap_err();
    }
}
