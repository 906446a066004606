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
use serde_json::json;
use tokio::sync::mpsc;
use trilith_client::{Error, Page, Scan, ScanOptions};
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

/// The number of prefetched pages. By default, a page has at most 4 MiB.
const PREFETCHED_PAGES: usize = 4;

const EXAMPLES: &str = "\
Items are in key order. `trilith import` restores them with their content kind and remaining TTL. Each page
is a linearizable read of every partition at the time that it is read. Writes during the export may or may
not be included.

Collections need the format jsonl or binary. One of up to 4 MiB is read at one moment. If a larger one changes
while it is read, the export says so, or fails if it is a list.

The export writes to FILE.partial and renames it to FILE when it is complete. An existing FILE is replaced.
If the export is interrupted, --resume continues at the last checkpoint, which is in FILE.progress.

Examples:
  trilith export orders.jsonl -t orders                  # one JSON object per line
  trilith export users.csv --prefix user:
  trilith export all.trilith                             # binary: smallest, with checksums
  trilith export all.trilith --resume                    # after Ctrl-C, or an error of the cluster
  trilith export - | gzip > all.jsonl.gz";

/// Export a table to a file.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Export {
    /// The file; - for standard output.
    file: PathBuf,
    /// The file format. The default follows from the extension: .jsonl, .ndjson, .csv or .trilith.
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
            UsageError("unknown file extension: set --format to jsonl, csv or binary".to_owned())
        })?;
        let to_output = self.file == Path::new("-");
        if to_output && self.resume {
            return Err(UsageError("--resume requires a file".to_owned()).into());
        }
        let table = global.connect_with_map_watch().await?.table(&global.table);
        let prefix = self.prefix.map(bytes).unwrap_or_default();
        if !to_output && !self.resume {
            // Check that the table can be read before the files of an earlier export are removed.
            let one = ScanOptions { limit: Some(1), keys_only: true, ..ScanOptions::default() };
            table.scan(one).next_page().await.transpose()?;
        }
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
        let options =
            ScanOptions { prefix: at.prefix.clone(), cursor: at.cursor.clone(), ..ScanOptions::default() };
        let pages = prefetch(table.scan(options));
        let (started, before) = (Instant::now(), at.items);
        let mut copy = Exporter::begin(table, target, at, Progress::new(self.progress));
        let is_complete = match copy.run(pages, interrupt).await {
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
        let (done, seconds) = (copy.done(), started.elapsed().as_secs_f64());
        let rate = show_count(((done.items - before) as f64 / seconds.max(0.001)) as u64);
        let (items, size) = (show_count(done.items), show_bytes(done.bytes));
        note(format_args!("{items} exported, {size} in {seconds:.1} s ({rate}/s)"));
        if out.is_json() && !to_output {
            out.json(&json!({"exported": done.items, "bytes": done.bytes, "seconds": seconds}))?;
        }
        Ok(Exit::Done)
    }
}

/// Prefetches pages until the scan ends or the receiver is dropped.
fn prefetch(mut scan: Scan) -> mpsc::Receiver<Result<Page, Error>> {
    let (to, pages) = mpsc::channel(PREFETCHED_PAGES);
    tokio::spawn(async move {
        while let Some(page) = scan.next_page().await {
            if to.send(page).await.is_err() {
                return;
            }
        }
    });
    pages
}
