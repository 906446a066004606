//! Adds one request to the next entry: detects duplicates, runs its units, and stores their responses.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;
use internal::request::RequestKind;
use internal::{
    ClearBuckets, ClearRequest, ClearResponse, ExecuteRequest, OperationEnvironment, PartitionRequest,
    PartitionResponse, Retry,
};
use placement::{Bucket, BucketRange};
use prost::Message as _;
use proto::OperationKind;
use proto::v1::{BatchResponse, Failure, Reason, Result as OperationResult};

use super::draft::{EffectSize, LOOKUP_BYTES};
use super::meter::{MAX_DERIVED_BYTES, MAX_WORK_BYTES, MeteredResult, Stop, Tier};
use super::native::NativeUnit;
use super::retry_shares::RetryShares;
use super::store::Writer;
use super::{Host, Interruption, ReadView, WriteRequest, redis};
use crate::keys;
use crate::partition::ItemOrder;
use crate::partition::request_ids::{self, PendingRequestIds};
use crate::partition::sessions::{
    MAX_RESPONSE_BYTES, PendingSessions, SESSION_MEMORY, Verdict, stored_response, unknown,
};
use crate::sizes::MAX_WRITTEN_BYTES;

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
    /// The positions of the operations of a batch that must not run again.
    pub overtaken: BTreeSet<usize>,
}

type Response = Result<PartitionResponse, Interruption>;

