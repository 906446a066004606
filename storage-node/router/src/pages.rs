//! Scans and index queries over a whole table, in pages: every partition returns its part in order,
//! and the parts are merged.
//!
//! ```text
//!   PagedRead ─┬─ PageRequest ─▶ partition ─▶ items ─┬─ merge ─▶ page and cursor
//!              └─ PageRequest ─▶ partition ─▶ items ─┘
//! ```

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use internal::{IndexPage, IndexPosition};
use placement::slot::has_tag;
use placement::{Bucket, BucketRange, ClusterId, Partition, PartitionId, Table, TableId};
use prost::Message;
use proto::v1::{Failure, Item, QueryPlan, QueryResponse};
use proto::{DEFAULT_READ_BYTES, failure};
use runtime::admission::Permit;
use runtime::memory::{PartialResults, Purpose};
use runtime::observability::Protocol;
use runtime::seams::random;
use state_machine::sizes::MAX_WRITTEN_BYTES;

use super::context::Context;
use super::cursor::CursorPosition;
use super::operations::{Router, deadline_exceeded};
use super::page_requests::{MAX_CONCURRENT_PARTITIONS, PageError, PageRequest, PageScope};
use super::read_snapshots::SnapshotHandle;
use super::request_metrics::RequestMetrics;
use super::table_lookup::AdmittedRead;

/// Each partition returns a little more than its share, so that most pages need one round of
/// requests.
const EXTRA_ITEMS_PER_PARTITION: u64 = 16;
const EXTRA_BYTES_PER_PARTITION: u64 = 64 << 10;

/// A request for one page of the items in a table: a scan or an index query.
pub trait PagedRead: Message + Clone + 'static {
    /// The request to one partition.
    type Request: PageRequest;

    /// The name of the table, and the key or index for the log of slow operations.
    fn target(&self) -> (&str, &[u8]);

    /// The common prefix of all keys that the request can return; empty: any key.
    fn prefix(&self) -> &[u8];

    /// The limit and the cursor of the request.
    fn limit_and_cursor(&mut self) -> (&mut u64, &mut Bytes);

    /// Validates the request.
    fn validate(&self, router: &Router, table: &Table) -> Result<ValidRead<Self::Request>, Failure>;

    /// Makes a request to a partition continue after a position.
    fn continue_after(request: &mut Self::Request, last: &IndexPosition);

    /// The response of a partition as the page of a query. The items of a scan have no value in an
    /// index.
    fn index_page_of(page: <Self::Request as PageRequest>::Page) -> IndexPage;

    /// Encodes the cursor for the next page. `request` is the one to the partitions.
    fn encode_cursor(
        &self,
        cluster: ClusterId,
        table: TableId,
        request: &Self::Request,
        position: CursorPosition,
    ) -> Bytes;

    /// The request for the page after this one. None: this was the last page.
    fn next_page(mut self, page: &QueryResponse) -> Option<Self> {
        let (limit, cursor) = self.limit_and_cursor();
        let is_limited = *limit > 0;
        *limit = limit.saturating_sub(page.items.len() as u64);
        *cursor = page.cursor.clone();
        let has_more = !cursor.is_empty() && (!is_limited || *limit > 0);
        has_more.then_some(self)
    }
}

/// A validated scan or query.
pub struct ValidRead<R> {
    /// The request to each partition, without the fields that depend on the partition.
    pub(super) request: R,
    /// The position of the cursor. None: this is the first page.
    pub(super) position: Option<CursorPosition>,
    pub(super) snapshot_ms: u64,
    /// No item can match.
    pub(super) is_empty: bool,
    /// How many rounds of requests are made for one page.
    pub(super) max_rounds: usize,
    /// The plan, if the caller requests it.
    pub(super) plan: Option<QueryPlan>,
}

/// The part of a partition, or a section of it.
struct Part {
    partition: PartitionId,
    /// The buckets of the part, by the map that the page uses.
    buckets: BucketRange,
    /// Items that are not on the page yet, in order.
    items: VecDeque<(IndexPosition, Item)>,
    /// The last position that was read. The rest of the part follows it.
    last: Option<IndexPosition>,
    /// Whether the partition has already responded for this page.
    responded: bool,
    more: bool,
}

