//! Restores tables under other names, and compares all their items, elements and index entries.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use proto::v1::{
    BackupSource, ContentKind, DescribeTableRequest, Item, ListBackupsRequest, RestoreTableRequest,
    StartBackupRequest,
};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use trilith_client::{Admin, Error, Reply, ScanOptions, Table};

use super::link::keys_in_city;
use super::model::{CITIES, Kind};
use super::{COLLECTIONS, DOCUMENTS, DataTypes};
use crate::TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The clocks of the nodes may be ahead by this much.
const MAX_CLOCK_SKEW: Duration = Duration::from_millis(500);
/// The maximum number of differences in a comparison.
const MAX_REPORTED: usize = 20;

/// A state of tables that a restore must return.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The id of the backup with this state. Empty: it needs the continuous backup.
    pub backup: String,
    /// The time of the state. Empty: the moment of the backup.
    to: String,
    tables: BTreeMap<String, Contents>,
}

/// The result of a restore.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Comparison {
    /// The backups from which the restores began.
    pub backups: BTreeSet<String>,
    pub items: usize,
    /// The elements of all collections.
    pub elements: usize,
    /// The first differences.
    pub differences: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Contents {
    items: BTreeMap<String, Digest>,
    /// The keys that the index finds for each city.
    index: Vec<BTreeSet<String>>,
}

/// An item without its version and its remaining TTL, which a restore changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Digest {
    content: String,
    expires: bool,
    elements: usize,
    hash: u64,
}

impl DataTypes {
    /// Pauses the load, and creates a backup. Returns the state of the tables of this load.
    pub async fn back_up(&self) -> anyhow::Result<RestorePoint> {
        let _paused = self.shared.steps.write().await;
        let backup = timeout(TIMEOUT, back_up(&self.admin())).await.context("the backup does not end")??;
        let tables = self.read_tables(&[COLLECTIONS.to_owned(), DOCUMENTS.to_owned()]).await?;
        Ok(RestorePoint { backup, to: String::new(), tables })
    }

    /// The present state of tables with continuous backup. No client may write to them any more.
    pub async fn present_state(&self, tables: &[String]) -> anyhow::Result<RestorePoint> {
        let to = format!("{:.3}", Timestamp::now() + MAX_CLOCK_SKEW);
        Ok(RestorePoint { backup: String::new(), to, tables: self.read_tables(tables).await? })
    }

    /// Restores a state, and compares it. This fails until the state is saved and its restore is complete:
    /// call it again then.
    pub async fn restore(&self, point: &RestorePoint) -> anyhow::Result<Comparison> {
        let admin = self.admin();
        let mut comparison = Comparison::default();
        for table in point.tables.keys() {
            comparison.backups.insert(restore(&admin, point, table).await?);
        }
        for (table, expected) in &point.tables {
            let found = self.read_table(&point.restored_name(table), table == DOCUMENTS).await?;
            comparison.add(table, &found, expected);
        }
        Ok(comparison)
    }

    fn admin(&self) -> Admin {
        self.client.admin().with_deadline(TIMEOUT)
    }

    async fn read_tables(&self, names: &[String]) -> anyhow::Result<BTreeMap<String, Contents>> {
        let mut tables = BTreeMap::new();
        for name in names {
            let contents = self.read_table(name, name == DOCUMENTS).await?;
            ensure!(!contents.items.is_empty(), "the table {name} is empty");
            tables.insert(name.clone(), contents);
        }
        Ok(tables)
    }

    async fn read_table(&self, name: &str, has_index: bool) -> anyhow::Result<Contents> {
        let table = self.client.table(name);
        let mut contents = Contents { items: BTreeMap::new(), index: Vec::new() };
        let mut scan = table.scan(ScanOptions::default());
        while let Some(page) = scan.next_page().await {
            for item in page?.items {
                let key = String::from_utf8_lossy(&item.key).into_owned();
                let digest = digest(&table, &key, &item).await?;
                contents.items.insert(key, digest);
            }
        }
        if has_index {
            for city in CITIES {
                contents.index.push(keys_in_city(&table, city).await?.into_iter().collect());
            }
        }
        Ok(contents)
    }
}

