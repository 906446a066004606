//! Evaluates native operations: those of gRPC, REST and the text protocol.

use internal::OperationEnvironment;
use json::projection::MAX_OVERLAPPING_PATHS;
use proto::v1::condition::Is;
use proto::v1::{
    Condition, DeleteRequest, DeleteResponse, ExistsResponse, GetRequest, GetResponse, PutRequest,
    PutResponse,
};
use proto::{OperationKind, ResultKind, failure};

use super::meter::{Cost, MeteredResult};
use super::store::PartitionStore;
use crate::item::StoredItem;
use crate::partition::operations::{
    MAX_OPERATION_READ_BYTES, check_read_limit, check_read_share, counted_bytes,
};
use crate::partition::parts;

/// One operation, atomic batch or transaction.
pub(super) struct NativeUnit<'a> {
    pub store: PartitionStore<'a>,
    pub environment: OperationEnvironment,
    /// The bytes of keys and values that the request has read for its response.
    pub read_bytes: usize,
}

impl NativeUnit<'_> {
    /// Evaluates an operation whose keys the partition owns.
    pub(crate) fn run(&mut self, operation: &OperationKind) -> MeteredResult<ResultKind> {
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
    pub(crate) fn single(&mut self, operation: &OperationKind) -> MeteredResult<ResultKind> {
        Ok(match operation {
            OperationKind::Put(put) => self.put(put)?.into(),
            OperationKind::Delete(delete) => self.delete(delete)?.into(),
            OperationKind::Get(get) => self.get(get)?.into(),
            OperationKind::Exists(exists) => {
                ExistsResponse { exists: self.store.item(&exists.key)?.is_some() }.into()
            }
            OperationKind::Modify(modify) => self.modify(modify)?.into(),
            OperationKind::Copy(copy) => self.copy(copy)?.into(),
            OperationKind::Batch(_) | OperationKind::Txn(_) => {
                return Err(failure::invalid("a batch or transaction cannot contain another one").into());
            }
        })
    }

    /// Counts an item for the response. The first one may exceed the limit of the request, unless partitions share it.
    pub(crate) fn count_read(&mut self, key: &[u8], value_bytes: usize) -> MeteredResult<()> {
        let OperationEnvironment { max_read_bytes, read_limit_shares, .. } = self.environment;
        let bytes = counted_bytes(key, value_bytes, max_read_bytes);
        let total = self.read_bytes.saturating_add(bytes);
        if read_limit_shares > 1 {
            check_read_share(total, max_read_bytes, read_limit_shares)?;
        } else {
            check_read_limit(self.read_bytes, total, max_read_bytes)?;
        }
        self.read_bytes = total;
        self.store.add_reply(key.len() + value_bytes)
    }

    /// The deadline of an item with this TTL. 0 stands for none in both.
    pub(crate) fn deadline_after(&self, ttl_ms: u64) -> u64 {
        if ttl_ms == 0 { 0 } else { self.store.now_ms().saturating_add(ttl_ms) }
    }

    fn get(&mut self, get: &GetRequest) -> MeteredResult<GetResponse> {
        let Some(item) = self.store.item(&get.key)? else { return Ok(GetResponse { item: None }) };
        let now_ms = self.store.now_ms();
        if get.without_value {
            self.count_read(&get.key, 0)?;
            return Ok(GetResponse { item: Some(item.into_item_without_value(get.key.clone(), now_ms)) });
        }
        let bytes = item.value.len();
        if let Some(projection) = parts::projection_of(&get.paths)? {
            self.store.meter.charge(projection.max_work(bytes))?;
            let memory_bytes = get.paths.len().min(MAX_OVERLAPPING_PATHS) * bytes;
            self.store.meter.announce(Cost { work_bytes: 0, memory_bytes })?;
        }
        let item = self.store.touch(&get.key, item, get.touch_ms)?;
        let shown = parts::show(item, get, now_ms, MAX_OPERATION_READ_BYTES)?;
        self.count_read(&get.key, shown.value.len())?;
        // The whole value is in memory meanwhile.
        self.store.add_reply(bytes.saturating_sub(shown.value.len()))?;
        Ok(GetResponse { item: Some(shown) })
    }

    fn put(&mut self, put: &PutRequest) -> MeteredResult<PutResponse> {
        if put.condition.is_some() {
            check(put.condition, self.store.item(&put.key)?.as_ref())?;
        }
        let expires_at_ms = match (put.expires_at_ms, put.ttl_ms) {
            (0, 0) => self.deadline_after(self.environment.default_ttl_ms),
            (0, ttl_ms) => self.deadline_after(ttl_ms),
            (given, _) => given,
        };
        let item = StoredItem { version: 0, expires_at_ms, content: put.content(), value: put.value.clone() };
        Ok(PutResponse { version: self.store.put(&put.key, item)? })
    }

    fn delete(&mut self, delete: &DeleteRequest) -> MeteredResult<DeleteResponse> {
        let current = self.store.item(&delete.key)?;
        check(delete.condition, current.as_ref())?;
        if current.is_some() {
            self.store.delete(&delete.key)?;
        }
        Ok(DeleteResponse { deleted: current.is_some() })
    }
}

/// Fails unless the condition of a write holds.
pub(super) fn check(condition: Option<Condition>, current: Option<&StoredItem>) -> MeteredResult<()> {
    let holds = match condition.and_then(|condition| condition.is) {
        Some(Is::Exists(exists)) => current.is_some() == exists,
        Some(Is::Version(version)) => version_of(current) == version,
        None => true,
    };
    require(holds, current)
}

/// Fails like a condition on this item.
pub(super) fn require(holds: bool, current: Option<&StoredItem>) -> MeteredResult<()> {
    if holds { Ok(()) } else { Err(failure::condition_not_met(version_of(current)).into()) }
}

pub(super) fn version_of(current: Option<&StoredItem>) -> u64 {
    current.map_or(0, |item| item.version)
}
