//! Adds one request to the next entry: detects duplicates, runs its units, and stores their responses.

use std::collections::BTreeSet;

use bytes::Bytes;
use placement::{Bucket, BucketRange};
use proto::OperationKind;
use proto::v1::{
    BatchResponse, ClearBuckets, ClearRequest, ClearResponse, ExecuteRequest, Failure, Reason,
    Result as OperationResult, Retry,
};

use super::draft::{EffectSize, LOOKUP_BYTES};
use super::meter::{MAX_DERIVED_BYTES, MAX_WORK_BYTES, MAX_WRITTEN_BYTES, MeteredResult, Stop, Tier};
use super::native::NativeUnit;
use super::retry_shares::RetryShares;
use super::store::Writer;
use super::{Host, Interruption, ReadView, WriteRequest, redis};
use crate::keys;
use crate::partition::ItemOrder;
use crate::partition::request_ids::{self, PendingRequestIds};
use crate::partition::sessions::{PendingSessions, SESSION_MEMORY, Verdict, stored_response};

/// A batch or an expiry begins no further operation after this much work, so that other requests get their turn.
const MAX_BATCH_WORK_BYTES: usize = MAX_WORK_BYTES / 4;
/// The size of a stored response in an entry, without its contents.
const RESPONSE_OVERHEAD_BYTES: usize = 80;

pub(super) struct EntryBuilder<'a> {
    pub view: ReadView<'a>,
    pub host: Host<'a>,
    pub writer: Writer<'a>,
    pub user: u64,
    pub sessions: &'a mut PendingSessions,
    pub request_ids: &'a mut PendingRequestIds,
    pub retry_shares: &'a mut RetryShares,
    /// That of the current operation.
    pub retry_record: RetryRecord,
    pub request: &'a mut RequestProgress,
    /// A clear ends the entry.
    pub clear: &'a mut Option<ClearBuckets>,
}

/// Where the response to an operation is stored.
#[derive(Debug, Clone, Copy)]
pub(super) enum RetryRecord {
    None,
    Session,
    NewSession,
    RequestId(Bucket),
}

/// What a request has done so far. After an interruption, it continues from here in a higher tier.
#[derive(Debug, Default)]
pub(super) struct RequestProgress {
    /// The size and the work of the entry before this request.
    pub earlier_size: EffectSize,
    pub earlier_work_bytes: usize,
    /// The results of the first operations of a batch.
    pub results: Vec<OperationResult>,
    pub read_bytes: usize,
}

type Response = Result<OperationResult, Interruption>;