struct MergedPage {
    permit: Permit,
    memory: PartialResults,
    /// The size of the items.
    bytes: u64,
    items: Vec<Item>,
    /// Where the next page continues. None: this is the last page.
    last: Option<IndexPosition>,
    /// The number of matching items that the partitions reported.
    count: u64,
    plan: QueryPlan,
}

/// Buckets after which a partition must be read in separate parts, because its read snapshot was
/// taken before a merge.
type SnapshotBoundaries = BTreeSet<Bucket>;

impl Router {
    /// Reads one page of a scan or a query, within the requested limit and the node's limit. A
    /// count always fits on one page.
    pub async fn read_page(
        self: &Arc<Self>,
        context: &Context,
        read: &impl PagedRead,
    ) -> Result<QueryResponse, Failure> {
        let _in_flight = self.in_flight.begin();
        let metrics = RequestMetrics::page(self, read, context);
        let child = metrics.child_context(context);
        let page = match self.in_flight.is_closed() {
            true => Err(failure::shutting_down()),
            false => self.read_consistent_page(&child, read).await,
        };
        metrics.end_page(&page);
        page
    }

    /// Reads a page, again from the beginning if the partitions change meanwhile.
    async fn read_consistent_page<P: PagedRead>(
        self: &Arc<Self>,
        context: &Context,
        read: &P,
    ) -> Result<QueryResponse, Failure> {
        let AdmittedRead { table, permit, .. } =
            self.admit_read(context, read.target().0, read.prefix()).await?;
        let valid = read.validate(self, &table)?;
        // It must fit into a message to another node.
        if valid.request.encoded_len() > MAX_WRITTEN_BYTES {
            return Err(failure::invalid("the request is too large: use shorter bounds or values"));
        }
        let bucket = Some(read.prefix())
            .filter(|prefix| has_tag(prefix))
            .map(|prefix| table.buckets.bucket_of_key(prefix));
        let mut boundaries = SnapshotBoundaries::new();
        loop {
            let held = valid.position.as_ref().map(|position| &position.snapshot_id);
            let snapshot = SnapshotHandle::of(held, valid.snapshot_ms);
            let page = match self
                .merge::<P>(context, &permit, (table.id, bucket), &valid, &snapshot, &boundaries)
                .await
            {
                Ok(page) => page,
                Err(error) => {
                    self.handle_page_error(context, &table, snapshot, &mut boundaries, error).await?;
                    continue;
                }
            };
            let cursor = match page.last {
                Some(after) => {
                    let position = CursorPosition { after, snapshot_id: snapshot.id };
                    read.encode_cursor(self.cluster(), table.id, &valid.request, position)
                }
                None => {
                    self.release_snapshot(context, table.id, snapshot.id);
                    Bytes::new()
                }
            };
            // Partitions that only count return no items.
            let count = if page.items.is_empty() { page.count } else { page.items.len() as u64 };
            let plan = valid.plan.map(|plan| QueryPlan {
                values: plan.values,
                index: plan.index,
                returned: count,
                ..page.plan
            });
            return Ok(QueryResponse { items: page.items, cursor, count, plan });
        }
    }

