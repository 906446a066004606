//! `trilith import`
//!
//! ```text
//! source ──▶ dispatcher (a thread) ──▶ workers, each with a slot range ──▶ batches of the client
//!                │                        │
//!                ▼                        ▼
//!              tracker: acknowledged items ──▶ checkpoint (FILE.import), progress
//! ```

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use placement::TableName;
use proto::v1::{CreateTableRequest, DescribeTableRequest, DescribeTableResponse};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use trilith_client::{Admin, Condition, Error};

use self::checkpoint::Checkpoint;
use self::dispatcher::{Dispatcher, ImportOptions};
use self::source::Pass;
use self::tracker::Tracker;
use self::worker::{CHUNK_ITEMS, Worker};
use crate::arguments::Global;
use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::item_file::FileFormat;
use crate::output::{Output, note};
use crate::progress::{Progress, ShowProgress, WorkDone};

mod checkpoint;
mod collection;
mod dispatcher;
mod redis;
mod report;
mod source;
mod tracker;
mod worker;

/// How often the progress is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a chunk may wait for an overloaded cluster, or for the rate quota of the table. Its worker sends
/// nothing else meanwhile, so the import slows down.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a checkpoint is saved. After a kill, at most the items since then are written again.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// With two workers per partition, one can write while the other waits for a response.
const WORKERS_PER_PARTITION: usize = 2;
/// The minimum and maximum number of workers.
const WORKER_LIMITS: (usize, usize) = (16, 64);

const EXAMPLES: &str = r#"Each line of JSON is an item, in the format of REST, `trilith scan -o json` and `trilith export`:
  {"key":"k","value":{"a":1}}
  {"key":"k","value":"v","ttl":10}
  {"key":"k","content":"hash","elements":[["field","value"]]}
A value is text or any other JSON. A ttl is a number of seconds, or a duration such as "1h".
Bytes that are not text: a value in base64 with "encoding":"base64", a key in base64url as "key64".
CSV has a header with the columns key, value and optionally ttl, content, key_encoding, value_encoding.
For other columns, use --key.

From Redis, all keys are imported with their deadlines, except values of modules, arrays, and hashes whose
fields have TTLs. Each of those is named. Database 0 goes into the table `default`, and database N into the
table N. With --table, --db, or a database in the URL, only one database is imported.

The import stops at the first error, and prints its location and the number of imported items. While it
runs, it saves a checkpoint in FILE.import: all items before it are acknowledged. --resume continues there.
Some items after the checkpoint may already be in the table. They are written again, with a new version
and a new TTL. If a key is in the file more than once, its last value is kept.

Examples:
  trilith import orders.jsonl -t orders
  trilith import orders.jsonl -t orders --resume         # after correcting the file, or after Ctrl-C
  trilith import users.csv --if-absent                   # existing keys keep their values
  trilith import users.csv --key id                      # the value is a JSON object of all columns
  trilith import redis://10.0.0.7                        # the keys of a running Redis or Valkey
  trilith import dump.rdb                                # from `redis-cli --rdb dump.rdb`
  generate | trilith import -                            # one JSON object per line"#;

/// Import the items of a file or the keys of a Redis into a table.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Import {
    /// The file, - for standard input, or a Redis: `redis://USER:PASSWORD@HOST:PORT/DB`, or
    /// `rediss://…` for TLS.
    file: PathBuf,
    /// The file format. The default follows from the extension: .jsonl, .ndjson, .csv, .trilith or
    /// .rdb. Standard input is jsonl.
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// The column of a CSV file that has the key.
    #[arg(long, value_name = "COLUMN")]
    key: Option<String>,
    /// The column that has the value [default: a JSON object of all columns]
    #[arg(long, value_name = "COLUMN", requires = "key")]
    value: Option<String>,
    /// The database in an RDB file [default: all; 0 with --table]
    #[arg(long, value_name = "N")]
    db: Option<u64>,
    /// Continue where an earlier import of the file stopped.
    #[arg(long, conflicts_with = "from_line")]
    resume: bool,
    /// Start with this line.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    from_line: Option<u64>,
    /// Skip invalid items and report them. A quote that is not closed in a CSV file still stops the
    /// import.
    #[arg(long)]
    skip_bad: bool,
    /// Do not overwrite existing keys.
    #[arg(long)]
    if_absent: bool,
    /// When to show progress.
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = ShowProgress::Auto)]
    progress: ShowProgress,
}

