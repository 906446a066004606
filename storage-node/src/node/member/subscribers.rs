//! The calls between nodes for the messages of scripts and transactions.

use std::sync::Arc;

use futures::StreamExt as _;
use placement::NodeId;
use proto::convert::node_bytes;
use proto::v1::{AwaitMessageRequest, MessagePosition, ReportSubscribersRequest};

use super::Member;
use crate::pub_sub::Channels;

impl Member {
    /// Waits until the nodes that respond have delivered a committed message.
    pub async fn await_message(&self, table: &str, position: MessagePosition) {
        let request = AwaitMessageRequest { table: table.to_owned(), position: Some(position) };
        self.ask_nodes(self.node_ids(), request).boxed().count().await;
    }

    pub(super) async fn report_subscribers(self: Arc<Self>, channels: Arc<Channels>) {
        loop {
            let report = channels.reports.next().await;
            let mut others = self.node_ids();
            others.retain(|node| *node != self.node);
            let outdated = self.send_report(others, report).await;
            if !outdated.is_empty() {
                self.send_report(outdated, channels.reports.full_report()).await;
            }
            channels.reports.confirm();
        }
    }

    /// Returns the nodes that need all subscriptions.
    async fn send_report(&self, nodes: Vec<NodeId>, report: ReportSubscribersRequest) -> Vec<NodeId> {
        let report = ReportSubscribersRequest { node: node_bytes(self.node), ..report };
        let responses: Vec<_> = self.ask_nodes(nodes, report).boxed().collect().await;
        responses.into_iter().filter_map(|(node, response)| response?.needs_all.then_some(node)).collect()
    }
}