    /// Reads a page from all buckets of a table, or from the only one that can have its keys.
    async fn merge<P: PagedRead>(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        (table, bucket): (TableId, Option<Bucket>),
        read: &ValidRead<P::Request>,
        snapshot: &SnapshotHandle,
        boundaries: &SnapshotBoundaries,
    ) -> Result<MergedPage, PageError> {
        let holder = permit.user().holder(Purpose::Scans(table));
        let mut merged = MergedPage {
            permit: permit.clone(),
            memory: PartialResults::new(&self.admission().pools.requests, holder),
            bytes: 0,
            items: Vec::new(),
            last: None,
            count: 0,
            plan: QueryPlan::default(),
        };
        if read.is_empty {
            return Ok(merged);
        }
        let PageScope { limit, reverse, .. } = read.request.scope();
        let max_items = self.limits().page_items;
        let max_bytes = self.page_bytes(context);
        let limit = if limit == 0 { max_items } else { limit.min(max_items) };
        let map = self.map();
        let partitions = map.map().partitions_of(table);
        merged.plan.partitions = partitions.len() as u32;
        let begin = |(partition, buckets)| Part {
            partition,
            buckets,
            items: VecDeque::new(),
            last: read.position.as_ref().map(|position| position.after.clone()),
            responded: false,
            more: true,
        };
        let mut sections = sections_of(&partitions, boundaries);
        if let Some(only) = bucket {
            sections.retain(|(_, buckets)| buckets.contains(only));
            sections.iter_mut().for_each(|(_, buckets)| *buckets = BucketRange { first: only, last: only });
        }
        let mut parts: Vec<Part> = sections.into_iter().map(begin).collect();
        let among = parts.len().max(1) as u64;
        let limits = (
            (limit.div_ceil(among) + EXTRA_ITEMS_PER_PARTITION).min(limit + 1),
            max_bytes / among + EXTRA_BYTES_PER_PARTITION,
        );
        let mut last_item = None;
        for _ in 0..read.max_rounds {
            self.fetch_items::<P>(context, &read.request, limits, snapshot, &mut parts, &mut merged).await?;
            // Items after this position may follow others that have not been read yet.
            let unfinished = parts.iter().filter(|part| part.more).filter_map(|part| part.last.clone());
            let read_up_to = if reverse { unfinished.max() } else { unfinished.min() };
            let is_next = |(position, _): &mut (IndexPosition, Item)| match &read_up_to {
                Some(last) if reverse => *position >= *last,
                Some(last) => *position <= *last,
                None => true,
            };
            while let Some(part) = next_part(&mut parts, reverse) {
                let bytes = merged.bytes + part.items.front().map_or(0, |(_, item)| item_bytes(item));
                if merged.items.len() as u64 == limit || bytes > max_bytes && !merged.items.is_empty() {
                    return Ok(MergedPage { last: last_item, ..merged });
                }
                let Some((position, item)) = part.items.pop_front_if(is_next) else { break };
                merged.bytes = bytes;
                last_item = Some(position);
                merged.items.push(item);
            }
            merged.last = read_up_to;
            if merged.last.is_none() {
                break;
            }
        }
        Ok(merged)
    }

    fn page_bytes(&self, context: &Context) -> u64 {
        let max_bytes = if context.protocol == Protocol::Grpc { DEFAULT_READ_BYTES } else { u64::MAX };
        self.limits().page_bytes.min(max_bytes)
    }

    /// Requests more items from every partition that has more but none buffered.
    async fn fetch_items<P: PagedRead>(
        self: &Arc<Self>,
        context: &Context,
        request: &P::Request,
        limits: (u64, u64),
        snapshot: &SnapshotHandle,
        parts: &mut [Part],
        merged: &mut MergedPage,
    ) -> Result<(), PageError> {
        let mut pending = Vec::new();
        for (index, part) in parts.iter().enumerate().filter(|(_, part)| part.more && part.items.is_empty()) {
            let Part { partition, buckets, responded, .. } = *part;
            let last = part.last.clone();
            let permit = merged.permit.clone();
            // Only the partitions that are being read have a copy of the request.
            pending.push(async move {
                let mut request =
                    request.for_partition(partition, buckets, limits, snapshot.reference(responded));
                if let Some(last) = &last {
                    P::continue_after(&mut request, last);
                }
                let page = self.fetch_page(context, &permit, request).await?;
                Ok::<_, PageError>((index, P::index_page_of(page)))
            });
        }
        let request_bytes = request.encoded_len() * pending.len().min(MAX_CONCURRENT_PARTITIONS);
        merged.memory.grow_to(request_bytes).map_err(PageError::Failed)?;
        merged.plan.requests += pending.len() as u32;
        let mut pages = stream::iter(pending).buffer_unordered(MAX_CONCURRENT_PARTITIONS);
        let max_bytes = self.page_bytes(context);
        let mut buffered = buffered_bytes(parts);
        while let Some(result) = pages.next().await {
            let (index, page) = result?;
            let Some(part) = parts.get_mut(index) else { continue };
            part.responded = true;
            part.last = page.last.or(part.last.take());
            part.more = page.more;
            part.items.extend(page.hits.into_iter().filter_map(|hit| {
                let item = hit.item?;
                Some((IndexPosition { value: hit.value, key: item.key.clone() }, item))
            }));
            buffered += buffered_bytes(std::slice::from_ref(part));
            if buffered > 2 * max_bytes {
                drop_items_after(parts, max_bytes.saturating_sub(merged.bytes), request.scope().reverse);
                buffered = buffered_bytes(parts);
            }
            merged
                .memory
                .grow_to(request_bytes + (merged.bytes + buffered) as usize)
                .map_err(PageError::Failed)?;
            merged.count += page.count;
            merged.plan.entries += page.entries;
            merged.plan.items += page.items;
        }
        Ok(())
    }

