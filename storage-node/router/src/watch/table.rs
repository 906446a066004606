//! A watch of a table: its interests, and a partition watch for each of the table's partitions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use meta::MapCache;
use placement::{PartitionId, Table};
use prost::Message as _;
use proto::v1::interest::Which;
use proto::v1::{BeginWatch, Failure, Interest as Wire, Limit, Reason, WatchResponse};
use proto::{Right, failure};
use raft::signal::Signal;
use runtime::admission::Permit;
use runtime::memory::UserId;
use runtime::observability::Protocol;
use runtime::observability::metrics::Metrics;
use runtime::seams::clock;
use runtime::security::access::{Action, Caller};
use state_machine::access::{AccessPolicy, common_prefix};
use state_machine::partition::history::configured_retention;
use state_machine::watch::interest::MAX_MATCH_STEPS;
use state_machine::watch::resume_token::{self, RangePosition};
use tokio::time::Instant;

use self::buffered_events::BufferedEvents;
use self::partitions::watched_partition;
use super::Subject;
use super::partition_watch::{
    EventBatch, NextRead, PartitionWatch, WatchEnd, WatchedInterest, WatchedPartition, events_bytes,
    interests_bytes,
};
use super::remote::{RemoteWatch, STREAM_BYTES};
use crate::{Context, Router};

mod buffered_events;
mod partitions;

/// The maximum number of interests of a watch.
const MAX_INTERESTS: usize = 10_000;
/// The memory of a partition without its interests.
const PARTITION_BYTES: usize = 2 << 10;
/// The steps of one interest for each read of a partition, and for each of its events.
const INTEREST_STEPS: usize = 16;
/// How often a watch reports its position, unless the client requests another interval.
const DEFAULT_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
pub const PROGRESS_INTERVALS_MS: RangeInclusive<u64> = 100..=300_000;
/// The retry delay for a partition without a usable replica.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How many partitions are asked for their revision at the same time.
const MAX_CONCURRENT_PARTITIONS: usize = 8;

/// A watch of a table.
pub struct Watch {
    router: Arc<Router>,
    caller: Caller,
    protocol: Protocol,
    policy: tokio::sync::watch::Receiver<Arc<AccessPolicy>>,
    table: Table,
    subject: Subject,
    map: tokio::sync::watch::Receiver<Arc<MapCache>>,
    interests: BTreeMap<u64, (Wire, WatchedInterest)>,
    /// The size of the keys in the interests.
    interest_bytes: usize,
    /// The size of the events that were read last.
    batch_bytes: usize,
    keeps_before: bool,
    partitions: BTreeMap<PartitionId, PartitionState>,
    signal: Arc<Signal>,
    /// Partitions that may have new events.
    ready: VecDeque<PartitionId>,
    /// Partitions to read again after a delay.
    delayed: BTreeSet<PartitionId>,
    /// When to read them again.
    retry_at: Option<Instant>,
    /// Partitions whose initial items are not complete yet. Only the first is read. So the watch holds one
    /// snapshot at a time, and no snapshot waits for the items of other partitions.
    pending_items: BTreeMap<PartitionId, PendingItems>,
    /// Events that were read and do not fit into one response.
    buffered: Option<BufferedEvents>,
    /// The maximum number of events in a response.
    max_events: usize,
    /// Interests that were added and not confirmed yet.
    added: Vec<u64>,
    progress_interval: Duration,
    next_progress: Instant,
    /// A progress message is due once all partitions have been read.
    progress_due: bool,
    /// Partitions that had no contact with their leader at the last progress message.
    without_contact: BTreeSet<PartitionId>,
    /// The work since the watch last let other tasks run.
    steps: usize,
    /// Watches of messages are not counted.
    gauge: Option<OpenWatch>,
}

/// Counts an open watch in the metrics until it is dropped.
struct OpenWatch(Arc<Metrics>);

/// The state of one partition of a watch.
struct PartitionState {
    partition: WatchedPartition,
    source: Source,
    /// The attempts to find a replica since the last events.
    attempts: usize,
}

