//! A random sequence of everything that affects a restore: writes, dropped and re-created tables, splits and
//! merges, backups with retention, new keys, damaged and missing files, restarts, and lost clusters.
//!
//! The steps are here. [`checks`] compares each restore with the [`model`].

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::limit::until_every;
use e2e::reshape;
use placement::ClusterId;
use proto::v1::{
    BackupJob, CreateTableRequest, DropTableRequest, HistorySettings, ListBackupsRequest, MarkBackupRequest,
    StartBackupRequest, TableOptions, VerifyBackupRequest,
};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use trilith_client::{Admin, Client, PutOptions};
use uuid::Uuid;

use self::model::{ModelTable, SavedState, Write};
use crate::backup_store::BackupStore;
use crate::clients::{connect, now_ms, wait_for_nodes};
use crate::trace::Trace;

mod checks;
mod model;

const STEPS: usize = 30;
const NAMES: [&str; 2] = ["orders", "carts"];
const KEYS: u32 = 20;
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The documents promise that continuous backup has saved a write after this time.
const MAX_LOSS: Duration = Duration::from_secs(15);

/// The surroundings of a scenario.
pub struct Setup {
    /// The number of nodes.
    pub nodes: usize,
    /// Whether old backups are deleted.
    pub has_retention: bool,
    /// The store of all clusters.
    pub store: BackupStore,
    /// What happens to the nodes at the next tick.
    pub outage: Rc<Cell<Option<Outage>>>,
    /// The trace of the run.
    pub trace: Rc<Trace>,
}

/// An outage of all nodes.
#[derive(Debug, Clone, Copy)]
pub enum Outage {
    /// They crash, and restart.
    Restart,
    /// Empty nodes replace them, and form the cluster with this number.
    Loss { successor: u8 },
}

struct Scenario {
    setup: Setup,
    random: StdRng,
    client: Client,
    cluster: u8,
    /// The tables of all clusters, in the order of their creation.
    tables: Vec<ModelTable>,
    marks: Vec<String>,
    /// Whether the newest backup or the changes since can be damaged.
    may_be_damaged: bool,
}

/// The id of the cluster with a number.
pub fn cluster_id(number: u8) -> ClusterId {
    // The order of the ids is not that of the clusters.
    ClusterId(Uuid::from_bytes([number.wrapping_mul(167); 16]))
}

/// Runs random steps, and ends with the loss of the cluster.
pub async fn run_scenario(setup: Setup, random: StdRng) -> anyhow::Result<()> {
    let client = connect(setup.nodes)?;
    wait_for_nodes(&client.admin(), setup.nodes).await?;
    let mut scenario = Scenario {
        setup,
        random,
        client,
        cluster: 1,
        tables: Vec::new(),
        marks: Vec::new(),
        may_be_damaged: false,
    };
    for _ in 0..STEPS {
        Box::pin(scenario.step()).await?;
    }
    Box::pin(scenario.lose_cluster()).await
}

impl Scenario {
    async fn step(&mut self) -> anyhow::Result<()> {
        let name = NAMES[self.random.random_range(0..NAMES.len())];
        if self.live(name).is_none() {
            return if self.random.random() {
                self.create(name).await
            } else {
                self.restore_newest(name).await
            };
        }
        if self.random.random_ratio(2, 3) {
            self.write(name).await?;
        }
        match self.random.random_range(0..24) {
            0..=2 => self.back_up(false).await,
            3 => {
                self.log("a backup starts in the background");
                self.admin().start_backup(StartBackupRequest {}).await?;
                self.write(name).await
            }
            4..=5 => self.mark().await,
            6..=7 => self.wait().await,
            8..=9 => {
                let partitions = self.random.random_range(1..=4);
                self.log(format_args!("{name} gets {partitions} partitions"));
                reshape::set_partition_count(&self.admin(), name, partitions).await
            }
            10..=11 => self.drop_table(name).await,
            12 => self.change_key().await,
            13..=15 => {
                self.damage_store().await?;
                if self.random.random() {
                    self.back_up(true).await?;
                }
                self.restore_newest(name).await
            }
            16..=18 => self.restore_newest(name).await,
            19..=21 => self.restore_earlier(name).await,
            22 => self.interrupt(Outage::Restart).await,
            _ => self.lose_cluster().await,
        }
    }

