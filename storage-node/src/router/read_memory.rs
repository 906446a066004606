//! Limits the values that this node has read for responses that are not complete yet. A complete response
//! counts as memory of its connection.

use std::sync::Arc;

use futures::FutureExt as _;
use proto::failure;
use proto::v1::Failure;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A request may always hold this much, so that large reads do not block small ones.
const SMALL_READ_BYTES: usize = 16 << 10;
/// The memory that the read of one page is assumed to take.
const PAGE_READ_BYTES: usize = 16 << 20;
/// The same for the read of one item from the disk.
const ITEM_READ_BYTES: usize = 8 << 20;
/// A stream between nodes holds this many responses: in its codec, in the HTTP/2 library and in a channel.
const RESPONSES_PER_STREAM: usize = 3;

/// The memory for partial results.
#[derive(Debug)]
pub struct ReadMemory {
    bytes: Arc<Semaphore>,
    /// Watches can hold their events for long, and must not block reads.
    events: Arc<Semaphore>,
    max_event_bytes: usize,
    page_reads: Arc<Semaphore>,
    /// Counts take much longer than pages, and must not delay them.
    counts: Arc<Semaphore>,
    item_reads: Arc<Semaphore>,
}

/// The partial results of one request. Dropping it releases their memory.
#[derive(Debug)]
pub struct PartialResults {
    all: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
    bytes: usize,
    /// Larger results count as this size, so that they fit if they are alone.
    max_bytes: usize,
}

impl ReadMemory {
    pub fn new(max_bytes: usize) -> Self {
        let readers = || Arc::new(Semaphore::new((max_bytes / PAGE_READ_BYTES).max(1)));
        let max_event_bytes = max_bytes / RESPONSES_PER_STREAM;
        let bytes = |max: usize| Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS)));
        Self {
            bytes: bytes(max_bytes),
            events: bytes(max_event_bytes),
            max_event_bytes,
            page_reads: readers(),
            counts: readers(),
            item_reads: Arc::new(Semaphore::new((max_bytes / ITEM_READ_BYTES).max(1))),
        }
    }

    pub fn partial_results(&self) -> PartialResults {
        PartialResults { all: Arc::clone(&self.bytes), max_bytes: usize::MAX, permit: None, bytes: 0 }
    }

    /// For the buffers of a watch between two nodes.
    pub fn remote_events(&self) -> PartialResults {
        PartialResults {
            all: Arc::clone(&self.events),
            max_bytes: self.max_event_bytes,
            permit: None,
            bytes: 0,
        }
    }

    /// Waits until another thread may read items from the disk.
    pub fn item_reader(&self) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        Arc::clone(&self.item_reads).acquire_owned().map(Result::ok)
    }

    /// Waits until another thread may read a page.
    pub async fn page_reader(&self, is_count: bool) -> Option<OwnedSemaphorePermit> {
        Arc::clone(if is_count { &self.counts } else { &self.page_reads }).acquire_owned().await.ok()
    }
}

impl PartialResults {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether it takes memory from other requests.
    pub fn is_large(&self) -> bool {
        self.permit.is_some()
    }

    /// Reserves memory for results of this total size. The reservation never shrinks.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), Failure> {
        let more = bytes.min(self.max_bytes).saturating_sub(self.bytes.max(SMALL_READ_BYTES));
        if more > 0 {
            let more = Arc::clone(&self.all).try_acquire_many_owned(u32::try_from(more).unwrap_or(u32::MAX));
            let mut more = more.map_err(|_| failure::memory_limit_reached())?;
            if let Some(earlier) = self.permit.take() {
                more.merge(earlier);
            }
            self.permit = Some(more);
        }
        self.bytes = self.bytes.max(bytes);
        Ok(())
    }
}
