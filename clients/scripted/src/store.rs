//! The shared store of the scripted nodes. Like a partition, it applies a write only once per
//! sequence number.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::OperationKind;
use proto::v1::{
    BatchRequest, BatchResponse, DeleteResponse, ExistsResponse, GetResponse, Item, MapResponse,
    ModifyResponse, PutResponse, Result as Answer, Sequence, TxnResponse,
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
    pub fn apply(&self, mut operation: OperationKind) -> Answer {
        let mut inner = self.inner.lock();
        inner.once(operation.take_identity().1, |inner| inner.apply(operation))
    }
}

impl Inner {
    fn once(&mut self, sequence: Option<Sequence>, apply: impl FnOnce(&mut Self) -> Answer) -> Answer {
        let Some(sequence) = sequence else { return apply(self) };
        let session = (sequence.client_id, sequence.number);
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
                PutResponse { version }.into()
            }
            OperationKind::Delete(delete) => {
                self.applied += 1;
                let deleted = self.items.remove(&delete.key).is_some();
                DeleteResponse { deleted }.into()
            }
            OperationKind::Batch(batch) => self.batch(batch).into(),
            OperationKind::Txn(txn) => {
                let results = txn.then.into_iter().filter_map(|op| op.operation).map(|op| self.apply(op));
                TxnResponse { results: results.collect(), succeeded: Some(true) }.into()
            }
            // The value does not matter to tests of clients.
            OperationKind::Modify(_) => {
                self.version += 1;
                self.applied += 1;
                let version = self.version;
                ModifyResponse { version, ..ModifyResponse::default() }.into()
            }
            OperationKind::Copy(_) => {
                panic!("clients never send {operation:?}")
            }
        }
    }

    fn batch(&mut self, batch: BatchRequest) -> BatchResponse {
        let results = batch.operations.into_iter().filter_map(|op| op.operation).map(|op| self.apply(op));
        BatchResponse { results: results.collect() }
    }
}