/// A regular file, from which an import can be resumed.
struct SourceFile {
    checkpoint: Checkpoint,
    /// Whether checkpoints can be saved. False once a write has failed, as in a read-only folder.
    is_resumable: bool,
    /// Whether other databases of the file are imported already.
    follows_others: bool,
}

impl SourceFile {
    /// Saves a checkpoint, unless no item has been imported yet.
    fn save_checkpoint(&mut self, tracker: &Tracker) {
        if self.is_resumable
            && (self.follows_others || tracker.counts().acknowledged() > 0)
            && let Err(error) = self.checkpoint.save(tracker.resume_position())
        {
            self.is_resumable = false;
            note(format_args!("{error:#}: the import continues, but cannot be resumed"));
        }
    }
}

impl Import {
    /// Imports the file.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let mut passes = self.passes(global)?.into_iter();
        // All passes share the listener, so that no signal is lost between them.
        let mut interrupt = None;
        while let Some(pass) = passes.next() {
            let exit = self.run_pass(pass, &mut interrupt, global, out).await;
            if !matches!(exit, Ok(Exit::Done)) {
                passes.for_each(|later| note(format_args!("not imported yet: database {}", later.database)));
                return exit;
            }
        }
        Ok(Exit::Done)
    }

    async fn run_pass(
        &self,
        pass: Pass,
        interrupt: &mut Option<Interrupt>,
        global: &Global,
        out: &mut Output,
    ) -> anyhow::Result<Exit> {
        let mut source = self.open(pass, global)?;
        let tracker = Arc::new(Tracker::new(source.kind, source.from));
        // If the next steps fail, the earlier databases need not be imported again.
        if let Some(file) = &mut source.file {
            file.save_checkpoint(&tracker);
        }
        let client = global.connect_with_map_watch().await?;
        let described = describe_or_create(&client.admin(), &source.table).await?;
        let workers = worker_count(described.partitions.len());
        let max_rate =
            described.table.and_then(|table| table.settings).map_or(0, |settings| settings.max_rate);
        let options = ImportOptions {
            condition: self.if_absent.then_some(Condition::Absent),
            skip_bad: self.skip_bad,
            from_line: self.from_line.unwrap_or(0),
            chunk_items: chunk_items(max_rate, workers),
            pass,
        };
        let interrupt = match interrupt {
            Some(listening) => listening,
            None => interrupt.insert(Interrupt::listen()?),
        };
        let stop = watch::Sender::new(false);
        let (dispatcher, queues) =
            Dispatcher::new(source.reader, Arc::clone(&tracker), stop.subscribe(), options, workers);
        let mut tasks = JoinSet::new();
        for chunks in queues {
            // The batches of one worker use all the responses that a partition stores for a client,
            // so each worker is a client of its own.
            let table = client.with_own_sequence().table(&source.table);
            let table = table.with_deadline(global.timeout.unwrap_or(CHUNK_TIMEOUT));
            let worker = Worker {
                table,
                tracker: Arc::clone(&tracker),
                stop: stop.clone(),
                skip_bad: options.skip_bad,
            };
            tasks.spawn(worker.run(chunks));
        }
        let started = Instant::now();
        dispatcher.start(Handle::current()).context("cannot start a thread")?;
        let interrupted =
            monitor(&mut tasks, &tracker, source.file.as_mut(), source.end, self.progress, interrupt, &stop)
                .await?;
        if let Some(known) = &mut source.file {
            match tracker.is_complete() {
                true if !known.checkpoint.exists() => {}
                true => known.checkpoint.remove().unwrap_or_else(|error| note(format_args!("{error:#}"))),
                false => known.save_checkpoint(&tracker),
            }
        }
        let counts = tracker.counts();
        let left_out = tracker.left_out();
        report::print_left_out(&left_out);
        if tracker.is_complete() {
            report::print_success(counts, started.elapsed());
        }
        if out.is_json() {
            out.json(&report::counts_json(&source.table, counts, &left_out, started.elapsed()))?;
        }
        Ok(match tracker.is_complete() {
            true => Exit::Done,
            false => {
                let can_resume =
                    source.file.is_some_and(|known| known.is_resumable && known.checkpoint.exists());
                report::print_failure(&source.name, &tracker, can_resume, interrupted)
            }
        })
    }
}

