//! `trilith cluster …`

use anyhow::Context as _;
use clap::{Args, Subcommand};
use futures::stream::{FuturesUnordered, Stream, StreamExt as _};
use proto::v1::{
    InitRequest, JoinRequest, ListNodesRequest, ListPartitionsRequest, StatusRequest, StatusResponse,
    StatusSource,
};
use serde_json::json;
use trilith_client::{Admin, Error};
use views::id;

use self::events::Events;
use self::nodes::{name_of, node_columns, status_text};
use self::partitions::{partition_columns, partitions_from_map};
use self::recover::Recover;
use self::scrub::Scrub;
use self::security::security_text;
use self::slow::Slow;
use self::version::Version;
use crate::arguments::Global;
use crate::commands::backup::Source;
use crate::commands::restore::restore_cluster;
use crate::duration::now_ms;
use crate::exit::{Exit, StatusFailed, UsageError};
use crate::output::{Output, note};

pub mod events;
pub mod nodes;
pub mod partitions;
pub mod recover;
pub mod scrub;
mod security;
pub mod slow;
pub mod version;

const STATUS_EXAMPLES: &str = "\
Examples:
  trilith cluster status
  trilith cluster status -o json

If the metadata leader does not respond, the connected node shows its own view of the cluster,
and the exit status is 1.";

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Create a cluster with the node at the first endpoint.
    Init(Init),
    Join(Join),
    /// Show the status of the cluster.
    #[command(after_help = STATUS_EXAMPLES)]
    Status,
    /// Show what happened to the cluster, newest first.
    Events(Events),
    /// Show the last slow operations of all nodes, newest first.
    Slow(Slow),
    /// List the nodes.
    #[command(after_help = "Examples:\n  trilith cluster nodes")]
    Nodes,
    /// Show the metadata leader.
    #[command(after_help = "Examples:\n  trilith cluster leader")]
    Leader,
    /// List the partitions of all tables or of one.
    Partitions(Partitions),
    /// Show or raise the cluster version.
    Version(Version),
    Scrub(Scrub),
    Recover(Recover),
}

/// Create a cluster with the node at the first endpoint.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith cluster init -e 10.0.0.1:7400
  trilith cluster init --restore s3://company/backups

With --restore, the node may belong to a cluster already: repeat the command if the restore fails.")]
pub struct Init {
    /// Restore the newest state in this store: all tables, settings and users. If the store has backups
    /// of several clusters, add the UUID of one: URL#UUID.
    #[arg(long, value_name = "URL")]
    restore: Option<String>,
    /// Restore the state in this backup, without the changes since.
    #[arg(long, value_name = "ID", requires = "restore")]
    backup: Option<String>,
    /// Restore tables with continuous backup to a time, or to a mark of `trilith backup mark`.
    #[arg(long, value_name = "TIME|MARK", requires = "restore")]
    to: Option<String>,
}

/// Make the node at the first endpoint join a cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  trilith cluster join 10.0.0.1:7400 -e 10.0.0.2:7400")]
pub struct Join {
    /// The gRPC address of any node of the cluster, or its peer address if security is required.
    #[arg(value_name = "HOST:PORT")]
    address: String,
}

/// List the partitions of all tables or of one.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trilith cluster partitions
  trilith cluster partitions -t orders")]
pub struct Partitions {
    /// The same as --table.
    #[arg(long, value_name = "TABLE", default_value = "", hide = true)]
    of: String,
}

