//! The invalidations that wait for a connection. Too many of them become one for all keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use commands::reply::{Reply, Version};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::CHANNEL;
use crate::connection_memory::MemoryReservation;

const MAX_PENDING_BYTES: usize = 4 << 20;
const PENDING_KEY_BYTES: usize = 96;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invalidation {
    Key(Bytes),
    All,
}

pub struct Invalidations {
    pending: Mutex<Pending>,
    has_pending: Notify,
}

struct Pending {
    /// With the revision of the last change.
    keys: BTreeMap<Bytes, u64>,
    has_all: bool,
    memory: MemoryReservation,
}

impl Invalidation {
    pub fn into_reply(self, version: Version) -> Reply {
        let keys = match self {
            Self::Key(key) => Reply::Array(vec![Reply::Bulk(key)]),
            Self::All => Reply::Null,
        };
        Reply::Push(match version {
            Version::Resp2 => vec![Reply::bulk("message"), Reply::bulk(CHANNEL), keys],
            Version::Resp3 => vec![Reply::bulk("invalidate"), keys],
        })
    }
}

impl Invalidations {
    pub fn new(memory: MemoryReservation) -> Self {
        let pending = Pending { keys: BTreeMap::new(), has_all: false, memory };
        Self { pending: Mutex::new(pending), has_pending: Notify::new() }
    }

    pub fn add(&self, key: &[u8], revision: u64) {
        let mut pending = self.pending.lock();
        if let Some(last) = pending.keys.get_mut(key) {
            *last = revision.max(*last);
        } else if pending.memory.bytes() < MAX_PENDING_BYTES
            && pending.memory.grow(PENDING_KEY_BYTES + key.len()).is_ok()
        {
            pending.keys.insert(Bytes::copy_from_slice(key), revision);
        } else {
            pending.has_all = true;
        }
        self.has_pending.notify_one();
    }

    pub fn add_all(&self) {
        self.pending.lock().has_all = true;
        self.has_pending.notify_one();
    }

    /// Removes a key, unless it has changed after this revision.
    pub fn discard(&self, key: &[u8], revision: u64) {
        let mut pending = self.pending.lock();
        if pending.keys.get(key).is_some_and(|last| *last <= revision) {
            pending.keys.remove(key);
        }
    }

    /// Cancel safe.
    pub async fn wait(&self) {
        self.has_pending.notified().await;
    }

    pub fn take(&self) -> Vec<Invalidation> {
        let mut pending = self.pending.lock();
        // Releasing memory never fails.
        let _ = pending.memory.resize(0);
        let keys = std::mem::take(&mut pending.keys).into_keys().map(Invalidation::Key);
        if std::mem::take(&mut pending.has_all) { vec![Invalidation::All] } else { keys.collect() }
    }
}