impl EntryBuilder<'_> {
    /// Returns the response, which holds once the entry is applied. An operation with an error has done nothing,
    /// unless it continues in a higher tier.
    pub(crate) fn add(&mut self, request: &WriteRequest) -> Response {
        if self.view.descriptor.frozen_for.is_some() {
            return Err(Interruption::NotOwned);
        }
        let request = match request {
            WriteRequest::Operation { request, .. } => request,
            WriteRequest::Expire(keys) => return self.expire(keys),
        };
        if request.may_span_partitions() {
            return self.batch(request);
        }
        let retry = request.retry.as_ref().filter(|_| may_change_data(request));
        let bucket = match request.clear_request() {
            Some(clear) => u16::try_from(clear.first_bucket).ok().map(Bucket),
            None => self.bucket_for_request_id(retry, request.first_key()),
        };
        if let Some(response) = self.admit(retry, bucket)? {
            return Ok(response);
        }
        match (&request.content, request.operation()) {
            (Some(RequestKind::Execute(execute)), _) => self.execute(execute, retry),
            (Some(RequestKind::Clear(clear)), _) => self.clear(clear, retry),
            (_, Some(operation)) if self.owns_keys(operation) => self.operation(request, operation, retry),
            (_, Some(_)) => Err(Interruption::NotOwned),
            (_, None) => {
                Ok(proto::failure::invalid("this node does not support the type of the request").into())
            }
        }
    }

    fn execute(&mut self, request: &ExecuteRequest, retry: Option<&Retry>) -> Response {
        let counter = self.writer.draft.counter;
        let response = redis::write(request, self.view, &mut self.writer, self.host)?.into();
        let has_effects = self.writer.draft.counter > counter;
        if !has_effects && let Some(failure) = self.no_space_for_request_id() {
            return Ok(failure);
        }
        // A request without effects may run again. But once a retry has its response, the first attempt must not
        // run, however late it arrives.
        let is_final = |retry: &&Retry| has_effects || retry.attempt > 0 || retry.of_request_id;
        self.remember(retry.filter(is_final), &response);
        Ok(response)
    }

    /// Runs the first operations of a batch that is not atomic. The node of the client sends the others again.
    fn batch(&mut self, request: &PartitionRequest) -> Response {
        let batch =
            request.operation().filter(|batch| self.owns_keys(batch)).ok_or(Interruption::NotOwned)?;
        if self.request.results.is_empty() {
            self.request.overtaken = self.find_overtaken(request, batch)?;
        }
        for (position, operation) in batch.inner().enumerate().skip(self.request.results.len()) {
            if position > 0 && !self.has_room()? {
                break;
            }
            let retry = retry_in_batch(request, position, operation);
            let retry = retry.as_ref();
            let stored = self.admit_in_batch(position, operation, retry);
            match stored.transpose().unwrap_or_else(|| self.operation(request, operation, retry)) {
                // The earlier operations have effects. So an error is reported when this one is sent again.
                Err(Interruption::NoRoom | Interruption::State(_)) if position > 0 => break,
                response => self.request.results.push(response?.into_result()),
            }
        }
        for (position, operation) in batch.inner().enumerate().skip(self.request.results.len()) {
            let retry = retry_in_batch(request, position, operation);
            let stored = self.admit_in_batch(position, operation, retry.as_ref());
            self.request
                .results
                .push(stored.ok().flatten().map_or_else(deferred, PartitionResponse::into_result));
        }
        Ok(BatchResponse { results: std::mem::take(&mut self.request.results) }.into())
    }

    fn admit_in_batch(
        &mut self,
        position: usize,
        operation: &OperationKind,
        retry: Option<&Retry>,
    ) -> Result<Option<PartitionResponse>, Interruption> {
        if self.request.overtaken.contains(&position) {
            return Ok(Some(unknown("an earlier attempt of the batch has run a later write of its key")));
        }
        self.admit(retry, self.bucket_for_request_id(retry, operation.first_key()))
    }

    /// The operations of a repeated batch with a request id that have no stored response, although a later write of
    /// their key has one. These are reads and failed writes. They must not run again, out of order.
    fn find_overtaken(
        &mut self,
        request: &PartitionRequest,
        batch: &OperationKind,
    ) -> Result<BTreeSet<usize>, Interruption> {
        let mut overtaken = BTreeSet::new();
        if !request.retry.as_ref().is_some_and(|retry| retry.of_request_id) || batch.has_distinct_keys() {
            return Ok(overtaken);
        }
        let mut written = HashSet::new();
        let operations: Vec<_> = batch.inner().collect();
        for (position, operation) in operations.into_iter().enumerate().rev() {
            let retry = retry_in_batch(request, position, operation);
            let bucket = self.bucket_for_request_id(retry.as_ref(), operation.first_key());
            let verdict = retry.map(|retry| self.judge_request_id(&retry, bucket)).transpose()?;
            if verdict.is_some_and(|verdict| !matches!(verdict, Verdict::Apply)) {
                written.extend(operation.keys());
            } else if operation.keys().iter().any(|key| written.contains(key)) {
                overtaken.insert(position);
            }
        }
        Ok(overtaken)
    }

    /// Runs an operation, an atomic batch or a transaction of a request.
    fn operation(
        &mut self,
        request: &PartitionRequest,
        operation: &OperationKind,
        retry: Option<&Retry>,
    ) -> Response {
        match self.run_and_commit(operation, request.environment.unwrap_or_default(), retry) {
            Ok(response) => Ok(response),
            Err(Stop::Interrupted(interruption)) => Err(interruption),
            Err(Stop::Rejected(failure)) => {
                // Any other failed write changed nothing, and may run again.
                let retry = retry.filter(|_| failure.is_final());
                if let Some(failure) = retry.and_then(|_| self.no_space_for_request_id()) {
                    return Ok(failure);
                }
                let response = failure.into();
                self.remember(retry, &response);
                Ok(response)
            }
        }
    }

    fn run_and_commit(
        &mut self,
        operation: &OperationKind,
        environment: OperationEnvironment,
        retry: Option<&Retry>,
    ) -> MeteredResult<PartitionResponse> {
        let has_space = self.writer.no_space.is_none();
        let earlier_bytes =
            self.writer.draft.entry_size.logged.saturating_sub(self.request.earlier_size.logged);
        let store = self.writer.begin(self.view);
        let mut unit = NativeUnit { store, environment, read_bytes: self.request.read_bytes };
        if unit.read_bytes > 0 {
            unit.store.add_reply(unit.read_bytes)?;
        }
        let response = unit.run(operation)?.into();
        let effect_bytes = unit.store.effect_size().logged;
        let room = MAX_WRITTEN_BYTES.saturating_sub(effect_bytes);
        let stored = retry.map(|retry| (retry, stored_response(retry, &response, room, has_space)));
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
        let mut response = Ok(PartitionResponse::default());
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
    fn clear(&mut self, clear: &ClearRequest, retry: Option<&Retry>) -> Response {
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
        self.remember(retry, &response);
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

    /// The bucket that stores the request id of a write: that of its first key.
    fn bucket_for_request_id(&self, retry: Option<&Retry>, key: Option<&Bytes>) -> Option<Bucket> {
        retry.filter(|retry| retry.of_request_id).and_then(|_| self.view.descriptor.bucket_of(key?))
    }

    /// Begins an operation. Returns its response if it must not run: it may have been applied, or its user has no
    /// room for a further retry record.
    fn admit(
        &mut self,
        retry: Option<&Retry>,
        bucket: Option<Bucket>,
    ) -> Result<Option<PartitionResponse>, Interruption> {
        self.retry_record = RetryRecord::None;
        self.writer.stores_request_id = false;
        let Some(retry) = retry else { return Ok(None) };
        let clock_ms = self.view.clocks.partition_ms;
        let (verdict, share) = if retry.of_request_id {
            (self.judge_request_id(retry, bucket)?, Some(&self.retry_shares.request_ids))
        } else {
            let verdict = self.sessions.judge(retry, self.user, clock_ms);
            // The requests in progress bound the sessions of nodes.
            let is_new = matches!(verdict, Verdict::BeginSession) && !retry.of_node;
            self.retry_record = if is_new { RetryRecord::NewSession } else { RetryRecord::Session };
            (verdict, is_new.then_some(&self.retry_shares.sessions))
        };
        let Some(response) = verdict.into_result() else {
            return Ok(share.and_then(|share| share.check(self.user, clock_ms).err()).map(Into::into));
        };
        match self.count_replay(response.encoded_len()) {
            Err(Stop::Interrupted(interruption)) => Err(interruption),
            // The response has passed the limits before.
            Ok(()) | Err(Stop::Rejected(_)) => Ok(Some(response)),
        }
    }

    /// A large stored response needs as much memory as the reads that it replaces.
    fn count_replay(&mut self, bytes: usize) -> MeteredResult<()> {
        if bytes > MAX_RESPONSE_BYTES {
            let mut store = self.writer.begin(self.view);
            store.meter.charge(bytes)?;
            store.add_reply(self.request.read_bytes + bytes)?;
            self.request.read_bytes += bytes;
        }
        Ok(())
    }

    fn judge_request_id(&mut self, retry: &Retry, bucket: Option<Bucket>) -> Result<Verdict, Interruption> {
        let ReadView { descriptor, state, clocks, .. } = self.view;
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
    fn no_space_for_request_id(&self) -> Option<PartitionResponse> {
        self.writer.no_space_for_request_id(self.writer.growth_bytes.get()).cloned().map(Into::into)
    }

    fn remember(&mut self, retry: Option<&Retry>, response: &PartitionResponse) {
        if let Some(retry) = retry {
            self.log_response(
                retry,
                stored_response(retry, response, usize::MAX, self.writer.no_space.is_none()),
            );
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
fn may_change_data(request: &PartitionRequest) -> bool {
    match request.execute().and_then(|execute| execute.environment.as_ref()) {
        Some(caller) => caller.user.is_empty() || !caller.writable.is_empty(),
        None => request.operation().is_none_or(operation_may_change_data),
    }
}

fn retry_in_batch(request: &PartitionRequest, position: usize, operation: &OperationKind) -> Option<Retry> {
    request.retry_at(position).filter(|_| operation_may_change_data(operation))
}

fn operation_may_change_data(operation: &OperationKind) -> bool {
    match operation {
        OperationKind::Get(_) | OperationKind::Exists(_) => false,
        OperationKind::Batch(_) | OperationKind::Txn(_) => operation.inner().any(operation_may_change_data),
        OperationKind::Put(_)
        | OperationKind::Delete(_)
        | OperationKind::Modify(_)
        | OperationKind::Copy(_) => true,
    }
}

fn deferred() -> OperationResult {
    let message = "the earlier operations of the batch have filled a log entry; nothing was done";
    Failure::new(Reason::WriteDeferred, message).into()
}
