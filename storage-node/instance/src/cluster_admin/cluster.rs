//! The admin calls for the cluster as a whole: its status, events and version.

use std::sync::Arc;
use std::time::Duration;

use backup::Backups;
use control::meta_leader::{MetaLeader, not_leader};
use control::planner::Planner;
use internal::meta_command::Command;
use internal::{RecordEvents, SetClusterVersion};
use meta::status::{self, Responder};
use placement::{NodeId, convert};
use proto::v1::{
    Failure, ListEventsRequest, ListEventsResponse, SetClusterVersionRequest, SetClusterVersionResponse,
    StatusRequest, StatusResponse,
};
use runtime::seams::clock;

/// How long the status of a new metadata leader waits for reports, so that it does not show running nodes as
/// unreachable.
const FIRST_REPORTS_TIMEOUT: Duration = Duration::from_millis(1_200);

pub(crate) struct Cluster {
    pub meta: Arc<MetaLeader>,
    pub node: NodeId,
    pub backups: Arc<Backups>,
    pub planner: Arc<Planner>,
}

impl Cluster {
    pub(crate) async fn status(&self, _: StatusRequest) -> Result<StatusResponse, Failure> {
        let state = self.meta.state().await?;
        self.meta.wait_for_responsive_nodes(&state, clock::now() + FIRST_REPORTS_TIMEOUT).await;
        let responder = Responder { node: self.node, version: env!("CARGO_PKG_VERSION").to_owned() };
        // While moves are active, the cluster is not balanced, and each step would need a new plan.
        let is_moving = state.active_moves().next().is_some();
        let plan = if is_moving { None } else { Some(self.planner.plan(&state).await) };
        let problems = self.meta.problems().ok_or_else(not_leader)?;
        let mut status =
            status::status(&state, &self.meta.view().observed(), problems, &responder, plan.as_deref());
        status.meta_leader = convert::node_bytes(self.node);
        status.job = state.job().map(|job| self.backups.progress.of(job.clone()));
        Ok(status)
    }

    pub(crate) async fn list_events(
        &self,
        request: ListEventsRequest,
    ) -> Result<ListEventsResponse, Failure> {
        Ok(ListEventsResponse { events: self.meta.state().await?.events().list(&request), local: false })
    }

    pub(crate) async fn record_events(&self, request: RecordEvents) -> Result<(), Failure> {
        self.meta.propose(Command::RecordEvents(request)).await.map(drop)
    }

    pub(crate) async fn set_cluster_version(
        &self,
        request: SetClusterVersionRequest,
    ) -> Result<SetClusterVersionResponse, Failure> {
        self.meta.propose(Command::SetClusterVersion(SetClusterVersion { version: request.version })).await?;
        Ok(SetClusterVersionResponse { version: request.version })
    }
}