/// Describes a table. A missing Redis database is created, with the same options as by SELECT.
async fn describe_or_create(admin: &Admin, table: &str) -> anyhow::Result<DescribeTableResponse> {
    let describe = DescribeTableRequest { name: table.to_owned(), ..DescribeTableRequest::default() };
    match admin.describe_table(describe.clone()).await {
        Err(Error::UnknownTable(_)) if TableName::is_created_on_demand(table) => {}
        described => return Ok(described?),
    }
    let create = CreateTableRequest { name: table.to_owned(), wait: true, ..CreateTableRequest::default() };
    let created = admin.create_table(create).await;
    // The creation fails if another client was faster.
    let described = admin.describe_table(describe).await.or_else(|error| created.and(Err(error)));
    described.with_context(|| format!("cannot create table {table}"))
}

/// The number of workers for a table.
fn worker_count(partitions: usize) -> usize {
    let (min, max) = WORKER_LIMITS;
    // With a power of two, the slot range of a worker does not cross a partition boundary.
    (WORKERS_PER_PARTITION * partitions).clamp(min, max).next_power_of_two()
}

/// The items of a chunk. A node accepts a batch as a whole, and then rejects all clients of the table until its rate
/// quota has made up for it. So the chunks of all workers together are one second of the quota.
fn chunk_items(max_rate: u32, workers: usize) -> usize {
    if max_rate == 0 { CHUNK_ITEMS } else { (max_rate as usize / workers).clamp(1, CHUNK_ITEMS) }
}

/// Shows progress and saves checkpoints until all workers have ended. Returns whether the import
/// was interrupted.
async fn monitor(
    tasks: &mut JoinSet<()>,
    tracker: &Tracker,
    mut file: Option<&mut SourceFile>,
    end: Option<u64>,
    show: ShowProgress,
    interrupt: &mut Interrupt,
    stop: &watch::Sender<bool>,
) -> anyhow::Result<bool> {
    let mut progress = Progress::new(show);
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut interrupted = false;
    let mut saved = Instant::now();
    loop {
        tokio::select! {
            ended = tasks.join_next() => match ended {
                Some(ended) => ended.context("a worker failed")?,
                None => break,
            },
            () = interrupt.received() => {
                interrupted = true;
                stop.send_replace(true);
            }
            _ = ticks.tick() => {
                let now = Instant::now();
                let counts = tracker.counts();
                let to = tracker.resume_position();
                let fraction = end.map(|end| (to.offset as f64 / end.max(1) as f64).min(1.0));
                progress.show(now, WorkDone { items: counts.acknowledged(), bytes: counts.bytes, fraction });
                if let Some(known) = &mut file && now.duration_since(saved) >= CHECKPOINT_INTERVAL {
                    known.save_checkpoint(tracker);
                    saved = now;
                }
            }
        }
    }
    progress.clear();
    Ok(interrupted)
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::source::SourceKind;
    use super::tracker::Counts;
    use super::*;
    use crate::item_file::Position;

    #[test]
    fn a_rate_quota_limits_the_chunks() {
        assert_eq!(
            [0, 2, 1_600, u32::MAX].map(|rate| chunk_items(rate, 16)),
            [CHUNK_ITEMS, 1, 100, CHUNK_ITEMS]
        );
    }

    #[test]
    fn no_checkpoint_is_saved_before_the_first_item() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("items.jsonl");
        std::fs::write(&path, "one\ntwo\n").unwrap();
        let checkpoint = Checkpoint::new(&path, File::open(&path).unwrap(), "t", None);
        let mut known = SourceFile { follows_others: false, checkpoint, is_resumable: true };
        let tracker = Tracker::new(SourceKind::Items(FileFormat::Jsonl), Position::FIRST);
        let chunk = tracker.open_chunk(Position::FIRST);
        known.save_checkpoint(&tracker);
        assert!(!known.checkpoint.exists());
        tracker.read_to(Position { offset: 4, number: 2 });
        tracker.close_chunk(chunk, Counts { imported: 1, ..Counts::default() }, None);
        known.save_checkpoint(&tracker);
        assert_eq!(known.checkpoint.load().unwrap(), Position { offset: 4, number: 2 });
    }
}