enum Source {
    Local(PartitionWatch),
    Remote(RemoteWatch),
    /// No replica is being read. The position is kept here.
    Detached(Vec<RangePosition>),
}

/// The initial items that a partition still has to send.
#[derive(Clone, Copy)]
struct PendingItems {
    /// The items are read at this revision or later.
    min_revision: u64,
    /// Some of them have already been sent.
    started: bool,
}

impl Watch {
    /// Starts a watch of changes.
    pub async fn begin(router: &Arc<Router>, context: &Context, begin: BeginWatch) -> Result<Self, Failure> {
        Self::of(Subject::Changes, router, context, begin).await
    }

    pub(super) async fn of(
        subject: Subject,
        router: &Arc<Router>,
        context: &Context,
        begin: BeginWatch,
    ) -> Result<Self, Failure> {
        router.access().wait_for_rights_of(&context.caller, context.deadline).await?;
        let policy = router.access().changes();
        // Each interest needs a further right. But even a watch without one enables the history.
        let permit = router.admit_without_quota(context, Action::ReadTable(&begin.table))?;
        let table = router.find_table_or_refresh(context, &begin.table).await?;
        let map = router.watch_map();
        let settings = map.borrow().settings(table.id);
        let retention = configured_retention(settings.history.as_ref());
        if retention.is_none() && subject == Subject::Changes {
            return Err(failure::no_history(table.name.as_str()));
        }
        if begin.with_items && !begin.token.is_empty() {
            return Err(failure::invalid(
                "`with_items` cannot be set with `token`: a watch either starts with all items, or resumes",
            ));
        }
        let progress = match begin.progress_ms {
            0 => DEFAULT_PROGRESS_INTERVAL,
            ms => {
                Duration::from_millis(ms.clamp(*PROGRESS_INTERVALS_MS.start(), *PROGRESS_INTERVALS_MS.end()))
            }
        };
        let mut watch = Self {
            router: Arc::clone(router),
            caller: context.caller.clone(),
            protocol: context.protocol,
            policy,
            map,
            interests: BTreeMap::new(),
            interest_bytes: 0,
            batch_bytes: 0,
            keeps_before: retention.is_some_and(|retention| retention.before),
            subject,
            partitions: BTreeMap::new(),
            signal: Arc::default(),
            ready: VecDeque::new(),
            delayed: BTreeSet::new(),
            retry_at: None,
            pending_items: BTreeMap::new(),
            buffered: None,
            max_events: match begin.max_events {
                0 => usize::MAX,
                most => most as usize,
            },
            added: Vec::new(),
            progress_interval: progress,
            next_progress: clock::now() + progress,
            progress_due: false,
            without_contact: BTreeSet::new(),
            steps: 0,
            gauge: (subject == Subject::Changes).then(|| OpenWatch::begin(router.metrics())),
            table,
        };
        for interest in begin.interests {
            watch.register_interest(interest)?;
        }
        watch.set_start_positions(context, &permit, &begin.token, begin.with_items).await?;
        Ok(watch)
    }

    /// Determines the start position in each partition.
    async fn set_start_positions(
        &mut self,
        context: &Context,
        permit: &Permit,
        token: &[u8],
        with_items: bool,
    ) -> Result<(), Failure> {
        loop {
            self.table = self.router.find_table(self.table.name.as_str())?;
            let map = self.router.map();
            let partitions = map.map().partitions_of(self.table.id);
            let buckets: Vec<_> =
                partitions.iter().map(|partition| (partition.id, partition.buckets)).collect();
            let pending = stream::iter(buckets.into_iter().map(|(id, buckets)| {
                let router = Arc::clone(&self.router);
                let context = context.clone();
                let enables_history = self.subject == Subject::Changes;
                async move { router.revision_of(&context, permit, id, buckets, enables_history).await }
            }));
            let revisions: Vec<Option<u64>> =
                pending.buffered(MAX_CONCURRENT_PARTITIONS).try_collect().await?;
            let Some(revisions) = revisions.into_iter().collect::<Option<Vec<u64>>>() else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            let resumed = match token.is_empty() {
                true => None,
                false => Some(resume_token::decode(
                    token,
                    self.router.cluster(),
                    self.table.id,
                    self.table.buckets,
                )?),
            };
            for (partition, revision) in partitions.into_iter().zip(revisions) {
                let positions = match &resumed {
                    Some(after) => resume_token::positions_of(partition.buckets, after),
                    None => vec![RangePosition { buckets: partition.buckets, after: revision }],
                };
                if positions.iter().any(|position| position.after > revision) {
                    return Err(failure::bad_token(
                        "it is ahead of the table, which was restored or recreated",
                    ));
                }
                if with_items {
                    self.pending_items
                        .insert(partition.id, PendingItems { min_revision: revision, started: false });
                }
                let watched =
                    watched_partition(&self.table, partition, self.subject, UserId::of(&self.caller));
                self.partitions.insert(
                    partition.id,
                    PartitionState { partition: watched, source: Source::Detached(positions), attempts: 0 },
                );
                self.delayed.insert(partition.id);
            }
            return Ok(());
        }
    }

