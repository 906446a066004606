//! `trilith node …`

use std::time::{Duration, Instant};

use anyhow::bail;
use bytes::Bytes;
use clap::{Args, Subcommand};
use proto::v1::{
    CanRestartRequest, CompactNodeRequest, DrainNodeRequest, DrainStatus, ListNodesRequest,
    ListPartitionsRequest, MapResponse, NodeEntry, NodeState, NodeStatus, PartitionEntry, RemoveNodeRequest,
    TableEntry, UndrainNodeRequest,
};
use serde_json::json;
use trilith_client::Admin;
use units::counted;
use units::{show_bytes, show_duration};
use views::id;

use super::cluster::nodes::state_name;
use crate::arguments::Global;
use crate::exit::Exit;
use crate::output::{Output, note};
use crate::progress::{Progress, ShowProgress, WorkDone};

/// How often the progress of a drain is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After this time without progress, the reason is checked and printed.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

const EXAMPLES: &str = "\
An ID is a node's UUID or its name.

Examples:
  trilith node can-restart node-2          # exit status 3 if a restart is not safe now
  trilith node drain node-2 --wait
  trilith node undrain node-2
  trilith node remove node-2               # only after it is drained
  trilith node compact node-2              # Ctrl-C ends it after the current range
  trilith node compact node-2 --table orders";

#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum NodeCommand {
    Drain(Drain),
    /// Cancel a drain and put the node back into service.
    Undrain(NodeArgument),
    /// Permanently remove a drained node from the cluster.
    Remove(NodeArgument),
    /// Check whether a node can restart without any partition losing its quorum.
    CanRestart(NodeArgument),
    /// Rewrite the data files of a node without deleted items and with the current compression, and show
    /// progress. --table selects one table.
    Compact(Compact),
}

/// Move all replicas and leaders off a node.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Drain {
    /// The node's UUID or name.
    id: String,
    /// Wait until the node is drained, and show progress.
    #[arg(long)]
    wait: bool,
    /// Drain the node even if no other node can hold its replicas. Until another node joins, only
    /// its leaders are moved.
    #[arg(long)]
    force: bool,
}

/// Rewrite the data files of a node without deleted items and with the current compression.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Compact {
    /// The node's UUID or name.
    id: String,
    /// When to show progress.
    #[arg(long, value_name = "WHEN", value_enum, default_value_t = ShowProgress::Auto)]
    progress: ShowProgress,
}

/// A node.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct NodeArgument {
    /// The node's UUID or name.
    id: String,
}

impl NodeCommand {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let admin = global.connect().await?.admin();
        match self {
            Self::Drain(Drain { id, wait, force }) => {
                // Unreachable nodes count too, because they may come back.
                if !force && let Some(why) = drain_blocker(&admin, &id, |_| true).await? {
                    bail!(
                        "{id} cannot be drained: {why}; add a node first, or use --force to move only the leaders"
                    );
                }
                let mut answer =
                    admin.drain_node(DrainNodeRequest { node: id.clone() }).await?.status.unwrap_or_default();
                if wait {
                    let Some(drained) = global.wait(await_drained(&admin, answer)).await? else {
                        let timeout = show_duration(global.timeout.unwrap_or_default());
                        bail!(
                            "{id} is not drained within {timeout}; the drain continues until `trilith node undrain {id}` cancels it"
                        );
                    };
                    answer = drained;
                }
                show_node(&answer, out)?;
            }
            Self::Undrain(NodeArgument { id }) => {
                show_node(
                    &admin.undrain_node(UndrainNodeRequest { node: id }).await?.status.unwrap_or_default(),
                    out,
                )?;
            }
            Self::Remove(NodeArgument { id }) => {
                show_node(
                    &admin.remove_node(RemoveNodeRequest { node: id }).await?.status.unwrap_or_default(),
                    out,
                )?;
            }
            Self::CanRestart(NodeArgument { id }) => {
                let answer = admin.can_restart(CanRestartRequest { node: id }).await?;
                out.show(
                    || if answer.can_restart { "yes".to_owned() } else { format!("no: {}", answer.reason) },
                    || views::CanRestart::from(answer.clone()),
                )?;
                if !answer.can_restart {
                    return Ok(Exit::NotMet);
                }
            }
            Self::Compact(compact) => compact.run(global, &admin, out).await?,
        }
        Ok(Exit::Done)
    }
}

impl Compact {
    /// Requests one range after another. Without requests, the node stops after the current range.
    async fn run(self, global: &Global, admin: &Admin, out: &mut Output) -> anyhow::Result<()> {
        let table = if global.table_is_given { global.table.clone() } else { String::new() };
        let mut request = CompactNodeRequest { node: self.id.clone(), table, position: Bytes::new() };
        let mut progress = Progress::new(self.progress);
        let response = loop {
            let response = admin.compact_node(request.clone()).await.inspect_err(|_| progress.clear())?;
            if response.position.is_empty() {
                break response;
            }
            let bytes = response.compacted_bytes;
            let total = response.total_bytes.max(1);
            let fraction = Some(bytes as f64 / total as f64);
            progress.show(Instant::now(), WorkDone { items: 0, bytes, fraction });
            request.position = response.position;
        };
        progress.clear();
        let bytes = response.total_bytes;
        out.show(
            || format!("{} is compacted: its files have {}", self.id, show_bytes(bytes)),
            || json!({"node": self.id, "bytes": bytes}),
        )?;
        Ok(())
    }
}