    async fn create(&mut self, name: &str) -> anyhow::Result<()> {
        let is_continuous = self.random.random_ratio(3, 4);
        let request = CreateTableRequest {
            name: name.to_owned(),
            partitions: self.random.random_range(1..=3),
            replicas: self.setup.nodes as u32,
            buckets: 8,
            wait: true,
            options: Some(TableOptions {
                history: Some(HistorySettings { backup: is_continuous, ..HistorySettings::default() }),
                ..TableOptions::default()
            }),
            ..CreateTableRequest::default()
        };
        let id = self.admin().create_table(request).await?.table.context("the response has no table")?.table;
        self.log(format_args!("{name} is created with id {id}, continuous backup: {is_continuous}"));
        self.tables.push(ModelTable {
            cluster: self.cluster,
            id,
            name: name.to_owned(),
            is_continuous,
            ..ModelTable::default()
        });
        self.write(name).await
    }

    async fn write(&mut self, name: &str) -> anyhow::Result<()> {
        let table = self.client.table(name).with_deadline(TIMEOUT);
        for _ in 0..self.random.random_range(1..8) {
            tokio::time::sleep(Duration::from_millis(self.random.random_range(0..300))).await;
            let key = format!("key-{}", self.random.random_range(0..KEYS));
            let began_ms = now_ms();
            let value = self.random.random_ratio(4, 5).then(|| began_ms.to_string());
            match value.clone() {
                Some(value) => table.put(key.clone(), value, PutOptions::default()).await.map(drop)?,
                None => table.delete(key.clone(), None).await.map(drop)?,
            }
            let write = Write { key, value, began_ms, ended_ms: now_ms() };
            self.live(name).context("the table does not exist")?.writes.push(write);
        }
        Ok(())
    }

    async fn drop_table(&mut self, name: &str) -> anyhow::Result<()> {
        self.log(format_args!("{name} is dropped"));
        let began_ms = now_ms();
        self.admin().drop_table(DropTableRequest { name: name.to_owned() }).await?;
        if let Some(table) = self.live(name) {
            table.save_changes(began_ms);
            table.dropped_ms = Some(now_ms());
        }
        Ok(())
    }

    /// Creates a backup. It must be intact after a verification of the previous one, and with retention.
    async fn back_up(&mut self, verify_first: bool) -> anyhow::Result<()> {
        if self.may_be_damaged {
            // A damaged increment hides whether it has later changes, until there is another one.
            self.mark().await?;
        }
        self.await_job().await?;
        let mut request = VerifyBackupRequest::default();
        while verify_first && let Ok(response) = self.admin().verify_backup(request).await {
            self.log(format_args!("the verification finds {:?}", response.damages));
            if response.files == response.total_files {
                break;
            }
            request = VerifyBackupRequest { source: response.source, after_files: response.files };
        }
        self.await_job().await?;
        let started = self.admin().start_backup(StartBackupRequest {}).await?.job.unwrap_or_default();
        let job = self.await_job().await?;
        ensure!(job.failure.is_empty(), "the backup has failed: {}", job.failure);
        self.log(format_args!("backup {} is complete", job.id));
        self.may_be_damaged &= !verify_first && !self.setup.has_retention;
        let saved = SavedState {
            backup: job.id,
            backup_ms: now_ms(),
            until_ms: started.started_ms,
            may_be_damaged: self.may_be_damaged,
        };
        self.live_tables().for_each(|table| table.saved = Some(saved.clone()));
        Ok(())
    }

    async fn mark(&mut self) -> anyhow::Result<()> {
        let began_ms = now_ms();
        let name = format!("mark-{began_ms}");
        let marked = self.admin().mark_backup(MarkBackupRequest { name: name.clone() }).await;
        self.log(format_args!("{name}: {marked:?}"));
        if marked.is_ok() {
            self.marks.push(name);
            self.live_tables().for_each(|table| table.save_changes(began_ms));
        }
        Ok(())
    }

