//! Read snapshots: pinned states of partitions, so that all pages of a scan or query are
//! consistent.
//!
//! ```text
//!   first page    the leader of each partition pins its state under an id that the router created
//!   later pages   any replica that holds the id for the buckets serves the page, leader or not
//!   last page     the snapshot is released; an abandoned one expires
//! ```
//!
//! The cursor contains the id but no nodes: the few nodes with a replica are asked in turn. An id
//! is used for only one attempt at a first page, so two nodes never hold different snapshots under
//! it. A snapshot keeps overwritten data on disk, so its lifetime and the number of snapshots are
//! limited. A watch holds the snapshot of its initial items within the same limits.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use internal::read_snapshot_ref::Action;
use internal::{ReadSnapshotRef, ScanPageRequest};
use parking_lot::Mutex;
use placement::{Bucket, BucketRange, NodeId, PartitionId, TableId};
use proto::failure;
use proto::v1::{Failure, Limit, Reason};
use raft::Group;
use runtime::admission::Permit;
use runtime::memory::{Pool, Purpose, Reservation, UserId};
use runtime::seams::{clock, random};
use state_machine::engine::PinnedState;
use state_machine::partition::descriptor::Descriptor;
use state_machine::partition::read::Clocks;
use tokio::time::Instant;

use super::context::Context;
use super::local::LocalError;
use super::operations::Router;
use super::page_requests::{PageError, PageRequest};

/// The maximum lifetime of a read snapshot.
pub const MAX_SNAPSHOT_TTL: Duration = Duration::from_secs(5 * 60);
/// The number of scans, queries and watches that may hold read snapshots on a node.
const MAX_SNAPSHOT_HOLDERS: usize = 256;
/// How long to look for a node that holds a read snapshot.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of a partition at one point in time.
#[derive(Debug)]
pub(crate) struct ReadSnapshot {
    pub group: PartitionId,
    pub state: Arc<dyn PinnedState>,
    /// The buckets that the partition owned. May include more.
    pub owned: Descriptor,
    /// The partition's clock.
    pub clock_ms: u64,
    /// The partition's revision. May be lower than that of `state`.
    pub revision: u64,
}

/// The read snapshots of a node.
#[derive(Debug)]
pub struct ReadSnapshots {
    /// One unit for each set.
    pool: Arc<Pool>,
    sets: Mutex<HashMap<Bytes, SnapshotSet>>,
}

/// The read snapshots of one scan or query.
#[derive(Debug)]
struct SnapshotSet {
    expires: Instant,
    snapshots: Vec<Arc<ReadSnapshot>>,
    _reservation: Reservation,
}

/// A read snapshot that one reader on this node holds. It ends when it expires, or when this is dropped.
#[derive(Debug)]
pub(crate) struct SnapshotLease {
    snapshots: Arc<ReadSnapshots>,
    id: Bytes,
    snapshot: Weak<ReadSnapshot>,
}

impl Default for ReadSnapshots {
    fn default() -> Self {
        Self { pool: Pool::new(MAX_SNAPSHOT_HOLDERS), sets: Mutex::default() }
    }
}

impl ReadSnapshots {
    /// Holds a read snapshot, unless its user or table has its share of the limit.
    pub(crate) fn hold(
        &self,
        user: UserId,
        reference: &ReadSnapshotRef,
        snapshot: impl Into<Arc<ReadSnapshot>>,
        now: Instant,
    ) -> Result<Arc<ReadSnapshot>, Failure> {
        let snapshot = snapshot.into();
        let mut sets = self.sets.lock();
        sets.retain(|_, set| set.expires > now);
        let set = match sets.entry(reference.id.clone()) {
            Entry::Occupied(set) => set.into_mut(),
            Entry::Vacant(vacant) => {
                let reservation = self.pool.try_reserve(user.holder(Purpose::Scans(snapshot.owned.table)), 1);
                vacant.insert(SnapshotSet {
                    expires: now + Duration::from_millis(reference.ttl_ms).min(MAX_SNAPSHOT_TTL),
                    snapshots: Vec::new(),
                    _reservation: reservation
                        .map_err(|_| failure::too_many_snapshots(MAX_SNAPSHOT_HOLDERS))?,
                })
            }
        };
        set.snapshots.push(Arc::clone(&snapshot));
        Ok(snapshot)
    }