    /// Handles the failure of a page. If this returns `Ok`, the page can be started again. The read
    /// snapshots of a failed first page are released.
    async fn handle_page_error(
        self: &Arc<Self>,
        context: &Context,
        table: &Table,
        snapshot: SnapshotHandle,
        boundaries: &mut SnapshotBoundaries,
        error: PageError,
    ) -> Result<(), Failure> {
        if snapshot.is_first_page {
            self.release_snapshot(context, table.id, snapshot.id);
        }
        match error {
            PageError::Failed(failure) => return Err(failure),
            PageError::SnapshotEndsAt(bucket) if boundaries.insert(bucket) => return Ok(()),
            PageError::SnapshotEndsAt(_) => return Err(failure::snapshot_expired()),
            PageError::MapChanged if context.remaining().is_zero() => return Err(deadline_exceeded()),
            PageError::MapChanged => {}
        }
        tokio::time::sleep(Duration::from_millis(random::between(5, 20))).await;
        self.find_table(table.name.as_str()).map(drop)
    }
}

/// The size that an item counts as on a page. Its encoding is never larger.
fn item_bytes(item: &Item) -> u64 {
    (item.key.len() + item.value.len()) as u64 + 64
}

fn buffered_bytes(parts: &[Part]) -> u64 {
    parts.iter().flat_map(|part| &part.items).map(|(_, item)| item_bytes(item)).sum()
}

/// Drops the items that follow the next `bytes`, because the page ends before them. Each partition returns
/// at least one item, and all of them could otherwise fill the memory.
fn drop_items_after(parts: &mut [Part], bytes: u64, reverse: bool) {
    let mut all: Vec<_> = parts.iter().flat_map(|part| &part.items).collect();
    all.sort_by(|one, other| if reverse { other.0.cmp(&one.0) } else { one.0.cmp(&other.0) });
    let mut sum = 0;
    let last = all.into_iter().find(|(_, item)| {
        sum += item_bytes(item);
        sum >= bytes
    });
    let Some(last) = last.map(|(position, _)| position.clone()) else { return };
    // A position from another node shares the buffer of its whole response.
    let copy = |position: &IndexPosition| IndexPosition {
        value: Bytes::copy_from_slice(&position.value),
        key: Bytes::copy_from_slice(&position.key),
    };
    for part in parts {
        let kept = part.items.partition_point(|(at, _)| if reverse { *at >= last } else { *at <= last });
        // The first dropped position stays, and shows that another page follows.
        part.items.truncate(kept + 1);
        if let Some(next) = part.items.get_mut(kept) {
            *next = (copy(&next.0), Item::default());
            part.last = part.last.as_ref().map(copy);
        }
    }
}

/// Divides partitions at the boundaries of their read snapshots.
fn sections_of(
    partitions: &[&Partition],
    boundaries: &SnapshotBoundaries,
) -> Vec<(PartitionId, BucketRange)> {
    let mut sections = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let BucketRange { mut first, last } = partition.buckets;
        for end in boundaries.range(first..last) {
            sections.push((partition.id, BucketRange { first, last: *end }));
            first = Bucket(end.0 + 1);
        }
        sections.push((partition.id, BucketRange { first, last }));
    }
    sections
}

/// The part with the next item.
fn next_part(parts: &mut [Part], reverse: bool) -> Option<&mut Part> {
    let buffered = parts.iter_mut().filter(|part| !part.items.is_empty());
    let position = |part: &&mut Part| part.items.front().map(|(position, _)| position.clone());
    if reverse { buffered.max_by_key(position) } else { buffered.min_by_key(position) }
}
