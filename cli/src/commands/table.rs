//! `trilith table …`

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use proto::v1::{
    AlterTableRequest, CreateTableRequest, DescribeTableRequest, DropTableRequest, HistorySettings, KeyCount,
    KeyCounting, ListTablesRequest, TableEntry, TableOptions, TableSettings, Transactions,
};
use serde_json::json;
use trilith_client::Error;
use units::{milliseconds, show_bytes, show_ms};

use self::dropping::Drop;
use self::history::HistoryFlags;
use self::indexes::IndexFlags;
use self::values::ValueFlags;
use super::cluster::partitions::partition_columns;
use crate::arguments::Global;
use crate::columns::Columns;
use crate::duration::parse_duration;
use crate::exit::{Exit, UsageError};
use crate::output::Output;
use crate::quantity::{parse_bytes, show_count};

mod dropping;
mod history;
pub mod indexes;
mod restoring;
mod values;

/// The deadline for creating a table. It waits for the leaders of all partitions.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub enum TableCommand {
    /// Create a table.
    Create(Create),
    /// List the tables.
    #[command(after_help = "Examples:\n  trilith table list -o json")]
    List,
    /// Show a table and its partitions.
    Describe(Describe),
    /// Change a table.
    Alter(Alter),
    /// Drop a table and everything in it.
    Drop(Drop),
}

/// Create a table.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith table create orders
  trilith table create sessions --partitions 16 --ttl 1h
  trilith table create events --history 1d --history-bytes 1GiB
  trilith table create people --values json --schema person.schema.json
  trilith table create people --index city=$.address.city:string --index mail=$.mail:string,unique
  trilith table create logs --max-partitions 4
  trilith table create jobs --transactions any-keys
  trilith table create scratch --replicas 1 --if-missing")]
pub struct Create {
    /// The name of the table.
    name: String,
    /// The number of partitions at first, which is also the minimum. The cluster splits and merges
    /// partitions by load and size.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1024))]
    partitions: u32,
    /// The maximum number of partitions [default: the number of buckets]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    max_partitions: Option<u32>,
    /// The number of replicas of each partition: 1, 3, 5 or 7 [default: 3, or less if there are
    /// fewer nodes]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=7))]
    replicas: Option<u32>,
    /// The number of buckets, a power of two. It limits the number of partitions and cannot be
    /// changed.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1024))]
    buckets: Option<u32>,
    #[command(flatten)]
    options: OptionFlags,
    #[command(flatten)]
    indexes: IndexFlags,
    /// Do nothing if the table exists.
    #[arg(long)]
    if_missing: bool,
}

/// Show a table and its partitions.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith table describe orders
  trilith table describe orders --exact --timeout 10m")]
pub struct Describe {
    /// The table.
    name: String,
    /// Count all keys. Without this, the number is an estimate if a partition has more than 100,000 keys
    /// or 256 MiB.
    #[arg(long)]
    exact: bool,
}

/// Change a table.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith table alter sessions --ttl 30m
  trilith table alter sessions --no-ttl    # items no longer expire
  trilith table alter orders --replicas 5
  trilith table alter people --index age=$.age:number --drop-index city
  trilith table alter orders --partitions 16    # splits partitions while the table is in use
  trilith table alter orders --partitions 4 --max-partitions 4    # merges them, and keeps four
  trilith table alter default --transactions one-slot --partitions 4    # lets it scale out
  trilith table alter orders --history-backup    # saves all changes in the backup store
  trilith table alter orders --history off    # disables watches, which makes writes cheaper")]
pub struct Alter {
    /// The table.
    name: String,
    /// The number of replicas of each partition.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=7))]
    replicas: Option<u32>,
    /// The minimum number of partitions, at most one per bucket. If there are fewer, they are split in
    /// the background: `trilith table describe` shows progress.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1024))]
    partitions: Option<u32>,
    /// The maximum number of partitions; 0 for the number of buckets. If there are more, they are merged
    /// in the background.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=1024))]
    max_partitions: Option<u32>,
    #[command(flatten)]
    options: OptionFlags,
    #[command(flatten)]
    indexes: IndexFlags,
    /// Drop this index. Repeat the flag for several.
    #[arg(long, value_name = "NAME")]
    drop_index: Vec<String>,
}