    /// Waits until continuous backup must have saved everything, also of a new table.
    async fn wait(&mut self) -> anyhow::Result<()> {
        self.log("continuous backup gets time");
        let until_ms = now_ms();
        tokio::time::sleep(MAX_LOSS).await;
        if !self.may_be_damaged {
            let backup = self.backup_ids().await?.into_iter().next().unwrap_or_default();
            let first = SavedState { backup, backup_ms: now_ms(), until_ms, may_be_damaged: false };
            for table in self.live_tables().filter(|table| table.is_continuous) {
                table.saved.get_or_insert_with(|| first.clone()).until_ms = until_ms;
            }
        }
        Ok(())
    }

    async fn change_key(&mut self) -> anyhow::Result<()> {
        self.await_job().await?;
        let keep_earlier = self.random.random_ratio(3, 4);
        self.log(format_args!("the key changes; the earlier ones are kept: {keep_earlier}"));
        self.setup.store.change_key(self.random.random(), keep_earlier);
        if !keep_earlier {
            self.record_damage(true);
        }
        Ok(())
    }

    async fn damage_store(&mut self) -> anyhow::Result<()> {
        self.await_job().await?;
        let kind = *["data", "data", "backups", "increments", "changes"]
            .choose(&mut self.random)
            .context("no kind")?;
        let mut paths = self.setup.store.paths(&format!("{}/{kind}", cluster_id(self.cluster))).await?;
        if matches!(kind, "increments" | "changes") {
            paths.sort_by_key(|path| path.filename()?.split('-').next()?.parse::<u64>().ok());
        }
        // The newest files matter most.
        let skipped = if self.random.random_ratio(3, 4) { paths.len().saturating_sub(3) } else { 0 };
        let Some(path) = paths[skipped..].choose(&mut self.random) else { return Ok(()) };
        let is_lost = self.random.random_ratio(1, 3);
        self.log(format_args!("the store {} {path}", if is_lost { "loses" } else { "damages" }));
        match is_lost {
            true => self.setup.store.lose(path).await?,
            false => self.setup.store.damage(path, self.random.random::<u16>().into()).await?,
        }
        // No other file refers to the newest increment.
        self.record_damage(!is_lost || kind != "increments" || Some(path) != paths.last());
        Ok(())
    }

    fn record_damage(&mut self, is_detectable: bool) {
        self.may_be_damaged = true;
        for table in &mut self.tables {
            table.saved = table
                .saved
                .take()
                .filter(|_| is_detectable)
                .map(|saved| SavedState { may_be_damaged: true, ..saved });
        }
    }

    async fn interrupt(&mut self, outage: Outage) -> anyhow::Result<()> {
        self.log(format_args!("{outage:?}"));
        self.setup.outage.set(Some(outage));
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.client = connect(self.setup.nodes)?;
        wait_for_nodes(&self.admin(), self.setup.nodes).await
    }

    /// Waits until no job is running. Returns the last one.
    async fn await_job(&self) -> anyhow::Result<BackupJob> {
        until_every("the job ends", TIMEOUT, POLL_INTERVAL, async || {
            let progress =
                self.admin().list_backups(ListBackupsRequest::default()).await?.job.unwrap_or_default();
            ensure!(progress.job.as_ref().is_none_or(|job| job.ended_ms != 0), "{progress:?}");
            Ok(progress.job.unwrap_or_default())
        })
        .await
    }

    async fn backup_ids(&self) -> anyhow::Result<Vec<String>> {
        let backups = self.admin().list_backups(ListBackupsRequest::default()).await?.backups;
        Ok(backups.into_iter().map(|backup| backup.source.unwrap_or_default().backup).collect())
    }

    fn live_tables(&mut self) -> impl Iterator<Item = &mut ModelTable> {
        self.tables.iter_mut().filter(|table| table.cluster == self.cluster && table.dropped_ms.is_none())
    }

    fn live(&mut self, name: &str) -> Option<&mut ModelTable> {
        self.live_tables().find(|table| table.name == name)
    }

    fn admin(&self) -> Admin {
        self.client.admin().with_deadline(TIMEOUT)
    }

    fn log(&self, what: impl std::fmt::Display) {
        self.setup.trace.log(what);
    }
}
