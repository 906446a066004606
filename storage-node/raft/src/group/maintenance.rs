//! Background work of a leader for its group: it expires items, proposes the table's settings,
//! builds indexes, moves items, and trims history and client sessions.

use std::sync::atomic::Ordering;

use internal::{
    BuildIndex, Configure, DiskLevel, EnableHistory, PartitionSettings, Reorder, TrimHistory, TrimSessions,
    command,
};
use placement::BucketRange;
use runtime::memory::{Purpose, UserId};
use runtime::seams::threads;
use state_machine::engine::StateResult;
use state_machine::keys;
use state_machine::partition::execution::{Proposal, WriteRequest};
use state_machine::partition::expiry::{Sweep, earliest_deadline};
use state_machine::partition::history::{
    Retention, effective_retention, has_continuous_backup, has_implicit_history, kept_bytes, trim_revision,
    trim_saved,
};
use state_machine::partition::indexes::read_record;
use state_machine::partition::layout::SHARED_BUCKET;
use state_machine::partition::read_set::ReadSet;
use state_machine::partition::sessions::SessionUsage;
use state_machine::partition::{CommandResult, ItemOrder};

use super::{Group, GroupError};

/// The maximum number of items that one entry removes.
const MAX_EXPIRED_ITEMS: usize = 1000;
/// The search for the next deadline ends this far ahead. It steps over a tombstone for each renewed TTL.
const EXPIRY_HORIZON_MS: u64 = 30_000;
/// Each entry drops expired sessions. Smaller ones are not worth an entry of their own.
const MAX_IDLE_SESSION_BYTES: usize = 64 << 10;
/// The maximum number and the approximate maximum size of the items that one entry indexes or moves.
const MAX_STEP_ITEMS: u32 = 1000;
const MAX_STEP_BYTES: u32 = 1 << 20;

/// The share of a partition in the space for histories.
#[derive(Debug, Clone, Copy)]
pub struct HistoryLimits {
    /// Changes that a continuous backup lacks are kept beyond their retention while they use less.
    pub unsaved_bytes: u64,
    /// The maximum size of a history that only a watch has enabled.
    pub implicit_bytes: u64,
}

impl Group {
    /// Whether the partition may have items with a TTL.
    pub fn has_expiring_items(&self) -> bool {
        self.applied.next_due_ms() != u64::MAX
    }

    /// Whether this replica is the leader and has expired items to remove.
    pub fn has_due(&self) -> bool {
        let due = self.has_expiring_items() && self.applied.next_due_ms() <= self.leader_clock_ms();
        due && self.is_leader() && !self.applied.is_frozen() && !self.expiry_needs_space()
    }

    /// Whether the history would get the expired values, and a disk has no room for them.
    fn expiry_needs_space(&self) -> bool {
        let is_critical = matches!(self.peers.fullest_disk(|| self.nodes()), Some((DiskLevel::Critical, _)));
        is_critical
            && self
                .applied
                .settings()
                .and_then(|settings| effective_retention(&settings))
                .is_some_and(|kept| kept.before)
    }

    /// Whether the partition still holds items that expired by then, including those that are being
    /// removed.
    pub fn has_expired_items(&self, now_ms: u64) -> bool {
        self.applied.next_due_ms().min(self.expiring_from_ms.load(Ordering::Acquire)) <= now_ms
    }

    /// Removes expired items, if this replica is the leader. Returns whether there are more.
    pub async fn expire(&self) -> Result<bool, GroupError> {
        if !self.has_due() {
            return Ok(false);
        }
        self.expiring_from_ms.store(self.applied.next_due_ms(), Ordering::Release);
        let from_ms = self.applied.reset_next_due();
        let now_ms = self.leader_clock_ms();
        let revision = self.applied.progress().counter;
        let next_ms = self.expire_between(from_ms, now_ms).await;
        self.applied.note_due(*next_ms.as_ref().unwrap_or(&from_ms));
        *self.sweep.lock() = None;
        self.expiring_from_ms.store(u64::MAX, Ordering::Release);
        // A damaged record of the expiry index must not cause entries without a pause.
        Ok(next_ms? <= now_ms && self.applied.progress().counter > revision)
    }

    /// Removes the items with these deadlines. Returns when to search again.
    async fn expire_between(&self, from_ms: u64, now_ms: u64) -> Result<u64, GroupError> {
        let mut sweep = Sweep::new(from_ms..=now_ms);
        while self.expire_next(&mut sweep).await? && !self.expiry_needs_space() {}
        // A later merge records the deadlines of its buckets.
        let Some(descriptor) = &self.applied.descriptor() else { return Ok(u64::MAX) };
        let horizon_ms = match self.applied.progress().has_tree_nodes_or_deadlines {
            true => now_ms.saturating_add(EXPIRY_HORIZON_MS),
            false => u64::MAX,
        };
        Ok(self.search_expiry(|| earliest_deadline(&*self.engine, descriptor, &(from_ms..=horizon_ms)))?)
    }