    /// The same for a reader on this node, with the maximum lifetime.
    pub(crate) fn lease(
        self: &Arc<Self>,
        user: UserId,
        snapshot: Arc<ReadSnapshot>,
        now: Instant,
    ) -> Result<SnapshotLease, Failure> {
        let reference = ReadSnapshotRef { id: random_id(), ttl_ms: u64::MAX, action: Action::Create.into() };
        let snapshot = Arc::downgrade(&self.hold(user, &reference, snapshot, now)?);
        Ok(SnapshotLease { snapshots: Arc::clone(self), id: reference.id, snapshot })
    }

    /// Finds the read snapshot with this id for the wanted buckets. If the wanted range belonged to
    /// two partitions when the snapshot was taken, returns the last bucket that the first one
    /// covers.
    pub(crate) fn find(
        &self,
        id: &Bytes,
        wanted: &Descriptor,
        now: Instant,
    ) -> Result<Arc<ReadSnapshot>, Option<Bucket>> {
        let sets = self.sets.lock();
        let set = sets.get(id).filter(|set| set.expires > now).ok_or(None)?;
        let BucketRange { first, last } = wanted.buckets;
        let mut of_table = set.snapshots.iter().filter(|snapshot| snapshot.owned.table == wanted.table);
        let snapshot = of_table.find(|snapshot| snapshot.owned.buckets.contains(first)).ok_or(None)?;
        let up_to = snapshot.owned.buckets.last;
        if up_to >= last { Ok(Arc::clone(snapshot)) } else { Err(Some(up_to)) }
    }

    /// Releases the read snapshots with this id.
    pub(crate) fn release(&self, id: &Bytes) {
        self.sets.lock().remove(id);
    }

    pub fn release_all(&self) {
        self.sets.lock().clear();
    }

    pub fn release_expired(&self, now: Instant) {
        self.sets.lock().retain(|_, held| held.expires > now);
    }

    /// The number of scans, queries and watches with read snapshots.
    pub fn count(&self) -> usize {
        self.sets.lock().len()
    }
}

impl SnapshotLease {
    /// None: it has expired.
    pub(crate) fn get(&self) -> Option<Arc<ReadSnapshot>> {
        self.snapshot.upgrade()
    }
}

impl Drop for SnapshotLease {
    fn drop(&mut self) {
        self.snapshots.release(&self.id);
    }
}

fn random_id() -> Bytes {
    let half = || random::next_u64().to_be_bytes();
    [half(), half()].concat().into()
}

/// The read snapshot of a page, if it uses one.
pub(super) struct SnapshotHandle {
    /// Empty: the page uses no held snapshot.
    pub(super) id: Bytes,
    pub(super) is_first_page: bool,
    ttl_ms: u64,
}

impl SnapshotHandle {
    /// Takes the id from the cursor. Each attempt at a first page with a snapshot gets a new id.
    pub(super) fn of(cursor: Option<&Bytes>, ttl_ms: u64) -> Self {
        let id = match cursor {
            Some(id) => id.clone(),
            None if ttl_ms == 0 => Bytes::new(),
            None => random_id(),
        };
        Self { id, is_first_page: cursor.is_none(), ttl_ms }
    }

    /// The reference that is sent to a partition. `responded`: the partition has already served a
    /// part of this page. None: the partition reads its current state.
    pub(super) fn reference(&self, responded: bool) -> Option<ReadSnapshotRef> {
        let action = if self.is_first_page && !responded { Action::Create } else { Action::Use };
        let reference =
            || ReadSnapshotRef { id: self.id.clone(), ttl_ms: self.ttl_ms, action: action.into() };
        (!self.id.is_empty()).then(reference)
    }
}