impl RestorePoint {
    fn restored_name(&self, table: &str) -> String {
        format!("{table}-{}", if self.backup.is_empty() { "continuous" } else { "backup" })
    }
}

impl Comparison {
    pub fn check(&self) -> anyhow::Result<()> {
        ensure!(self.differences.is_empty(), "the restore differs: {}", self.differences.join("\n  "));
        ensure!(self.elements > 0, "no collection was compared");
        Ok(())
    }

    fn add(&mut self, table: &str, found: &Contents, expected: &Contents) {
        self.items += found.items.len();
        self.elements += found.items.values().map(|item| item.elements).sum::<usize>();
        for key in found.items.keys().chain(expected.items.keys()).collect::<BTreeSet<_>>() {
            let found = found.items.get(key);
            let expected = expected.items.get(key);
            if found != expected {
                self.differences.push(format!("{key} of {table} is {found:?}, expected {expected:?}"));
            }
        }
        if found.index != expected.index {
            let found = &found.index;
            let expected = &expected.index;
            self.differences.push(format!("the index of {table} has {found:?}, expected {expected:?}"));
        }
        self.differences.truncate(MAX_REPORTED);
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} items with {} elements", self.items, self.elements)
    }
}

/// Creates a backup, and returns its id.
async fn back_up(admin: &Admin) -> anyhow::Result<String> {
    let id = loop {
        let started = admin.start_backup(StartBackupRequest {}).await?;
        // A backup that was running already may lack the last writes.
        if !started.already {
            break started.job.context("the response has no job")?.id;
        }
        sleep(POLL_INTERVAL).await;
    };
    loop {
        let backups = admin.list_backups(ListBackupsRequest::default()).await?.backups;
        if backups.into_iter().filter_map(|backup| backup.source).any(|source| source.backup == id) {
            return Ok(id);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Starts the restore of a table unless it has started. If it is complete, returns the id of its backup.
async fn restore(admin: &Admin, point: &RestorePoint, table: &str) -> anyhow::Result<String> {
    let name = point.restored_name(table);
    let request = DescribeTableRequest { name: name.clone(), ..DescribeTableRequest::default() };
    let description = match admin.describe_table(request.clone()).await {
        Err(Error::UnknownTable(_)) => {
            let restore = RestoreTableRequest {
                name: name.clone(),
                source: Some(BackupSource { backup: point.backup.clone(), ..BackupSource::default() }),
                table: table.to_owned(),
                to: point.to.clone(),
                ..RestoreTableRequest::default()
            };
            admin.restore_table(restore).await?;
            admin.describe_table(request).await?
        }
        description => description?,
    };
    ensure!(description.restore.is_none(), "{name} is being restored: {:?}", description.restore);
    let source = description.table.and_then(|table| table.restored?.source);
    Ok(source.with_context(|| format!("{name} was not restored"))?.backup)
}

async fn digest(table: &Table, key: &str, item: &Item) -> anyhow::Result<Digest> {
    let kind = match item.content() {
        ContentKind::Bytes | ContentKind::Text | ContentKind::Json => None,
        ContentKind::Hash => Some(Kind::Hash),
        ContentKind::List => Some(Kind::List),
        ContentKind::Set => Some(Kind::Set),
        ContentKind::SortedSet => Some(Kind::SortedSet),
        ContentKind::Stream => Some(Kind::Stream),
    };
    let reply = match kind {
        Some(kind) => table.command(kind.read_command(key)).await?,
        None => Reply::Data(item.value.clone()),
    };
    let elements = match &reply {
        Reply::Array(elements) => elements.len(),
        Reply::Map(pairs) => pairs.len(),
        _ => 0,
    };
    let mut hasher = DefaultHasher::new();
    format!("{reply:?}").hash(&mut hasher);
    let content = item.content().name().to_uppercase();
    Ok(Digest { content, expires: item.ttl_ms.is_some(), elements, hash: hasher.finish() })
}
