//! `trilith batch`

use std::io;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use serde::Serialize;
use tokio::io::AsyncBufReadExt as _;
use trilith_client::{Error, Operation, OperationResult, Table};

use self::line::parse_line;
use super::input;
use crate::arguments::Global;
use crate::exit::Exit;
use crate::json::{self, ItemJson};
use crate::output::{Output, note};

pub mod line;

/// The maximum number of operations in a chunk. The client splits chunks into requests.
const MAX_CHUNK_OPERATIONS: usize = 8000;
/// A chunk ends with the line that exceeds this size.
const MAX_CHUNK_BYTES: usize = 16 * 1024 * 1024;
/// The size that a `get` adds to a chunk, because the length of its value is not known yet.
const ESTIMATED_VALUE_BYTES: usize = 64 * 1024;

const EXAMPLES: &str = r#"Each line is one operation:
  {"op":"put","key":"k","value":"v"}
  {"op":"put","key":"k","value":{"a":1},"ttl":"10s","if":"absent"}
  {"op":"get","key":"k"}
  {"op":"exists","key":"k"}
  {"op":"delete","key":"k"}
A value is text or any other JSON. "if" is "absent", "exists" or a version.
Bytes that are not text: a value in base64 with "encoding":"base64", a key in base64url as "key64".
Errors go to standard error with their line numbers. The other lines are still run,
except with --atomic.

Examples:
  trilith batch operations.jsonl
  generate | trilith batch -o json         # one result per line"#;

/// Run many operations, one JSON object per line.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Batch {
    /// The file; - for standard input.
    #[arg(default_value = "-")]
    file: PathBuf,
    /// Apply all lines or none. The keys need a common {tag}.
    #[arg(long)]
    atomic: bool,
}

/// The result of a line.
#[derive(Debug, Serialize)]
struct LineJson<'a> {
    line: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key64: Option<String>,
    #[serde(flatten)]
    result: ResultJson<'a>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum ResultJson<'a> {
    Get { item: Option<ItemJson<'a>> },
    Put { applied: bool, version: u64 },
    Delete { deleted: bool },
    Exists { exists: bool },
}

/// The number of lines by result.
#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    done: u64,
    not_met: u64,
    failed: u64,
    unknown: u64,
}

impl Batch {
    /// Whether the operations are read from standard input.
    pub fn reads_standard_input(&self) -> bool {
        input::is_standard_input(None, Some(&self.file))
    }

    /// Runs the operations.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let mut input = input::open(&self.file).await?;
        let table = global.connect_with_map_watch().await?.table(&global.table);
        let mut tally = Tally::default();
        let mut number = 0;
        loop {
            let mut chunk = Vec::new();
            let mut bytes = 0;
            let mut text = Vec::new();
            let mut ended = true;
            while input.read_until(b'\n', &mut text).await? > 0 {
                number += 1;
                match parse_line(text.trim_ascii()) {
                    Ok(None) => {}
                    Ok(Some(operation)) => {
                        if matches!(operation, Operation::Get { .. }) && !self.atomic {
                            bytes += ESTIMATED_VALUE_BYTES;
                        }
                        chunk.push((number, operation));
                    }
                    Err(why) => {
                        tally.failed += 1;
                        note(format_args!("line {number}: {why}"));
                    }
                }
                bytes += text.len();
                text.clear();
                if chunk.len() >= MAX_CHUNK_OPERATIONS || bytes >= MAX_CHUNK_BYTES {
                    ended = false;
                    break;
                }
            }
            if self.atomic {
                ensure!(tally.failed == 0, "nothing was changed, because a line is invalid");
                ensure!(ended, "nothing was changed, because the input is too large for an atomic batch");
                return run_atomically(&table, chunk, out).await;
            }
            let shown = run_chunk(&table, chunk, &mut tally, out).await.and_then(|()| out.flush());
            // A closed pipe is not a failure if all operations were run, as with `| head`.
            if let Err(error) = shown
                && !(ended && error.kind() == io::ErrorKind::BrokenPipe)
            {
                note(&tally);
                note(format_args!(
                    "error: cannot print the results ({error}): lines after {number} were not run"
                ));
                return Ok(tally.exit().more_severe(Exit::Failed));
            }
            if ended {
                break;
            }
        }
        note(&tally);
        Ok(tally.exit())
    }
}

/// Runs all lines or none.
async fn run_atomically(
    table: &Table,
    lines: Vec<(u64, Operation)>,
    out: &mut Output,
) -> anyhow::Result<Exit> {
    let results =
        match table.batch_atomic(lines.iter().map(|(_, operation)| operation.clone()).collect()).await {
            Err(Error::RolledBack { operation, cause, .. }) => {
                let index =
                    operation.trim_matches(|letter: char| !letter.is_ascii_digit()).parse::<usize>().ok();
                let (number, _) = index.and_then(|index| lines.get(index)).context("nothing was changed")?;
                if !matches!(*cause, Error::ConditionNotMet { .. }) {
                    return Err(*cause).context(format!("nothing was changed, because line {number} failed"));
                }
                note(format_args!("nothing was changed, because the condition of line {number} is not met"));
                return Ok(Exit::NotMet);
            }
            results => results?,
        };
    for ((number, operation), result) in lines.iter().zip(results) {
        show(*number, operation.key(), &result, out)?;
    }
    note(format_args!("{} done", lines.len()));
    Ok(Exit::Done)
}

