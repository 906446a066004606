//! Ordered scans of a table.

use std::sync::Arc;

use bytes::Bytes;
use internal::read_snapshot_ref::Action;
use internal::{IndexHit, IndexPage, IndexPosition, ScanPage, ScanPageRequest};
use placement::{BucketRange, ClusterId, PartitionId, Table, TableId, after_prefix};
use proto::failure;
use proto::v1::{Failure, ScanRequest};
use raft::Group;
use runtime::admission::Permit;
use state_machine::access::common_prefix;
use state_machine::partition::count::{count_items, estimate_items};
use state_machine::partition::read::scan_page;
use state_machine::partition::selection::Selection;
use tokio::time::Instant;

use super::context::Context;
use super::cursor::{self, CursorPosition};
use super::limits::value_copies;
use super::local::{LocalError, pages};
use super::operations::{Router, deadline_exceeded};
use super::page_requests::{PageError, PageRequest, PageScope};
use super::pages::{PagedRead, ValidRead};
use super::read_snapshots;

/// How many rounds of requests a filtered scan makes for one page. With few matching items it would
/// otherwise read the whole table.
const MAX_FILTER_ROUNDS: usize = 2;

impl PagedRead for ScanRequest {
    type Request = ScanPageRequest;

    fn target(&self) -> (&str, &[u8]) {
        (&self.table, (&self.start).max(&self.prefix))
    }

    fn prefix(&self) -> &[u8] {
        if self.prefix.is_empty() { common_prefix(&self.start, &self.end) } else { &self.prefix }
    }

    fn limit_and_cursor(&mut self) -> (&mut u64, &mut Bytes) {
        (&mut self.limit, &mut self.cursor)
    }

    fn validate(&self, router: &Router, table: &Table) -> Result<ValidRead<ScanPageRequest>, Failure> {
        let selects = Selection::of(&self.filter, &self.paths)?.is_active();
        for key in [&self.start, &self.end, &self.prefix] {
            if !key.is_empty() {
                router.limits().check_key(key)?;
            }
        }
        read_snapshots::check_snapshot_ttl(self.snapshot_ms)?;
        let (start, end) = bounds_of(self);
        let position = cursor::decode_scan(router.cluster(), table.id, self)?;
        // A client can forge a cursor. The caller's rights were checked only for this prefix.
        if position.as_ref().is_some_and(|position| !position.after.key.starts_with(self.prefix())) {
            return Err(failure::bad_cursor("its position is outside of the scan"));
        }
        Ok(ValidRead {
            position,
            snapshot_ms: self.snapshot_ms,
            is_empty: !end.is_empty() && start >= end,
            max_rounds: if selects { MAX_FILTER_ROUNDS } else { usize::MAX },
            plan: None,
            request: ScanPageRequest {
                start,
                end,
                reverse: self.reverse,
                keys_only: self.keys_only,
                stale: self.stale,
                limit: self.limit,
                filter: self.filter.clone(),
                paths: self.paths.clone(),
                ..ScanPageRequest::default()
            },
        })
    }

    fn continue_after(request: &mut ScanPageRequest, last: &IndexPosition) {
        if request.reverse {
            request.end = last.key.clone();
        } else {
            request.start = next_key(&last.key);
        }
    }

    fn index_page_of(page: ScanPage) -> IndexPage {
        let position = |key| IndexPosition { value: Bytes::new(), key };
        let last_item = page.items.last().map(|item| item.key.clone());
        let last_key = Some(page.last_examined_key).filter(|key| !key.is_empty()).or(last_item);
        let hits = page.items.into_iter().map(|item| IndexHit { value: Bytes::new(), item: Some(item) });
        IndexPage {
            hits: hits.collect(),
            more: page.more,
            last: last_key.map(position),
            ..IndexPage::default()
        }
    }

    fn encode_cursor(
        &self,
        cluster: ClusterId,
        table: TableId,
        _: &ScanPageRequest,
        position: CursorPosition,
    ) -> Bytes {
        cursor::encode_scan(cluster, table, self, position)
    }
}

impl Router {
    /// The current revision of a partition, or a slightly later one. From then on the partition
    /// records its changes if the table has a history. None: the map has changed.
    pub(crate) async fn revision_of(
        self: &Arc<Self>,
        context: &Context,
        permit: &Permit,
        partition: PartitionId,
        buckets: BucketRange,
        enable_history: bool,
    ) -> Result<Option<u64>, Failure> {
        let request = ScanPageRequest { enable_history, ..request_for(partition, buckets) };
        match self.fetch_page(context, permit, request).await {
            Ok(page) => Ok(Some(page.revision)),
            Err(PageError::MapChanged | PageError::SnapshotEndsAt(_)) => Ok(None),
            Err(PageError::Failed(failure)) => Err(failure),
        }
    }
}

