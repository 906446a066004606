//! Tests nodes with IPv6 addresses, and with both IP families.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Context as _, ensure};
use e2e::cluster::security::Certificates;
use e2e::commands::trilith;
use e2e::curl::curl;
use e2e::network::Network;
use e2e::redis::{Connection, Reply};
use e2e::{Cluster, ClusterOptions, Scenario, until};
use trilith_client::Client;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_cluster_works_without_ipv4() -> anyhow::Result<()> {
    let scenario = Scenario::start("IPv6")?;
    let certificates = Certificates::create().await?;
    let network = Network::Ipv6(Ipv6Addr::LOCALHOST);
    let options =
        ClusterOptions { network, arguments: certificates.arguments(), ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    trilith(&cluster.endpoint(1)?, &["put", "a", "1"]).await?.success()?;
    let url = format!("http://{}/api/v1/kv/a", cluster.http_address(2)?);
    let value = curl(&[&url]).await?.with_status(200)?.text();
    ensure!(value.contains(r#""value":"1""#), "REST returns {value:?}");

    let partition = cluster.partition_of("default", b"a").await?;
    until("a follower redirects to the leader", async || {
        let leader = cluster.leader_of(partition).await?;
        let mut follower = Connection::open(cluster.redis_cluster_address((leader + 1) % 3)?).await?;
        let reply = follower.command(&["GET", "a"]).await?;
        // Redis writes the address without brackets.
        let expected = format!("MOVED 15495 ::1:{}", cluster.redis_cluster_address(leader)?.port());
        ensure!(reply == Reply::Error(expected), "the reply is {reply:?}");
        Ok(())
    })
    .await?;
    scenario.log("nodes join, serve and redirect");

    let user = cluster.create_user("ann", &["--role", "admin"]).await?;
    cluster.set_security("required").await?;
    let client = Client::connect(vec![cluster.endpoint(2)?], user.options(&certificates.client_ca())).await?;
    client.table("default").get("a").await?.context("the item is missing")?;
    scenario.log("a client accepts the certificate for the address");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_node_on_all_addresses_knows_clients_by_their_own_family() -> anyhow::Result<()> {
    let _scenario = Scenario::start("dual stack")?;
    let listeners = ["grpc", "peer", "http", "redis-cluster"];
    let arguments = listeners.map(|listener| format!("--advertise-{listener}=[::1]:0")).into();
    let network = Network::Ipv6(Ipv6Addr::UNSPECIFIED);
    let options = ClusterOptions { nodes: 1, partitions: 1, network, arguments, ..ClusterOptions::default() };
    let cluster = Cluster::form(options).await?;
    for host in [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)] {
        let mut connection = Connection::open((host, cluster.redis_address(0)?.port()).into()).await?;
        let own = connection.stream().local_addr()?;
        let reply = connection.command(&["CLIENT", "INFO"]).await?;
        let info = str::from_utf8(reply.bytes()?)?;
        ensure!(info.contains(&format!(" addr={own} ")), "the client at {own} is {info}");
    }
    cluster.finish()
}