/// Runs a chunk. Errors are counted and reported even if the results can no longer be printed.
async fn run_chunk(
    table: &Table,
    chunk: Vec<(u64, Operation)>,
    tally: &mut Tally,
    out: &mut Output,
) -> io::Result<()> {
    let (numbers, operations): (Vec<u64>, Vec<Operation>) = chunk.into_iter().unzip();
    let is_conditional =
        |operation: &Operation| matches!(operation, Operation::Delete { condition: Some(_), .. });
    let keys: Vec<_> =
        operations.iter().map(|operation| (operation.key().clone(), is_conditional(operation))).collect();
    let results = table.batch(operations).await;
    let mut shown = Ok(());
    for ((number, (key, is_conditional)), result) in numbers.into_iter().zip(keys).zip(results) {
        let is_met = match &result {
            Ok(OperationResult::Put(put)) => put.applied,
            Ok(OperationResult::Delete(deleted)) => deleted.deleted || !is_conditional,
            _ => true,
        };
        tally.count(&result, is_met);
        match result {
            Err(error) => note(format_args!("line {number}: {error}")),
            Ok(_) if !is_met && !out.is_json() => note(format_args!("line {number}: condition not met")),
            Ok(answer) if shown.is_ok() => shown = show(number, &key, &answer, out),
            Ok(_) => {}
        }
    }
    shown
}

fn show(line: u64, key: &[u8], answer: &OperationResult, out: &mut Output) -> io::Result<()> {
    if out.is_json() {
        return out.json(&line_json(line, key, answer));
    }
    match answer {
        OperationResult::Get(Some(item)) => out.row(&[&item.key], Some(&item.value[..])),
        OperationResult::Exists(exists) => out.row(&[key], Some(exists.to_string().as_bytes())),
        _ => Ok(()),
    }
}

fn line_json<'a>(line: u64, key: &'a [u8], answer: &'a OperationResult) -> LineJson<'a> {
    let (key, key64) = json::show_key(key);
    let answer = match answer {
        OperationResult::Get(item) => {
            ResultJson::Get { item: item.as_ref().map(|item| json::item(item, true)) }
        }
        OperationResult::Put(put) | OperationResult::Patch(put) => {
            ResultJson::Put { applied: put.applied, version: put.version }
        }
        OperationResult::Add(add) => ResultJson::Put { applied: add.applied, version: add.version },
        OperationResult::Delete(deleted) => ResultJson::Delete { deleted: deleted.deleted },
        OperationResult::Exists(exists) => ResultJson::Exists { exists: *exists },
    };
    LineJson { line, key, key64, result: answer }
}

impl Tally {
    fn count(&mut self, result: &Result<OperationResult, Error>, is_met: bool) {
        let counter = match result {
            Ok(_) if !is_met => &mut self.not_met,
            Ok(_) => &mut self.done,
            Err(Error::OutcomeUnknown(_)) => &mut self.unknown,
            Err(_) => &mut self.failed,
        };
        *counter += 1;
    }

    /// The most severe exit status of any line.
    fn exit(&self) -> Exit {
        match self {
            Self { unknown: 1.., .. } => Exit::Unknown,
            Self { failed: 1.., .. } => Exit::Failed,
            Self { not_met: 1.., .. } => Exit::NotMet,
            _ => Exit::Done,
        }
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} done", self.done)?;
        for (count, what) in
            [(self.not_met, "condition not met"), (self.failed, "failed"), (self.unknown, "outcome unknown")]
        {
            if count > 0 {
                write!(f, ", {count} {what}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_have_their_line_number() {
        let shown = |answer: OperationResult| serde_json::to_string(&line_json(7, b"k", &answer)).unwrap();
        assert_eq!(shown(OperationResult::Exists(true)), r#"{"line":7,"key":"k","exists":true}"#);
        assert_eq!(shown(OperationResult::Get(None)), r#"{"line":7,"key":"k","item":null}"#);
        let value = r#"{"a":1.10}"#;
        let item = trilith_client::Item {
            key: "k".into(),
            value: value.into(),
            version: 3,
            content: trilith_client::ContentKind::Json.into(),
            ..trilith_client::Item::default()
        };
        let item = shown(OperationResult::Get(Some(item)));
        assert!(item.ends_with(r#""item":{"key":"k","value":{"a":1.10},"version":3,"ttl":null}}"#), "{item}");
    }

    #[test]
    fn the_worst_line_decides_the_exit_status() {
        let tally = Tally { done: 5, not_met: 1, failed: 2, unknown: 0 };
        assert_eq!(tally.exit(), Exit::Failed);
        assert_eq!(tally.to_string(), "5 done, 1 condition not met, 2 failed");
        assert_eq!(Tally { unknown: 1, ..tally }.exit(), Exit::Unknown);
        assert_eq!(Tally::default().exit(), Exit::Done);
    }
}
