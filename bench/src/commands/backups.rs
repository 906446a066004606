//! Backups to a folder and restores from it: their throughput beside `cp`, their memory, their effect on
//! puts, and the recovery point of continuous backup.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, ensure};
use bench::{
    cluster::{NODES, TrilithCluster, Usage, fresh_folder, process::wait_until_idle},
    load::{self, Distribution, Keys, Load, LoadResult, Workload},
    report::{Goal, Machine, Metric, Unit},
    target::{Routing, Trilith},
};
use proto::v1::{
    ChangeSettingsRequest, CreateTableRequest, DescribeTableRequest, DropTableRequest, GetJobRequest,
    HistorySettings, ListBackupsRequest, RestoreTableRequest, SettingUpdate, StartBackupRequest,
    TableOptions,
};
use tempfile::TempDir;
use tokio::{process::Command, time::sleep};
use trilith_client::{Admin, Client, Options};

use super::{Launcher, print, print_comparison, progress};

const TABLE: &str = "default";
const KEY_SIZE: usize = 16;
const VALUE_SIZE: usize = 1 << 10;
const CLIENTS: usize = 64;
/// The keys and the value size of the puts during a backup.
const PUT_KEYS: u64 = 10_000;
const PUT_VALUE_SIZE: usize = 256;
const PUT_DURATION: Duration = Duration::from_secs(5);
const MANY_PARTITIONS: u32 = 100;
/// Three intervals of continuous backup.
const CONTINUOUS_DURATION: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const JOB_TIMEOUT: Duration = Duration::from_mins(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Flags of `backups`.
#[derive(Debug, clap::Args)]
pub struct BackupsArguments {
    #[command(flatten)]
    launcher: Launcher,
    /// Number of items. Each has 1 KiB.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    items: u64,
    /// Number of rounds. The table shows medians over them.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// A cluster with its backup store.
struct Benchmark<'a> {
    arguments: &'a BackupsArguments,
    cluster: &'a TrilithCluster,
    admin: Admin,
    store: TempDir,
}

/// Runs `backups`.
pub async fn run(arguments: BackupsArguments) -> anyhow::Result<()> {
    let started = arguments.launcher.start_trilith(NODES as u32, false).await?;
    let client = Client::connect(started.cluster.endpoints(), Options::default()).await?;
    let benchmark = Benchmark {
        arguments: &arguments,
        cluster: &started.cluster,
        admin: client.admin().with_deadline(JOB_TIMEOUT),
        store: fresh_folder(&arguments.launcher.work_dir, "backups-")?,
    };
    benchmark.use_empty_store().await?;
    let mut metrics = vec![benchmark.recovery_point().await?, benchmark.slowest_put().await?];
    benchmark.fill().await?;
    metrics.push(benchmark.puts_during_backups().await?);
    metrics.extend(benchmark.throughput().await?);
    print(&format!("{}\n\n", Machine::detect(&arguments.launcher.work_dir)))?;
    print_comparison(["backup or restore", "baseline"], &metrics)?;
    started.cluster.stop().await?;
    Ok(())
}

impl Benchmark<'_> {
    /// Writes are held while a backup takes its moment.
    async fn slowest_put(&self) -> anyhow::Result<Metric> {
        progress(&format!("puts to {MANY_PARTITIONS} partitions"));
        let name = format!("slowest put, {MANY_PARTITIONS} partitions, beside no backup");
        let mut metric = Metric::new(name, Unit::Milliseconds);
        self.cluster.create_table("many", MANY_PARTITIONS).await?;
        let slowest_ms = |result: LoadResult| (result.latency.max_us as f64 / 1e3).into();
        let puts = async || self.puts("many", 1, PUT_DURATION).await;
        // The first puts wake the partitions.
        puts().await?;
        for _ in 0..self.arguments.rounds {
            metric.baseline.push(slowest_ms(puts().await?));
            let (result, ()) = tokio::try_join!(puts(), self.back_up())?;
            metric.trilith.push(slowest_ms(result));
        }
        self.drop_table("many").await?;
        Ok(metric)
    }

    /// The greatest age of the newest state that can be restored, under load.
    async fn recovery_point(&self) -> anyhow::Result<Metric> {
        progress("continuous backup");
        let history = Some(HistorySettings { backup: true, ..HistorySettings::default() });
        let name = "continuous".to_owned();
        self.cluster
            .create(CreateTableRequest {
                name,
                options: Some(TableOptions { history, ..TableOptions::default() }),
                ..CreateTableRequest::default()
            })
            .await?;
        let restorable_until = async || {
            let backups = self.admin.list_backups(ListBackupsRequest::default()).await?.backups;
            anyhow::Ok(Duration::from_millis(backups.first().map_or(0, |newest| newest.restorable_until_ms)))
        };
        // The first backup starts by itself.
        poll(async || Ok(!restorable_until().await?.is_zero())).await?;
        let mut oldest = Duration::ZERO;
        let observe = async {
            loop {
                let until = restorable_until().await?;
                oldest = oldest.max(SystemTime::UNIX_EPOCH.elapsed()?.saturating_sub(until));
                sleep(10 * POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            puts = self.puts("continuous", CLIENTS, CONTINUOUS_DURATION) => puts.map(drop),
            failed = observe => failed,
        }?;
        self.drop_table("continuous").await?;
        let mut metric = Metric::new("oldest recovery point under load", Unit::Seconds);
        metric.trilith.push(oldest.as_secs_f64().into());
        Ok(metric)
    }

    async fn fill(&self) -> anyhow::Result<()> {
        let items = self.arguments.items;
        progress(&format!("writing {items} items"));
        let keys = Keys::new(items, KEY_SIZE, Distribution::Sequential);
        let mut all = Load::closed(512, JOB_TIMEOUT, Workload::new(keys, (VALUE_SIZE, VALUE_SIZE), 0.0, 1));
        all.operations = Some(items);
        self.load(TABLE, &all).await.map(drop)
    }

    /// With the default rate limit. One backup follows another, so that there is always one.
    async fn puts_during_backups(&self) -> anyhow::Result<Metric> {
        let mut metric = Metric::new("puts of 64 clients, beside no backup", Unit::PerSecond)
            .with_goal(Goal::AtLeast(0.8));
        self.cluster.create_table("puts", 1).await?;
        let puts = async || self.puts("puts", CLIENTS, PUT_DURATION).await;
        for _ in 0..self.arguments.rounds {
            self.settle().await?;
            metric.baseline.push(puts().await?.per_second.into());
            self.settle().await?;
            let backups = async {
                let end = Instant::now() + PUT_DURATION;
                while Instant::now() < end {
                    self.use_empty_store().await?;
                    self.back_up().await?;
                }
                Ok(())
            };
            let (result, ()) = tokio::try_join!(puts(), backups)?;
            metric.trilith.push(result.per_second.into());
            progress(&format!("puts: {}", metric.last_round("no backup")));
        }
        self.drop_table("puts").await?;
        Ok(metric)
    }

    /// Without a rate limit and without other load.
    async fn throughput(&self) -> anyhow::Result<[Metric; 4]> {
        self.set("snapshot_bytes_per_second", "0").await?;
        let rate = |name, goal| Metric::new(name, Unit::MegabytesPerSecond).with_goal(Goal::AtLeast(goal));
        let mut backup = rate("full backup, beside cp", 0.5);
        let mut restore = rate("restore of three replicas, beside cp of three copies", 0.33);
        let mut backup_memory = Metric::new("additional memory of a node for a backup", Unit::Mebibytes);
        let mut restore_memory = Metric::new("additional memory of a node for a restore", Unit::Mebibytes);
        let megabytes = (self.arguments.items * (KEY_SIZE + VALUE_SIZE) as u64) as f64 / 1e6;
        for _ in 0..self.arguments.rounds {
            let store = self.use_empty_store().await?;
            let (seconds, mebibytes) = self.measure(self.back_up()).await?;
            backup.trilith.push((megabytes / seconds).into());
            backup_memory.trilith.push(mebibytes.into());
            backup.baseline.push((megabytes / self.copy(&store, 1).await?).into());
            let (seconds, mebibytes) = self.measure(self.restore("copy")).await?;
            restore.trilith.push((megabytes / seconds).into());
            restore_memory.trilith.push(mebibytes.into());
            self.drop_table("copy").await?;
            restore.baseline.push((megabytes / self.copy(&store, NODES).await?).into());
            progress(&format!("backup: {}; restore: {}", backup.last_round("cp"), restore.last_round("cp")));
        }
        Ok([backup, restore, backup_memory, restore_memory])
    }

    /// The seconds that a job takes, and the greatest growth of a node's resident memory in MiB.
    async fn measure(&self, job: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<(f64, f64)> {
        self.settle().await?;
        let nodes = self.cluster.process_ids()?;
        let resident = || -> anyhow::Result<Vec<u64>> {
            nodes.iter().map(|node| Ok(Usage::of(&[*node])?.resident_bytes)).collect()
        };
        let (before, mut growth, start) = (resident()?, 0, Instant::now());
        let observe = async {
            loop {
                for (now, before) in resident()?.into_iter().zip(&before) {
                    growth = growth.max(now.saturating_sub(*before));
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            result = job => result,
            failed = observe => failed,
        }?;
        Ok((start.elapsed().as_secs_f64(), growth as f64 / f64::from(1 << 20)))
    }

    /// The seconds that `cp -r` takes for this many copies of a folder, with `sync` after it.
    async fn copy(&self, folder: &Path, copies: usize) -> anyhow::Result<f64> {
        self.settle().await?;
        let target = fresh_folder(&self.arguments.launcher.work_dir, "copies-")?;
        let start = Instant::now();
        for copy in 0..copies {
            execute(Command::new("cp").arg("-r").arg(folder).arg(target.path().join(copy.to_string())))
                .await?;
        }
        execute(&mut Command::new("sync")).await?;
        Ok(start.elapsed().as_secs_f64())
    }

    /// Waits until the nodes and the disk have finished earlier work.
    async fn settle(&self) -> anyhow::Result<()> {
        wait_until_idle(&self.cluster.process_ids()?, IDLE_TIMEOUT).await?;
        execute(&mut Command::new("sync")).await
    }

    /// Deletes all backups, so that the next one saves all data. Returns the folder of the store.
    async fn use_empty_store(&self) -> anyhow::Result<PathBuf> {
        for earlier in fs::read_dir(self.store.path())? {
            tokio::fs::remove_dir_all(earlier?.path()).await?;
        }
        let folder = fs::canonicalize(fresh_folder(self.store.path(), "store-")?.keep())?;
        self.set("backup_store", &format!("file://{}", folder.display())).await?;
        Ok(folder)
    }

    async fn back_up(&self) -> anyhow::Result<()> {
        let id = self.admin.start_backup(StartBackupRequest {}).await?.job.unwrap_or_default().id;
        poll(async || {
            let response = self.admin.get_job(GetJobRequest { id: id.clone() }).await?;
            let job = response.job.context("the response has no job")?;
            ensure!(job.failure.is_empty(), "the backup has failed: {}", job.failure);
            Ok(job.ended_ms != 0)
        })
        .await
    }

    async fn restore(&self, name: &str) -> anyhow::Result<()> {
        let (name, table) = (name.to_owned(), TABLE.to_owned());
        self.admin
            .restore_table(RestoreTableRequest {
                name: name.clone(),
                table,
                ..RestoreTableRequest::default()
            })
            .await?;
        let request = DescribeTableRequest { name, ..DescribeTableRequest::default() };
        poll(async || Ok(self.admin.describe_table(request.clone()).await?.restore.is_none())).await
    }

    async fn puts(&self, table: &str, clients: usize, duration: Duration) -> anyhow::Result<LoadResult> {
        let keys = Keys::new(PUT_KEYS, KEY_SIZE, Distribution::Uniform);
        let workload = Workload::new(keys, (PUT_VALUE_SIZE, PUT_VALUE_SIZE), 0.0, 1);
        self.load(table, &Load::closed(clients, duration, workload)).await
    }

    async fn load(&self, table: &str, load: &Load) -> anyhow::Result<LoadResult> {
        let target = Trilith::open(&self.cluster.endpoints(), NODES, table, Routing::Leader).await?;
        let result = load::run(&Arc::new(target), load).await?;
        ensure!(result.failed == 0, "puts failed: {:?}", result.last_failure);
        Ok(result)
    }

    async fn set(&self, name: &str, value: &str) -> anyhow::Result<()> {
        let settings = vec![SettingUpdate { name: name.to_owned(), value: Some(value.to_owned()) }];
        self.admin
            .change_settings(ChangeSettingsRequest { settings, ..ChangeSettingsRequest::default() })
            .await?;
        Ok(())
    }

    async fn drop_table(&self, name: &str) -> anyhow::Result<()> {
        self.admin.drop_table(DropTableRequest { name: name.to_owned() }).await?;
        Ok(())
    }
}

/// Waits until a job has ended.
async fn poll(mut has_ended: impl AsyncFnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let start = Instant::now();
    while !has_ended().await? {
        ensure!(start.elapsed() < JOB_TIMEOUT, "a job has not ended within {JOB_TIMEOUT:?}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn execute(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().await.with_context(|| format!("cannot run {command:?}"))?;
    ensure!(status.success(), "{command:?} has failed: {status}");
    Ok(())
}
