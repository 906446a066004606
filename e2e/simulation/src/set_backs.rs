//! A cluster whose metadata is set back by a documented procedure, and whose continuous backup has gaps.
//!
//! ```text
//!   steps ─▶ branch point ─▶ steps that are lost ─▶ set-back ─▶ other steps ─▶ restores from both timelines
//! ```
//!
//! One client takes one step after the other, so the model knows each table exactly at each time. The steps are
//! here, and in [`hardships`]. [`checks`] has the restores.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::limit::until_every;
use e2e::reshape;
use internal::restore::format_time;
use proto::v1::history_settings::Keep;
use proto::v1::{
    AlterTableRequest, CreateTableRequest, DescribeTableRequest, DropTableRequest, HistorySettings,
    MarkBackupRequest, RecoverMetadataRequest, RecoverRequest, StatusRequest, TableOptions,
};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use trilith_client::{Admin, Client, PutOptions};

use crate::backup_store::BackupStore;
use crate::clients::{connect, now_ms, wait_for_nodes};
use crate::trace::Trace;

mod checks;
mod hardships;

const NAMES: [&str; 3] = ["orders", "carts", "secrets"];
const BUCKETS: u32 = 8;
const KEYS: u32 = 20;
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// More than the clocks of the nodes and the client can differ.
const CLOCK_PAUSE: Duration = Duration::from_millis(100);
/// Short, so that only a continuous backup keeps changes for longer.
const HISTORY_MS: u64 = 2_000;

/// The surroundings of a scenario.
pub struct Setup {
    pub seed: u64,
    pub nodes: usize,
    pub procedure: Procedure,
    pub hardship: Option<Hardship>,
    pub store: BackupStore,
    /// What happens to the nodes at the next tick.
    pub event: Rc<Cell<Option<Event>>>,
    /// The call that the next node makes after its start. It is removed when it has succeeded.
    pub recovery: Rc<RefCell<Option<RecoverMetadataRequest>>>,
    pub trace: Rc<Trace>,
}

/// How the metadata is set back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Procedure {
    /// `trilith cluster recover --metadata`, from a node that was behind.
    Recovery,
    /// All volumes return to their snapshots.
    Snapshots,
}

/// A condition that must only delay backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hardship {
    SlowNetwork,
    SlowStore,
    MergeWithoutStore,
}

/// What happens to the nodes. All of them restart, except with the first event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    FirstNodeStops,
    OnlyFirstNodeReturns,
    SnapshotsAreTaken,
    SnapshotsAreRestored,
}

/// A table at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ModelTable {
    items: BTreeMap<String, String>,
    /// Stands for its definition.
    max_rate: u32,
}

type Tables = BTreeMap<&'static str, ModelTable>;

/// A state that must stay restorable.
struct RestorePoint {
    /// A mark or a time.
    to: String,
    tables: Tables,
}

struct Scenario {
    setup: Setup,
    random: StdRng,
    client: Client,
    /// The number of replicas of new tables.
    replicas: u32,
    tables: Tables,
    points: Vec<RestorePoint>,
}

/// Sets the cluster back, in some runs twice.
pub async fn run_scenario(setup: Setup) -> anyhow::Result<()> {
    let client = connect(setup.nodes)?;
    wait_for_nodes(&client.admin(), setup.nodes).await?;
    let mut scenario = Scenario {
        random: StdRng::seed_from_u64(setup.seed),
        replicas: setup.nodes as u32,
        setup,
        client,
        tables: Tables::new(),
        points: Vec::new(),
    };
    scenario.create().await?;
    scenario.mark().await?;
    if let Some(hardship) = scenario.setup.hardship {
        Box::pin(scenario.endure(hardship)).await?;
    }
    Box::pin(scenario.set_back(scenario.setup.procedure)).await?;
    if scenario.random.random_ratio(1, 4) {
        Box::pin(scenario.set_back(Procedure::Snapshots)).await?;
    }
    scenario.interrupt_backup().await?;
    scenario.check_points().await
}

