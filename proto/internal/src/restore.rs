//! The result of a restore in words. All interfaces use the same ones.

use jiff::Timestamp;
use proto::v1::{BackupJob, TableRestore};

/// The value of `to` for the newest saved state.
pub const LATEST: &str = "latest";
/// The maximum number of entries that a message lists.
const MAX_LISTED: usize = 20;

/// Formats a time so that it can be restored.
pub fn format_time(ms: u64) -> String {
    Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default().to_string()
}

/// Which time a table has reached, how many items it has, and what was left out.
pub fn table_summary(table: &TableRestore) -> String {
    let backup = table.source.as_ref().map_or_default(|source| source.backup.as_str());
    let changes = if table.last_increment > 0 { " and the changes since" } else { "" };
    let separator = if table.left_out.is_empty() { "" } else { "; " };
    let items = items_text(table.items);
    let time = format_time(table.time_ms);
    format!("{items} as of {time}, from backup {backup}{changes}{separator}{}", table.left_out)
}

/// The same for the restore of a cluster.
pub fn job_summary(job: &BackupJob) -> String {
    let times = job.tables.iter().map(|table| table.time_ms);
    let time = match (times.clone().min(), times.max()) {
        (Some(first), Some(last)) if first + 1_000 < last => {
            format!("times from {} to {}", format_time(first), format_time(last))
        }
        (first, _) => format_time(first.unwrap_or(job.time_ms)),
    };
    let items = items_text(job.tables.iter().map(|table| table.items).sum());
    let tables = if job.tables.len() == 1 { "table" } else { "tables" };
    let incomplete = job.tables.iter().filter(|table| !table.left_out.is_empty());
    let incomplete = incomplete.map(|table| format!("table {}: {}", table.name, table.left_out));
    let result = format!("{items} of {} {tables} as of {time}", job.tables.len());
    join([result].into_iter().chain(job.left_out.iter().cloned()).chain(incomplete))
}

/// Joins sentences to a message of a limited length.
pub fn join(sentences: impl IntoIterator<Item = String>) -> String {
    let mut sentences = sentences.into_iter();
    let listed = sentences.by_ref().take(MAX_LISTED).collect::<Vec<_>>().join("; ");
    match sentences.count() {
        0 => listed,
        more => format!("{listed}; and {more} more"),
    }
}

fn items_text(items: Option<u64>) -> String {
    match items {
        None => "the items".to_owned(),
        Some(1) => "1 item".to_owned(),
        Some(items) => format!("{items} items"),
    }
}
