//! Fetches a page from each partition of a table: from its leader on any node, or for stale reads
//! from any replica.

use std::sync::Arc;
use std::time::Duration;

use internal::{
    ForwardRequest, ForwardResponse, IndexPage, IndexPageRequest, ReadSnapshotRef, ScanPage, ScanPageRequest,
};
use placement::{Bucket, BucketRange, NodeId, Partition, PartitionId};
use proto::failure;
use proto::v1::Failure;
use raft::Group;
use runtime::admission::{Demand, Permit};
use runtime::memory::UserId;
use runtime::observability::metrics::{Operation, Outcome};
use runtime::seams::{clock, random};
use tokio::time::Instant;

use super::context::Context;
use super::local::LocalError;
use super::operations::{Router, deadline_exceeded};
use super::{query, read_snapshots, request_metrics, scan};

/// How many partitions are read at the same time.
pub(super) const MAX_CONCURRENT_PARTITIONS: usize = 8;
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a count, which reads whole buckets.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a page could not be read.
pub(super) enum PageError {
    /// The partition map has changed.
    MapChanged,
    Failed(Failure),
    /// The read snapshot was taken when the range belonged to several partitions. One of them ends
    /// with this bucket.
    SnapshotEndsAt(Bucket),
}

/// The fields that all page requests have.
#[expect(clippy::struct_excessive_bools, reason = "they are independent options of a request")]
pub struct PageScope {
    pub(super) partition: PartitionId,
    /// The first and the last bucket that the partition owns according to the caller's map.
    pub(super) buckets: (Option<u32>, Option<u32>),
    pub(super) limit: u64,
    pub(super) reverse: bool,
    pub(super) stale: bool,
    pub(super) count_only: bool,
    /// Whether a filter, paths or many ranges apply, whose work can be many times that of a read.
    pub(super) selects: bool,
    /// How often an item of the page can contain its value.
    pub(super) value_copies: usize,
    /// The reference to the read snapshot, if the page uses one.
    pub(super) snapshot: Option<ReadSnapshotRef>,
}

/// A request for one partition's part of a page.
pub trait PageRequest: prost::Message + Clone + 'static {
    /// The response.
    type Page: Default + Send;

    /// The fields that all page requests have.
    fn scope(&self) -> PageScope;

    /// The same request to a partition that owns these buckets according to the caller's map. The
    /// limits are numbers of items and of bytes.
    fn for_partition(
        &self,
        partition: PartitionId,
        buckets: BucketRange,
        limits: (u64, u64),
        snapshot: Option<ReadSnapshotRef>,
    ) -> Self;

    /// Reads the page from a replica of this node.
    fn read_local(
        self,
        router: &Router,
        group: &Arc<Group>,
        permit: &Permit,
        deadline: Instant,
    ) -> impl Future<Output = Result<Self::Page, LocalError>> + Send;

    /// Wraps the request for another node.
    fn into_forward(self) -> ForwardRequest;

    /// Extracts the page from another node's response.
    fn page_from(response: ForwardResponse) -> Option<Self::Page>;

    /// The fields of a response that take the place of its page: its failure, and the end of its snapshot.
    fn errors(page: &mut Self::Page) -> (&mut Option<Failure>, &mut Option<u32>);
}

/// Implements [`PageRequest`] for a message. The messages have the same fields, but no common type.
macro_rules! page_request {
    ($request:ty, $page:ty, $field:ident, $read_local:path) => {
        impl PageRequest for $request {
            type Page = $page;

            fn scope(&self) -> PageScope {
                PageScope {
                    partition: PartitionId(self.partition),
                    buckets: (self.first_bucket, self.last_bucket),
                    limit: self.limit,
                    reverse: self.reverse,
                    stale: self.stale,
                    count_only: self.count_only,
                    selects: false,
                    value_copies: 1,
                    snapshot: self.snapshot.clone(),
                }
            }

            fn for_partition(
                &self,
                partition: PartitionId,
                buckets: BucketRange,
                (limit, max_bytes): (u64, u64),
                snapshot: Option<ReadSnapshotRef>,
            ) -> Self {
                Self {
                    partition: partition.0,
                    first_bucket: Some(buckets.first.0.into()),
                    last_bucket: Some(buckets.last.0.into()),
                    limit,
                    max_bytes,
                    snapshot,
                    ..self.clone()
                }
            }

            async fn read_local(
                self,
                router: &Router,
                group: &Arc<Group>,
                permit: &Permit,
                deadline: Instant,
            ) -> Result<$page, LocalError> {
                $read_local(self, router, group, permit, deadline).await
            }

            fn into_forward(self) -> ForwardRequest {
                ForwardRequest { $field: Some(self), ..ForwardRequest::default() }
            }

            fn page_from(response: ForwardResponse) -> Option<$page> {
                response.$field
            }

            fn errors(page: &mut $page) -> (&mut Option<Failure>, &mut Option<u32>) {
                (&mut page.failure, &mut page.snapshot_ends_at)
            }
        }
    };
}

page_request!(ScanPageRequest, ScanPage, scan, scan::read_local);
page_request!(IndexPageRequest, IndexPage, index, query::read_local);

impl Router {
    /// Fetches a page from the partition's leader, or for a stale read from any of its replicas.
    pub(super) async fn fetch_page<P: PageRequest>(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        request: P,
    ) -> Result<P::Page, PageError> {
        let page = context.while_client_waits(self.fetch_until_done(context, permit, request)).await;
        page.unwrap_or_else(|| Err(PageError::Failed(deadline_exceeded())))
    }

