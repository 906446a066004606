//! `trilith query`

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use proto::v1::QueryPlan;
use serde_json::json;
use trilith_client::{QueryFilter, QueryOptions};

use super::pages::{decode_cursor, print_cursor, show_line};
use super::table::indexes::format_index;
use crate::arguments::Global;
use crate::duration::parse_duration;
use crate::exit::{Exit, UsageError};
use crate::json;
use crate::output::Output;

const EXAMPLES: &str = "\
Examples:
  trilith query city                          # all items of the index, ordered by value
  trilith query city --equals Bern
  trilith query city --in Bern,Genf
  trilith query city --prefix B --keys-only
  trilith query age --from 18 --to 65         # from 18 (inclusive) to 65 (exclusive)
  trilith query age --reverse --limit 10      # the ten largest values
  trilith query city --missing                # items without a city
  trilith query city --equals Bern --count
  trilith query city --equals Bern --explain

The type of the index determines the format of values: a string, a number, true or false, or a timestamp
such as 2026-01-31T12:00:00Z.";

/// Print items selected by an index, in the order of the index.
#[expect(clippy::struct_excessive_bools, reason = "each is a separate flag")]
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Query {
    /// The index.
    index: String,
    /// Select items with this value.
    #[arg(long, value_name = "V", group = "wanted", allow_hyphen_values = true)]
    equals: Option<String>,
    /// Select items with one of these values. Separate them with commas, or repeat the flag.
    #[arg(
        long = "in",
        value_name = "V",
        group = "wanted",
        value_delimiter = ',',
        allow_hyphen_values = true
    )]
    among: Option<Vec<String>>,
    /// Select items whose value has this prefix. Requires an index of type string.
    #[arg(long, value_name = "P", group = "wanted")]
    prefix: Option<String>,
    /// Select items without a value.
    #[arg(long, group = "wanted")]
    missing: bool,
    /// The start of a range of values (inclusive).
    #[arg(long, value_name = "A", conflicts_with = "wanted", allow_hyphen_values = true)]
    from: Option<String>,
    /// The end of a range of values (exclusive).
    #[arg(long, value_name = "B", conflicts_with = "wanted", allow_hyphen_values = true)]
    to: Option<String>,
    /// Sort from the largest value to the smallest.
    #[arg(long)]
    reverse: bool,
    /// The maximum number of items.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "count")]
    limit: Option<u64>,
    /// Continue where an earlier run of the same query stopped.
    #[arg(long, value_name = "C", conflicts_with = "count", allow_hyphen_values = true)]
    cursor: Option<String>,
    /// Print only keys, one per line. Only the index is read.
    #[arg(long, conflicts_with = "count")]
    keys_only: bool,
    /// Print only the number of items.
    #[arg(long)]
    count: bool,
    /// Read from any replica, which may return older items.
    #[arg(long)]
    stale: bool,
    /// Read all pages from a snapshot of each partition, which expires after this time.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    snapshot: Option<Duration>,
    /// Print how the query was executed instead of the items.
    #[arg(long)]
    explain: bool,
}

impl Query {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let keys_only = self.keys_only;
        let explain = self.explain;
        let index = self.index.clone();
        let table = global.open_table().await?;
        let count = self.count;
        let options = self.options()?;
        if count {
            let (count, plan) = table.query_count(&index, &options).await?;
            match plan.filter(|_| explain) {
                Some(plan) => show_plan(&plan, out)?,
                None => out.show(|| count.to_string(), || json!({"count": count}))?,
            }
            return Ok(Exit::Done);
        }
        let mut query = table.query(&index, &options);
        let mut cursor = Bytes::new();
        let mut whole = QueryPlan::default();
        while let Some(page) = query.next_page().await {
            let page = page?;
            if let Some(plan) = query.plan().filter(|_| explain) {
                whole = add_plans(&whole, plan);
            }
            for item in page.items.iter().filter(|_| !explain) {
                if out.is_json() {
                    out.json(&json::item(item, !keys_only))?;
                } else {
                    show_line(item, keys_only, out)?;
                }
            }
            out.flush()?;
            cursor = page.cursor;
        }
        if explain {
            show_plan(&whole, out)?;
        } else if !cursor.is_empty() {
            print_cursor(&cursor, out);
        }
        Ok(Exit::Done)
    }

    fn options(self) -> Result<QueryOptions, UsageError> {
        let cursor = decode_cursor(self.cursor.as_deref(), "query")?;
        let wanted = match (self.equals, self.among, self.prefix) {
            (Some(value), ..) => QueryFilter::Equals(value),
            (_, Some(values), _) => QueryFilter::In(values),
            (_, _, Some(prefix)) => QueryFilter::Prefix(prefix),
            _ if self.missing => QueryFilter::Missing,
            _ if self.from.is_some() || self.to.is_some() => QueryFilter::Range(self.from, self.to),
            _ => QueryFilter::All,
        };
        Ok(QueryOptions {
            filter: wanted,
            reverse: self.reverse,
            limit: self.limit,
            keys_only: self.keys_only,
            cursor,
            stale: self.stale,
            snapshot: self.snapshot,
            explain: self.explain,
        })
    }
}

/// Adds the counters of a page to a sum.
fn add_plans(sum: &QueryPlan, page: &QueryPlan) -> QueryPlan {
    QueryPlan {
        requests: sum.requests + page.requests,
        entries: sum.entries + page.entries,
        items: sum.items + page.items,
        returned: sum.returned + page.returned,
        ..page.clone()
    }
}

fn show_plan(plan: &QueryPlan, out: &mut Output) -> std::io::Result<()> {
    let index = plan.index.clone().unwrap_or_default();
    let text = || {
        let mut lines = vec![format!("index       {}", format_index(&index))];
        lines.extend(plan.values.iter().map(|run| format!("values      {run}")));
        lines.push(format!("partitions  {}, {} requests", plan.partitions, plan.requests));
        lines.push(format!("scanned     {} index entries, {} items", plan.entries, plan.items));
        lines.push(format!("returned    {} items", plan.returned));
        lines.join("\n")
    };
    let value = || {
        json!({
            "index": format_index(&index),
            "values": plan.values,
            "partitions": plan.partitions,
            "requests": plan.requests,
            "entries": plan.entries,
            "items": plan.items,
            "returned": plan.returned,
        })
    };
    out.show(text, value)
}