impl EntryBuilder<'_> {
    /// Returns the response, which holds once the entry is applied. An operation with an error has done nothing,
    /// unless it continues in a higher tier.
    pub fn add(&mut self, request: &WriteRequest) -> Response {
        if self.view.descriptor.frozen_for.is_some() {
            return Err(Interruption::NotOwned);
        }
        let operation = match request {
            WriteRequest::Operation { operation, .. } => operation,
            WriteRequest::Expire(keys) => return self.expire(keys),
        };
        if let Some(response) = self.admit(operation)? {
            return Ok(response);
        }
        match operation {
            OperationKind::Execute(request) => self.execute(request),
            OperationKind::Clear(clear) => self.clear(clear),
            _ if !self.owns_keys(operation) => Err(Interruption::NotOwned),
            _ if operation.may_span_partitions() => self.batch(operation),
            _ => self.operation(operation),
        }
    }

    fn execute(&mut self, request: &ExecuteRequest) -> Response {
        let counter = self.writer.draft.counter;
        let response = redis::write(request, self.view, &mut self.writer, self.host)?.into();
        let has_effects = self.writer.draft.counter > counter;
        if !has_effects && let Some(failure) = self.no_space_for_request_id() {
            return Ok(failure);
        }
        // A request without effects may run again. But once a retry has its response, the first attempt must not
        // run, however late it arrives.
        let is_final = |retry: &&Retry| has_effects || retry.attempt > 0 || retry.of_request_id;
        self.remember(request.retry.as_ref().filter(is_final), &response);
        Ok(response)
    }

    /// Runs the first operations of a batch that is not atomic. The node of the client sends the others again.
    fn batch(&mut self, batch: &OperationKind) -> Response {
        for operation in batch.inner().skip(self.request.results.len()) {
            let is_first = self.request.results.is_empty();
            if !is_first && !self.has_room()? {
                break;
            }
            match self.admit(operation).transpose().unwrap_or_else(|| self.operation(operation)) {
                // The earlier operations have effects. So an error is reported when this one is sent again.
                Err(Interruption::NoRoom | Interruption::State(_)) if !is_first => break,
                result => self.request.results.push(result?),
            }
        }
        for operation in batch.inner().skip(self.request.results.len()) {
            let result = self.admit(operation).ok().flatten().unwrap_or_else(deferred);
            self.request.results.push(result);
        }
        Ok(BatchResponse { results: std::mem::take(&mut self.request.results), applied: true }.into())
    }

    /// Runs an operation, an atomic batch or a transaction.
    fn operation(&mut self, operation: &OperationKind) -> Response {
        match self.run_and_commit(operation) {
            Ok(response) => Ok(response),
            Err(Stop::Interrupted(interruption)) => Err(interruption),
            Err(Stop::Rejected(failure)) => {
                // A failed write changed nothing, and may run again. But the rollback of a transaction is final.
                let retry = operation.retry().filter(|_| failure.failed_operation().is_some());
                if let Some(failure) = retry.and_then(|_| self.no_space_for_request_id()) {
                    return Ok(failure);
                }
                let response = failure.into();
                self.remember(retry, &response);
                Ok(response)
            }
        }
    }

    fn run_and_commit(&mut self, operation: &OperationKind) -> MeteredResult<OperationResult> {
        let earlier_bytes =
            self.writer.draft.entry_size.logged.saturating_sub(self.request.earlier_size.logged);
        let store = self.writer.begin(self.view);
        let mut unit = NativeUnit { store, has_unmet_condition: false, read_bytes: self.request.read_bytes };
        if unit.read_bytes > 0 {
            unit.store.add_reply(unit.read_bytes)?;
        }
        let response = unit.run(operation)?.into();
        let effect_bytes = unit.store.effect_size().logged;
        let room = MAX_WRITTEN_BYTES.saturating_sub(effect_bytes);
        let stored = operation.retry().map(|retry| (retry, stored_response(retry, &response, room)));
        let bytes = effect_bytes + stored.as_ref().map_or(0, |(_, stored)| stored.len());
        if earlier_bytes > 0 && earlier_bytes + bytes > MAX_WRITTEN_BYTES {
            return Err(Interruption::NoRoom.into());
        }
        unit.store.commit()?;
        self.request.read_bytes = unit.read_bytes;
        drop(unit);
        if let Some((retry, stored)) = stored {
            self.log_response(retry, stored);
        }
        Ok(response)
    }

    /// An item that cannot be read or removed does not keep the others. Its error is the response.
    fn expire(&mut self, keys: &[Bytes]) -> Response {
        let descriptor = self.view.descriptor;
        let mut response = Ok(OperationResult::default());
        for key in keys.iter().filter(|key| descriptor.bucket_of(key).is_some()) {
            let mut store = self.writer.begin(self.view);
            match store.expire(key).and_then(|()| store.commit()) {
                Ok(()) => {}
                Err(Stop::Rejected(failure)) => response = Ok(failure.into()),
                Err(Stop::Interrupted(error @ Interruption::State(_))) => response = Err(error),
                Err(Stop::Interrupted(interruption)) => return Err(interruption),
            }
            drop(store);
            if !self.has_room()? {
                break;
            }
        }
        response
    }

    /// Removes everything in a bucket range, as far as the partition owns it. It must own the first bucket.
    fn clear(&mut self, clear: &ClearRequest) -> Response {
        let ReadView { descriptor, state, tier, .. } = self.view;
        let owned = |bucket: u32| {
            let bucket = u16::try_from(bucket).ok().map(Bucket);
            bucket.filter(|bucket| descriptor.buckets.contains(*bucket)).ok_or(Interruption::NotOwned)
        };
        let last_bucket = clear.last_bucket.min(descriptor.buckets.last.0.into());
        let buckets = BucketRange { first: owned(clear.first_bucket)?, last: owned(last_bucket)? };
        let is_by_bucket = descriptor.layout.is(ItemOrder::ByBucket);
        if !is_by_bucket && buckets != descriptor.buckets {
            let message =
                "the items of this table are stored in a single order: clear all its buckets together";
            return Ok(proto::failure::invalid(message).into());
        }
        if tier == Tier::Inline {
            return Err(Interruption::NeedsTier(Tier::Thread));
        }
        let pending = self.writer.draft.items.all_last().map(|write| self.view.bucket_of(&write.key));
        let pending: BTreeSet<Bucket> =
            pending.flat_map(|bucket| [bucket, descriptor.layout.place_of(bucket)]).collect();
        // A clear must also remove data that cannot be read.
        let has_records =
            |range| !state.iterate(&range, false).is_ok_and(|records| records.current().is_none());
        let table = descriptor.table;
        let mut occupied = Vec::new();
        for bucket in buckets.iter() {
            self.writer.cost.work_bytes += LOOKUP_BYTES;
            let others = || {
                [
                    keys::tree_nodes_of(table, bucket),
                    keys::indexes_of(table, bucket),
                    keys::due_by(table, bucket, u64::MAX),
                ]
            };
            if pending.contains(&bucket)
                || has_records(keys::items_of(table, bucket))
                || !is_by_bucket && others().into_iter().any(has_records)
            {
                occupied.push(bucket.0.into());
            }
        }
        self.writer.draft.counter += 1;
        *self.clear = Some(ClearBuckets { first_bucket: clear.first_bucket, last_bucket, occupied });
        let response = ClearResponse { last_bucket }.into();
        self.remember(clear.retry.as_ref(), &response);
        Ok(response)
    }

    /// Whether the request may begin a further operation. That does not depend on the time, but its thread does.
    fn has_room(&self) -> Result<bool, Interruption> {
        if self.view.tier == Tier::Inline && self.host.is_late() {
            return Err(Interruption::NeedsTier(Tier::Thread));
        }
        let size = self.writer.draft.entry_size;
        Ok(self.writer.cost.work_bytes <= self.request.earlier_work_bytes + MAX_BATCH_WORK_BYTES
            && size.logged <= self.request.earlier_size.logged + MAX_WRITTEN_BYTES
            && size.derived <= self.request.earlier_size.derived + MAX_DERIVED_BYTES)
    }

    fn owns_keys(&self, operation: &OperationKind) -> bool {
        let is_owned = |key: &Bytes| self.view.descriptor.bucket_of(key).is_some();
        // Most operations have one key, and need no list.
        operation.key().map_or_else(|| operation.keys().into_iter().all(is_owned), is_owned)
    }

    /// Begins an operation. Returns its response if it must not run: it may have been applied, or its user has no
    /// room for a further retry record.
    fn admit(&mut self, operation: &OperationKind) -> Result<Option<OperationResult>, Interruption> {
        self.retry_record = RetryRecord::None;
        self.writer.stores_request_id = false;
        let Some(retry) = operation.retry().filter(|_| may_change_data(operation)) else { return Ok(None) };
        let clock_ms = self.view.clocks.partition_ms;
        let (verdict, share) = if retry.of_request_id {
            (self.judge_request_id(operation, retry)?, Some(&self.retry_shares.request_ids))
        } else {
            let verdict = self.sessions.judge(retry, self.user, clock_ms);
            // The requests in progress bound the sessions of nodes.
            let is_new = matches!(verdict, Verdict::BeginSession) && !retry.of_node;
            self.retry_record = if is_new { RetryRecord::NewSession } else { RetryRecord::Session };
            (verdict, is_new.then_some(&self.retry_shares.sessions))
        };
        Ok(verdict.into_result().or_else(|| share?.check(self.user, clock_ms).err().map(Into::into)))
    }

    fn judge_request_id(
        &mut self,
        operation: &OperationKind,
        retry: &Retry,
    ) -> Result<Verdict, Interruption> {
        let ReadView { descriptor, state, clocks, .. } = self.view;
        let bucket = match operation {
            OperationKind::Clear(clear) => u16::try_from(clear.first_bucket).ok().map(Bucket),
            _ => operation.first_key().and_then(|key| descriptor.bucket_of(key)),
        };
        let bucket =
            bucket.filter(|bucket| descriptor.buckets.contains(*bucket)).ok_or(Interruption::NotOwned)?;
        self.retry_record = RetryRecord::RequestId(bucket);
        self.writer.stores_request_id = true;
        self.writer.cost.work_bytes += 2 * LOOKUP_BYTES;
        self.request_ids
            .judge(retry, (descriptor.table, bucket), clocks.partition_ms, state)
            .map_err(Interruption::State)
    }

    /// The response to an operation without effects, if the table has no space for its request id.
    fn no_space_for_request_id(&self) -> Option<OperationResult> {
        self.writer.no_space_for_request_id(self.writer.growth_bytes.get()).cloned().map(Into::into)
    }

    fn remember(&mut self, retry: Option<&Retry>, response: &OperationResult) {
        if let Some(retry) = retry {
            self.log_response(retry, stored_response(retry, response, usize::MAX));
        }
    }

    fn log_response(&mut self, retry: &Retry, stored: Bytes) {
        let clock_ms = self.view.clocks.partition_ms;
        let response_bytes = stored.len();
        match self.retry_record {
            RetryRecord::None => return,
            RetryRecord::Session => self.sessions.remember(retry, self.user, stored),
            RetryRecord::NewSession => {
                self.retry_shares.sessions.add(self.user, SESSION_MEMORY + response_bytes, clock_ms);
                self.sessions.remember(retry, self.user, stored);
            }
            RetryRecord::RequestId(bucket) => {
                let bytes = request_ids::RECORD_OVERHEAD_BYTES + response_bytes;
                self.retry_shares.request_ids.add(self.user, bytes, clock_ms);
                self.writer.charge_request_id(bytes);
                self.request_ids.remember(retry, bucket, &stored);
            }
        }
        self.writer.draft.entry_size.logged += RESPONSE_OVERHEAD_BYTES + response_bytes;
    }
}

/// Any other operation can run again, and needs no retry record. So a user who may only read stores none.
fn may_change_data(operation: &OperationKind) -> bool {
    match operation {
        OperationKind::Get(_) | OperationKind::Exists(_) => false,
        OperationKind::Batch(_) | OperationKind::Txn(_) => operation.inner().any(may_change_data),
        OperationKind::Execute(request) => request
            .environment
            .as_ref()
            .is_none_or(|caller| caller.user.is_empty() || !caller.writable.is_empty()),
        OperationKind::Put(_)
        | OperationKind::Delete(_)
        | OperationKind::Modify(_)
        | OperationKind::Copy(_)
        | OperationKind::Clear(_) => true,
    }
}

fn deferred() -> OperationResult {
    let message = "the earlier operations of the batch have filled a log entry; nothing was done";
    Failure::new(Reason::WriteDeferred, message).into()
}
