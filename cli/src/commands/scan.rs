//! `trilith scan`

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use trilith_client::ScanOptions;

use super::bytes;
use super::pages::{decode_cursor, hint_at_pattern, print_cursor, show_line};
use crate::arguments::Global;
use crate::duration::parse_duration;
use crate::exit::{Exit, UsageError};
use crate::json;
use crate::output::Output;

const EXAMPLES: &str = "\
Examples:
  trilith scan                             # all keys and values, separated by a tab
  trilith scan user: --keys-only           # keys with the prefix user:
  trilith scan --start a --end m           # keys from a (inclusive) to m (exclusive)
  trilith scan --limit 100                 # prints a cursor if there is more
  trilith scan --limit 100 --cursor C      # continues at the cursor
  trilith scan --snapshot 1m               # a snapshot of each partition
  trilith scan --reverse --limit 1         # the last key
  trilith scan user: --filter '$.age >= 18 and exists($.email)' --path '$.name'";

/// Print items in key order.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Scan {
    /// Print only keys with this prefix.
    prefix: Option<OsString>,
    /// The same as PREFIX.
    #[arg(long = "prefix", value_name = "PREFIX", conflicts_with = "prefix")]
    prefix_flag: Option<OsString>,
    /// The start of a range of keys (inclusive).
    #[arg(long, value_name = "KEY")]
    start: Option<OsString>,
    /// The end of a range of keys (exclusive).
    #[arg(long, value_name = "KEY")]
    end: Option<OsString>,
    /// The maximum number of items.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
    /// Continue where an earlier scan with the same bounds stopped.
    #[arg(long, value_name = "C", allow_hyphen_values = true)]
    cursor: Option<String>,
    /// Sort from the last key to the first.
    #[arg(long)]
    reverse: bool,
    /// Print only keys, one per line.
    #[arg(long)]
    keys_only: bool,
    /// Print only items with JSON values that match this expression, for example '$.age >= 18'.
    #[arg(long, value_name = "EXPR")]
    filter: Option<String>,
    /// Print only the part of JSON values at this path. With several paths, print an object.
    #[arg(long = "path", value_name = "PATH", conflicts_with = "keys_only")]
    paths: Vec<String>,
    /// Read from any replica, which may return older items.
    #[arg(long)]
    stale: bool,
    /// Read all pages from a snapshot of each partition, which expires after this time.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    snapshot: Option<Duration>,
}

impl Scan {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let keys_only = self.keys_only;
        let by_path = !self.paths.is_empty();
        let options = self.options()?;
        let prefix = options.prefix.clone();
        let mut found = false;
        let mut scan = global.open_table().await?.scan(options);
        let mut cursor = Bytes::new();
        while let Some(page) = scan.next_page().await {
            let page = page?;
            for item in &page.items {
                if out.is_json() {
                    out.json(&if by_path { json::part(item) } else { json::item(item, !keys_only) })?;
                } else {
                    show_line(item, keys_only, out)?;
                }
            }
            out.flush()?;
            found |= !page.items.is_empty();
            cursor = page.cursor;
        }
        if !found {
            hint_at_pattern(&prefix);
        }
        if !cursor.is_empty() {
            print_cursor(&cursor, out);
        }
        Ok(Exit::Done)
    }

    fn options(self) -> Result<ScanOptions, UsageError> {
        let cursor = decode_cursor(self.cursor.as_deref(), "scan")?;
        Ok(ScanOptions {
            start: self.start.map_or_default(bytes),
            end: self.end.map_or_default(bytes),
            prefix: self.prefix.or(self.prefix_flag).map_or_default(bytes),
            limit: self.limit,
            reverse: self.reverse,
            keys_only: self.keys_only,
            cursor,
            stale: self.stale,
            snapshot: self.snapshot,
            filter: self.filter.unwrap_or_default(),
            paths: self.paths,
        })
    }
}
