//! `trilith export`
//!
//! ```text
//!   scan (prefetched pages) ──▶ ItemWriter ──▶ target: standard output, or FILE.partial
//!                                                 │ when complete: renamed to FILE
//!                                                 └ until then: checkpoints in FILE.progress
//! ```

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Instant;

use bytes::Bytes;
use clap::Args;
use placement::TableName;
use proto::v1::ListTablesRequest;
use serde_json::json;
use trilith_client::{ScanOptions, Table};
use units::show_bytes;

use self::exporter::Exporter;
use self::target::{ExportPosition, Target};
use super::bytes;
use super::pages::hint_at_pattern;
use crate::arguments::Global;
use crate::exit::{Exit, UsageError};
use crate::interrupt::Interrupt;
use crate::item_file::FileFormat;
use crate::output::{Output, note};
use crate::progress::{Progress, ShowProgress};
use crate::quantity::show_count;

mod collection;
mod exporter;
mod target;

const EXAMPLES: &str = "\
Items are in key order. `trilith import` restores them with their content kind and remaining TTL. Each page
is a linearizable read of every partition at the time that it is read. Writes during the export may or may
not be included.

Collections do not fit into CSV. One of up to 4 MiB is read at one moment. If a larger one changes
while it is read, the export says so, or fails if it is a list.

An RDB file is for Redis 7.0 or later, or Valkey. Without --table, it has all of the databases 0 to 15.

The export writes to FILE.partial and renames it to FILE when it is complete. An existing FILE is replaced.
If the export is interrupted, --resume continues at the last checkpoint, which is in FILE.progress.

Examples:
  trilith export orders.jsonl -t orders                  # one JSON object per line
  trilith export users.csv --prefix user:
  trilith export all.trilith                             # binary: smallest, with checksums
  trilith export all.trilith --resume                    # after Ctrl-C, or an error of the cluster
  trilith export dump.rdb                                # for Redis or Valkey
  trilith export - | gzip > all.jsonl.gz";

/// Export a table to a file.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Export {
    /// The file; - for standard output.
    file: PathBuf,
    /// The file format. The default follows from the extension: .jsonl, .ndjson, .csv, .trilith or .rdb.
    /// Standard output is jsonl.
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// Export only keys with this prefix.
    #[arg(long, value_name = "P")]
    prefix: Option<OsString>,
    /// Continue an interrupted export.
    #[arg(long)]
    resume: bool,
    /// When to show progress.
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = ShowProgress::Auto)]
    progress: ShowProgress,
}

impl Export {
    /// Exports the table.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let format = self.format.or_else(|| FileFormat::from_extension(&self.file)).ok_or_else(|| {
            UsageError("unknown file extension: set --format to jsonl, csv, binary or rdb".to_owned())
        })?;
        let to_output = self.file == Path::new("-");
        if to_output && self.resume {
            return Err(UsageError("--resume requires a file".to_owned()).into());
        }
        if format == FileFormat::Rdb && self.resume {
            return Err(UsageError("an export as RDB cannot be resumed: repeat it".to_owned()).into());
        }
        let prefix = self.prefix.map_or_default(bytes);
        // This comes before the files of an earlier export are removed.
        let tables = tables(format, &prefix, global).await?;
        let from_beginning = ExportPosition {
            table: global.table.clone(),
            format,
            prefix: prefix.clone(),
            items: 0,
            cursor: Bytes::new(),
        };
        let (target, at) = match (to_output, self.resume) {
            (true, _) => (Target::standard_output(), from_beginning),
            (false, false) => (Target::create(&self.file)?, from_beginning),
            (false, true) => Target::reopen(&self.file, &from_beginning)?,
        };
        let interrupt = Interrupt::listen()?;
        let started = Instant::now();
        let before = at.items;
        let mut copy = Exporter::begin(target, at, Progress::new(self.progress));
        let is_complete = match copy.run(tables, interrupt).await {
            Ok(is_complete) => is_complete,
            Err(error) => {
                copy.print_resume_hint();
                return Err(error);
            }
        };
        if !is_complete {
            note("interrupted");
            copy.print_resume_hint();
            return Ok(Exit::Failed);
        }
        if copy.done().items == 0 {
            hint_at_pattern(&prefix);
        }
        let done = copy.done();
        let seconds = started.elapsed().as_secs_f64();
        let rate = show_count(((done.items - before) as f64 / seconds.max(0.001)) as u64);
        let items = show_count(done.items);
        let size = show_bytes(done.bytes);
        note(format_args!("{items} exported, {size} in {seconds:.1} s ({rate}/s)"));
        if out.is_json() && !to_output {
            out.json(&json!({"exported": done.items, "bytes": done.bytes, "seconds": seconds}))?;
        }
        Ok(Exit::Done)
    }
}

/// The tables to export, each with the number of its Redis database. Fails unless all can be read.
async fn tables(format: FileFormat, prefix: &Bytes, global: &Global) -> anyhow::Result<Vec<(u64, Table)>> {
    let client = global.connect_with_map_watch().await?;
    let has_all = format == FileFormat::Rdb && !global.table_is_given;
    let names: Vec<TableName> = match has_all {
        true => (0..TableName::DATABASES).map(TableName::of_database).collect(),
        false => vec![TableName::parse(&global.table)?],
    };
    let listed = if has_all {
        client.admin().list_tables(ListTablesRequest::default()).await?.tables
    } else {
        Vec::new()
    };
    for other in listed.iter().filter(|table| !names.iter().any(|name| name.as_str() == table.name)) {
        note(format_args!("not exported: the table {}, which needs --table", other.name));
    }
    let mut tables = Vec::new();
    for name in names {
        if has_all && !listed.iter().any(|table| table.name == name.as_str()) {
            continue;
        }
        let table = client.table(name.as_str());
        let one =
            ScanOptions { prefix: prefix.clone(), limit: Some(1), keys_only: true, ..ScanOptions::default() };
        table.scan(one).next_page().await.transpose()?;
        let database = name.database().filter(|number| *number < TableName::DATABASES).unwrap_or(0);
        if format == FileFormat::Rdb {
            note(format_args!("exporting table {name} as database {database}"));
        }
        tables.push((database, table));
    }
    Ok(tables)
}
