//! Metrics of the peer network.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts since the start of the process, shared by all peers of a node.
#[derive(Debug, Default)]
pub struct Counters {
    frames_sent: AtomicU64,
    messages_sent: AtomicU64,
    bytes_sent: AtomicU64,
    frames_received: AtomicU64,
    messages_received: AtomicU64,
    streams_opened: AtomicU64,
    streams_ended: AtomicU64,
    snapshot_bytes_sent: AtomicU64,
    snapshot_bytes_received: AtomicU64,
}

/// The values of [`Counters`] at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub frames_sent: u64,
    /// Messages sent. Divided by the number of frames, this shows how well frames are filled.
    pub messages_sent: u64,
    /// The size of the messages sent.
    pub(crate) bytes_sent: u64,
    pub(crate) frames_received: u64,
    pub(crate) messages_received: u64,
    /// Streams that other nodes have accepted from this one.
    pub(crate) streams_opened: u64,
    /// Streams of this node that have ended, for any reason.
    pub(crate) streams_ended: u64,
    /// The size of the snapshot files sent.
    pub(crate) snapshot_bytes_sent: u64,
    /// The size of the snapshot files received.
    pub snapshot_bytes_received: u64,
}

impl Counters {
    /// The current values.
    pub fn read(&self) -> Counts {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counts {
            frames_sent: get(&self.frames_sent),
            messages_sent: get(&self.messages_sent),
            bytes_sent: get(&self.bytes_sent),
            frames_received: get(&self.frames_received),
            messages_received: get(&self.messages_received),
            streams_opened: get(&self.streams_opened),
            streams_ended: get(&self.streams_ended),
            snapshot_bytes_sent: get(&self.snapshot_bytes_sent),
            snapshot_bytes_received: get(&self.snapshot_bytes_received),
        }
    }

    pub(super) fn frame_sent(&self, messages: usize, bytes: usize) {
        self.frames_sent.fetch_add(1, Ordering::Relaxed);
        self.messages_sent.fetch_add(messages as u64, Ordering::Relaxed);
        self.bytes_sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn frame_received(&self, messages: usize) {
        self.frames_received.fetch_add(1, Ordering::Relaxed);
        self.messages_received.fetch_add(messages as u64, Ordering::Relaxed);
    }

    pub(super) fn stream_opened(&self) {
        self.streams_opened.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn stream_ended(&self) {
        self.streams_ended.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn snapshot_sent(&self, bytes: usize) {
        self.snapshot_bytes_sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn snapshot_received(&self, bytes: usize) {
        self.snapshot_bytes_received.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}
