//! What the timers of a replica tell its connections, and what they learn from them: requests, campaigns, and the
//! responses to heartbeats.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use raft_log::type_config::LogId;
use tokio::time::Instant;

/// The state that a replica's timers share with its connections.
#[derive(Debug, Default)]
pub struct TimerSignals {
    /// Whether a request has arrived since the last check of the timers.
    has_request: AtomicBool,
    /// As of that check.
    is_idle: AtomicBool,
    /// Whether the replica has asked for votes since that check.
    has_campaigned: AtomicBool,
    responses: Mutex<BTreeMap<u64, HeartbeatResponse>>,
}

/// The last heartbeat that a follower has acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct HeartbeatResponse {
    pub(crate) term: u64,
    pub sent: Instant,
    /// The last entry that the follower has, and knows to be committed.
    pub committed: Option<LogId>,
    pub hibernates: bool,
}

impl TimerSignals {
    pub fn record_request(&self) {
        // Most requests only read the flag, so their threads do not compete for it.
        if !self.has_request() {
            self.has_request.store(true, Ordering::Release);
        }
    }

    pub fn has_request(&self) -> bool {
        self.has_request.load(Ordering::Acquire)
    }

    /// A request that arrives during a check is left to the next one, unless this one has found another.
    pub fn record_check(&self, has_found_request: bool, is_idle: bool) {
        self.is_idle.store(is_idle, Ordering::Release);
        if has_found_request {
            self.has_request.store(false, Ordering::Release);
        }
    }

    pub(super) fn record_campaign(&self) {
        self.has_campaigned.store(true, Ordering::Relaxed);
    }

    pub fn take_has_campaigned(&self) -> bool {
        self.has_campaigned.swap(false, Ordering::Relaxed)
    }

    pub(super) fn ask_to_hibernate(&self) -> bool {
        !self.has_request() && self.is_idle.load(Ordering::Acquire)
    }

    pub(super) fn record_response(&self, follower: u64, response: HeartbeatResponse) {
        let mut responses = self.responses.lock();
        responses.retain(|_, known| known.term >= response.term);
        if responses.get(&follower).is_none_or(|known| known.sent <= response.sent) {
            responses.insert(follower, response);
        }
    }

    pub fn response(&self, follower: u64, term: u64) -> Option<HeartbeatResponse> {
        self.responses.lock().get(&follower).copied().filter(|response| response.term == term)
    }

    pub fn forget(&self, follower: u64) {
        self.responses.lock().remove(&follower);
    }
}
