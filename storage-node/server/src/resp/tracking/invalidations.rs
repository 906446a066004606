//! The invalidations that wait for a connection. Too many of them become one for all keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use internal::KeyAccess;
use parking_lot::Mutex;
use redis_commands::reply::{Reply, Version};
use tokio::sync::Notify;

use super::CHANNEL;
use super::memory::EvictableMemory;

const MAX_PENDING_BYTES: usize = 4 << 20;
const PENDING_KEY_BYTES: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Invalidation {
    Key(Bytes),
    All,
}

pub(crate) struct Invalidations {
    pending: Mutex<PendingInvalidations>,
    has_pending: Notify,
}

struct PendingInvalidations {
    keys: BTreeMap<Bytes, PendingKey>,
    has_all: bool,
    memory: EvictableMemory,
}

struct PendingKey {
    /// Of the last change.
    revision: u64,
    /// The version in the cache of the client, if it is known.
    cached_version: Option<u64>,
}

impl Invalidation {
    pub(crate) fn into_reply(self, version: Version) -> Reply {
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
    pub(crate) fn new(memory: EvictableMemory) -> Self {
        let pending = PendingInvalidations { keys: BTreeMap::new(), has_all: false, memory };
        Self { pending: Mutex::new(pending), has_pending: Notify::new() }
    }

    pub(crate) fn add(&self, key: &[u8], revision: u64, cached_version: Option<u64>) {
        let mut pending = self.pending.lock();
        if pending.has_all {
            return;
        }
        if let Some(last) = pending.keys.get_mut(key) {
            last.revision = revision.max(last.revision);
            last.cached_version = None;
        } else if pending.memory.bytes() < MAX_PENDING_BYTES
            && pending.memory.grow(PENDING_KEY_BYTES + key.len())
        {
            pending.keys.insert(Bytes::copy_from_slice(key), PendingKey { revision, cached_version });
        } else {
            pending.replace_by_all();
        }
        self.has_pending.notify_one();
    }

    pub(crate) fn add_all(&self) {
        self.pending.lock().replace_by_all();
        self.has_pending.notify_one();
    }

    /// Whether requests need the memory of the keys.
    pub(crate) fn must_evict(&self) -> bool {
        self.pending.lock().memory.must_evict()
    }

    /// Removes a key, if this write is its only change since the client has read it.
    pub(crate) fn discard(&self, write: &KeyAccess) {
        let mut pending = self.pending.lock();
        if let Some(key) = pending.keys.get(&write.key)
            && key.cached_version == Some(write.version)
            && key.revision <= write.revision
        {
            pending.keys.remove(&write.key);
            pending.memory.release(PENDING_KEY_BYTES + write.key.len());
        }
    }

    /// Cancel safe.
    pub(crate) async fn wait(&self) {
        self.has_pending.notified().await;
    }

    pub(crate) fn take(&self) -> Vec<Invalidation> {
        let mut pending = self.pending.lock();
        pending.memory.release_all();
        let keys = std::mem::take(&mut pending.keys).into_keys().map(Invalidation::Key);
        if std::mem::take(&mut pending.has_all) { vec![Invalidation::All] } else { keys.collect() }
    }
}

impl PendingInvalidations {
    fn replace_by_all(&mut self) {
        self.has_all = true;
        self.keys.clear();
        self.memory.release_all();
    }
}
