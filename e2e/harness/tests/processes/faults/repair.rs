//! Damages the files and the disk of one node under load. No request may fail, and the repair is automatic.
//!
//! `E2E_MEBIBYTES` sets the size of the data.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::cluster::DiskFault;
use e2e::commands::{CommandResult, trilith};
use e2e::workload::{Load, RunningLoad, check_history};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, bulk_data, files, limit, replicas, until};
use proto::v1::problem::Kind;
use proto::v1::{NodeState, Problem};
use trilith_client::Client;

const BULK: &str = "bulk";
/// The damaged node. Node 0 reports the status.
const NODE: usize = 1;
const NAME: &str = "node-2";
const RECEIVED_BYTES: &str = "trilith_snapshot_received_bytes_total";
const MAX_DETECTION_TIME: Duration = Duration::from_secs(60);
const MAX_REPAIR_TIME: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    DataBlock,
    Blob,
    IndexBlock,
    GroupRecords,
    Level0,
    Manifest,
    LogSegment,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn each_kind_of_file_is_repaired() -> anyhow::Result<()> {
    use Target::{Blob, DataBlock, GroupRecords, IndexBlock, Level0, LogSegment, Manifest};
    let mebibytes = bulk_data::mebibytes_or(64);
    let mut test = Test::start("repair", ClusterOptions::default(), mebibytes).await?;
    for target in [DataBlock, Blob, IndexBlock, GroupRecords, Level0, Manifest, LogSegment] {
        let id = test.cluster.id_of(NODE).await?;
        let starts = test.restarts()?;
        let received = test.cluster.metric(NODE, RECEIVED_BYTES).await?;
        let file = test.damage(target).await?;
        let began = Instant::now();
        let observe = async {
            test.await_named(&file).await?;
            let named = began.elapsed();
            test.await_repair().await?;
            anyhow::Ok((named, began.elapsed().saturating_sub(named)))
        };
        let (named, repaired) = if matches!(target, Manifest | LogSegment) {
            observe.await?
        } else {
            let (times, scrub) = tokio::try_join!(observe, test.cluster.scrub())?;
            ensure!(scrub.differences.is_empty() && scrub.repaired_partitions == 0, "{scrub:?}");
            times
        };
        // A restart resets the counter.
        let keeps_running = matches!(target, DataBlock | IndexBlock | GroupRecords);
        let copied =
            test.cluster.metric(NODE, RECEIVED_BYTES).await? - if keeps_running { received } else { 0 };
        let copied = copied >> 20;
        test.scenario.log(format_args!(
            "{target:?}, {file}: named after {named:.1?}, repaired {repaired:.1?} later, {copied} MiB of snapshots"
        ));
        ensure!((test.cluster.id_of(NODE).await? != id) == (target == LogSegment), "{target:?}: the id");
        ensure!(
            (test.restarts()? > starts) == matches!(target, Level0 | Blob),
            "{target:?}: restarts by itself"
        );
        test.check_requests()?;
        test.forget_damage().await?;
    }
    test.finish().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn damage_that_a_read_or_a_compaction_finds_is_repaired() -> anyhow::Result<()> {
    let mut test = Test::start("repair without a scrub", ClusterOptions::default(), 8).await?;
    for target in [Target::DataBlock, Target::Blob] {
        let file = test.damage(target).await?;
        // The node restarts to remove a blob file.
        test.check_scan(target == Target::Blob).await?;
        // RocksDB does not name a blob file that fails its checksum.
        test.await_named(if target == Target::Blob { "Corruption" } else { &file }).await?;
        test.await_repair().await?;
        test.forget_damage().await?;
    }

    let file = test.damage(Target::DataBlock).await?;
    ensure!(test.compact().await?.success().is_err(), "the compaction has read the damaged block");
    test.await_named(&file).await?;
    test.await_repair().await?;
    test.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_changed_with_a_valid_checksum_is_repaired() -> anyhow::Result<()> {
    let mut test = Test::start("silent change", ClusterOptions::default(), 8).await?;
    test.cluster.stop(NODE).await?;
    let folder = test.cluster.data(NODE)?.to_owned();
    {
        let state = rocksdb::DB::open_default(folder.join("state"))?;
        let mut all = state.iterator(rocksdb::IteratorMode::Start).flatten();
        let (key, mut value) = all.find(|(key, _)| key.ends_with(b"bulk-000007")).context("no such item")?;
        value[value.len() / 2] ^= 1;
        state.put(key, value)?;
        state.flush()?;
    }
    test.cluster.start(NODE).await?;
    test.cluster.await_healthy().await?;

    let scrub = test.cluster.scrub().await?;
    ensure!(scrub.repaired_partitions == 1 && scrub.damaged_files == 0, "{scrub:?}");
    let kept = files::with_extension(&folder.join("differences"), "txt")?;
    let kept = kept.iter().map(fs::read_to_string).collect::<Result<String, _>>()?;
    ensure!(kept.lines().count() == 1 && kept.starts_with("different") && kept.contains("bulk-000007"));
    test.await_repair().await?;
    test.finish().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_node_whose_reads_fail_stays_up_and_recovers() -> anyhow::Result<()> {
    let options = ClusterOptions { fault_injection: true, ..ClusterOptions::default() };
    let mut test = Test::start("failing reads", options, 8).await?;
    test.compact().await?.success()?;
    test.cluster.set_disk(NODE, Some((DiskFault::ReadFails, 0)))?;
    // The node restarts to open its database again.
    test.check_scan(true).await?;
    test.await_named("Input/output error").await?;
    let writes = test.load.history.counts().acknowledged;
    limit::until("writes continue", MAX_DETECTION_TIME, async || {
        ensure!(test.load.history.counts().acknowledged > writes + 1_000, "too few writes");
        Ok(())
    })
    .await?;
    ensure!(test.cluster.exit_status(NODE)?.is_none(), "the node has exited");
    test.cluster.set_disk(NODE, None)?;
    test.cluster.forget_damage(NODE)?;
    test.await_repair().await?;
    test.finish().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_node_is_drained_after_its_second_damaged_file() -> anyhow::Result<()> {
    let options = ClusterOptions { nodes: 4, ..ClusterOptions::default() };
    let mut test = Test::start("failing disk", options, 8).await?;
    test.damage(Target::DataBlock).await?;
    test.cluster.scrub().await?;
    test.await_repair().await?;
    test.damage(Target::DataBlock).await?;
    test.cluster.scrub().await?;
    limit::until("the node is drained", MAX_DETECTION_TIME, async || {
        let status = test.cluster.status_of(0).await?;
        ensure!(status.problems.iter().any(|problem| problem.kind() == Kind::DiskFailing), "{status:?}");
        let map = test.client.admin().map().await?;
        let node = map.nodes.iter().find(|node| node.name == NAME).context("the node is gone")?;
        ensure!(node.state() == NodeState::Drained, "it is {:?}", node.state());
        Ok(())
    })
    .await?;
    test.finish().await
}

/// A cluster with bulk data, under load.
struct Test {
    cluster: Cluster,
    client: Client,
    load: RunningLoad,
    items: usize,
    scenario: Scenario,
}

impl Test {
    async fn start(name: &'static str, options: ClusterOptions, mebibytes: usize) -> anyhow::Result<Self> {
        let scenario = Scenario::start(name)?;
        let cluster = Cluster::form(options).await?;
        cluster.create_table(BULK, 8).await?;
        let client = cluster.client()?;
        let bulk = client.table(BULK).with_deadline(TIMEOUT);
        let items = bulk_data::write(&bulk, mebibytes).await? + bulk_data::write_small(&bulk, 4).await?;
        let table = "default".to_owned();
        let deadline = limit::timeout(Duration::from_secs(10));
        let seed = scenario.seed();
        let load =
            Load { table, keys: 200, writers: 2, readers: 2, deadline, seed, bug: None }.start(&client);
        Ok(Self { cluster, client, load, items, scenario })
    }

    /// Inverts a byte, and returns the name of the file.
    async fn damage(&mut self, target: Target) -> anyhow::Result<String> {
        let state = self.cluster.data(NODE)?.join("state");
        let inputs = files::with_extension(&state, "sst")?;
        // Afterwards, all data is in the last level, and no compaction is due.
        self.compact().await?.success()?;
        // Nothing would find the damage of a file that is obsolete, or that compactions skip.
        until("the inputs of the compaction are deleted", async || {
            let left: Vec<_> = inputs.iter().filter(|file| file.exists()).collect();
            ensure!(left.is_empty(), "these are left: {left:?}");
            Ok(())
        })
        .await?;
        let needs_start = matches!(target, Target::Manifest | Target::LogSegment);
        if needs_start || target == Target::Level0 {
            // A node flushes its memtable when it stops.
            self.cluster.stop(NODE).await?;
        }
        if target == Target::Level0 {
            self.cluster.start(NODE).await?;
            self.cluster.await_healthy().await?;
        }
        let by_size = files::with_extension(&state, "sst")?;
        let largest = by_size.first().context("there is no SST file")?.clone();
        let flip_middle = |file: PathBuf| files::flip_in_the_middle(&file).map(|_| file);
        let file = match target {
            Target::DataBlock => flip_middle(largest)?,
            Target::Blob => flip_middle(
                files::with_extension(&state, "blob")?.first().context("there is no blob file")?.clone(),
            )?,
            Target::IndexBlock => files::flip_index_block(&largest).map(|()| largest)?,
            // The records of all groups are next to those of the meta group, which have this name.
            Target::GroupRecords => files::flip_text(&by_size, "node-")?.0,
            Target::Level0 => flip_middle(by_size.into_iter().max().unwrap_or(largest))?,
            Target::Manifest => flip_middle(state.join(fs::read_to_string(state.join("CURRENT"))?.trim()))?,
            Target::LogSegment => files::flip_text_in_log(self.cluster.data(NODE)?, "key-0")?,
        };
        if needs_start {
            self.cluster.spawn(NODE, &[])?;
        }
        Ok(files::name_of(&file))
    }

    async fn compact(&self) -> anyhow::Result<CommandResult> {
        trilith(&self.cluster.endpoints(), &["node", "compact", NAME]).await
    }

    /// How often the node has restarted by itself.
    fn restarts(&self) -> anyhow::Result<usize> {
        Ok(self.cluster.log_of(NODE)?.matches("must be opened again: restarting").count())
    }

    /// A scan on the damaged node must return all items. It is repeated only if a restart has ended it.
    async fn check_scan(&self, may_restart: bool) -> anyhow::Result<()> {
        let scan = async || replicas::scan_node(&self.cluster, NODE, BULK).await;
        let restarts = self.restarts()?;
        let items = match scan().await {
            Err(_) if may_restart && self.restarts()? > restarts => {
                until("the node scans again", scan).await?
            }
            result => result?,
        };
        ensure!(items.len() == self.items, "the node returns {} of {} items", items.len(), self.items);
        Ok(())
    }

    async fn problems(&self) -> anyhow::Result<Vec<Problem>> {
        Ok(self.cluster.status_of(0).await?.problems)
    }

    async fn await_named(&self, text: &str) -> anyhow::Result<()> {
        // The scrub reads 16 MiB per second, and may reach the file last.
        let timeout = MAX_DETECTION_TIME + Duration::from_secs(self.items as u64 / 256);
        limit::until(&format!("a problem names {text}"), timeout, async || {
            let problems = self.problems().await?;
            let is_named =
                |problem: &Problem| problem.message.contains(NAME) && problem.message.contains(text);
            ensure!(problems.iter().any(is_named), "{problems:?}");
            Ok(())
        })
        .await
    }

    /// Waits until the node has all its replicas, and has deleted the damaged data.
    async fn await_repair(&self) -> anyhow::Result<()> {
        limit::until("the node is repaired", MAX_REPAIR_TIME, async || {
            let status = self.cluster.status_of(0).await?;
            let is_left = status.problems.iter().any(|problem| problem.kind() == Kind::DamagedData);
            ensure!(!is_left && status.partitions_under_replicated == 0, "{:?}", status.problems);
            ensure!(
                self.cluster.metric(NODE, "trilith_replicas_damaged").await? == 0,
                "replicas are damaged"
            );
            let kept = fs::read_dir(self.cluster.data(NODE)?.join("damaged")).map_or(0, Iterator::count);
            ensure!(kept == 0, "the damaged data is still kept");
            Ok(())
        })
        .await?;
        self.cluster.await_healthy().await
    }

    /// Otherwise the node would take the next damaged file for a failing disk.
    async fn forget_damage(&self) -> anyhow::Result<()> {
        self.cluster.forget_damage(NODE)?;
        limit::until("the damage is forgotten", MAX_DETECTION_TIME, async || {
            let problems = self.problems().await?;
            ensure!(problems.iter().all(|problem| problem.kind() != Kind::DataRepaired), "{problems:?}");
            Ok(())
        })
        .await
    }

    fn check_requests(&self) -> anyhow::Result<()> {
        let errors = self.load.take_errors();
        ensure!(errors.is_empty(), "requests have failed: {errors:?}");
        Ok(())
    }

    async fn finish(self) -> anyhow::Result<()> {
        let scrub = self.cluster.scrub().await?;
        let findings = scrub.damaged_files + scrub.repaired_partitions + scrub.skipped_partitions;
        ensure!(findings == 0 && scrub.differences.is_empty() && scrub.equal_partitions > 8, "{scrub:?}");
        let (history, errors) = self.load.finish().await?;
        ensure!(errors.is_empty(), "requests have failed: {errors:?}");
        replicas::check_equal(&self.cluster, "default").await?;
        check_history(&self.client.table("default"), &history).await?;
        let items = replicas::scan_node(&self.cluster, NODE, BULK).await?.len();
        ensure!(items == self.items, "the node has {items} of {} items", self.items);
        self.cluster.finish()
    }
}
