//! Index queries of a table.

use std::sync::Arc;

use bytes::Bytes;
use internal::index_record::State;
use internal::{IndexPage, IndexPageRequest, IndexPosition};
use placement::{ClusterId, Table, TableId};
use proto::failure;
use proto::v1::{Failure, QueryPlan, QueryRequest};
use raft::Group;
use runtime::admission::Permit;
use state_machine::index::bounds::{ValueRange, ranges_of};
use state_machine::index::{Definition, plan};
use state_machine::partition::indexes::{percent, read_record};
use state_machine::partition::query::{IndexQuery, index_page};
use tokio::time::Instant;

use super::cursor::{self, CursorPosition};
use super::local::{LocalError, pages};
use super::operations::Router;
use super::page_requests::{PageRequest, PageScope};
use super::pages::{PagedRead, ValidRead};
use super::read_snapshots;

/// Each range needs a seek in each bucket. A page with more is never read on a worker thread.
const MAX_INLINE_RANGES: usize = 8;

impl PagedRead for QueryRequest {
    type Request = IndexPageRequest;

    fn target(&self) -> (&str, &[u8]) {
        (&self.table, self.index.as_bytes())
    }

    fn prefix(&self) -> &[u8] {
        &[]
    }

    fn limit_and_cursor(&mut self) -> (&mut u64, &mut Bytes) {
        (&mut self.limit, &mut self.cursor)
    }

    fn validate(&self, router: &Router, table: &Table) -> Result<ValidRead<IndexPageRequest>, Failure> {
        let settings = router.map().settings(table.id);
        let index = settings.indexes.into_iter().find(|index| index.name == self.index);
        let index = index.ok_or_else(|| failure::unknown_index(table.name.as_str(), &self.index))?;
        let definition = Definition::parse(&index).map_err(failure::invalid)?;
        let ranges = ranges_of(&definition, self.which.as_ref()).map_err(failure::invalid)?;
        if self.count && (self.limit > 0 || !self.cursor.is_empty()) {
            return Err(failure::invalid("a count covers all results: it cannot have a limit or a cursor"));
        }
        read_snapshots::check_snapshot_ttl(self.snapshot_ms)?;
        Ok(ValidRead {
            position: cursor::decode_query(router.cluster(), table.id, index.id, self)?,
            snapshot_ms: self.snapshot_ms,
            is_empty: ranges.is_empty(),
            max_rounds: usize::MAX,
            request: IndexPageRequest {
                index: index.id,
                settings_version: settings.version,
                ranges: ranges.into_iter().map(Into::into).collect(),
                reverse: self.reverse,
                keys_only: self.keys_only,
                count_only: self.count,
                stale: self.stale,
                limit: self.limit,
                ..IndexPageRequest::default()
            },
            plan: self.explain.then(|| QueryPlan {
                values: plan::describe(&index, self),
                index: Some(index),
                ..QueryPlan::default()
            }),
        })
    }

    fn continue_after(request: &mut IndexPageRequest, last: &IndexPosition) {
        request.after = Some(last.clone());
    }

    fn index_page_of(page: IndexPage) -> IndexPage {
        page
    }

    fn encode_cursor(
        &self,
        cluster: ClusterId,
        table: TableId,
        request: &IndexPageRequest,
        position: CursorPosition,
    ) -> Bytes {
        cursor::encode_query(cluster, table, request.index, self, position)
    }
}

/// Reads a partition's part of a page from a replica of this node.
pub(super) async fn read_local(
    request: IndexPageRequest,
    router: &Router,
    group: &Arc<Group>,
    permit: &Permit,
    deadline: Instant,
) -> Result<IndexPage, LocalError> {
    if group.is_leader() {
        router.update_settings(group);
    }
    let scope = PageScope { selects: request.ranges.len() > MAX_INLINE_RANGES, ..request.scope() };
    pages::read_page(router, group, permit, scope, deadline, move |source| {
        let settings =
            source.group.applied().settings().and_then(|settings| settings.table).unwrap_or_default();
        let index = settings.indexes.iter().find(|index| index.id == request.index);
        let Some(definition) = index.and_then(|index| Definition::parse(index).ok()) else {
            return Err(match settings.version < request.settings_version {
                true => LocalError::NoLeader,
                false => LocalError::Failed(failure::index_was_dropped()),
            });
        };
        let snapshot = source.snapshot()?;
        // Read from the same snapshot as the entries, under the partition of that snapshot.
        let record = read_record(snapshot.group, request.index, &*snapshot.state)?;
        let record = record.ok_or(LocalError::NoLeader)?;
        if record.state() != State::Ready {
            let percent = percent(&record, source.owned.buckets);
            let failure = failure::index_not_ready(&definition.name, percent, record.failure);
            return Err(LocalError::Failed(failure));
        }
        let ranges: Vec<ValueRange> = request.ranges.iter().cloned().map(Into::into).collect();
        let clocks = source.clocks_of(&snapshot);
        let query = IndexQuery { definition: &definition, ranges: &ranges, request: &request, clocks };
        Ok(index_page(&*snapshot.state, &source.wanted_in(&snapshot), &query)?)
    })
    .await
}