    /// Proposes one entry, if any items are due. Returns whether the sweep continues.
    async fn expire_next(&self, sweep: &mut Sweep) -> Result<bool, GroupError> {
        let Some(descriptor) = &self.applied.descriptor() else { return Ok(false) };
        let before = sweep.position().clone();
        let keys = self.search_expiry(|| sweep.next_keys(&*self.engine, descriptor, MAX_EXPIRED_ITEMS))?;
        if keys.is_empty() {
            return Ok(false);
        }
        let has_more = keys.len() == MAX_EXPIRED_ITEMS && *sweep.position() > before;
        *self.sweep.lock() = Some(sweep.clone());
        let reads = |owned| ReadSet::of_keys(owned, keys.iter().cloned());
        if let Some(prefetch) = self.prefetch(UserId::SYSTEM, Purpose::Writes, reads) {
            prefetch.await;
        }
        match self.propose(WriteRequest::Expire(keys), None).await? {
            CommandResult::Operation(response) if response.content.is_none() => Ok(has_more),
            _ => Err(GroupError::Rejected("the partition is frozen, or an item is damaged")),
        }
    }

    /// Leaves the worker thread once for all reads of a search.
    fn search_expiry<T>(&self, search: impl FnOnce() -> T) -> T {
        if self.engine.has_slow_reads() { threads::block_in_place(search) } else { search() }
    }

    /// The number of expired items that are not removed yet, if this replica is the leader. It omits the buckets
    /// that a running sweep has passed.
    pub fn expired_keys(&self) -> StateResult<u64> {
        let expiring_ms = self.expiring_from_ms.load(Ordering::Acquire);
        let from_ms = self.applied.next_due_ms().min(expiring_ms);
        let now_ms = self.leader_clock_ms();
        let Some(owned) = self.applied.descriptor().filter(|_| from_ms <= now_ms && self.is_leader()) else {
            return Ok(0);
        };
        let sweep = self.sweep.lock().clone().unwrap_or_else(|| Sweep::new(from_ms..=now_ms));
        self.search_expiry(|| sweep.count_until(now_ms, &*self.engine, &owned))
    }

    /// Whether the group has this version of the table's settings, or a newer one.
    pub fn has_settings(&self, version: u64) -> bool {
        self.applied.settings().is_some_and(|known| known.table().version >= version)
    }

    /// Proposes the table's settings, if the group has older ones or none.
    pub async fn configure(&self, settings: PartitionSettings) -> Result<(), GroupError> {
        if self.has_settings(settings.table().version) {
            return Ok(());
        }
        let configure = Configure { settings: Some(settings) };
        self.propose(command::Command::Configure(configure), None).await.map(|_| ())
    }

    /// Starts to record changes, if the table keeps any: a watch is about to begin.
    pub async fn start_history(&self, settings: PartitionSettings) -> Result<(), GroupError> {
        self.configure(settings).await?;
        if self.applied.is_watchable() {
            return Ok(());
        }
        self.propose(command::Command::EnableHistory(EnableHistory {}), None).await.map(|_| ())
    }

    /// Proposes the table's settings before the next command, if the group has older ones or none.
    /// Commands after it are checked against them. This happens once for each version;
    /// [`Group::maintain`] repeats it if the proposal fails.
    pub fn configure_first(&self, version: u64, settings: impl FnOnce() -> PartitionSettings) {
        if self.proposed_settings_version.fetch_max(version, Ordering::AcqRel) >= version {
            return;
        }
        if !self.has_settings(version) {
            let configure = Configure { settings: Some(settings()) };
            // The command is queued. Its result is not needed.
            drop(self.propose(command::Command::Configure(configure), None));
        }
    }

    /// Indexes the next items for an index that is being built.
    pub async fn build_index(&self) -> Result<(), GroupError> {
        let Some(index) = self.applied.building() else { return Ok(()) };
        let estimated_percent = self.estimate_build_percent(index)?;
        let build = BuildIndex { index, items: MAX_STEP_ITEMS, bytes: MAX_STEP_BYTES, estimated_percent };
        self.propose(command::Command::BuildIndex(build), None).await.map(|_| ())
    }

    /// The progress of a build in a single order. Otherwise the buckets tell it.
    fn estimate_build_percent(&self, index: u32) -> StateResult<u32> {
        let Some(owned) = self.applied.descriptor().filter(|owned| owned.layout.is(ItemOrder::Single)) else {
            return Ok(0);
        };
        let last_key = read_record(self.group, index, &*self.engine)?.unwrap_or_default().after;
        let all = keys::items_of(owned.table, SHARED_BUCKET);
        let done = all.after(&keys::item(owned.table, SHARED_BUCKET, &last_key), true);
        Ok((100 * self.engine.approximate_bytes(&[done]) / self.engine.approximate_bytes(&[all]).max(1))
            as u32)
    }