impl Scenario {
    async fn set_back(&mut self, procedure: Procedure) -> anyhow::Result<()> {
        // All replicas get the last writes.
        tokio::time::sleep(Duration::from_secs(2)).await;
        let survivors = self.tables.clone();
        let is_recovery = procedure == Procedure::Recovery;
        self.cause(if is_recovery { Event::FirstNodeStops } else { Event::SnapshotsAreTaken }).await?;
        let created = self.create().await?;
        Box::pin(self.take_steps()).await?;
        self.mark().await?;
        let lost = self.newest_state(created).await?;
        if is_recovery {
            self.recover().await?;
        } else {
            self.cause(Event::SnapshotsAreRestored).await?;
        }
        self.tables = survivors;
        if self.random.random() {
            // The first increment then lacks the lost table.
            tokio::time::sleep(Duration::from_secs(12)).await;
        }
        self.create().await?;
        // Revisions get higher than the lost ones.
        for _ in 0..3 {
            self.write_all().await?;
        }
        self.check_newest_states(lost).await?;
        Box::pin(self.take_steps()).await
    }

    async fn take_steps(&mut self) -> anyhow::Result<()> {
        for _ in 0..self.random.random_range(1..=3) {
            self.write_all().await?;
            match self.random.random_range(0..5) {
                0 => self.interrupt_backup().await?,
                1 => self.change_definitions().await?,
                2 => {
                    let name = self.any_table()?;
                    let partitions = self.random.random_range(1..=3);
                    // A split needs all replicas.
                    if self.replicas as usize == self.setup.nodes || self.setup.nodes == 1 {
                        self.reshape(name, partitions).await?;
                    }
                }
                3 if self.tables.len() > 1 => {
                    let name = self.any_table()?;
                    self.drop_table(name).await?;
                }
                _ => self.mark().await?,
            }
        }
        Ok(())
    }

