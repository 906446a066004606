//! Tests what locks need from a node: waiting for a deletion, and no guard that it ignores.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use e2e::{Cluster, ClusterOptions, Scenario, until};
use proto::v1::compare::That;
use proto::v1::kv_client::KvClient;
use proto::v1::{Compare, DeleteRequest, ExistsRequest, PutRequest, TxnRequest};
use tonic::Code;
use tonic::transport::Channel;

const KEY: &str = "lock";
/// A node responds after this time if nothing wakes the request.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// The reads that follow a request on its connection. The request waits by the time that they have ended.
const LATER_READS: usize = 10;

#[derive(Debug, Clone, Copy)]
enum Removal {
    Delete,
    Expiry,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_wakes_its_waiters_and_invalid_compares_are_rejected() -> anyhow::Result<()> {
    let scenario = Scenario::start("await deletion")?;
    let cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let leader = cluster.leader_of(cluster.partition_of("default", KEY.as_bytes()).await?).await?;
    for (node, role) in [(leader, "leader"), ((leader + 1) % cluster.node_count(), "follower")] {
        let mut kv = cluster.kv_at(node)?;
        until("the node writes", async || Ok(kv.put(put(0)).await?)).await?;
        let began = Instant::now();
        ensure!(exists(&kv, true).await?, "the key was not deleted");
        ensure!(began.elapsed() >= MAX_WAIT, "the {role} does not wait");
        for removal in [Removal::Delete, Removal::Expiry] {
            // A busy machine can make an attempt late. Without the wake-up, all of them are.
            until(&format!("{removal:?} wakes a request"), async || is_woken(kv.clone(), removal).await)
                .await?;
        }
        rejects_invalid_compares(kv).await?;
        scenario.log(format_args!("the {role} wakes waiters, and rejects invalid compares"));
    }
    cluster.finish()
}

async fn is_woken(mut kv: KvClient<Channel>, removal: Removal) -> anyhow::Result<()> {
    kv.put(put(0)).await?;
    let reader = kv.clone();
    let began = Instant::now();
    let mut waiter = std::pin::pin!(exists(&reader, true));
    let reads = async {
        for _ in 0..LATER_READS {
            exists(&reader, false).await?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        biased;
        result = &mut waiter => bail!("the request has ended before the deletion: {result:?}"),
        result = reads => result?,
    }
    match removal {
        Removal::Delete => {
            kv.delete(DeleteRequest { key: KEY.into(), ..DeleteRequest::default() }).await?;
        }
        Removal::Expiry => {
            kv.put(put(20)).await?;
        }
    }
    let is_left = waiter.await?;
    let time = began.elapsed();
    ensure!(!is_left && time < MAX_WAIT, "the response is {is_left} after {time:?}");
    Ok(())
}

/// The key must be absent. A compare of a newer client arrives without a type.
async fn rejects_invalid_compares(mut kv: KvClient<Channel>) -> anyhow::Result<()> {
    for that in [None, Some(That::Matches("$ >=".to_owned())), Some(That::Matches(String::new()))] {
        let txn = TxnRequest {
            compares: vec![Compare { key: KEY.into(), that }],
            then: vec![put(0).into()],
            otherwise: vec![put(0).into()],
            ..TxnRequest::default()
        };
        let nested = TxnRequest { then: vec![txn.clone().into()], ..TxnRequest::default() };
        for txn in [txn, nested] {
            let result = kv.txn(txn.clone()).await;
            let is_rejected = result.as_ref().is_err_and(|status| status.code() == Code::InvalidArgument);
            ensure!(is_rejected, "{txn:?} returns {result:?}");
        }
    }
    ensure!(!exists(&kv, false).await?, "a rejected transaction has written");
    Ok(())
}

async fn exists(kv: &KvClient<Channel>, await_deletion: bool) -> anyhow::Result<bool> {
    let request = ExistsRequest { key: KEY.into(), await_deletion, ..ExistsRequest::default() };
    Ok(kv.clone().exists(request).await?.into_inner().exists)
}

fn put(ttl_ms: u64) -> PutRequest {
    PutRequest { key: KEY.into(), ttl_ms, ..PutRequest::default() }
}
