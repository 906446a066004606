//! Periodic maintenance tasks of a node. A group that has lost its quorum never blocks the others.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use backup::Stores;
use parking_lot::Mutex;
use placement::PartitionId;
use raft::Group;
use raft::group::HistoryLimits;
use raft::groups::Groups;
use raft::raft_state_machine::is_damage;
use raft_log::Log;
use router::Router;
use runtime::config::MemoryBudget;
use runtime::seams::{clock, fatal, threads};
use state_machine::engine::StateEngine;
use state_machine::partition::sessions::SessionUsage;
use storage::StateFiles;
use storage::disk::DiskMonitor;

const EXPIRY_INTERVAL: Duration = Duration::from_millis(50);
/// The interval for applying changed table settings and removing old history.
const TABLE_SETTINGS_INTERVAL: Duration = Duration::from_secs(1);
/// The changes that a continuous backup lacks, because the store is not available, use less than this part
/// of the space that can still be written. Each partition has the same share.
const UNSAVED_DIVISOR: u64 = 4;
/// On a nearly full disk, the histories may still grow by this part of the reserve. Each partition has the same share.
const HISTORY_RESERVE_DIVISOR: u64 = 4;
/// A history that only a watch has enabled may always have this size.
const MIN_IMPLICIT_HISTORY_BYTES: u64 = 1 << 20;
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// This part of the memory for client sessions stays free for those that begin until the next check.
const NEW_SESSION_DIVISOR: u64 = 4;
/// The logs are purged when this fraction of a memtable of the log was written, so that a segment
/// has few live entries left when it is compacted. The memtable of the state is nearly full by
/// then, so it is flushed only once.
const PURGE_BUFFER_FRACTION: f64 = 0.75;
/// The maximum time between two purges, if anything was written.
const PURGE_INTERVAL: Duration = Duration::from_secs(300);
/// The same on a nearly full disk, where only a purge frees the space of deleted items.
const PURGE_INTERVAL_NEARLY_FULL: Duration = Duration::from_secs(5);
const PURGE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The same while much is written. Entries that are purged late leave the segments, and are written again.
const BUSY_PURGE_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A replay takes at most about this long, and the time for the reads below.
const REPLAY_CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// A volume with 3,000 IOPS needs about three seconds for this many reads.
const MAX_SLOW_REPLAY_READS: u64 = 10_000;
/// The same for the page cache.
const MAX_CACHED_REPLAY_READS: u64 = 250_000;
/// The interval for checking whether a compaction would free the space of deleted items.
const COMPACTION_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A compaction must be able to free at least this fraction of the disk.
const MIN_RECLAIMABLE_DIVISOR: u64 = 100;
/// If the disk is still nearly full after all compactions, deleted items are still in use or few.
/// The next compaction waits for this many times the duration of the last ones, up to the limit
/// below.
const COMPACTION_PAUSE_FACTOR: u32 = 10;
const MAX_COMPACTION_PAUSE: Duration = Duration::from_secs(300);

/// The interval for adapting the options of the state database.
const TUNING_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two searches for garbage, and the same as a multiple of the duration of the last one.
const GARBAGE_SEARCH_INTERVAL: Duration = Duration::from_secs(30);
const GARBAGE_SEARCH_PAUSE_FACTOR: u32 = 50;

/// Removes expired items in all partitions whose leader is on this node.
pub(crate) async fn expire(groups: Arc<Groups>) {
    let active = Arc::new(Mutex::new(HashSet::new()));
    loop {
        for group in groups.matching(Group::has_expiring_items) {
            if group.has_due() && active.lock().insert(group.group) {
                let active = Arc::clone(&active);
                tokio::spawn(async move {
                    let mut more = true;
                    while more {
                        more = group.expire().await.unwrap_or_else(|error| {
                            tracing::debug!(partition = %group.group, %error, "cannot remove expired items");
                            false
                        });
                    }
                    active.lock().remove(&group.group);
                });
            }
        }
        tokio::time::sleep(EXPIRY_INTERVAL).await;
    }
}