    /// The approximate memory of the watch, which counts as memory of its connection.
    pub fn held_bytes(&self) -> usize {
        let per_partition = PARTITION_BYTES + interests_bytes(self.interests.len(), self.interest_bytes);
        let remote = self.partitions.iter().filter(|(id, state)| match state.source {
            Source::Local(_) => false,
            Source::Remote(_) => true,
            Source::Detached(_) => self.router.groups().get(**id).is_none(),
        });
        remote.count() * STREAM_BYTES
            + per_partition * (self.partitions.len() + 1)
            + self.buffered.as_ref().map_or(0, |_| self.batch_bytes)
    }

    /// Adds an interest, which applies from the current position.
    pub fn add(&mut self, wire: Wire) -> Result<(), Failure> {
        let id = wire.id;
        let wanted = self.register_interest(wire)?;
        for (partition, state) in &mut self.partitions {
            match &mut state.source {
                Source::Local(local) => local.add(id, wanted.clone()),
                Source::Remote(_) if has_partial_items(&self.pending_items, *partition) => {
                    return Err(restart_needed());
                }
                Source::Remote(remote) => {
                    state.source = Source::Detached(remote.positions().to_vec());
                    self.delayed.insert(*partition);
                }
                Source::Detached(..) => {}
            }
        }
        Ok(())
    }

    fn register_interest(&mut self, wire: Wire) -> Result<WatchedInterest, Failure> {
        self.router.access().check(self.protocol, &self.caller, read_of(&self.table, &wire))?;
        if self.interests.len() >= MAX_INTERESTS {
            let limit = MAX_INTERESTS as u64;
            let actual = self.interests.len() as u64 + 1;
            return Err(failure::over_limit(Limit::WatchInterests, limit, actual));
        }
        if wire.before && !self.keeps_before {
            let message = format!(
                "table {:?} does not record the previous values of changes: `trilith table alter {} --history-before` \
                 enables it",
                self.table.name.as_str(),
                self.table.name
            );
            return Err(failure::rejected(message));
        }
        let wanted = WatchedInterest::parse(&wire, self.router.limits().key_bytes)?;
        if self.interests.contains_key(&wire.id) {
            return Err(failure::invalid(format!(
                "interest {} exists already: each needs its own `id`",
                wire.id
            )));
        }
        self.interest_bytes += wire.encoded_len();
        self.added.push(wire.id);
        self.interests.insert(wire.id, (wire, wanted.clone()));
        Ok(wanted)
    }

    /// Checks again whether the caller may read what it watches.
    fn check_rights(&mut self) -> Result<(), Failure> {
        let policy = Arc::clone(&self.policy.borrow_and_update());
        policy.check(&self.caller, Action::ReadTable(self.table.name.as_str()))?;
        self.interests
            .values()
            .try_for_each(|(wire, _)| policy.check(&self.caller, read_of(&self.table, wire)))
    }

