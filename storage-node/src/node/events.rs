//! Records what happens to the cluster. While no metadata leader responds, the node remembers it.

use std::sync::Arc;
use std::time::Duration;

use proto::v1::{ClusterEvent, RecordEvents};
use state_machine::meta::events::EventLog;

use super::Member;
use super::status::LEADER_TIMEOUT;
use crate::seams::clock;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

impl Member {
    /// Compares the problems of the cluster with its events once per second. The metadata leader adds events
    /// for all nodes. Every other node adds what it saw while it had no metadata leader.
    pub(super) async fn record_events(self: Arc<Self>) {
        let mut seen = EventLog::default();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let now_ms = self.clocks.wall_ms();
            let as_leader = self.meta.new_events(now_ms);
            let has_leader = as_leader.is_some() || self.meta.has_recent_response(LEADER_TIMEOUT);
            let problems = if has_leader { Vec::new() } else { self.local_status().problems };
            for event in seen.compare(&problems, now_ms) {
                seen.record(event);
            }
            if !has_leader {
                continue;
            }
            let name = self.router.map().name_of(self.node);
            let seen_here =
                seen.all().map(|event| ClusterEvent { observed_by: name.clone(), ..event.clone() });
            let events: Vec<ClusterEvent> = as_leader.into_iter().flatten().chain(seen_here).collect();
            if events.is_empty() {
                continue;
            }
            match self.admin.call(&RecordEvents { events }, clock::now() + RECORD_TIMEOUT).await {
                Ok(()) => seen = EventLog::default(),
                Err(failure) => tracing::debug!(why = failure.message, "cannot record events yet"),
            }
        }
    }
}
