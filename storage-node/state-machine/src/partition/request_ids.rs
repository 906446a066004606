//! The stored responses to writes with a request id, such as an idempotency key.
//!
//! ```text
//! key      table │ bucket │ kind │ period u64 │ client id │ batch index u32
//! record   fingerprint u32 │ encoded result
//! ```
//!
//! No client acknowledges such a response, so a partition has one for each write of ten minutes. They are only on
//! disk, in the bucket of the write's first key. So they follow that key through splits, merges and snapshots.
//!
//! The partition's clock is divided into periods. A lookup reads the current period and the previous one, which
//! the Bloom filters usually answer. One range deletion for each bucket removes the earlier ones.

use std::collections::HashMap;

use bytes::{Buf, Bytes};
use internal::{RequestIdWrite, Retry};
use placement::{Bucket, TableId};

use super::progress::Progress;
use super::sessions::Verdict;
use super::state::PartitionState;
use crate::engine::{StateResult, StateView};
use crate::keys;

/// A response is stored for at least this long, and for at most twice as long. This is part of the format.
pub(crate) const REQUEST_ID_TTL_MS: u64 = 10 * 60 * 1000;
/// The size of a record without its response.
pub(super) const RECORD_OVERHEAD_BYTES: usize = keys::PREFIX_BYTES + 8 + 16 + 4 + 4;

/// The request ids that a leader has evaluated, and that its pinned state does not have.
#[derive(Debug, Default)]
pub(super) struct PendingRequestIds {
    records: HashMap<(Bucket, Bytes), Bytes>,
    next_entry: Vec<RequestIdWrite>,
}

impl PendingRequestIds {
    /// Decides how to handle a write.
    pub(crate) fn judge(
        &self,
        retry: &Retry,
        (table, bucket): (TableId, Bucket),
        clock_ms: u64,
        state: &dyn StateView,
    ) -> StateResult<Verdict> {
        let id = id_of(retry);
        let current = period_at(clock_ms);
        let mut record = self.records.get(&(bucket, id.clone())).cloned();
        for period in [current, current - 1] {
            if record.is_none() {
                record = state.get(&keys::request_id(table, bucket, period, &id))?;
            }
        }
        let Some(mut record) = record else { return Ok(Verdict::Apply) };
        Ok(match record.try_get_u32() {
            Ok(fingerprint) if fingerprint == retry.fingerprint => Verdict::replay(&record),
            Ok(_) => Verdict::ReusedRequestId,
            Err(_) => Verdict::Unknown("its response is damaged"),
        })
    }

    /// Adds a response to the next entry.
    pub(crate) fn remember(&mut self, retry: &Retry, bucket: Bucket, response: &[u8]) {
        let id = id_of(retry);
        let record = Bytes::from([&retry.fingerprint.to_be_bytes(), response].concat());
        self.records.insert((bucket, id.clone()), record.clone());
        self.next_entry.push(RequestIdWrite { bucket: bucket.0.into(), id, record });
    }

    pub(crate) fn take_entry(&mut self) -> Vec<RequestIdWrite> {
        std::mem::take(&mut self.next_entry)
    }
}

impl PartitionState {
    /// The bucket must be owned.
    pub(super) fn store_request_id(&mut self, write: RequestIdWrite) {
        let period = period_at(self.progress.clock_ms);
        let key = keys::request_id(self.descriptor.table, Bucket(write.bucket as u16), period, &write.id);
        self.direct.put(key, write.record);
        self.progress.request_id_period = period;
    }

    /// Deletes the request ids that have expired since the clock had this earlier time.
    pub(super) fn expire_request_ids(&mut self, earlier_ms: u64) {
        if self.progress.request_id_period == 0 {
            return;
        }
        let period = period_at(self.progress.clock_ms);
        if self.progress.has_only_expired_request_ids(self.progress.clock_ms) {
            self.progress.request_id_period = 0;
        } else if period == period_at(earlier_ms) {
            return;
        }
        for bucket in self.descriptor.buckets.iter() {
            self.direct.delete_range(keys::request_ids_before(self.descriptor.table, bucket, period - 1));
        }
    }
}

impl Progress {
    /// Whether the partition stores request ids, and an entry with this time deletes all of them.
    pub fn has_only_expired_request_ids(&self, clock_ms: u64) -> bool {
        (1..period_at(clock_ms) - 1).contains(&self.request_id_period)
    }
}

/// The first period is 1.
fn period_at(clock_ms: u64) -> u64 {
    clock_ms / REQUEST_ID_TTL_MS + 1
}

fn id_of(retry: &Retry) -> Bytes {
    [&retry.client[..], &retry.batch_index.to_be_bytes()].concat().into()
}