    /// Removes an interest.
    pub fn remove(&mut self, id: u64) -> Result<(), Failure> {
        let Some((wire, _)) = self.interests.remove(&id) else {
            return Err(failure::invalid(format!("interest {id} does not exist")));
        };
        self.interest_bytes -= wire.encoded_len();
        self.added.retain(|added| *added != id);
        for (partition, state) in &mut self.partitions {
            match &mut state.source {
                Source::Local(local) => local.remove(id),
                Source::Remote(_) if has_partial_items(&self.pending_items, *partition) => {
                    return Err(restart_needed());
                }
                Source::Remote(remote) => {
                    state.source = Source::Detached(remote.positions().to_vec());
                    self.delayed.insert(*partition);
                }
                Source::Detached(..) => {}
            }
        }
        Ok(())
    }

    /// The current position. Events that were read but not sent do not count.
    pub(super) fn positions(&self) -> impl Iterator<Item = RangePosition> {
        self.partitions.iter().flat_map(|(id, state)| match &self.buffered {
            Some(buffered) if buffered.partition == *id => buffered.positions.clone(),
            _ => state.source.positions().to_vec(),
        })
    }

    fn token(&self) -> Bytes {
        resume_token::encode(self.router.cluster(), self.table.id, self.positions())
    }

    /// Waits for the next response. If the future is dropped early, no events are lost.
    pub async fn next(&mut self) -> Result<WatchResponse, Failure> {
        loop {
            if self.steps >= MAX_MATCH_STEPS {
                self.steps = 0;
                tokio::task::yield_now().await;
            }
            // A busy watch may never wait below.
            if self.policy.has_changed().unwrap_or(false) {
                self.check_rights()?;
            }
            if !self.added.is_empty() {
                let added = std::mem::take(&mut self.added);
                return Ok(self.response(WatchResponse { added, ..WatchResponse::default() }));
            }
            if let Some(response) = self.next_buffered() {
                return Ok(response);
            }
            if !self.ready.is_empty() {
                self.poll_other_partitions()?;
                self.read_ready_partition().await?;
                if let Some(response) = self.next_buffered() {
                    return Ok(response);
                }
                continue;
            }
            if std::mem::take(&mut self.progress_due) {
                self.check_contact()?;
                self.next_progress = clock::now() + self.progress_interval;
                return Ok(self.response(WatchResponse::default()));
            }
            self.schedule_retry();
            tokio::select! {
                signalled = self.signal.take() => self.make_ready(signalled),
                changed = self.map.changed() => {
                    if changed.is_err() {
                        return Err(failure::shutting_down());
                    }
                    self.apply_map()?;
                }
                _ = self.policy.changed() => self.check_rights()?,
                () = sleep_until(self.retry_at) => self.retry_delayed(),
                () = tokio::time::sleep_until(self.next_progress) => {
                    self.progress_due = true;
                    self.ready = self.partitions.keys().copied().collect();
                }
            }
        }
    }

    fn response(&self, response: WatchResponse) -> WatchResponse {
        // While the initial items are incomplete there is no position to resume from.
        let more_items =
            !self.pending_items.is_empty() || self.buffered.as_ref().is_some_and(|rest| rest.items_sent);
        let token = if more_items { Bytes::new() } else { self.token() };
        WatchResponse { token, ..response }
    }

    /// Reads the next events of the first partition that is ready. Cancel safe.
    async fn read_ready_partition(&mut self) -> Result<(), Failure> {
        let Some(partition) = self.ready.front().copied() else { return Ok(()) };
        self.steps += INTEREST_STEPS * (1 + self.interests.len());
        if !self.awaits_turn_for_items(partition) && self.attach(partition) {
            self.read_partition(partition).await?;
        }
        self.ready.pop_front();
        Ok(())
    }

    fn awaits_turn_for_items(&self, partition: PartitionId) -> bool {
        self.pending_items.contains_key(&partition) && self.pending_items.keys().next() != Some(&partition)
    }

