//! The status says which failure a cluster survives.

use crds::conditions::ConditionType::{Degraded, FaultTolerant, Ready, Reconciling};

use super::test_cluster::TestCluster;
use super::*;

async fn report(cluster: &mut TestCluster) -> String {
    cluster.reconcile().await;
    format!(
        "{}, {}",
        cluster.status()["survives"].as_str().unwrap_or("none"),
        cluster.condition(FaultTolerant)
    )
}

#[tokio::test]
async fn the_condition_names_the_failure_and_what_helps() {
    let mut text = String::new();
    let mut add = async |case: &str, cluster: &mut TestCluster| {
        let report = report(cluster).await;
        writeln!(text, "{case}\n  {report}").unwrap();
    };
    for places in ["m1/z1 m2/z2 m3/z3", "m1/z1 m2/z2 m3/z2", "m1/ m2/ m3/", "m1/ m1/ m1/", "m1/"] {
        add(places, &mut TestCluster::on(&places.split(' ').collect::<Vec<_>>()).await).await;
    }
    let mut cluster = TestCluster::on(&["m1/", "m2/", "m2/"]).await;
    cluster.resource.spec.rebalance.mode = crds::cluster::RebalanceMode::Disabled;
    add("a shared machine without rebalancing", &mut cluster).await;

    let mut cluster = TestCluster::in_three_zones().await;
    let table = v1::TableEntry { name: "cache".to_owned(), replicas: 1, ..v1::TableEntry::default() };
    cluster.admin.script.lock().tables = vec![table];
    cluster.admin.script.lock().partitions = vec![partition(&[2], &[])];
    add("a table with one replica", &mut cluster).await;

    let mut cluster = TestCluster::in_three_zones().await;
    cluster.silence(1);
    add("a lost node", &mut cluster).await;
    cluster.pods.clear();
    add("no response", &mut cluster).await;
    assert_snapshot!(text);
}

/// A partition with replicas on the nodes with these ordinals.
fn partition(voters: &[u128], learners: &[u128]) -> v1::PartitionStatus {
    let replicas = voters.iter().chain(learners).map(|ordinal| {
        let role = if voters.contains(ordinal) { v1::ReplicaRole::Voter } else { v1::ReplicaRole::Learner };
        v1::ReplicaEntry { replica: 0, node: node(*ordinal).as_bytes().to_vec().into(), role: role.into() }
    });
    let entry = v1::PartitionEntry { replicas: replicas.collect(), ..v1::PartitionEntry::default() };
    v1::PartitionStatus { entry: Some(entry), ..v1::PartitionStatus::default() }
}

#[tokio::test]
async fn the_places_of_the_voters_count_and_not_those_of_the_pods() {
    let mut cluster = TestCluster::on(&["m1/z1", "m2/z2", "m3/z3", "m4/z1", "m2/z2"]).await;
    for (second, expected) in [
        (partition(&[2, 3, 4], &[]), "Zone"),
        (partition(&[0, 2, 3], &[]), "Machine"),
        (partition(&[1, 2, 4], &[0, 3]), "Nothing"),
    ] {
        cluster.admin.script.lock().partitions = vec![partition(&[0, 1, 2], &[]), second];
        cluster.reconcile().await;
        assert_eq!(cluster.status()["survives"], expected);
    }
}

#[tokio::test]
async fn a_cluster_on_the_only_machine_is_ready_without_a_further_pod() {
    let mut cluster = TestCluster::on(&["m1/"; 3]).await;
    cluster.reconcile().await;
    assert_eq!(cluster.condition(Ready), "True AsDeclared: all 3 nodes are ready");
    assert_eq!(cluster.set("kv-a-3"), None);
}

#[tokio::test]
async fn a_cluster_is_ready_while_a_pod_waits_for_a_better_machine() {
    let mut cluster = TestCluster::on(&["m1/", "m2/", "m2/"]).await;
    cluster.reconcile().await;
    cluster.add_pending_pod("kv-a-3");
    let report = report(&mut cluster).await;
    assert!(report.starts_with("Nothing, False SharedMachine"), "{report}");
    assert!(report.contains("kv-a-3-0 is pending, because it cannot be scheduled: no room"), "{report}");
    for (type_, expected) in [(Ready, "True"), (Degraded, "False"), (Reconciling, "False Idle")] {
        assert!(cluster.condition(type_).starts_with(expected), "{}", cluster.condition(type_));
    }
    assert_eq!(fixtures::health(&cluster.resource), "Healthy");
}
