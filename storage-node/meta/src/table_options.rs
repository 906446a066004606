//! Validates the options of a table. The proposer has already checked that the schema is valid. It is not
//! checked again here, because different releases could disagree, and all
//! replicas must apply a command in the same way.

use json::schema::MAX_SCHEMA_BYTES;
use proto::v1::history_settings::Keep;
use proto::v1::value_settings::Constraint;
use proto::v1::{HistorySettings, TableEntry, TableOptions, TableSettings, ValueSettings};

use super::rejection::Rejection;

/// The maximum TTL that a read can give to an item: 100 years.
const MAX_TOUCH_MS: u64 = 100 * 365 * 24 * 3_600_000;
/// The sizes of files say little about smaller tables.
const MIN_QUOTA_BYTES: u64 = 1 << 20;
/// The supported retention times of a table's history.
const HISTORY_RETENTION_MS: std::ops::RangeInclusive<u64> = 1_000..=30 * 24 * 3_600_000;
/// The supported sizes of the history in each partition.
const HISTORY_SIZE_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=64 << 30;

/// The default TTL and the settings of a table with these options. The version of the settings increases if
/// they change.
pub(crate) fn with_options(
    table: &TableEntry,
    options: Option<&TableOptions>,
) -> Result<(u64, TableSettings), Rejection> {
    let options = options.cloned().unwrap_or_default();
    options.history.iter().try_for_each(check_history)?;
    options.values.iter().try_for_each(check_values)?;
    if options.touch_on_read_ms() > MAX_TOUCH_MS {
        return Err(Rejection::Invalid("touch on read is limited to 100 years".to_owned()));
    }
    if (1..MIN_QUOTA_BYTES).contains(&options.max_bytes()) {
        return Err(Rejection::Invalid("a storage quota must be at least 1 MiB".to_owned()));
    }
    let (default_ttl_ms, mut settings) = options.applied_to(table);
    settings.version += u64::from(settings != table.settings.clone().unwrap_or_default());
    Ok((default_ttl_ms, settings))
}

fn check_values(values: &ValueSettings) -> Result<(), Rejection> {
    let invalid = |why: String| Err(Rejection::Invalid(why));
    match Constraint::try_from(values.constraint) {
        Err(_) => invalid(format!("{} is not a known value constraint", values.constraint)),
        Ok(Constraint::Any) if !values.schema.is_empty() => {
            invalid("a schema requires a table that accepts only JSON".to_owned())
        }
        Ok(Constraint::JsonOnly) if values.schema.len() > MAX_SCHEMA_BYTES => {
            invalid(format!("the schema has {} bytes; the limit is {MAX_SCHEMA_BYTES}", values.schema.len()))
        }
        Ok(_) => Ok(()),
    }
}

fn check_history(history: &HistorySettings) -> Result<(), Rejection> {
    let invalid = |why: String| Err(Rejection::Invalid(why));
    match Keep::try_from(history.keep) {
        Err(_) => invalid(format!("{} is not a known history mode", history.keep)),
        Ok(Keep::Off) if history.backup => {
            invalid("continuous backup needs the history of changes, which is off".to_owned())
        }
        Ok(Keep::Default | Keep::Off) if (history.keep_ms, history.keep_bytes) != (0, 0) => {
            invalid("retention time and size can only be set for a bounded history".to_owned())
        }
        Ok(Keep::Bounded) if !HISTORY_RETENTION_MS.contains(&history.keep_ms) => {
            invalid("the retention time of the history must be between 1 second and 30 days".to_owned())
        }
        Ok(Keep::Bounded) if !HISTORY_SIZE_BYTES.contains(&history.keep_bytes) => {
            invalid("the history size of each partition must be between 1 MiB and 64 GiB".to_owned())
        }
        Ok(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_values(
        settings: TableSettings,
        values: Option<&ValueSettings>,
        touch_on_read_ms: Option<u64>,
    ) -> Result<TableSettings, Rejection> {
        let options = TableOptions { values: values.cloned(), touch_on_read_ms, ..TableOptions::default() };
        Ok(with_options(&TableEntry { settings: Some(settings), ..TableEntry::default() }, Some(&options))?.1)
    }

    fn json_only(schema: &'static [u8]) -> ValueSettings {
        ValueSettings { constraint: Constraint::JsonOnly.into(), schema: schema.into() }
    }

    #[test]
    fn only_a_change_increases_the_version() {
        let first = with_values(TableSettings::default(), Some(&json_only(b"{}")), Some(500)).unwrap();
        assert_eq!((first.version, first.touch_on_read_ms), (1, 500));
        assert_eq!(with_values(first.clone(), Some(&json_only(b"{}")), Some(500)).unwrap(), first);
        assert_eq!(with_values(first.clone(), None, None).unwrap(), first);
        let second = with_values(first, Some(&ValueSettings::default()), None).unwrap();
        assert_eq!((second.version, second.touch_on_read_ms), (2, 500));
        let none = with_values(TableSettings::default(), Some(&ValueSettings::default()), Some(0)).unwrap();
        assert_eq!(none, TableSettings::default());
    }

    #[test]
    fn invalid_value_settings_are_rejected() {
        let is_rejected =
            |values: ValueSettings| with_values(TableSettings::default(), Some(&values), None).is_err();
        assert!(is_rejected(ValueSettings { constraint: 7, ..ValueSettings::default() }));
        assert!(is_rejected(ValueSettings { schema: "{}".into(), ..ValueSettings::default() }));
        assert!(is_rejected(ValueSettings {
            schema: vec![b' '; MAX_SCHEMA_BYTES + 1].into(),
            ..json_only(b"")
        }));
        assert!(with_values(TableSettings::default(), None, Some(MAX_TOUCH_MS + 1)).is_err());
    }
}
