//! Forms a cluster from new nodes, or waits until an existing cluster is ready.

use std::time::Duration;

use proto::v1::{
    ChangeSettingsRequest, CreateTableRequest, InitRequest, JoinRequest, ListTablesRequest, NodeState,
    SetClusterVersionRequest, SettingUpdate, StatusRequest, StatusResponse,
};
use trilith_client::{Admin, Client, Error, Options};

use super::layout::{Layout, NodeLayout};
use crate::commands::cluster::version::supported_by_all;

/// How often the status of the nodes is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The deadline of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The deadline for creating the cluster, a join, and creating the table.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);
const TABLE: &str = "default";

/// Forms the cluster, and returns when it is ready. Temporary errors are retried without a limit,
/// so the caller must set a timeout.
pub async fn form(layout: &Layout, partitions: u32, security: Option<&str>) -> anyhow::Result<()> {
    let endpoints: Vec<String> = layout.nodes().iter().map(NodeLayout::endpoint).collect();
    let options = Options { watch_map: false, ..Options::default() };
    let client = Client::connect_lazy(endpoints.clone(), options)?;
    let mut statuses = Vec::new();
    for endpoint in &endpoints {
        statuses.push(await_status(&client, endpoint).await?);
    }

    // A node with data of an earlier run is already in a cluster.
    let member = layout.nodes().iter().zip(&statuses).find(|(_, status)| !status.cluster.is_empty());
    let first = match (member, layout.nodes().first()) {
        (Some((node, _)), _) => node,
        (None, Some(first)) => {
            let admin = client.admin_at(&first.endpoint()).with_deadline(ADMIN_TIMEOUT);
            admin.init(InitRequest::default()).await?;
            first
        }
        (None, None) => anyhow::bail!("a cluster needs at least one node"),
    };
    let member = first.endpoint();
    for (endpoint, status) in endpoints.iter().zip(&statuses) {
        if status.cluster.is_empty() && *endpoint != member {
            join(&client, endpoint, &first.join_address()).await?;
        }
    }

    await_state(&client, &member, |status| all_alive(status, endpoints.len())).await?;
    raise_version(&client.admin()).await?;
    if let Some(mode) = security {
        set_security(&client, &member, mode).await?;
    }
    ensure_table(&client.admin(), endpoints.len(), partitions).await?;
    await_state(&client, &member, |status| status.partitions_without_leader == 0).await
}

/// The number of replicas of the table `default`: three, or one if there are fewer than three
/// nodes.
pub fn replicas_for(nodes: usize) -> u32 {
    if nodes < 3 { 1 } else { 3 }
}

async fn await_status(client: &Client, endpoint: &str) -> anyhow::Result<StatusResponse> {
    let admin = client.admin_at(endpoint).with_deadline(STATUS_TIMEOUT);
    loop {
        match admin.status(StatusRequest::default()).await {
            Ok(status) => return Ok(status),
            Err(error) if error.is_unreachable() => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) => return Err(error.into()),
        }
    }
}

async fn join(client: &Client, endpoint: &str, member: &str) -> anyhow::Result<()> {
    let admin = client.admin_at(endpoint).with_deadline(ADMIN_TIMEOUT);
    loop {
        match admin.join(JoinRequest { address: member.to_owned() }).await {
            Ok(_) => return Ok(()),
            // An existing cluster may still be electing its leader.
            Err(error) if error.is_unreachable() => tokio::time::sleep(POLL_INTERVAL).await,
            Err(error) => return Err(error.into()),
        }
    }
}

async fn await_state(
    client: &Client,
    endpoint: &str,
    reached: impl Fn(&StatusResponse) -> bool,
) -> anyhow::Result<()> {
    while !reached(&await_status(client, endpoint).await?) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn all_alive(status: &StatusResponse, nodes: usize) -> bool {
    let alive = status.nodes.iter().filter(|node| {
        let removed = node.entry.as_ref().is_some_and(|entry| entry.state() == NodeState::Removed);
        node.alive && !removed
    });
    !status.meta_leader.is_empty() && alive.count() >= nodes
}

/// Raises the cluster version. All nodes run the same program, which may be newer than the one that
/// created the data.
async fn raise_version(admin: &Admin) -> anyhow::Result<()> {
    let status = admin.status(StatusRequest::default()).await?;
    let version = supported_by_all(&status.nodes);
    if version > status.cluster_version {
        admin.set_cluster_version(SetClusterVersionRequest { version }).await?;
    }
    Ok(())
}

/// Sets the security mode, and waits until all nodes have it. An existing cluster may have another one.
async fn set_security(client: &Client, member: &str, mode: &str) -> anyhow::Result<()> {
    let all_report = |status: &StatusResponse, expected: Option<&str>| {
        let mut reports = status.nodes.iter().filter(|node| node.alive).map(|node| node.security.as_ref());
        reports.all(|report| report.is_some_and(|report| expected.is_none_or(|mode| report.mode == mode)))
    };
    // The change needs the reports on the certificates.
    await_state(client, member, |status| all_report(status, None)).await?;
    let settings = vec![SettingUpdate { name: "security".to_owned(), value: Some(mode.to_owned()) }];
    let request =
        ChangeSettingsRequest { settings, by: "trilith dev".to_owned(), ..ChangeSettingsRequest::default() };
    client.admin().change_settings(request).await?;
    await_state(client, member, |status| all_report(status, Some(mode))).await
}

async fn ensure_table(admin: &Admin, nodes: usize, partitions: u32) -> anyhow::Result<()> {
    let admin = admin.clone().with_deadline(ADMIN_TIMEOUT);
    let tables = admin.list_tables(ListTablesRequest {}).await?.tables;
    if tables.iter().any(|table| table.name == TABLE) {
        return Ok(());
    }
    let request = CreateTableRequest {
        name: TABLE.to_owned(),
        partitions,
        replicas: replicas_for(nodes),
        wait: true,
        ..CreateTableRequest::default()
    };
    match admin.create_table(request).await {
        Ok(_) | Err(Error::AlreadyExists(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::NodeStatus;

    use super::*;

    #[test]
    fn the_default_table_has_an_odd_number_of_replicas() {
        assert_eq!([1, 2, 3, 4, 9].map(replicas_for), [1, 1, 3, 3, 3]);
    }

    #[test]
    fn a_cluster_is_ready_with_a_leader_and_all_nodes() {
        let alive = NodeStatus { alive: true, ..NodeStatus::default() };
        let mut status = StatusResponse { nodes: vec![alive.clone(), alive], ..StatusResponse::default() };
        assert!(!all_alive(&status, 2), "no leader");
        status.meta_leader = vec![1; 16].into();
        assert!(all_alive(&status, 2));
        assert!(!all_alive(&status, 3));
    }
}