    async fn fetch_until_done<P: PageRequest>(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        request: P,
    ) -> Result<P::Page, PageError> {
        let PageScope { partition: id, stale, snapshot, .. } = request.scope();
        if read_snapshots::is_held_already(snapshot.as_ref()) {
            return self.fetch_snapshot_page(context, permit, request).await;
        }
        let mut leader = None;
        for retries in 0.. {
            if context.remaining().is_zero() {
                return Err(PageError::Failed(failure::no_leader_in_time(id)));
            }
            let map = self.map();
            let Some(partition) = map.partition(id) else { return Err(PageError::MapChanged) };
            let request = request.clone();
            let result = match self.replica_for(partition, stale) {
                Some(group) => request.read_local(self, &group, permit, context.deadline).await,
                None => {
                    self.fetch_remote_page(context, permit, partition, request, leader.take(), retries).await
                }
            };
            match result {
                Ok(page) => return Ok(page),
                Err(LocalError::WrongEpoch) => return Err(PageError::MapChanged),
                Err(LocalError::Failed(failure)) => return Err(PageError::Failed(failure)),
                Err(LocalError::SnapshotEndsAt(bucket)) => return Err(PageError::SnapshotEndsAt(bucket)),
                Err(LocalError::NotLeader(other)) => leader = other,
                // A node may already hold a read snapshot under this id, and no other node may
                // create another one.
                Err(LocalError::NoLeader) if snapshot.is_some() => return Err(PageError::MapChanged),
                Err(LocalError::NoLeader) => {}
            }
            // Two nodes may redirect to each other for a while.
            if leader.is_none() || retries % 4 == 3 {
                let pause = Duration::from_millis(random::between(5, 50));
                tokio::time::sleep(pause.min(context.remaining())).await;
            }
        }
        Err(PageError::MapChanged)
    }

    async fn fetch_remote_page<P: PageRequest>(
        &self,
        context: &Context,
        permit: &Permit,
        partition: &Partition,
        request: P,
        leader: Option<NodeId>,
        retries: usize,
    ) -> Result<P::Page, LocalError> {
        let leader = leader.or_else(|| self.known_leader(partition.id)).filter(|_| retries % 3 != 2);
        let others: Vec<_> =
            partition.voters().map(|replica| replica.node).filter(|node| *node != self.parts.node).collect();
        let node = leader
            .filter(|node| *node != self.parts.node)
            .or_else(|| others.get(retries % others.len().max(1)).copied());
        let Some(node) = node else { return Err(LocalError::NoLeader) };
        self.fetch_page_from(context, permit.user(), partition.id, node, request).await
    }

    /// Fetches a page from another node with a replica of the partition.
    pub(super) async fn fetch_page_from<P: PageRequest>(
        &self,
        context: &Context,
        user: UserId,
        partition: PartitionId,
        node: NodeId,
        request: P,
    ) -> Result<P::Page, LocalError> {
        let timeout = if request.scope().count_only { COUNT_TIMEOUT } else { PAGE_TIMEOUT };
        let timeout = context.attempt_timeout(timeout);
        let request = ForwardRequest {
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
            partition: partition.0,
            user: user.0,
            trace: self.parts.traces.context_to_forward(&context.trace),
            ..request.into_forward()
        };
        self.parts.metrics.forwarded.inc();
        let Ok(response) = self.parts.peers.forward(node, request).await else {
            return Err(LocalError::NoLeader);
        };
        // A busy node responds without a page.
        let Some(mut page) = P::page_from(response) else { return Err(LocalError::NoLeader) };
        let (failure, snapshot_ends_at) = P::errors(&mut page);
        match (failure.take(), *snapshot_ends_at) {
            (None, None) => Ok(page),
            (None, Some(bucket)) => Err(LocalError::SnapshotEndsAt(Bucket(bucket as u16))),
            (Some(failure), _) => Err(failure.into()),
        }
    }

    /// Serves a page to another node. `forward` is the message that contained the request.
    pub async fn serve_forwarded_page<P: PageRequest>(&self, forward: ForwardRequest, request: P) -> P::Page {
        self.read_forwarded_page(forward, request).await.unwrap_or_else(|failure| {
            let mut page = P::Page::default();
            *P::errors(&mut page).0 = Some(failure);
            page
        })
    }

    async fn read_forwarded_page<P: PageRequest>(
        &self,
        forward: ForwardRequest,
        request: P,
    ) -> Result<P::Page, Failure> {
        let id = PartitionId(forward.partition);
        let deadline = clock::now() + Duration::from_millis(forward.timeout_ms);
        let _in_flight = self.in_flight.begin();
        if self.in_flight.is_closed() {
            return Err(failure::not_leader(id, None, String::new()));
        }
        self.parts.metrics.forwarded_here.inc();
        let group = self.parts.groups.get(id);
        let group = group.ok_or_else(|| failure::not_leader(id, None, String::new()))?;
        let permit = self.admit_forwarded(&group, forward.user, Demand::READ)?;
        let span = request_metrics::begin_forwarded(self, forward.trace.as_ref(), Operation::Scan, &group);
        let result = match request.read_local(self, &group, &permit, deadline).await {
            Err(LocalError::SnapshotEndsAt(bucket)) => {
                let mut page = P::Page::default();
                *P::errors(&mut page).1 = Some(bucket.0.into());
                Ok(page)
            }
            result => result.map_err(|error| self.failure_of(id, error)),
        };
        if let Some(span) = span {
            span.end(result.as_ref().err().map_or(Outcome::Done, request_metrics::failure_label));
        }
        result
    }
}