/// Sends changed table settings to the groups whose leader is on this node, and removes their old
/// history.
pub(crate) async fn apply_table_settings(router: Arc<Router>, stores: Arc<Stores>, disk: Arc<DiskMonitor>) {
    let active = Arc::new(Mutex::new(HashSet::new()));
    loop {
        tokio::time::sleep(TABLE_SETTINGS_INTERVAL).await;
        let map = router.map();
        let groups = router.groups().all();
        let spare_bytes = disk.spare_bytes() / groups.len().max(1) as u64;
        // As for the log that other nodes lack, a quarter of the space is used at most.
        let unsaved_bytes = if stores.url().is_some() { spare_bytes / UNSAVED_DIVISOR } else { 0 };
        let history_growth = disk.min_free_bytes() / HISTORY_RESERVE_DIVISOR / groups.len().max(1) as u64;
        for group in groups.into_iter().filter(|group| group.is_leader()) {
            let Some(table) = map.partition(group.group).map(|partition| partition.table) else {
                continue;
            };
            if let Err(error) = group.limit_history_growth(router.full_disk(&group).map(|_| history_growth)) {
                tracing::debug!(partition = %group.group, %error, "cannot read the size of the history");
            }
            let is_idle = group.timers().is_hibernating() && group.has_settings(map.settings_version(table));
            if is_idle || group.group == PartitionId::META || !active.lock().insert(group.group) {
                continue;
            }
            let settings = map.unwatched_settings(table);
            // Such a history does not count for the quota, and gives way before the disk is nearly full.
            let of_quota = match (settings.table().max_bytes, group.applied().descriptor()) {
                (0, _) | (_, None) => u64::MAX,
                (quota, Some(owned)) => {
                    quota / u64::from(owned.bucket_count.get()) * u64::from(owned.buckets.count())
                }
            };
            let implicit_bytes = of_quota.min(spare_bytes).max(MIN_IMPLICIT_HISTORY_BYTES);
            let limits = HistoryLimits { unsaved_bytes, implicit_bytes };
            let active = Arc::clone(&active);
            tokio::spawn(async move {
                if let Err(error) = group.maintain(settings, limits).await {
                    tracing::debug!(partition = %group.group, %error, "cannot apply the table settings to a partition");
                }
                active.lock().remove(&group.group);
            });
        }
    }
}

/// Drops expired retry records, and keeps the client sessions of all replicas within their part of the memory.
/// Each node does so for the partitions that it leads. Compiled schemas take from the same part.
pub(crate) async fn trim_sessions(router: Arc<Router>, memory: MemoryBudget) {
    let load = &router.admission().load;
    loop {
        tokio::time::sleep(SESSION_CHECK_INTERVAL).await;
        let map = router.map();
        load.schemas.retain(|table, schema| {
            let values = map.stored_settings(table).and_then(|settings| settings.values.as_ref());
            values.is_some_and(|values| values.schema == schema)
        });
        let groups = router.groups().all();
        let budget = memory.session_bytes(groups.len(), load.schemas.used_bytes());
        let for_new_sessions = budget / NEW_SESSION_DIVISOR;
        load.new_session_bytes.store(for_new_sessions / groups.len().max(1) as u64, Ordering::Relaxed);
        groups.iter().for_each(|group| group.expire_retry_records());
        if session_bytes(&groups) > budget - for_new_sessions {
            let usage =
                groups.iter().map(|group| (group, group.applied().shared_sessions().lock().usage_by_user()));
            for (group, user, usage, max_bytes) in session_limits(usage, budget - for_new_sessions) {
                group.trim_sessions(user, usage, max_bytes);
            }
        }
    }
}

/// The memory of the client sessions of these replicas.
pub(crate) fn session_bytes(groups: &[Arc<Group>]) -> u64 {
    groups.iter().map(|group| group.applied().sessions().bytes as u64).sum()
}

/// Divides memory among the users, and the share of a user among its partitions. Returns the maximum for each
/// partition of the users that exceed their share.
fn session_limits<P: Copy>(
    partitions: impl Iterator<Item = (P, BTreeMap<u64, SessionUsage>)>,
    total: u64,
) -> Vec<(P, u64, SessionUsage, u64)> {
    let mut users = BTreeMap::<u64, Vec<(P, SessionUsage)>>::new();
    for (partition, usage) in partitions {
        usage.into_iter().for_each(|(user, usage)| users.entry(user).or_default().push((partition, usage)));
    }
    let sizes =
        |own: &[(P, SessionUsage)]| own.iter().map(|(_, usage)| usage.bytes as u64).collect::<Vec<_>>();
    let of_users = users.values().map(|own| sizes(own).into_iter().sum()).collect();
    let Some(share) = largest_share(of_users, total) else { return Vec::new() };
    let mut limits = Vec::new();
    for (user, own) in users {
        let Some(max_bytes) = largest_share(sizes(&own), share) else { continue };
        limits.extend(own.into_iter().map(|(partition, usage)| (partition, user, usage, max_bytes)));
    }
    limits
}

/// Divides memory so that small users get all that they need. Returns the maximum for each of the
/// others; none: there is enough for all.
fn largest_share(mut used: Vec<u64>, mut total: u64) -> Option<u64> {
    used.sort_unstable();
    for (index, bytes) in used.iter().enumerate() {
        let share = total / (used.len() - index) as u64;
        if *bytes > share {
            return Some(share);
        }
        total -= bytes;
    }
    None
}

