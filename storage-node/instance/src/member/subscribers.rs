//! The calls between nodes for the messages of scripts and transactions.

use std::sync::Arc;

use futures::StreamExt as _;
use internal::{AwaitMessagesRequest, ExecuteRequest, ExecuteResponse, ReportSubscribersRequest};
use placement::NodeId;
use placement::convert::node_bytes;
use proto::v1::{Failure, Sequence};
use pub_sub::Channels;
use router::Context;

use super::Member;

impl Member {
    /// Runs Redis commands on a table, and waits until the nodes that respond have delivered their messages.
    pub async fn execute(
        self: &Arc<Self>,
        context: &Context,
        table: &str,
        mut request: ExecuteRequest,
        identity: (String, Option<Sequence>),
    ) -> Result<ExecuteResponse, Failure> {
        table.clone_into(&mut request.table);
        let response = self.router.execute(context, request, identity).await?;
        if let Some(position) = response.last_message
            && let Ok(table) = self.router.find_table(table).map(|table| table.id)
        {
            let member = Arc::clone(self);
            let call_nodes = move |request| Arc::clone(&member).await_messages(request);
            self.delivery_waits.add(table, position, call_nodes).cancelled().await;
        }
        Ok(response)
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

    async fn await_messages(self: Arc<Self>, request: AwaitMessagesRequest) {
        self.ask_nodes(self.node_ids(), request).boxed().count().await;
    }

    /// Returns the nodes that need all subscriptions.
    async fn send_report(&self, nodes: Vec<NodeId>, report: ReportSubscribersRequest) -> Vec<NodeId> {
        let report = ReportSubscribersRequest { node: node_bytes(self.node), ..report };
        let responses: Vec<_> = self.ask_nodes(nodes, report).boxed().collect().await;
        responses.into_iter().filter_map(|(node, response)| response?.needs_all.then_some(node)).collect()
    }
}