/// Polls a node until it is drained. The drain request is not repeated, so that another user can
/// cancel the drain.
async fn await_drained(admin: &Admin, first: DrainStatus) -> anyhow::Result<DrainStatus> {
    let mut answer = first;
    let mut reported = None;
    let mut since = Instant::now();
    let mut is_explained = false;
    loop {
        let entry = answer.node.clone().unwrap_or_default();
        match entry.state() {
            NodeState::Drained | NodeState::Removed => return Ok(answer),
            NodeState::Serving => bail!("the drain was cancelled: {} is in service again", entry.name),
            NodeState::Draining => {}
        }
        let left = (answer.replicas_left, answer.leaders_left);
        if reported != Some(left) {
            note(format_args!("{}: {}", entry.name, left_on_node(&answer)));
            reported = Some(left);
            since = Instant::now();
        } else if !is_explained && since.elapsed() > STALL_TIMEOUT {
            since = Instant::now();
            if let Some(why) = drain_blocker(admin, &entry.name, |status| status.alive).await? {
                note(format_args!("no progress: {why}; the drain continues once another node joins"));
                is_explained = true;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        answer = drain_progress(admin, &entry).await?;
    }
}

/// Counts the replicas and leaders that are left on a node.
async fn drain_progress(admin: &Admin, node: &NodeEntry) -> anyhow::Result<DrainStatus> {
    let nodes = admin.list_nodes(ListNodesRequest {}).await?.nodes;
    let is_same = |status: &NodeStatus| status.entry.as_ref().is_some_and(|entry| entry.node == node.node);
    let Some(status) = nodes.into_iter().find(is_same) else {
        // The node has been removed, which is possible only after it was drained.
        let entry = NodeEntry { state: NodeState::Removed.into(), ..node.clone() };
        return Ok(DrainStatus { node: Some(entry), ..DrainStatus::default() });
    };
    let partitions = admin.list_partitions(ListPartitionsRequest::default()).await?.partitions;
    let entries: Vec<_> = partitions.into_iter().filter_map(|partition| partition.entry).collect();
    let holds = |entry: &&PartitionEntry| entry.replicas.iter().any(|replica| replica.node == node.node);
    Ok(DrainStatus {
        replicas_left: entries.iter().filter(holds).count() as u64 + u64::from(status.has_meta_replica),
        leaders_left: entries.iter().filter(|entry| entry.leader == node.node).count() as u64,
        node: status.entry,
    })
}

/// Explains why a node cannot be drained, if there are not enough other nodes. Only nodes that are
/// in service and for which `can_take` is true are counted.
async fn drain_blocker(
    admin: &Admin,
    name: &str,
    can_take: impl Fn(&NodeStatus) -> bool,
) -> anyhow::Result<Option<String>> {
    let nodes = admin.list_nodes(ListNodesRequest {}).await?.nodes;
    let entries = || nodes.iter().filter_map(|status| status.entry.as_ref());
    let Some(node) = entries().find(|entry| entry.name == name || id(&entry.node) == name) else {
        // The drain request itself reports an unknown node.
        return Ok(None);
    };
    let serves = |status: &&NodeStatus| {
        let other = status.entry.as_ref().filter(|entry| entry.node != node.node);
        other.is_some_and(|entry| entry.state() == NodeState::Serving) && can_take(status)
    };
    Ok(table_without_room(&admin.map().await?, node, nodes.iter().filter(serves).count()))
}

/// Finds a table with more replicas than there are other nodes. A node never holds two replicas of
/// a partition.
fn table_without_room(map: &MapResponse, node: &NodeEntry, others: usize) -> Option<String> {
    let is_here = |partition: &PartitionEntry| partition.replicas.iter().any(|it| it.node == node.node);
    let is_held = |table: &&TableEntry| {
        map.partitions.iter().any(|partition| partition.table == table.table && is_here(partition))
    };
    let tables = map.tables.iter().filter(|table| table.replicas as usize > others);
    let TableEntry { name, replicas, .. } = tables.filter(is_held).max_by_key(|table| table.replicas)?;
    let replicas = counted(*replicas, "replica");
    let others = counted(others, "other node");
    Some(format!("table {name} has {replicas}, but only {others} can hold them"))
}

fn left_on_node(answer: &DrainStatus) -> String {
    format!(
        "{} and {} left",
        counted(answer.replicas_left, "replica"),
        counted(answer.leaders_left, "leader")
    )
}

fn show_node(answer: &DrainStatus, out: &mut Output) -> std::io::Result<()> {
    let entry = answer.node.clone().unwrap_or_default();
    let name = &entry.name;
    let state = state_name(&entry);
    out.show(
        || format!("{name} is {state}: {}", left_on_node(answer)),
        || views::DrainProgress::from(answer.clone()),
    )
}

#[cfg(test)]
mod tests {
    use proto::v1::ReplicaEntry;

    use super::*;

    #[test]
    fn a_drain_needs_enough_other_nodes_for_the_replicas() {
        let node = |number: u8| NodeEntry { node: vec![number; 16].into(), ..NodeEntry::default() };
        let replicas =
            (1..=3).map(|number| ReplicaEntry { node: node(number).node, ..ReplicaEntry::default() });
        let map = MapResponse {
            tables: vec![TableEntry { table: 7, name: "t".into(), replicas: 3, ..TableEntry::default() }],
            partitions: vec![PartitionEntry {
                table: 7,
                replicas: replicas.collect(),
                ..PartitionEntry::default()
            }],
            ..MapResponse::default()
        };
        let reason = table_without_room(&map, &node(1), 2).unwrap();
        assert_eq!(reason, "table t has 3 replicas, but only 2 other nodes can hold them");
        assert_eq!(table_without_room(&map, &node(1), 3), None);
        assert_eq!(table_without_room(&map, &node(4), 2), None, "node 4 has no replicas");
    }
}
