//! The events of the cluster.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::v1::meta_command::Command;
use proto::v1::{ClusterEvent, Failure, ListEventsRequest, ListEventsResponse, RecordEvents};

use super::ClusterAdmin;
use crate::seams::clock;

const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterAdmin {
    /// Adds events that this node has observed. A repetition has no effect.
    pub async fn add_events(&self, events: Vec<ClusterEvent>) -> Result<(), Failure> {
        let request: Bytes = RecordEvents { events }.encode_to_vec().into();
        self.call_leader("RecordEvents", &request, clock::now() + RECORD_TIMEOUT).await.map(drop)
    }

    pub(crate) async fn record_events(&self, request: RecordEvents) -> Result<(), Failure> {
        self.propose(Command::RecordEvents(request)).await.map(drop)
    }

    pub(crate) async fn list_events(
        &self,
        request: ListEventsRequest,
    ) -> Result<ListEventsResponse, Failure> {
        Ok(ListEventsResponse { events: self.meta.state().await?.events().list(&request) })
    }
}
