//! The `PodDisruptionBudget`: one more node may be evicted, as long as no group loses its quorum.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::super::observed::{Observed, Seat};
use super::super::validate::ValidCluster;
use super::{labels, names, owned_metadata};

/// A pod without a node that was not ready for this many seconds is not expected soon.
const MAX_START_SECONDS: i64 = 60;

/// The budget of a cluster. A cluster with one node has none, because the node could never be
/// evicted. A hibernated cluster has none either.
pub fn disruption_budget(cluster: &ValidCluster, observed: &Observed) -> Option<PodDisruptionBudget> {
    let wanted = cluster.disruption_budget && !cluster.hibernate && cluster.nodes() > 1;
    wanted.then(|| PodDisruptionBudget {
        metadata: owned_metadata(cluster, cluster.name.clone()),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(max_unavailable(&cluster.name, observed))),
            selector: Some(labels::selector(labels::pods(&cluster.name))),
            unhealthy_pod_eviction_policy: Some(unhealthy_pod_eviction_policy(observed).to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    })
}

/// A pod that does not work must not prevent the drain of its machine. But a node that is not ready for lack
/// of a majority may have the last replicas, and the operator may have failed with that majority.
fn unhealthy_pod_eviction_policy(observed: &Observed) -> &'static str {
    let responding = || observed.pods.iter().filter(|pod| pod.responds());
    let has_survivors = match observed.data.known() {
        Some(view) => view.nodes.values().any(|node| !node.alive) && responding().any(|pod| !pod.ready),
        None => responding().next().is_some(),
    };
    let has_broken_pod = observed.pods.iter().any(|pod| !pod.ready);
    if has_broken_pod && !has_survivors { "AlwaysAllow" } else { "IfHealthyBudget" }
}

/// How many pods may be unavailable: one more, if every group keeps its quorum without it.
///
/// Kubernetes also counts pods that run no node of the cluster, for example on a machine that is
/// lost for good. No group depends on them, so they are added. Otherwise no other machine could be
/// drained until that one is back.
fn max_unavailable(cluster: &str, observed: &Observed) -> i32 {
    let Some(view) = observed.data.known() else { return i32::from(!observed.was_created()) };
    if view.not_fault_tolerant > 0 {
        return 0;
    }
    let seats = observed.sets.iter().flat_map(|(pool, set)| Seat::of_pool(pool, set.replicas));
    let without_node = seats.filter(|seat| {
        view.node_named(&names::pod(cluster, &seat.pool, seat.ordinal)).is_none()
            && observed.pod(seat).is_some_and(|pod| pod.is_overdue(observed.now, MAX_START_SECONDS))
    });
    1 + without_node.count() as i32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::observed::{Claim, Identity, Pod, Set};
    use crate::dataplane::{ClusterView, DataPlane};

    /// Three pods, of which the last one runs no node.
    fn observed(not_fault_tolerant: u64) -> Observed {
        let pod = |ordinal, ready| Pod {
            name: format!("kv-a-{ordinal}"),
            seat: Seat { pool: "a".to_owned(), ordinal },
            ready,
            ..Pod::default()
        };
        Observed {
            now: MAX_START_SECONDS,
            pods: vec![pod(0, true), pod(1, true), pod(2, false)],
            sets: [("a".to_owned(), Set { replicas: 3, ..Set::default() })].into(),
            data: DataPlane::Known(Box::new(ClusterView { not_fault_tolerant, ..ClusterView::default() })),
            ..Observed::default()
        }
    }

    #[test]
    fn one_more_pod_may_be_evicted_if_no_group_loses_its_quorum() {
        assert_eq!(max_unavailable("kv", &observed(0)), 2, "a pod without a node does not count");
        assert_eq!(max_unavailable("kv", &observed(1)), 0);
    }

    #[test]
    fn a_node_that_has_lost_its_majority_is_not_evicted_for_being_unready() {
        let mut observed = Observed { data: DataPlane::Unknown, ..observed(1) };
        assert_eq!(unhealthy_pod_eviction_policy(&observed), "AlwaysAllow", "no node works");
        observed.pods[2].identity = Identity::Node(placement::NodeId(uuid::Uuid::from_u128(1)));
        assert_eq!(unhealthy_pod_eviction_policy(&observed), "IfHealthyBudget");
        let mut healthy = self::observed(0);
        healthy.pods[2].ready = true;
        assert_eq!(unhealthy_pod_eviction_policy(&healthy), "IfHealthyBudget");
    }

    #[test]
    fn nothing_is_evicted_while_an_existing_cluster_does_not_respond() {
        let mut observed = Observed::default();
        assert_eq!(max_unavailable("kv", &observed), 1, "there is no data yet");
        let node = Some(placement::NodeId(uuid::Uuid::from_u128(1)));
        observed.claims.push(Claim { node, ..Claim::default() });
        assert_eq!(max_unavailable("kv", &observed), 0);
    }
}