#[derive(Debug, Args)]
struct OptionFlags {
    /// The default time to live of items.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "no_ttl")]
    ttl: Option<Duration>,
    /// Remove the default time to live, so that items do not expire.
    #[arg(long)]
    no_ttl: bool,
    #[command(flatten)]
    history: HistoryFlags,
    #[command(flatten)]
    values: ValueFlags,
    /// Extend the TTL of an item to at least this time when it is read. Items that do not expire
    /// stay as they are.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "no_touch_on_read")]
    touch_on_read: Option<Duration>,
    /// Do not extend the TTL of items when they are read.
    #[arg(long)]
    no_touch_on_read: bool,
    /// The storage quota, for example 10GiB: above it, only reads and deletes work. 0: none.
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    max_bytes: Option<u64>,
    /// The quota of operations per second, over all nodes. Deletes are exempt. 0: none.
    #[arg(long, value_name = "N")]
    max_rate: Option<u32>,
    /// The keys that a transaction may use together. A new table gets any-keys if its name is `default` or a
    /// number and no more than one partition is requested, and otherwise one-slot.
    #[arg(long, value_enum, value_name = "KEYS")]
    transactions: Option<TransactionKeys>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum TransactionKeys {
    /// Keys with a common {tag}. The table can be split.
    OneSlot,
    /// Any keys of the table. It stays in one partition.
    AnyKeys,
}

impl OptionFlags {
    fn options(&self, history: HistorySettings) -> Result<TableOptions, UsageError> {
        let time_ms =
            |time: Option<Duration>, is_removed: bool| time.map(milliseconds).or(is_removed.then_some(0));
        Ok(TableOptions {
            default_ttl_ms: time_ms(self.ttl, self.no_ttl),
            history: self.history.apply_to(history)?,
            values: self.values.settings()?,
            touch_on_read_ms: time_ms(self.touch_on_read, self.no_touch_on_read),
            max_bytes: self.max_bytes,
            max_rate: self.max_rate,
            transactions: self.transactions.map(|keys| match keys {
                TransactionKeys::OneSlot => Transactions::OneSlot.into(),
                TransactionKeys::AnyKeys => Transactions::AnyKeys.into(),
            }),
        })
    }
}

impl TableCommand {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        if let Self::Drop(drop) = &self {
            drop.confirm()?;
        }
        let admin = global.connect().await?.admin();
        match self {
            Self::Create(create) => {
                let request = CreateTableRequest {
                    name: create.name.clone(),
                    partitions: create.partitions,
                    replicas: create.replicas.unwrap_or(0),
                    buckets: create.buckets.unwrap_or(0),
                    options: Some(create.options.options(HistorySettings::default())?),
                    owner: String::new(),
                    wait: true,
                    indexes: create.indexes.settings(),
                    max_partitions: create.max_partitions.unwrap_or(0),
                };
                let admin = admin.with_deadline(global.timeout.unwrap_or(CREATE_TIMEOUT));
                match admin.create_table(request).await {
                    Ok(answer) => show_table(&answer.table.unwrap_or_default(), out)?,
                    Err(Error::AlreadyExists(_)) if create.if_missing => {
                        let request =
                            DescribeTableRequest { name: create.name, ..DescribeTableRequest::default() };
                        let table = admin.describe_table(request).await?.table;
                        show_table(&table.unwrap_or_default(), out)?;
                    }
                    Err(Error::AlreadyExists(mut why)) => {
                        why.message = format!("{why}, or use --if-missing to keep the existing table");
                        return Err(Error::AlreadyExists(why).into());
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            Self::List => {
                let tables = admin.list_tables(ListTablesRequest {}).await?.tables;
                out.show(
                    || table_columns(&tables).to_string(),
                    || views::Tables { tables: views::all(tables.clone()) },
                )?;
            }
            Self::Describe(Describe { name, exact }) => {
                let counting = if exact { KeyCounting::Exact } else { KeyCounting::Quick };
                let request = DescribeTableRequest { name, count_keys: counting.into() };
                let answer = admin.describe_table(request).await?;
                let nodes = admin.map().await?.nodes;
                let table = answer.table.clone().unwrap_or_default();
                out.show(
                    || {
                        let tables = table_columns(std::slice::from_ref(&table));
                        let partitions = partition_columns(&answer.partitions, &nodes);
                        let restored = table.restored.as_ref().map(restoring::result_text);
                        let restore =
                            answer.restore.as_ref().map(restoring::text).or(restored).unwrap_or_default();
                        let usage = usage_text(answer.keys.as_ref(), answer.operations);
                        match answer.indexes.as_slice() {
                            [] => format!("{restore}{tables}\n\n{usage}\n\n{partitions}"),
                            some => {
                                let indexes = indexes::columns(some);
                                format!("{restore}{tables}\n\n{usage}\n\n{indexes}\n\n{partitions}")
                            }
                        }
                    },
                    || views::StatsView::new(answer.clone(), &views::NodeNames::new(&nodes)),
                )?;
            }
            Self::Alter(alter) => {
                let current = match alter.options.history.is_given() {
                    true => {
                        let request = DescribeTableRequest {
                            name: alter.name.clone(),
                            ..DescribeTableRequest::default()
                        };
                        admin.describe_table(request).await?.table.unwrap_or_default()
                    }
                    false => TableEntry::default(),
                };
                let history = current.settings.and_then(|settings| settings.history).unwrap_or_default();
                let options = alter.options.options(history)?;
                let has_indexes = alter.indexes.are_given() || !alter.drop_index.is_empty();
                let has_shape = alter.replicas.or(alter.partitions).or(alter.max_partitions).is_some();
                if !has_shape && !has_indexes && options == TableOptions::default() {
                    let message = "nothing to change: `trilith table alter --help` lists the flags";
                    return Err(UsageError(message.into()).into());
                }
                let request = AlterTableRequest {
                    name: alter.name,
                    options: Some(options),
                    replicas: alter.replicas,
                    partitions: alter.partitions,
                    drop_indexes: alter.drop_index,
                    add_indexes: alter.indexes.settings(),
                    max_partitions: alter.max_partitions,
                };
                show_table(&admin.alter_table(request).await?.table.unwrap_or_default(), out)?;
            }
            Self::Drop(Drop { name, .. }) => {
                admin.drop_table(DropTableRequest { name: name.clone() }).await?;
                out.show(|| format!("dropped {name}"), || json!({"dropped": name}))?;
            }
        }
        Ok(Exit::Done)
    }
}

fn show_table(table: &TableEntry, out: &mut Output) -> std::io::Result<()> {
    out.show(
        || table_columns(std::slice::from_ref(table)).to_string(),
        || views::TableView::from(table.clone()),
    )
}

/// The number of keys, and of operations beside it.
fn usage_text(keys: Option<&KeyCount>, operations: u64) -> String {
    let keys = match keys {
        None => "unknown".to_owned(),
        Some(count) if count.is_estimate => {
            format!("about {} (--exact counts them)", show_count(count.keys))
        }
        Some(count) => show_count(count.keys),
    };
    format!("keys: {keys}; operations since the start of the nodes: {}", show_count(operations))
}

fn table_columns(tables: &[TableEntry]) -> Columns {
    let mut columns = Columns::new([
        "TABLE",
        "PARTITIONS",
        "REPLICAS",
        "BUCKETS",
        "TTL",
        "HISTORY",
        "VALUES",
        "TOUCH",
        "LIMITS",
        "TRANSACTIONS",
        "QUOTAS",
        "OWNER",
    ]);
    for table in tables {
        let settings = table.settings.clone().unwrap_or_default();
        let ttl = if table.default_ttl_ms == 0 { "none".to_owned() } else { show_ms(table.default_ttl_ms) };
        let touch = match settings.touch_on_read_ms {
            0 => "none".to_owned(),
            touch => show_ms(touch),
        };
        columns.row([
            table.name.clone(),
            match table.wanted_partitions {
                0 => table.partitions.to_string(),
                target => format!("{} -> {target}", table.partitions),
            },
            table.replicas.to_string(),
            table.buckets.to_string(),
            ttl,
            history::show(settings.history.as_ref()),
            values::show(settings.values.as_ref()).to_owned(),
            touch,
            limits(table),
            match table.transactions() {
                Transactions::OneSlot => "one-slot".to_owned(),
                Transactions::AnyKeys => "any-keys".to_owned(),
            },
            quotas(&settings),
            table.owner.clone(),
        ]);
    }
    columns
}

/// The minimum and maximum number of partitions.
fn limits(table: &TableEntry) -> String {
    let max = match (table.transactions(), table.max_partitions) {
        (Transactions::AnyKeys, _) => 1,
        (Transactions::OneSlot, 0) => table.buckets,
        (Transactions::OneSlot, max) => max,
    };
    format!("{} to {max}", table.min_partitions)
}

fn quotas(settings: &TableSettings) -> String {
    match (settings.max_bytes, settings.max_rate) {
        (0, 0) => "none".to_owned(),
        (bytes, 0) => show_bytes(bytes),
        (0, rate) => format!("{rate}/s"),
        (bytes, rate) => format!("{}, {rate}/s", show_bytes(bytes)),
    }
}
