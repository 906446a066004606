//! A follower misses writes until it needs snapshots, on a disk that has no room for a second copy.
//!
//! ```text
//!   write all keys ─▶ the disks are 75 % full ─▶ crash ─▶ split or merge ─▶ overwrite
//!                  ─▶ in some runs: a restart without a majority ─▶ restarts at random times ─▶ it has caught up
//! ```
//!
//! No key is ever deleted. So each stale read on the follower must find its key.

use std::cell::RefCell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::limit::until_every;
use e2e::reshape;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use instance::Member;
use proto::v1::problem::Kind;
use proto::v1::{StatusRequest, StatusResponse};
use rand::RngExt as _;
use rand::rngs::StdRng;
use state_machine::engine::StateEngine as _;
use storage::disk::{DiskSpace, FileSystem};
use tokio::time::sleep;
use trilith_client::{Admin, PutOptions, ScanOptions, Table};

use crate::bugs::Bug;
use crate::clients::{Clients, connect, create_table, wait_for_nodes};
use crate::site::Site;
use crate::state_disk::{StateDisk, all_keys};
use crate::trace::Trace;

pub const NODES: usize = 3;
const TABLE: &str = "things";
const KEYS: usize = 100;
const VALUE_BYTES: usize = 6 << 10;
const CONCURRENT_WRITES: usize = 8;
/// The size of a disk until the data is written.
const LARGE_DISK_BYTES: u64 = 1 << 30;
/// After this time, leaders no longer keep entries for a node as if it were only slow.
const SILENCE: Duration = Duration::from_secs(6);
const TIMEOUT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const READ_TIMEOUT: Duration = Duration::from_millis(300);
const READ_PAUSE: Duration = Duration::from_millis(20);

/// A disk that has nothing but the state.
#[derive(Debug)]
pub struct SmallDisk {
    state: Arc<StateDisk>,
    total_bytes: AtomicU64,
}

#[derive(Debug, Clone, Copy)]
pub enum Power {
    Off,
    On,
}

pub struct Scenario {
    pub sites: Vec<Rc<Site>>,
    pub disks: Vec<Arc<SmallDisk>>,
    /// The node that falls behind.
    pub follower: usize,
    pub bug: Option<Bug>,
    /// The nodes that must crash or start after this tick.
    pub switches: RefCell<Vec<(usize, Power)>>,
    pub trace: Rc<Trace>,
}

impl SmallDisk {
    pub fn of(state: Arc<StateDisk>) -> Arc<Self> {
        Arc::new(Self { state, total_bytes: AtomicU64::new(LARGE_DISK_BYTES) })
    }

    fn used_bytes(&self) -> u64 {
        self.state.approximate_bytes(&[all_keys()])
    }
}

impl FileSystem for SmallDisk {
    fn space(&self, _folder: &Path) -> io::Result<DiskSpace> {
        let total = self.total_bytes.load(Ordering::Relaxed);
        Ok(DiskSpace { free: total.saturating_sub(self.used_bytes()), total })
    }
}

impl Scenario {
    pub async fn run(&self, mut random: StdRng) -> anyhow::Result<()> {
        let client = connect(NODES)?;
        let admin = client.admin().with_deadline(TIMEOUT);
        let table = client.table(TABLE).with_deadline(TIMEOUT);
        let (before, after) = match self.bug {
            Some(Bug::StaleReadFromEmptyReplica) => (1, 3),
            _ => (random.random_range(1..=3), random.random_range(1..=3)),
        };
        wait_for_nodes(&admin, NODES).await?;
        create_table(&admin, TABLE, before, false).await?;
        write_all(&table, 0).await?;
        // The metadata needs a majority without the follower, and all replicas must have the writes.
        sleep(SILENCE / 2).await;
        // The commit index is synced with the next write. Without one, a crash could hide the last keys.
        table.put(key(0), value(0), PutOptions::default()).await?;
        sleep(SILENCE / 2).await;
        let used_bytes = self.disks.iter().map(|disk| disk.used_bytes()).max().unwrap_or_default();
        self.disks.iter().for_each(|disk| disk.total_bytes.store(used_bytes * 4 / 3, Ordering::Relaxed));

        self.trace.log(format_args!("{before} partitions become {after}"));
        // A merge needs all nodes to begin.
        if after < before {
            reshape::set_partition_count(&admin, TABLE, after).await?;
            sleep(Duration::from_millis(random.random_range(0..1_500))).await;
        }
        self.switch(self.follower, Power::Off).await;
        sleep(SILENCE).await;
        reshape::set_partition_count(&admin, TABLE, after).await?;
        sleep(SILENCE).await;
        write_all(&table, 1).await?;
        write_all(&table, 2).await?;

        tokio::select! {
            result = self.read_stale() => result?,
            result = self.bring_back(&admin, &mut random) => result?,
        }
        for number in 0..KEYS {
            let item = table.get(key(number)).await?;
            ensure!(
                item.is_some_and(|item| item.value == value(2)),
                "{} has lost its last value",
                key(number)
            );
        }
        Ok(())
    }

