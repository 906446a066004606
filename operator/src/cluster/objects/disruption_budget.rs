//! The `PodDisruptionBudget`: one more node may be evicted, as long as no group loses its quorum.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::super::observed::{Identity, ObservedCluster};
use super::super::plan::Plan;
use super::super::validate::ValidCluster;
use super::{labels, owned_metadata};

/// Whether a cluster has a budget. A single node could never be evicted.
pub fn is_wanted(cluster: &ValidCluster) -> bool {
    cluster.disruption_budget && !cluster.hibernate && cluster.nodes() > 1
}

/// The budget of a cluster.
pub fn disruption_budget(
    cluster: &ValidCluster,
    observed: &ObservedCluster,
    plan: &Plan,
) -> Option<PodDisruptionBudget> {
    is_wanted(cluster).then(|| PodDisruptionBudget {
        metadata: owned_metadata(cluster, cluster.name.clone()),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(min_available(observed, plan) as i32)),
            selector: Some(labels::selector(labels::pods(&cluster.name))),
            unhealthy_pod_eviction_policy: Some(unhealthy_pod_eviction_policy(observed).to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    })
}

/// A pod that does not work must not prevent the drain of its machine. But a node that is not ready for lack
/// of a majority may have the last replicas, and the operator may have failed with that majority.
fn unhealthy_pod_eviction_policy(observed: &ObservedCluster) -> &'static str {
    let responding = || observed.pods.iter().filter(|pod| pod.responds());
    let has_survivors = match observed.data.known() {
        Some(view) => view.nodes.values().any(|node| !node.alive) && responding().any(|pod| !pod.ready),
        None => responding().next().is_some(),
    };
    // A pending pod can be evicted with either policy.
    let has_broken_pod = observed.pods.iter().any(|pod| !pod.ready && !pod.never_ran);
    if has_broken_pod && !has_survivors { "AlwaysAllow" } else { "IfHealthyBudget" }
}

/// How many pods must stay ready: all but one, if every group keeps its quorum without it.
///
/// With `maxUnavailable`, Kubernetes would not count a `StatefulSet` whose pod is missing.
pub fn min_available(observed: &ObservedCluster, plan: &Plan) -> usize {
    let Some(view) = observed.data.known() else {
        return observed.sets.len().saturating_sub(usize::from(!observed.was_created()));
    };
    // A pod that is about to join, or was just removed, must not stand in for a node with replicas.
    let others = observed.pods.iter().filter(|pod| {
        view.node_named(&pod.name).is_none()
            && !pod.deleting
            && (pod.ready || pod.identity == Identity::NoCluster)
    });
    let allows_one = view.not_fault_tolerant == 0 && !plan.delays_evictions;
    (view.nodes.len() + others.count()).saturating_sub(usize::from(allows_one))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::observed::{Claim, Pod, Seat, Set};
    use crate::dataplane::{ClusterView, DataPlane};
    use crate::fixtures::node_view;

    /// Four pods, of which the last one runs no node.
    fn observed(not_fault_tolerant: u64) -> ObservedCluster {
        let pod = |seat: Seat| Pod {
            name: format!("kv-a-{}-0", seat.ordinal),
            ready: seat.ordinal < 3,
            seat,
            ..Pod::default()
        };
        let nodes = (0..3).map(node_view).map(|node| (node.id, node)).collect();
        ObservedCluster {
            pods: Seat::of_pool("a", 4).map(pod).collect(),
            sets: Seat::of_pool("a", 4).map(|seat| (seat, Set { replicas: 1, ..Set::default() })).collect(),
            data: DataPlane::Known(Box::new(ClusterView {
                nodes,
                not_fault_tolerant,
                ..ClusterView::default()
            })),
            ..ObservedCluster::default()
        }
    }

    #[test]
    fn one_more_pod_may_be_evicted_if_no_group_loses_its_quorum() {
        assert_eq!(min_available(&observed(0), &Plan::default()), 2, "a pod without a node does not count");
        assert_eq!(min_available(&observed(1), &Plan::default()), 3);
        assert_eq!(min_available(&observed(0), &Plan { delays_evictions: true, ..Plan::default() }), 3);
    }

    #[test]
    fn neither_a_missing_nor_a_further_pod_allows_a_second_eviction() {
        let after = |change: fn(&mut Vec<Pod>)| {
            let mut observed = observed(0);
            change(&mut observed.pods);
            min_available(&observed, &Plan::default())
        };
        assert_eq!(after(|pods| pods.truncate(2)), 2);
        assert_eq!(after(|pods| pods[3].identity = Identity::NoCluster), 3, "it is about to join");
        assert_eq!(after(|pods| pods[3].ready = true), 3, "its node was just removed");
    }

    #[test]
    fn a_node_that_has_lost_its_majority_is_not_evicted_for_being_unready() {
        let mut observed = ObservedCluster { data: DataPlane::Unknown, ..observed(1) };
        assert_eq!(unhealthy_pod_eviction_policy(&observed), "AlwaysAllow", "no node works");
        observed.pods[3].identity = Identity::Node(placement::NodeId(uuid::Uuid::from_u128(1)));
        assert_eq!(unhealthy_pod_eviction_policy(&observed), "IfHealthyBudget");
        let mut healthy = self::observed(0);
        healthy.pods[3].ready = true;
        assert_eq!(unhealthy_pod_eviction_policy(&healthy), "IfHealthyBudget");
    }

    #[test]
    fn nothing_is_evicted_while_an_existing_cluster_does_not_respond() {
        let mut observed = ObservedCluster { data: DataPlane::Unknown, ..observed(0) };
        assert_eq!(min_available(&observed, &Plan::default()), 3, "there is no data yet");
        let node = Some(placement::NodeId(uuid::Uuid::from_u128(1)));
        observed.claims.push(Claim { node, ..Claim::default() });
        assert_eq!(min_available(&observed, &Plan::default()), 4);
    }
}
