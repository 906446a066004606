//! Tests that clusters cannot be mixed up.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::network::Network;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use internal::PingNodeRequest;
use proto::v1::{InitRequest, JoinRequest};
use tonic::Code;
use trilith_client::{Client, Options, PutOptions};

use crate::faults::refusal::expect_error;

#[tokio::test(flavor = "multi_thread")]
async fn clusters_are_not_mixed_up() -> anyhow::Result<()> {
    let scenario = Scenario::start("mixed-up clusters")?;
    let mut ours = Cluster::form(ClusterOptions::default()).await?;
    let mut theirs = Cluster::form(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    theirs.client()?.table("default").put("theirs", "1", PutOptions::default()).await?;

    let cluster = until("the node responds", async || ours.status_of(0).await).await?.cluster;
    let init = async |request| ours.admin_at(0)?.init(request).await.map_err(anyhow::Error::from);
    let same = init(InitRequest { cluster: cluster.clone() }).await?.into_inner();
    ensure!(
        same.already && same.cluster == cluster,
        "repeating the same init returns another result: {same:?}"
    );
    let mut admin = ours.admin_at(0)?;
    let what = "a second init";
    expect_error(what, admin.init(InitRequest::default()), Code::AlreadyExists, "already belongs to cluster")
        .await?;
    let alone = ours.start_node(None, &[]).await?;
    let mut admin = ours.admin_at(alone)?;
    let id = InitRequest { cluster: "short".into() };
    expect_error("an id of five bytes", admin.init(id), Code::InvalidArgument, "16 bytes").await?;
    scenario.log("a cluster can be created only once");

    let join = |address: &str| JoinRequest { address: address.to_owned() };
    expect_error(
        "joining an empty address",
        admin.join(join("")),
        Code::InvalidArgument,
        "the address is missing",
    )
    .await?;
    let unreachable = admin.join(join("127.0.0.1:1"));
    expect_error(
        "joining an unreachable node",
        unreachable,
        Code::Unavailable,
        "no node responds at 127.0.0.1:1",
    )
    .await?;
    expect_error(
        "joining an invalid address",
        admin.join(join("not an address")),
        Code::Unavailable,
        "not an address",
    )
    .await?;
    let itself = join(&ours.endpoint(alone)?);
    expect_error(
        "joining itself",
        admin.join(itself),
        Code::FailedPrecondition,
        "does not belong to a cluster",
    )
    .await?;
    ensure!(
        until("the node responds", async || ours.status_of(alone).await).await?.cluster.is_empty(),
        "the node has joined a cluster"
    );
    scenario.log("joining an unreachable node names its address");

    let request = "joining a second cluster";
    let second = join(&theirs.endpoint(0)?);
    expect_error(request, ours.admin_at(1)?.join(second), Code::FailedPrecondition, "belongs to cluster")
        .await?;

    // A node of the other cluster gets the addresses of one of our nodes. Both clusters must ignore
    // each other.
    ours.stop(alone).await?;
    theirs.stop(0).await?;
    ours.stop(2).await?;
    theirs.take_addresses_of(0, &ours, 2)?;
    theirs.start(0).await?;
    ours.await_health(2).await.context("with a foreign node at the addresses of node 2")?;
    theirs.await_healthy().await.context("at the addresses of another cluster's node")?;
    let deadline = Duration::from_secs(10);
    let open_table = async |cluster: &Cluster, node: usize| {
        let client = Client::connect_lazy(vec![cluster.endpoint(node)?], Options::default())?;
        anyhow::Ok(client.table("default").with_deadline(deadline))
    };
    let our_table = open_table(&ours, 0).await?;
    let their_table = open_table(&theirs, 0).await?;
    for key in 0..20 {
        our_table.put(format!("ours-{key}"), "1", PutOptions::default()).await?;
    }
    ensure!(our_table.get("theirs").await?.is_none(), "a key of the other cluster was read");
    ensure!(their_table.get("theirs").await?.is_some(), "the other cluster lost its own key");
    for key in 0..20 {
        ensure!(
            their_table.get(format!("ours-{key}")).await?.is_none(),
            "the other cluster has our key {key}"
        );
    }
    let status = until("the node responds", async || theirs.status_of(0).await).await?;
    ensure!(
        status.cluster != cluster && status.nodes.len() == 1,
        "the foreign node joined our cluster: {status:?}"
    );
    theirs.stop(0).await?;
    ours.start(2).await?;
    ours.await_health(3).await?;
    scenario.log("a foreign node at a known address is ignored");
    theirs.finish()?;
    ours.finish()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_copy_of_a_data_folder_does_not_start_beside_the_original() -> anyhow::Result<()> {
    let scenario = Scenario::start("a copied data folder")?;
    let network = Network::with_namespaces()?;
    let mut cluster = Cluster::form(ClusterOptions { network, ..ClusterOptions::default() }).await?;
    cluster.await_meta_voters().await?;
    let original = 2;
    let copy = cluster.add_stopped_node(None)?;
    cluster.stop(original).await?;
    let copied =
        Command::new("cp").arg("-a").arg(cluster.data(original)?).arg(cluster.data(copy)?).status()?;
    ensure!(copied.success(), "cp exited with {copied}");

    // A node may move to another address. Its old folder is the copy then.
    cluster.start(copy).await?;
    let address = cluster.peer_endpoint(copy)?;
    await_ping(&cluster, 0, copy, &address).await?;
    let table = cluster.client()?.table("default");
    table.put("after the copy", "1", PutOptions::default()).await?;
    // A node that is cut off answers first, because it sends no ping.
    let block = cluster.block(&[(1, 0), (1, copy)], "")?;
    await_ping(&cluster, 1, copy, "").await?;
    cluster.spawn(original, &[])?;
    let status = cluster.await_end(original).await?;
    let log = cluster.log_of(original)?;
    let message = format!("already runs at {address}");
    ensure!(!status.success() && log.contains(&message), "the node exited with {status}:\n{log}");
    block.end()?;
    cluster.await_health(3).await?;
    scenario.log("the second process with a node id does not start");

    // The other nodes have had a response a moment ago, but from the earlier process.
    cluster.kill9(copy)?;
    cluster.start(copy).await?;
    cluster.await_health(3).await?;
    ensure!(table.get("after the copy").await?.is_some(), "an acknowledged write is lost");
    scenario.log("a node that restarts at once is no copy");

    // The leaders know that the node had more entries than its old folder has.
    let partition = cluster.partition_of("default", b"last").await?;
    let applied = async |cluster: &Cluster, node| {
        anyhow::Ok(cluster.group_at(node, partition).await?.context("the node has no replica")?.applied_index)
    };
    let catch_up = async |cluster: &Cluster, node| {
        table.put("last", "1", PutOptions::default()).await?;
        let written = applied(cluster, cluster.leader_of(partition).await?).await?;
        until("the node catches up", async || {
            let index = applied(cluster, node).await?;
            ensure!(index >= written, "it has applied {index} of {written} entries");
            Ok(())
        })
        .await
    };
    catch_up(&cluster, copy).await?;
    cluster.stop(copy).await?;
    cluster.start(original).await?;
    catch_up(&cluster, original).await?;
    scenario.log("a node that was set back catches up");
    cluster.finish()
}

/// Waits until a node responds to the ping of another one at this address. An empty one stands for no response.
async fn await_ping(cluster: &Cluster, from: usize, to: usize, expected: &str) -> anyhow::Result<()> {
    until("the ping has the expected result", async || {
        let id = cluster.id_of(to).await?.context("the node has no id")?;
        let request = PingNodeRequest {
            cluster: cluster.status_of(to).await?.cluster,
            node: id.to_bytes().to_vec().into(),
        };
        let address = cluster.peer_at(from)?.ping_node(request).await?.into_inner().address;
        ensure!(address == expected, "the address is {address:?}");
        Ok(())
    })
    .await
}