    /// Takes the next step towards an order of the items.
    pub async fn reorder(&self, order: ItemOrder) -> Result<(), GroupError> {
        let layout = || self.applied.descriptor().map(|owned| owned.layout);
        let before = layout();
        let step = Reorder {
            single_order: order == ItemOrder::Single,
            items: MAX_STEP_ITEMS,
            bytes: MAX_STEP_BYTES,
        };
        self.propose(command::Command::Reorder(step), None).await?;
        match layout().filter(|after| Some(*after) != before) {
            Some(after) if after.is_moving() => {
                tracing::info!(partition = %self.group, ?order, "the items move to another order");
            }
            Some(_) => tracing::info!(partition = %self.group, ?order, "all items have moved"),
            None => {}
        }
        Ok(())
    }

    /// Applies a table's settings as the leader of a group: proposes new settings and trims old
    /// history. A hibernating group has nothing new to trim.
    pub async fn maintain(
        &self,
        settings: PartitionSettings,
        limits: HistoryLimits,
    ) -> Result<(), GroupError> {
        if self.applied.is_frozen() {
            return Ok(());
        }
        // First, because without the empty replicas there may be no quorum for the rest.
        if self.has_empty_followers() {
            self.purge_log_before_reshaping().await?;
        }
        self.configure(settings).await?;
        match self.timers.is_hibernating() {
            true => Ok(()),
            false => self.trim_history(limits).await,
        }
    }

    /// Lets the history grow by this much beyond its size at the first such call. None removes the limit. Deletes
    /// pass on a nearly full disk, and their changes can be much larger than what they free.
    pub fn limit_history_growth(&self, bytes: Option<u64>) -> StateResult<()> {
        let max_bytes = match bytes {
            None => u64::MAX,
            Some(_) if self.max_history_bytes.load(Ordering::Relaxed) < u64::MAX => return Ok(()),
            Some(bytes) => kept_bytes(self.group, &self.applied.progress(), &*self.engine)? + bytes,
        };
        self.max_history_bytes.store(max_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Drops the oldest client sessions of a user if they need more memory than this. Only the leader does so.
    pub fn trim_sessions(&self, user: u64, usage: SessionUsage, max_bytes: u64) {
        if usage.bytes as u64 <= max_bytes || !self.is_leader() || self.applied.is_frozen() {
            return;
        }
        let keep = (usage.count as u64).saturating_mul(max_bytes) / usage.bytes as u64;
        let trim = TrimSessions { user, keep: u32::try_from(keep).unwrap_or(u32::MAX) };
        // The command is queued. Its result is not needed.
        drop(self.propose(command::Command::TrimSessions(trim), None));
    }

    /// Drops the client sessions or the request ids of an idle partition once all have expired. Any entry does that.
    pub fn expire_retry_records(&self) {
        let usage = self.applied.sessions();
        let now_ms = self.leader_clock_ms();
        let have_expired = usage.bytes > MAX_IDLE_SESSION_BYTES && usage.expires_at_ms <= now_ms
            || self.applied.progress().has_only_expired_request_ids(now_ms);
        if have_expired && self.is_leader() && !self.applied.is_frozen() {
            drop(self.propose(Proposal::TICK, None));
        }
    }

    /// Records that a continuous backup has all changes of some buckets up to a revision.
    pub fn record_saved_revision(&self, buckets: BucketRange, revision: u64) {
        *self.saved_revision.lock() = Some((buckets, revision));
    }

    /// The revision up to which the changes of all buckets are saved. After a merge, that is not known until the
    /// next increment: the revisions of the absorbed partition were independent.
    fn saved_revision(&self) -> u64 {
        let known = self.saved_revision.lock().zip(self.applied.descriptor());
        let known = known.filter(|((saved, _), owned)| saved.contains(owned.buckets.last));
        known.map_or(0, |((_, revision), _)| revision)
    }

    async fn trim_history(&self, limits: HistoryLimits) -> Result<(), GroupError> {
        let Some(settings) = self.applied.settings() else { return Ok(()) };
        let implicit_bytes = if has_implicit_history(&settings) { limits.implicit_bytes } else { u64::MAX };
        let max_bytes = self.max_history_bytes.load(Ordering::Relaxed).min(implicit_bytes);
        let retention = effective_retention(&settings);
        let retention = retention.map(|kept| Retention { bytes: kept.bytes.min(max_bytes), ..kept });
        let progress = self.applied.progress();
        let now_ms = self.leader_clock_ms();
        let mut surplus = trim_revision(self.group, retention, &progress, now_ms, &*self.engine)?;
        if let Some(up_to) = surplus.filter(|_| has_continuous_backup(&settings)) {
            let saved = self.saved_revision();
            surplus = trim_saved(self.group, up_to, saved, limits.unsaved_bytes, &progress, &*self.engine)?;
        }
        let Some(up_to) = surplus.filter(|up_to| progress.has_history_up_to(*up_to)) else { return Ok(()) };
        let trim = command::Command::TrimHistory(TrimHistory { up_to });
        self.propose(trim, None).await.map(|_| ())
    }
}