    async fn read_partition(&mut self, partition: PartitionId) -> Result<(), Failure> {
        let Some(state) = self.partitions.get_mut(&partition) else { return Ok(()) };
        let before = state.source.positions().to_vec();
        let result = match &mut state.source {
            Source::Local(local) => local.read_batch().await,
            Source::Remote(remote) => remote.take(),
            Source::Detached(..) => return Ok(()),
        };
        let batch = match result {
            Ok(batch) => batch,
            Err(WatchEnd::Failed(failure)) => return Err(failure),
            Err(WatchEnd::ReplicaLost) => {
                state.source = Source::Detached(state.source.positions().to_vec());
                self.delayed.insert(partition);
                return if has_partial_items(&self.pending_items, partition) {
                    Err(restart_needed())
                } else {
                    Ok(())
                };
            }
        };
        if !batch.events.is_empty() {
            state.attempts = 0;
        }
        if let Some(OpenWatch(metrics)) = &self.gauge {
            metrics.watch_events.inc_by(batch.events.len() as u64);
            metrics.watch_history_reads.inc_by(u64::from(batch.from_history));
        }
        match batch.next {
            NextRead::Signalled => {}
            NextRead::Immediately => self.ready.push_back(partition),
            NextRead::AfterDelay => drop(self.delayed.insert(partition)),
        }
        // All further batches of a large table may be empty too.
        let has_read_disk = batch.from_history || self.pending_items.contains_key(&partition);
        let event_steps = batch.events.len() * INTEREST_STEPS * (1 + self.interests.len());
        self.steps += if has_read_disk { MAX_MATCH_STEPS } else { event_steps };
        let EventBatch { events, items_given, .. } = batch;
        if let Some(pending) = self.pending_items.get_mut(&partition) {
            pending.started |= !events.is_empty();
        }
        let has_given_items = items_given && self.pending_items.remove(&partition).is_some();
        if has_given_items {
            self.make_ready(self.pending_items.keys().take(1).copied().collect());
        }
        let items_sent = has_given_items && self.pending_items.is_empty();
        if !events.is_empty() || items_sent {
            self.batch_bytes = events_bytes(&events);
            self.buffered =
                Some(BufferedEvents { partition, positions: before, events: events.into(), items_sent });
        }
        Ok(())
    }

    /// Takes as many of the buffered events as fit into a response.
    fn next_buffered(&mut self) -> Option<WatchResponse> {
        let buffered = self.buffered.as_mut()?;
        let events = buffered.take(self.max_events);
        let items_sent = buffered.items_sent && buffered.events.is_empty();
        if buffered.events.is_empty() {
            self.buffered = None;
        }
        Some(self.response(WatchResponse { events, items_sent, ..WatchResponse::default() }))
    }
}

impl OpenWatch {
    fn begin(metrics: &Arc<Metrics>) -> Self {
        metrics.watches.inc();
        Self(Arc::clone(metrics))
    }
}

impl Drop for OpenWatch {
    fn drop(&mut self) {
        self.0.watches.dec();
    }
}

impl Source {
    fn positions(&self) -> &[RangePosition] {
        match self {
            Self::Local(local) => local.positions(),
            Self::Remote(remote) => remote.positions(),
            Self::Detached(positions) => positions,
        }
    }
}

/// What the caller does with an interest.
fn read_of<'a>(table: &'a Table, wire: &'a Wire) -> Action<'a> {
    let prefix: &[u8] = match &wire.which {
        None => &[],
        Some(Which::Key(prefix) | Which::Prefix(prefix)) => prefix,
        Some(Which::Range(range)) => common_prefix(&range.start, &range.end),
    };
    Action::Keys { table: table.name.as_str(), prefix, right: Right::Read }
}

async fn sleep_until(when: Option<Instant>) {
    match when {
        Some(when) => tokio::time::sleep_until(when).await,
        None => std::future::pending().await,
    }
}

/// Whether only a part of a partition's initial items has been sent. They all come from one
/// snapshot, and no other replica has the same snapshot.
fn has_partial_items(items: &BTreeMap<PartitionId, PendingItems>, partition: PartitionId) -> bool {
    items.get(&partition).is_some_and(|pending| pending.started)
}

fn restart_needed() -> Failure {
    let message =
        "the partitions or the interests changed before all initial items were sent: restart the watch";
    Failure::new(Reason::Interrupted, message)
}
