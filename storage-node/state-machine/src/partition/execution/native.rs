//! Evaluates native operations: those of gRPC, REST and the text protocol.

use proto::v1::{
    Condition, DeleteRequest, DeleteResponse, ExistsResponse, GetRequest, GetResponse, PutRequest,
    PutResponse, condition::Is,
};
use proto::{OperationKind, ResultKind, failure};

use super::draft::JSON_WORK_PER_BYTE;
use super::meter::{Cost, MeteredResult};
use super::store::PartitionStore;
use crate::item::StoredItem;
use crate::json::projection::MAX_OVERLAPPING_PATHS;
use crate::partition::operations::{MAX_OPERATION_READ_BYTES, read_limit_failure};
use crate::partition::parts;

/// One operation, atomic batch or transaction.
pub(super) struct NativeUnit<'a> {
    pub store: PartitionStore<'a>,
    /// Whether the condition of an operation did not hold.
    pub has_unmet_condition: bool,
    /// The bytes of values that the request has read for its response.
    pub read_bytes: usize,
}

impl NativeUnit<'_> {
    /// Evaluates an operation whose keys the partition owns.
    pub fn run(&mut self, operation: &OperationKind) -> MeteredResult<ResultKind> {
        if let Some(failure) = self.store.no_space()
            && operation.may_grow()
        {
            return Err(failure.clone().into());
        }
        match operation {
            OperationKind::Batch(batch) => self.atomic_batch(batch).map(Into::into),
            OperationKind::Txn(txn) => self.transaction(txn, "").map(Into::into),
            single => self.single(single),
        }
    }

    /// Evaluates an operation that contains no others.
    pub fn single(&mut self, operation: &OperationKind) -> MeteredResult<ResultKind> {
        Ok(match operation {
            OperationKind::Put(put) => self.put(put)?.into(),
            OperationKind::Delete(delete) => self.delete(delete)?.into(),
            OperationKind::Get(get) => self.get(get)?.into(),
            OperationKind::Exists(exists) => {
                ExistsResponse { exists: self.store.item(&exists.key)?.is_some() }.into()
            }
            OperationKind::Modify(modify) => self.modify(modify)?.into(),
            OperationKind::Copy(copy) => self.copy(copy)?.into(),
            OperationKind::Batch(_)
            | OperationKind::Txn(_)
            | OperationKind::Clear(_)
            | OperationKind::Execute(_) => {
                return Err(failure::invalid("a batch or transaction cannot contain another one").into());
            }
        })
    }

    /// Counts a value for the response.
    pub fn count_read(&mut self, bytes: usize) -> MeteredResult<()> {
        let total = self.read_bytes.saturating_add(bytes);
        if total > MAX_OPERATION_READ_BYTES {
            return Err(read_limit_failure(total as u64).into());
        }
        self.read_bytes = total;
        self.store.add_reply(bytes)
    }

    /// Records whether a condition of the current operation holds, and returns that.
    pub fn require(&mut self, holds: bool) -> bool {
        self.has_unmet_condition |= !holds;
        holds
    }

    /// The deadline of an item with this TTL. 0 stands for none in both.
    pub fn deadline_after(&self, ttl_ms: u64) -> u64 {
        if ttl_ms == 0 { 0 } else { self.store.now_ms().saturating_add(ttl_ms) }
    }

    fn get(&mut self, get: &GetRequest) -> MeteredResult<GetResponse> {
        let Some(item) = self.store.item(&get.key)? else { return Ok(GetResponse { item: None }) };
        let now_ms = self.store.now_ms();
        if get.without_value {
            return Ok(GetResponse { item: Some(item.into_item_without_value(get.key.clone(), now_ms)) });
        }
        let bytes = item.value.len();
        self.count_read(bytes)?;
        if let Some(projection) = parts::projection_of(&get.paths)? {
            self.store.meter.charge((JSON_WORK_PER_BYTE + projection.steps()).saturating_mul(bytes))?;
            let memory_bytes = get.paths.len().min(MAX_OVERLAPPING_PATHS) * bytes;
            self.store.meter.announce(Cost { work_bytes: 0, memory_bytes })?;
        }
        let item = self.store.touch(&get.key, item, get.touch_ms)?;
        let shown = parts::show(item, get, now_ms, MAX_OPERATION_READ_BYTES)?;
        // Paths can select a part several times.
        self.count_read(shown.value.len().saturating_sub(bytes))?;
        Ok(GetResponse { item: Some(shown) })
    }

    fn put(&mut self, put: &PutRequest) -> MeteredResult<PutResponse> {
        if put.condition.is_some() {
            let current = self.store.item(&put.key)?;
            if !self.require(holds(put.condition.as_ref(), current.as_ref())) {
                return Ok(PutResponse { applied: false, version: version_of(current.as_ref()) });
            }
        }
        let expires_at_ms = match put.expires_at_ms {
            0 => self.deadline_after(put.ttl_ms),
            given => given,
        };
        let item = StoredItem { version: 0, expires_at_ms, content: put.content(), value: put.value.clone() };
        Ok(PutResponse { applied: true, version: self.store.put(&put.key, item)? })
    }

    fn delete(&mut self, delete: &DeleteRequest) -> MeteredResult<DeleteResponse> {
        let current = self.store.item(&delete.key)?;
        if !self.require(holds(delete.condition.as_ref(), current.as_ref())) || current.is_none() {
            return Ok(DeleteResponse { deleted: false, version: version_of(current.as_ref()) });
        }
        self.store.delete(&delete.key)?;
        Ok(DeleteResponse { deleted: true, version: 0 })
    }
}

pub(super) fn holds(condition: Option<&Condition>, current: Option<&StoredItem>) -> bool {
    match condition.and_then(|condition| condition.is) {
        Some(Is::Absent(_)) => current.is_none(),
        Some(Is::Exists(_)) => current.is_some(),
        Some(Is::Version(version)) => current.is_some_and(|item| item.version == version),
        None => true,
    }
}

pub(super) fn version_of(current: Option<&StoredItem>) -> u64 {
    current.map_or(0, |item| item.version)
}
