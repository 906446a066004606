//! The security mode belongs to the cluster, not to the arguments of its nodes.

use e2e::cluster::security::Certificates;
use e2e::commands::trilith;
use e2e::curl::curl;
use e2e::{Cluster, ClusterOptions, until};

#[tokio::test(flavor = "multi_thread")]
async fn no_join_restart_or_reset_lowers_the_security_mode() -> anyhow::Result<()> {
    let certificates = Certificates::create().await?;
    let options =
        ClusterOptions { nodes: 0, arguments: certificates.arguments(), ..ClusterOptions::default() };
    let mut cluster = Cluster::start_nodes(options).await?;
    let first = cluster.add_stopped_node(None)?;
    cluster.spawn(first, &["--create", "--security", "required"])?;
    until("the cluster exists", async || cluster.trilith_as_owner(&["put", "a", "1"]).await?.exited_with(0))
        .await?;

    let second = cluster.start_node(None, &[]).await?;
    let refused =
        trilith(&cluster.admin_socket(second)?, &["cluster", "join", &cluster.endpoint(first)?]).await?;
    refused.failed_with(1, "peer address")?;
    let join = ["cluster", "join", &cluster.peer_endpoint(first)?];
    trilith(&cluster.admin_socket(second)?, &join).await?.exited_with(0)?;
    refuses_anonymous_clients(&cluster, second).await?;

    anyhow::ensure!(
        cluster.log_of(first)?.contains(r#"call="Register""#),
        "the audit log lacks the new node"
    );
    cluster.trilith_as_owner(&["config", "unset", "security"]).await?.failed_with(1, "cannot be reset")?;

    // The second node starts alone, so it cannot ask for the mode.
    cluster.kill9_all()?;
    for node in [second, first] {
        cluster.spawn(node, &[])?;
        refuses_anonymous_clients(&cluster, node).await?;
    }

    cluster.set_security("open").await?;
    cluster.finish()
}

async fn refuses_anonymous_clients(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    let url = format!("http://{}/metrics", cluster.http_address(node)?);
    let response = until("the node responds", async || curl(&[&url]).await).await?;
    response.problem(401, "unauthenticated").map(drop)
}