/// A request to a partition that owns these buckets according to the caller's map. If the partition
/// has been split since then, it must not respond with only the buckets that it still has.
pub(super) fn request_for(partition: PartitionId, buckets: BucketRange) -> ScanPageRequest {
    ScanPageRequest::default().for_partition(partition, buckets, (0, 0), None)
}

/// Reads a partition's part of a page from a replica of this node.
pub(super) async fn read_local(
    mut request: ScanPageRequest,
    router: &Router,
    group: &Arc<Group>,
    permit: &Permit,
    deadline: Instant,
) -> Result<ScanPage, LocalError> {
    if request.enable_history {
        let map = router.map();
        let partition = map.partition(group.group).ok_or(LocalError::WrongEpoch)?;
        let updated =
            tokio::time::timeout_at(deadline, group.start_history(map.settings(partition.table).into()))
                .await;
        updated.map_err(|_| LocalError::Failed(deadline_exceeded()))?.map_err(LocalError::of_read)?;
    }
    if let Some(snapshot) = &request.snapshot
        && snapshot.action() == Action::Release
    {
        router.read_snapshots.release(&snapshot.id);
        return Ok(ScanPage::default());
    }
    let scope = PageScope {
        selects: !request.filter.is_empty() || !request.paths.is_empty(),
        value_copies: value_copies(&request.paths).map_err(LocalError::Failed)?,
        ..request.scope()
    };
    let table = group.applied().descriptor().ok_or(LocalError::WrongEpoch)?.table;
    let last_keys = Arc::clone(&router.last_keys);
    last_keys.resolve(table, &mut request);
    pages::read_page(router, group, permit, scope, deadline, move |source| {
        let snapshot = source.snapshot()?;
        let clocks = source.clocks_of(&snapshot);
        let state = &*snapshot.state;
        let wanted = &source.wanted_in(&snapshot);
        let limits = (request.limit, request.max_bytes);
        let page = match (request.count_only, &request.snapshot) {
            (true, Some(_)) => count_items(state, wanted, &request.start, limits, clocks.partition_ms)?,
            (true, None) => estimate_items(state, wanted, limits, clocks.partition_ms)?,
            (false, _) => scan_page(state, wanted, &request, clocks)?,
        };
        last_keys.record(table, &request, &page);
        match page.failure {
            Some(failure) => Err(LocalError::Failed(failure)),
            None => Ok(ScanPage { revision: snapshot.revision, ..page }),
        }
    })
    .await
}

/// The range of keys of a scan: the start is included, the end is excluded. An empty end means no
/// end.
fn bounds_of(request: &ScanRequest) -> (Bytes, Bytes) {
    let mut start = request.start.clone();
    let mut end = request.end.clone();
    if !request.prefix.is_empty() {
        start = start.max(request.prefix.clone());
        let prefix_end = after_prefix(&request.prefix);
        if end.is_empty() || (!prefix_end.is_empty() && prefix_end < end) {
            end = prefix_end;
        }
    }
    (start, end)
}

/// The smallest key after this one.
pub(super) fn next_key(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_and_bounds_narrow_each_other() {
        let request = |start: &'static str, end: &'static str, prefix: &'static str| ScanRequest {
            start: start.into(),
            end: end.into(),
            prefix: prefix.into(),
            ..ScanRequest::default()
        };
        let narrowed = |start, end, prefix| {
            let (start, end) = bounds_of(&request(start, end, prefix));
            (String::from_utf8(start.to_vec()).unwrap(), String::from_utf8(end.to_vec()).unwrap())
        };
        assert_eq!(narrowed("", "", "k"), ("k".into(), "l".into()));
        assert_eq!(narrowed("k5", "", "k"), ("k5".into(), "l".into()));
        assert_eq!(narrowed("a", "k3", "k"), ("k".into(), "k3".into()));
    }

    #[test]
    fn continuing_excludes_the_last_key_in_both_directions() {
        let continued = |last: &'static str, reverse| {
            let start = "a".into();
            let end = "c".into();
            let mut request = ScanPageRequest { start, end, reverse, ..ScanPageRequest::default() };
            let last = IndexPosition { value: Bytes::new(), key: last.into() };
            ScanRequest::continue_after(&mut request, &last);
            (request.start, request.end)
        };
        assert_eq!(continued("b", false), ("b\0".into(), "c".into()));
        assert_eq!(continued("a", true), ("a".into(), "a".into()));
    }
}