/// Releases the read snapshots of a request when it is dropped.
pub(super) struct SnapshotGuard<'a> {
    pub(super) router: &'a Arc<Router>,
    pub(super) context: &'a Context,
    pub(super) table: TableId,
    /// Empty: there are none.
    pub(super) id: Bytes,
}

impl Drop for SnapshotGuard<'_> {
    fn drop(&mut self) {
        self.router.release_snapshot(self.context, self.table, std::mem::take(&mut self.id));
    }
}

/// The lifetime of a read snapshot that only one request uses.
pub(super) fn request_ttl_ms(context: &Context) -> u64 {
    (context.remaining().min(MAX_SNAPSHOT_TTL).as_millis() as u64).max(1)
}

/// Whether no replica holds the read snapshot any more, as after a crash or a move.
pub(super) fn is_lost(failure: &Failure) -> bool {
    failure.reason() == Reason::SnapshotExpired
}

/// Rejects a lifetime above the maximum.
pub(super) fn check_snapshot_ttl(ttl_ms: u64) -> Result<(), Failure> {
    let max_ttl_ms = u64::try_from(MAX_SNAPSHOT_TTL.as_millis()).unwrap_or(u64::MAX);
    if ttl_ms > max_ttl_ms {
        return Err(failure::over_limit(Limit::SnapshotTtl, max_ttl_ms, ttl_ms));
    }
    Ok(())
}

impl Router {
    /// The read snapshots of this node.
    pub fn read_snapshots(&self) -> &Arc<ReadSnapshots> {
        &self.read_snapshots
    }

    /// Fetches a page from a node that holds the read snapshot of the partition.
    pub(super) async fn fetch_snapshot_page<P: PageRequest>(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        request: P,
    ) -> Result<P::Page, PageError> {
        let id = request.scope().partition;
        let map = self.map();
        let Some(partition) = map.partition(id) else { return Err(PageError::MapChanged) };
        let leader = self.known_leader(id);
        let replicas = partition.replicas.iter().map(|replica| replica.node);
        let mut candidates: Vec<NodeId> = Vec::new();
        for node in leader.into_iter().chain(replicas) {
            if !candidates.contains(&node) {
                candidates.push(node);
            }
        }
        let deadline = clock::now() + HOLDER_TIMEOUT;
        let mut covered_up_to = None;
        while !candidates.is_empty() && clock::now() < deadline && !context.remaining().is_zero() {
            let mut unavailable = Vec::new();
            for node in candidates {
                let local = self.parts.groups.get(id).filter(|_| node == self.parts.node);
                let result = match local {
                    Some(group) => request.clone().read_local(self, &group, permit, context.deadline).await,
                    None if node == self.parts.node => Err(LocalError::NoLeader),
                    None => self.fetch_page_from(context, permit.user(), id, node, request.clone()).await,
                };
                match result {
                    Ok(page) => return Ok(page),
                    Err(LocalError::SnapshotEndsAt(bucket)) => covered_up_to = covered_up_to.or(Some(bucket)),
                    Err(LocalError::Failed(failure)) if is_lost(&failure) => {}
                    Err(LocalError::Failed(failure)) => return Err(PageError::Failed(failure)),
                    Err(LocalError::WrongEpoch) => return Err(PageError::MapChanged),
                    Err(LocalError::NotLeader(_) | LocalError::NoLeader) => unavailable.push(node),
                }
            }
            candidates = unavailable;
            if !candidates.is_empty() {
                tokio::time::sleep(Duration::from_millis(random::between(20, 100))).await;
            }
        }
        Err(match covered_up_to {
            Some(bucket) => PageError::SnapshotEndsAt(bucket),
            None => PageError::Failed(failure::snapshot_expired()),
        })
    }