/// Purges the Raft logs after enough writes, or after enough time.
pub(crate) async fn purge_logs(
    groups: Arc<Groups>,
    log: Arc<Log>,
    disk: Arc<DiskMonitor>,
    buffer_bytes: usize,
) {
    let threshold = (buffer_bytes as f64 * PURGE_BUFFER_FRACTION) as u64;
    let mut bytes = log.metrics().bytes();
    let mut last = clock::now();
    let mut pause = PURGE_CHECK_INTERVAL;
    let mut seen = bytes;
    loop {
        tokio::time::sleep(pause).await;
        let written = log.metrics().bytes();
        let until_next_check = (written - seen) as f64 * PURGE_CHECK_INTERVAL.div_duration_f64(pause);
        let is_near = written - bytes + until_next_check as u64 >= threshold;
        pause = if is_near { BUSY_PURGE_CHECK_INTERVAL } else { PURGE_CHECK_INTERVAL };
        seen = written;
        let needs_space = disk.is_nearly_full() && disk.has_room_for_file();
        let interval = if needs_space { PURGE_INTERVAL_NEARLY_FULL } else { PURGE_INTERVAL };
        // On a nearly full disk, the logs are purged without new writes too: followers that needed
        // old entries may have caught up.
        let is_due = (written > bytes || needs_space) && last.elapsed() >= interval;
        if written - bytes < threshold && !is_due {
            continue;
        }
        match groups.purge_logs().await {
            Ok(groups) => tracing::debug!(groups, "the state was flushed and the logs were purged"),
            // The node restarts.
            Err(error) if is_damage(&error) => continue,
            Err(error) => fatal::stop("cannot flush the state", &error),
        }
        if let Err(error) = log.free_space().await {
            fatal::stop("cannot purge the log", &error);
        }
        bytes = written;
        last = clock::now();
    }
}

/// Flushes the state if its log is small, but would take long to replay. After a crash, a node serves only when it
/// has done that.
pub(crate) async fn limit_replay(groups: Arc<Groups>) {
    loop {
        tokio::time::sleep(REPLAY_CHECK_INTERVAL).await;
        let is_slow = groups.engine().has_slow_reads();
        let max_reads = if is_slow { MAX_SLOW_REPLAY_READS } else { MAX_CACHED_REPLAY_READS };
        if groups.replay_reads() > max_reads
            && let Err(error) = groups.flush_state().await
            && !error.is_damage()
        {
            fatal::stop("cannot flush the state", &error);
        }
    }
}

/// Compacts files with many deleted items while the disk is nearly full. Without new writes,
/// RocksDB would not start these compactions.
pub(crate) async fn compact_deleted(state: Arc<dyn StateEngine>, disk: Arc<DiskMonitor>) {
    let is_needed = || disk.is_nearly_full() && disk.has_room_for_file();
    loop {
        tokio::time::sleep(COMPACTION_CHECK_INTERVAL).await;
        if !is_needed() {
            continue;
        }
        let engine = Arc::clone(&state);
        let least = disk.total_bytes() / MIN_RECLAIMABLE_DIVISOR;
        // Old files are deleted only after the new ones are complete, so limit the size of one
        // compaction.
        let max_bytes = disk.free_bytes() / 4;
        let ranges = match threads::blocking(move || engine.ranges_to_compact(least, max_bytes)).await {
            Ok(ranges) => ranges,
            Err(error) if error.is_damage() => continue,
            Err(error) => fatal::stop("cannot read the state", &error),
        };
        let began = clock::now();
        for range in ranges {
            if !is_needed() {
                break;
            }
            let engine = Arc::clone(&state);
            threads::blocking(move || engine.compact_range(&range)).await;
        }
        if is_needed() {
            tokio::time::sleep((began.elapsed() * COMPACTION_PAUSE_FACTOR).min(MAX_COMPACTION_PAUSE)).await;
        }
    }
}

/// Adapts the state database to its load and its disk.
pub(crate) async fn tune_state(files: Arc<dyn StateFiles>, disk: Arc<DiskMonitor>) {
    loop {
        tokio::time::sleep(TUNING_INTERVAL).await;
        let files = Arc::clone(&files);
        let spare_bytes = disk.spare_bytes();
        if let Err(error) = threads::blocking(move || files.tune(spare_bytes)).await {
            tracing::debug!(%error, "the options of the state database cannot be changed");
        }
    }
}

/// Finds large values that were overwritten or deleted, so that their space can be freed.
pub(crate) async fn find_garbage(files: Arc<dyn StateFiles>, groups: Arc<Groups>, disk: Arc<DiskMonitor>) {
    let mut pause = GARBAGE_SEARCH_INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        let files = Arc::clone(&files);
        let began = clock::now();
        if disk.has_room_for_file() {
            let has_erased_state = groups.take_erased_state();
            threads::blocking(move || {
                if has_erased_state {
                    files.limit_present_garbage();
                }
                files.find_garbage();
            })
            .await;
        }
        pause = GARBAGE_SEARCH_INTERVAL.max(began.elapsed() * GARBAGE_SEARCH_PAUSE_FACTOR);
    }
}

#[cfg(test)]
mod tests;
