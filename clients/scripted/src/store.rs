//! The shared store of the scripted nodes. Like a partition, it applies a write only once per
//! sequence number.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::OperationKind;
use proto::v1::{
    BatchRequest, BatchResponse, DeleteResponse, ExecuteResponse, ExistsResponse, GetResponse, Item,
    MapResponse, ModifyResponse, PutResponse, Result as Answer, Retry, TxnResponse,
};
use tokio::sync::watch;

#[derive(Default)]
pub struct Store {
    inner: Mutex<Inner>,
    pub map: watch::Sender<MapResponse>,
}

#[derive(Default)]
struct Inner {
    items: BTreeMap<Bytes, Item>,
    sessions: HashMap<(Bytes, u64), Answer>,
    version: u64,
    applied: u64,
}

impl Store {
    /// The number of applied writes.
    pub fn applied(&self) -> u64 {
        self.inner.lock().applied
    }

    pub fn keys(&self) -> Vec<Bytes> {
        self.inner.lock().items.keys().cloned().collect()
    }

    /// Runs an operation, or returns the stored result for its sequence number.
    pub fn apply(&self, operation: OperationKind) -> Answer {
        let mut inner = self.inner.lock();
        inner.once(operation.retry().cloned(), |inner| inner.apply(operation))
    }
}

impl Inner {
    fn once(&mut self, retry: Option<Retry>, apply: impl FnOnce(&mut Self) -> Answer) -> Answer {
        let Some(retry) = retry else { return apply(self) };
        let session = (retry.client, retry.sequence);
        if let Some(answer) = self.sessions.get(&session) {
            return answer.clone();
        }
        let answer = apply(self);
        self.sessions.insert(session, answer.clone());
        answer
    }

    fn apply(&mut self, operation: OperationKind) -> Answer {
        match operation {
            OperationKind::Get(get) => GetResponse { item: self.items.get(&get.key).cloned() }.into(),
            OperationKind::Exists(exists) => {
                ExistsResponse { exists: self.items.contains_key(&exists.key) }.into()
            }
            OperationKind::Put(put) => {
                self.version += 1;
                self.applied += 1;
                let version = self.version;
                let item = Item { key: put.key.clone(), value: put.value, version, ..Item::default() };
                self.items.insert(put.key, item);
                PutResponse { applied: true, version }.into()
            }
            OperationKind::Delete(delete) => {
                self.applied += 1;
                let deleted = self.items.remove(&delete.key).is_some();
                DeleteResponse { deleted, version: 0 }.into()
            }
            OperationKind::Batch(batch) => self.batch(batch).into(),
            OperationKind::Txn(txn) => {
                let results = txn.then.into_iter().filter_map(|op| op.operation).map(|op| self.apply(op));
                TxnResponse { results: results.collect(), succeeded: true }.into()
            }
            // The value does not matter to tests of clients.
            OperationKind::Modify(_) => {
                self.version += 1;
                self.applied += 1;
                let version = self.version;
                ModifyResponse { applied: true, version, ..ModifyResponse::default() }.into()
            }
            OperationKind::Execute(_) => {
                self.applied += 1;
                ExecuteResponse::default().into()
            }
            OperationKind::Copy(_) | OperationKind::Clear(_) => {
                panic!("clients never send {operation:?}")
            }
        }
    }

    fn batch(&mut self, batch: BatchRequest) -> BatchResponse {
        let results = batch.operations.into_iter().filter_map(|op| op.operation).map(|op| self.apply(op));
        BatchResponse { results: results.collect(), applied: true }
    }
}