    async fn bring_back(&self, admin: &Admin, random: &mut StdRng) -> anyhow::Result<()> {
        if random.random_ratio(1, 3) {
            self.start_without_majority(admin).await?;
        } else {
            self.switch(self.follower, Power::On).await;
        }
        // More would count as a crash loop.
        for _ in 0..random.random_range(0..=3) {
            sleep(Duration::from_millis(random.random_range(0..4_000))).await;
            self.switch(self.follower, Power::Off).await;
            self.switch(self.follower, Power::On).await;
        }
        until_every("the follower has caught up", TIMEOUT, POLL_INTERVAL, async || {
            self.follower_node()?.ready()?;
            let status = status(admin).await?;
            ensure!(
                status.partitions_under_replicated == 0 && status.problems.is_empty(),
                "{:?}",
                status.problems
            );
            Ok(())
        })
        .await
    }

    /// The other replicas are no majority then. So the follower must delete nothing, and ask for space.
    async fn start_without_majority(&self, admin: &Admin) -> anyhow::Result<()> {
        let other = (self.follower + 1) % NODES;
        self.switch(other, Power::Off).await;
        self.switch(self.follower, Power::On).await;
        until_every("the status asks for space", TIMEOUT, POLL_INTERVAL, async || {
            let problems = status(admin).await?.problems;
            ensure!(problems.iter().any(|problem| problem.kind() == Kind::NoSpaceToCatchUp), "{problems:?}");
            Ok(())
        })
        .await?;
        let stopped = self.follower_node()?.groups.damaged();
        ensure!(stopped.is_empty(), "a state was deleted without a majority: {stopped:?}");
        self.switch(other, Power::On).await;
        Ok(())
    }

    /// Reads from the follower until a read misses a key.
    async fn read_stale(&self) -> anyhow::Result<()> {
        let table = Clients::connect_to(self.follower + 1)?.table(TABLE).with_deadline(READ_TIMEOUT);
        let gets = async {
            for number in (0..KEYS).cycle() {
                let item = table.get_stale(key(number)).await;
                ensure!(!matches!(item, Ok(None)), "a stale read misses {}", key(number));
                sleep(READ_PAUSE).await;
            }
            Ok(())
        };
        let scans = async {
            loop {
                let scan = table.scan(ScanOptions { stale: true, keys_only: true, ..ScanOptions::default() });
                if let Ok(items) = scan.items().try_collect::<Vec<_>>().await {
                    ensure!(items.len() == KEYS, "a stale scan has {} of {KEYS} keys", items.len());
                }
                sleep(READ_PAUSE * 5).await;
            }
        };
        tokio::select! {
            result = gets => result,
            result = scans => result,
        }
    }

    fn follower_node(&self) -> anyhow::Result<Arc<Member>> {
        self.sites[self.follower]
            .node()
            .and_then(|node| node.member().ok())
            .context("the follower does not run")
    }

    async fn switch(&self, node: usize, power: Power) {
        self.switches.borrow_mut().push((node, power));
        sleep(READ_PAUSE).await;
    }
}

async fn status(admin: &Admin) -> anyhow::Result<StatusResponse> {
    Ok(admin.status(StatusRequest::default()).await?)
}

fn key(number: usize) -> String {
    format!("key-{number:03}")
}

fn value(round: u8) -> Vec<u8> {
    vec![round; VALUE_BYTES]
}

async fn write_all(table: &Table, round: u8) -> anyhow::Result<()> {
    let puts =
        stream::iter(0..KEYS).map(|number| table.put(key(number), value(round), PutOptions::default()));
    puts.buffer_unordered(CONCURRENT_WRITES).try_for_each(async |_| Ok(())).await?;
    Ok(())
}