    /// Creates a table with continuous backup, and returns its name.
    async fn create(&mut self) -> anyhow::Result<&'static str> {
        let free: Vec<_> = NAMES.into_iter().filter(|name| !self.tables.contains_key(name)).collect();
        let name = free.choose(&mut self.random).copied().unwrap_or(NAMES[0]);
        if free.is_empty() {
            self.drop_table(name).await?;
        }
        let request = CreateTableRequest {
            name: name.to_owned(),
            partitions: self.random.random_range(1..=2),
            replicas: self.replicas,
            buckets: BUCKETS,
            wait: true,
            options: Some(with_backup(true)),
            ..CreateTableRequest::default()
        };
        let id = self.admin().create_table(request).await?.table.unwrap_or_default().table;
        self.log(format_args!("{name} is created with id {id}"));
        self.tables.insert(name, ModelTable::default());
        self.write(name).await?;
        Ok(name)
    }

    async fn drop_table(&mut self, name: &str) -> anyhow::Result<()> {
        self.log(format_args!("{name} is dropped"));
        self.tables.remove(name);
        self.admin().drop_table(DropTableRequest { name: name.to_owned() }).await?;
        Ok(())
    }

    async fn write_all(&mut self) -> anyhow::Result<()> {
        for name in self.tables.keys().copied().collect::<Vec<_>>() {
            self.write(name).await?;
        }
        Ok(())
    }

    async fn write(&mut self, name: &'static str) -> anyhow::Result<()> {
        for _ in 0..self.random.random_range(2..8) {
            let key = format!("key-{}", self.random.random_range(0..KEYS));
            self.put(name, key, format!("{name} {}", now_ms())).await?;
        }
        Ok(())
    }

    async fn put(&mut self, name: &'static str, key: String, value: String) -> anyhow::Result<()> {
        let table = self.client.table(name).with_deadline(TIMEOUT);
        table.put(key.clone(), value.clone(), PutOptions::default()).await?;
        self.tables.entry(name).or_default().items.insert(key, value);
        Ok(())
    }

    /// Creates a mark, which must succeed.
    async fn mark(&mut self) -> anyhow::Result<()> {
        let name = format!("mark-{}", now_ms());
        self.admin()
            .mark_backup(MarkBackupRequest { name: name.clone() })
            .await
            .context("the mark has failed")?;
        self.log(format_args!("{name} is confirmed"));
        self.points.push(RestorePoint { to: name, tables: self.tables.clone() });
        Ok(())
    }

    /// Remembers the present time. The caller must set a mark before and after it, and cause no gap in between.
    async fn remember_time(&mut self) {
        tokio::time::sleep(CLOCK_PAUSE).await;
        self.points.push(RestorePoint { to: format_time(now_ms()), tables: self.tables.clone() });
        tokio::time::sleep(CLOCK_PAUSE).await;
    }

    /// Turns continuous backup off for some writes, and sets a mark as soon as it is on again.
    async fn interrupt_backup(&mut self) -> anyhow::Result<()> {
        let name = self.any_table()?;
        self.log(format_args!("the continuous backup of {name} has a gap"));
        self.alter(name, with_backup(false)).await?;
        self.write(name).await?;
        self.alter(name, with_backup(true)).await?;
        self.mark().await
    }

    /// Alters a table twice between two regular increments.
    async fn change_definitions(&mut self) -> anyhow::Result<()> {
        let name = self.any_table()?;
        self.mark().await?;
        for _ in 0..2 {
            self.remember_time().await;
            let max_rate = self.random.random_range(100_000..1_000_000);
            self.log(format_args!("{name} gets the rate quota {max_rate}"));
            self.alter(name, TableOptions { max_rate: Some(max_rate), ..TableOptions::default() }).await?;
            self.tables.entry(name).or_default().max_rate = max_rate;
        }
        self.remember_time().await;
        self.mark().await
    }

    async fn alter(&self, name: &str, options: TableOptions) -> anyhow::Result<()> {
        let request = AlterTableRequest {
            name: name.to_owned(),
            options: Some(options),
            ..AlterTableRequest::default()
        };
        self.admin().alter_table(request).await?;
        Ok(())
    }

    async fn reshape(&self, name: &str, partitions: u32) -> anyhow::Result<()> {
        self.log(format_args!("{name} gets {partitions} partitions"));
        reshape::set_partition_count(&self.admin(), name, partitions).await?;
        until_every("the table has its partitions", TIMEOUT, POLL_INTERVAL, async || {
            let request = DescribeTableRequest { name: name.to_owned(), ..DescribeTableRequest::default() };
            let table = self.admin().describe_table(request).await?.table.unwrap_or_default();
            ensure!(table.partitions == partitions && table.wanted_partitions == 0, "{table:?}");
            Ok(())
        })
        .await
    }

    /// Loses all nodes but the first one, and continues from it.
    async fn recover(&mut self) -> anyhow::Result<()> {
        let status = self.admin().status(StatusRequest::default()).await?;
        let entries = status.nodes.into_iter().filter_map(|node| node.entry);
        let (names, lost): (Vec<_>, Vec<_>) =
            entries.filter(|entry| entry.name != "node-1").map(|entry| (entry.name, entry.node)).unzip();
        let request = RecoverMetadataRequest { cluster: status.cluster, lost, drop_changed_tables: false };
        self.setup.recovery.replace(Some(request));
        self.cause(Event::OnlyFirstNodeReturns).await?;
        until_every("the metadata is recovered", TIMEOUT, POLL_INTERVAL, async || {
            ensure!(self.setup.recovery.borrow().is_none(), "the call fails: see the log");
            Ok(())
        })
        .await?;
        let request = RecoverRequest { lost: names, plan: 0, accept_empty: false };
        until_every("the partitions are recovered", TIMEOUT, POLL_INTERVAL, async || {
            let planned = self.admin().recover(request.clone()).await?;
            if planned.plan != 0 {
                self.admin().recover(RecoverRequest { plan: planned.plan, ..request.clone() }).await?;
            }
            ensure!(planned.plan == 0 && planned.partitions.is_empty(), "{planned:?}");
            Ok(())
        })
        .await
    }

    async fn cause(&mut self, event: Event) -> anyhow::Result<()> {
        self.log(format_args!("{event:?}"));
        self.setup.event.set(Some(event));
        if event == Event::FirstNodeStops {
            self.replicas = 1;
        }
        // The others notice that a node is down, and avoid it for new tables.
        tokio::time::sleep(Duration::from_secs(6)).await;
        self.client = connect(self.setup.nodes)?;
        Ok(())
    }

    fn any_table(&mut self) -> anyhow::Result<&'static str> {
        self.tables.keys().copied().choose(&mut self.random).context("there is no table")
    }

    fn admin(&self) -> Admin {
        self.client.admin().with_deadline(TIMEOUT)
    }

    fn log(&self, what: impl std::fmt::Display) {
        self.setup.trace.log(what);
    }
}

fn with_backup(backup: bool) -> TableOptions {
    let history = HistorySettings {
        keep: Keep::Bounded.into(),
        keep_ms: HISTORY_MS,
        keep_bytes: HistorySettings::DEFAULT_KEEP_BYTES,
        before: false,
        backup,
    };
    TableOptions { history: Some(history), ..TableOptions::default() }
}