    /// Releases the read snapshots of a finished scan or query on all nodes. On a node that cannot
    /// be reached they expire.
    pub(super) fn release_snapshot(self: &Arc<Self>, context: &Context, table: TableId, id: Bytes) {
        if id.is_empty() {
            return;
        }
        self.read_snapshots.release(&id);
        let mut holders = BTreeMap::new();
        for partition in self.map().map().partitions_of(table) {
            holders.extend(partition.replicas.iter().map(|replica| (replica.node, partition.id)));
        }
        holders.remove(&self.parts.node);
        let router = Arc::clone(self);
        let context = context.clone().with_deadline(clock::now() + HOLDER_TIMEOUT);
        // A guard can be dropped after the runtime has ended.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(async move {
            // A node that hangs must not delay the others.
            let releases = holders.into_iter().map(|(node, partition)| {
                let release = ReadSnapshotRef { id: id.clone(), ttl_ms: 0, action: Action::Release.into() };
                let request = ScanPageRequest {
                    partition: partition.0,
                    snapshot: Some(release),
                    ..ScanPageRequest::default()
                };
                router.fetch_page_from(&context, UserId::SYSTEM, partition, node, request)
            });
            join_all(releases).await;
        });
    }
}

/// Everything needed to find or create the read snapshot of a page.
pub(crate) struct SnapshotSource<'a> {
    pub(super) group: &'a Group,
    pub(super) user: UserId,
    pub(super) snapshots: &'a ReadSnapshots,
    /// The reference to the snapshot in the request.
    pub(super) reference: Option<&'a ReadSnapshotRef>,
    /// The buckets that the partition owns.
    pub(super) owned: Descriptor,
    /// The requested part of them.
    pub(super) wanted: Descriptor,
    /// The partition's clock and the current time.
    pub(super) clocks: Clocks,
    /// Whether the page is read on a thread that may block.
    pub(super) may_block: bool,
}

impl SnapshotSource<'_> {
    /// The clocks for reading a snapshot: expiry is judged by the snapshot's clock, the remaining
    /// TTL is computed from the current time.
    pub(super) fn clocks_of(&self, snapshot: &ReadSnapshot) -> Clocks {
        Clocks { partition_ms: snapshot.clock_ms, ..self.clocks }
    }

    /// The requested buckets, with the layout that a snapshot has.
    pub(super) fn wanted_in(&self, snapshot: &ReadSnapshot) -> Descriptor {
        Descriptor { layout: snapshot.owned.layout, ..self.wanted }
    }

    /// Returns the held snapshot, or takes a new one and holds it if the request asks for that.
    pub(super) fn snapshot(&self) -> Result<Arc<ReadSnapshot>, LocalError> {
        let now = clock::now();
        let pin = || {
            // Read the revision before the state, so that the state is at least as new.
            let revision = self.group.applied().progress().counter;
            let layout = || self.group.applied().descriptor().map(|owned| owned.layout);
            let before = layout();
            let state = if self.may_block { self.group.pin() } else { self.group.engine().pin_cached() };
            let layout = before.filter(|_| layout() == before).ok_or(LocalError::WrongEpoch)?;
            let owned = Descriptor { layout, ..self.owned };
            let group = self.group.group;
            Ok::<_, LocalError>(ReadSnapshot {
                group,
                state,
                owned,
                clock_ms: self.clocks.partition_ms,
                revision,
            })
        };
        let Some(reference) = self.reference else { return Ok(Arc::new(pin()?)) };
        match (self.snapshots.find(&reference.id, &self.wanted, now), reference.action()) {
            (Ok(snapshot), _) => Ok(snapshot),
            (Err(_), Action::Create) => {
                self.snapshots.hold(self.user, reference, pin()?, now).map_err(LocalError::Failed)
            }
            (Err(up_to), Action::Use | Action::Release) => Err(up_to
                .map_or_else(|| LocalError::Failed(failure::snapshot_expired()), LocalError::SnapshotEndsAt)),
        }
    }
}

/// Whether a page must come from a snapshot that is already held.
pub(super) fn is_held_already(reference: Option<&ReadSnapshotRef>) -> bool {
    reference.is_some_and(|reference| reference.action() != Action::Create)
}
