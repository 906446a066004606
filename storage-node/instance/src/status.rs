//! The cluster status: from the metadata leader, or from this node if the leader does not respond.

use std::sync::Arc;
use std::time::Duration;

use meta::map_cache::apply_changes;
use meta::status::Responder;
use meta::{MapCache, health, local};
use placement::{Revision, convert};
use proto::v1::status_response::Health;
use proto::v1::{Failure, Problem, StatusRequest, StatusResponse, StatusSource};
use router::Context;

use super::Member;

/// The timeout for the metadata leader before this node creates the status itself. It is longer
/// than an election.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The response to a call of the metadata leader. None: the node must respond with its own view.
pub(super) async fn response_of_leader<T>(
    context: &Context,
    call: impl Future<Output = Result<T, Failure>>,
) -> Option<T> {
    tokio::time::timeout(context.remaining().min(LEADER_TIMEOUT), call).await.ok()?.ok()
}

impl Member {
    /// The status of the cluster from the source that the request selects.
    pub(super) async fn status(
        &self,
        context: &Context,
        request: &StatusRequest,
    ) -> Result<StatusResponse, Failure> {
        let mut status = match request.source() {
            StatusSource::MetadataLeader => self.status_of_leader(context, request).await?,
            StatusSource::AskedNode => self.local_status(),
            StatusSource::AnyNode => {
                let status = response_of_leader(context, self.status_of_leader(context, request)).await;
                status.unwrap_or_else(|| self.local_status())
            }
        };
        health::align_outages(&mut status);
        health::withhold_early_recovery_advice(&mut status);
        Ok(status)
    }

    async fn status_of_leader(
        &self,
        context: &Context,
        request: &StatusRequest,
    ) -> Result<StatusResponse, Failure> {
        let status = self.admin.call(request, context.deadline).await?;
        Ok(StatusResponse { this_node: convert::node_bytes(self.node), ..status })
    }

    /// The health and the problems for the metrics. The metadata leader publishes them. While there is
    /// none, every node publishes what it sees.
    pub(super) fn published_health(&self) -> (Option<Health>, Vec<Problem>) {
        match self.meta.problems() {
            Some(problems) => (self.meta.health(&problems), problems),
            None if self.meta.has_recent_response(LEADER_TIMEOUT) => (None, Vec::new()),
            None => {
                let status = self.local_status();
                (Some(status.health()), status.problems)
            }
        }
    }

    pub(super) fn local_status(&self) -> StatusResponse {
        let mut map = self.router.map();
        if map.revision() == Revision(0) {
            map = self.map_on_disk().map_or(map, Arc::new);
        }
        let responder = Responder { node: self.node, version: env!("CARGO_PKG_VERSION").to_owned() };
        let peers = self.router.peers();
        let reported = self.meta.reported_problems();
        let silence_ms = |node| {
            let milliseconds = |silence: Duration| u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
            let silence = peers.liveness().time_since_response(node).map(milliseconds);
            // A node that never responded is silent since the metadata leader's last response, or its event.
            let known_ms = || {
                let state = self.meta.local_state();
                let recorded_ms =
                    state.map_or(0, |state| self.meta.recorded_outage_ms(&state, &map.name_of(node)));
                reported.ms_ago.max(recorded_ms)
            };
            (!peers.is_responsive(node)).then(|| silence.unwrap_or_else(known_ms))
        };
        let own = self.meta.own_report();
        local::status(&map, self.cluster, &responder, silence_ms, &own, reported.clone())
    }

    /// The map in this node's replica of the metadata group. After a restart, there is no other one
    /// until the metadata leader responds.
    fn map_on_disk(&self) -> Option<MapCache> {
        let state = self.meta.local_state()?;
        let mut map = MapCache::default();
        apply_changes(&mut map, &state.changes_since(Revision(0))).ok()?;
        Some(map)
    }
}
