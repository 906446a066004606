//! Prints the result of an import, and how to resume it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use units::show_bytes;

use super::tracker::{Counts, ImportError, LeftOutKeys, Tracker};
use crate::exit::Exit;
use crate::item_file::{Location, Omission};
use crate::output::note;
use crate::quantity::show_count;

/// Prints the summary of a complete import.
pub fn print_success(counts: Counts, took: Duration) {
    let seconds = took.as_secs_f64();
    let rate = show_count((counts.acknowledged() as f64 / seconds.max(0.001)) as u64);
    note(format_args!("{}, {} in {seconds:.1} s ({rate}/s)", describe(counts), show_bytes(counts.bytes)));
}

/// Prints why an import stopped, its summary, and how to resume it. Returns the exit status.
pub fn print_failure(name: &str, tracker: &Tracker, can_resume: bool, interrupted: bool) -> Exit {
    let counts = tracker.counts();
    match tracker.take_error() {
        Some(ImportError::File(fault)) => note(format_args!("error: {name}: {fault}")),
        Some(ImportError::Item(item, error)) => note(format_args!("error: {name}: {item}: {error}")),
        Some(ImportError::Cluster(error)) => note(format_args!("error: {error}")),
        None if interrupted => note("interrupted"),
        None => note("error: the thread that reads the file failed"),
    }
    note(describe(counts));
    let exit = if counts.unknown > 0 { Exit::Unknown } else { Exit::Failed };
    if counts.acknowledged() == 0 && !can_resume {
        return exit;
    }
    let to = tracker.resume_position();
    let before = match tracker.location(to) {
        Location::Line(line) => format!("every item before line {line} is in the table"),
        Location::Block(byte) | Location::Byte(byte) => {
            format!("every item before byte {byte} is in the table")
        }
        Location::ScannedKeys(_) => {
            note("to import the other keys, run the same command again; it begins with the first key");
            return exit;
        }
    };
    note(match (can_resume, tracker.location(to)) {
        (true, _) => format!("{before}; to continue, run the same command with --resume"),
        (false, Location::Line(line)) => {
            format!("{before}; to continue, run the same command with --from-line {line}")
        }
        (false, _) => format!("{before}; to be able to continue, import it from a file"),
    });
    exit
}

/// Prints which keys were not imported.
pub fn print_left_out(left_out: &BTreeMap<Omission, LeftOutKeys>) {
    for (why, LeftOutKeys { count, examples }) in left_out {
        let keys = if *count == 1 { "key" } else { "keys" };
        let more = if *count > examples.len() as u64 { ", …" } else { "" };
        let count = show_count(*count);
        let examples = examples.join(", ");
        note(format_args!("not imported: {count} {keys} {why}: {examples}{more}"));
    }
}

/// Formats the counts as JSON.
pub fn counts_json(
    table: &str,
    counts: Counts,
    left_out: &BTreeMap<Omission, LeftOutKeys>,
    took: Duration,
) -> Value {
    let left_out = left_out.iter().map(
        |(why, LeftOutKeys { count, examples })| json!({"keys": count, "reason": why.to_string(), "examples": examples}),
    );
    json!({
        "table": table,
        "imported": counts.imported,
        "present": counts.present,
        "skipped": counts.skipped,
        "unknown": counts.unknown,
        "leftOut": left_out.collect::<Vec<_>>(),
        "bytes": counts.bytes,
        "seconds": took.as_secs_f64(),
    })
}

fn describe(counts: Counts) -> String {
    let others = [
        (counts.present, "already existed"),
        (counts.skipped, "skipped"),
        (counts.unknown, "with unknown outcome"),
    ];
    let others = others.into_iter().filter(|(count, _)| *count > 0);
    let others = others.map(|(count, what)| format!(", {} {what}", show_count(count)));
    std::iter::once(format!("{} imported", show_count(counts.imported))).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_with_unknown_outcome_are_not_counted_as_imported() {
        let counts = Counts { imported: 1_200, unknown: 3, skipped: 1, ..Counts::default() };
        assert_eq!(describe(counts), "1,200 imported, 1 skipped, 3 with unknown outcome");
        assert_eq!(describe(Counts::default()), "0 imported");
    }
}