impl ClusterCommand {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        match self {
            Self::Init(Init { restore, backup, to }) => {
                let address = global.first_endpoint()?;
                let source = restore.as_deref().map(Source::parse).transpose()?;
                let admin = global.connect_lazy()?.admin_at(address);
                match admin.init(InitRequest::default()).await {
                    // An earlier attempt or the Kubernetes operator created the cluster.
                    Err(Error::AlreadyExists(_)) if source.is_some() => {}
                    answer => {
                        let answer =
                            answer.with_context(|| format!("cannot create a cluster at {address}"))?;
                        show_membership(&answer.cluster, &answer.node, answer.already, out)?;
                    }
                }
                if let Some(source) = source {
                    let source = Source { id: backup, ..source };
                    return restore_cluster(global, source, to.unwrap_or_default(), out).await;
                }
            }
            Self::Join(join) => {
                let address = global.first_endpoint()?;
                let admin = global.connect_lazy()?.admin_at(address);
                let answer = admin.join(JoinRequest { address: join.address.clone() }).await;
                let answer = answer.with_context(|| format!("{address} cannot join {}", join.address))?;
                show_membership(&answer.cluster, &answer.node, answer.already, out)?;
            }
            Self::Status => {
                let (_, status, exit) = status_or_local_view(global).await?;
                let security = security_text(&status.nodes, now_ms());
                out.show(|| status_text(&status) + &security, || views::StatusView::from(status.clone()))?;
                return Ok(exit);
            }
            Self::Events(events) => return events.run(global, out).await,
            Self::Slow(slow) => return slow.run(global, out).await,
            Self::Nodes => {
                let (admin, status, exit) = status_or_local_view(global).await?;
                let nodes = match status.local {
                    true => status.nodes,
                    false => admin.list_nodes(ListNodesRequest {}).await?.nodes,
                };
                out.show(
                    || node_columns(&nodes).to_string(),
                    || views::Nodes { nodes: views::all(nodes.clone()) },
                )?;
                return Ok(exit);
            }
            Self::Leader => {
                let status = global.connect().await?.admin().status(StatusRequest::default()).await?;
                let is_leader = |node: &&proto::v1::NodeStatus| {
                    node.entry.as_ref().is_some_and(|entry| entry.node == status.meta_leader)
                };
                let Some(leader @ proto::v1::NodeStatus { entry: Some(entry), .. }) =
                    status.nodes.iter().find(is_leader)
                else {
                    note("there is no metadata leader");
                    return Ok(Exit::NotMet);
                };
                let address = entry.addresses.as_ref().map_or("", |addresses| addresses.grpc.as_str());
                out.show(
                    || format!("{}  {}  {address}", entry.name, id(&entry.node)),
                    || views::NodeView::from(leader.clone()),
                )?;
            }
            Self::Version(version) => return version.run(global, out).await,
            Self::Scrub(scrub) => return scrub.run(global, out).await,
            Self::Recover(recover) => return recover.run(global, out).await,
            Self::Partitions(partitions) => {
                let table = if global.table_is_given { global.table.clone() } else { partitions.of };
                let (admin, status, exit) = status_or_local_view(global).await?;
                let partitions = match status.local {
                    true => partitions_from_map(&admin.map().await?, &status.nodes, &table)?,
                    false => admin.list_partitions(ListPartitionsRequest { table }).await?.partitions,
                };
                let nodes: Vec<_> = status.nodes.into_iter().filter_map(|node| node.entry).collect();
                out.show(
                    || partition_columns(&partitions, &nodes).to_string(),
                    || {
                        let names = views::NodeNames::new(&nodes);
                        let total = partitions.len();
                        let partitions =
                            partitions.iter().map(|status| views::partition_view(status, &names));
                        views::Partitions { partitions: partitions.collect(), total, matching: total }
                    },
                )?;
                return Ok(exit);
            }
        }
        Ok(Exit::Done)
    }
}

/// Reads the status from the metadata leader. If the leader does not respond, this returns the view
/// of the connected node, prints a warning, and sets the exit status to 1.
async fn status_or_local_view(global: &Global) -> anyhow::Result<(Admin, StatusResponse, Exit)> {
    let client = global.connect().await?;
    let request = StatusRequest { source: StatusSource::AnyNode.into() };
    // All endpoints at once, so that a node that hangs does not delay the response of another.
    let calls = global.endpoint.iter().map(|address| {
        let admin = client.admin_at(address);
        async move { admin.status(request).await.map(|status| (admin, status)) }
    });
    let answer = first_member(calls.collect::<FuturesUnordered<_>>()).await;
    let (admin, status) =
        answer.ok_or_else(|| UsageError("--endpoint is missing".into()))?.context(StatusFailed)?;
    if !status.local {
        return Ok((admin, status, Exit::Done));
    }
    let node = name_of(&status.this_node, &status.nodes).unwrap_or_else(|| id(&status.this_node));
    note(format_args!("warning: the metadata leader does not respond; this is the view of {node}"));
    Ok((admin, status, Exit::Failed))
}

/// The first answer of a node that belongs to a cluster. Without one, that of another node, or an
/// error.
async fn first_member<A, E>(
    mut answers: impl Stream<Item = Result<(A, StatusResponse), E>> + Unpin,
) -> Option<Result<(A, StatusResponse), E>> {
    let mut other = None;
    while let Some(answer) = answers.next().await {
        if answer.as_ref().is_ok_and(|(_, status)| !status.cluster.is_empty()) {
            return Some(answer);
        }
        if answer.is_ok() || other.is_none() {
            other = Some(answer);
        }
    }
    other
}

fn show_membership(cluster: &[u8], node: &[u8], already: bool, out: &mut Output) -> std::io::Result<()> {
    let cluster = id(cluster);
    let node = id(node);
    out.show(
        || {
            let result = if already { "was already a member" } else { "is now a member" };
            format!("cluster {cluster}: node {node} {result}")
        },
        || json!({"cluster": cluster, "node": node, "already": already}),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_outside_of_the_cluster_answers_only_if_no_member_does() {
        let outside = || Ok(("outside", StatusResponse::default()));
        let member = || Ok(("member", StatusResponse { cluster: vec![1; 16].into(), ..Default::default() }));
        let first = async |answers: Vec<Result<_, &'static str>>| {
            let answer = first_member(futures::stream::iter(answers)).await;
            answer.map(|answer| answer.map(|(name, _)| name))
        };
        assert_eq!(first(vec![outside(), Err("down"), member()]).await, Some(Ok("member")));
        assert_eq!(first(vec![Err("down"), outside(), Err("down")]).await, Some(Ok("outside")));
        assert_eq!(first(vec![Err("down")]).await, Some(Err("down")));
    }
}
