//! The `PodDisruptionBudget`. Its spec always allows the eviction of one node.
//!
//! While evictions have to wait, the operator lists one pod as disrupted in the status of the budget. Kubernetes
//! then allows no further eviction, and drops the entry two minutes after its time. So the hold is a lease: if the
//! operator is down, it expires, and a drain goes on.

use std::collections::BTreeMap;

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::super::observed::{Identity, ObservedCluster, Pod};
use super::super::plan::Plan;
use super::super::validate::ValidCluster;
use super::{labels, owned_metadata};

/// The time of a hold lies this many seconds in the future. That bridges a restart of the operator.
const HOLD_SECONDS: i64 = 90;
/// A hold is renewed if its time is nearer than this.
const RENEWAL_SECONDS: i64 = 35;
/// A pod that has not joined after this many seconds is no longer expected to, and blocks no eviction.
const JOIN_SECONDS: i64 = 120;

/// Whether a cluster has a budget. A single node needs one only to wait until it has left its local volume.
pub fn is_wanted(cluster: &ValidCluster, observed: &ObservedCluster) -> bool {
    // A scale-down to one node may be blocked, or take long.
    let has_several_nodes = cluster.nodes() > 1 || observed.sets.len() > 1;
    let has_local_volume = observed.claims.iter().any(|claim| claim.is_local);
    cluster.disruption_budget && !cluster.hibernate && (has_several_nodes || has_local_volume)
}

/// The budget of a cluster.
pub fn disruption_budget(cluster: &ValidCluster, observed: &ObservedCluster) -> Option<PodDisruptionBudget> {
    is_wanted(cluster, observed).then(|| PodDisruptionBudget {
        metadata: owned_metadata(cluster, cluster.name.clone()),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(min_available(observed) as i32)),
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
    // With the other policy, Kubernetes would never evict a single node that is not ready.
    let is_single = min_available(observed) == 0;
    if is_single || (has_broken_pod && !has_survivors) { "AlwaysAllow" } else { "IfHealthyBudget" }
}

/// How many pods must stay ready: all but one.
///
/// With `maxUnavailable`, Kubernetes would not count a `StatefulSet` whose pod is missing.
pub fn min_available(observed: &ObservedCluster) -> usize {
    let nodes = match observed.data.known() {
        Some(view) => {
            let others = counted_pods(observed).filter(|pod| view.node_named(&pod.name).is_none());
            view.nodes.len() + others.count()
        }
        None if observed.recorded.members.is_empty() => observed.sets.len(),
        None => observed.recorded.members.len(),
    };
    nodes.saturating_sub(1)
}

/// Whether no ready pod may be evicted: a group would lose its quorum or its data, or the plan moves replicas first.
/// An operator that is cut off holds nothing, like one that is down.
pub fn is_held(observed: &ObservedCluster, plan: &Plan) -> bool {
    let is_fragile = observed.data.known().map_or(observed.was_created(), |view| view.not_fault_tolerant > 0);
    (is_fragile || plan.holds_evictions || risks_only_replica(observed)) && !observed.is_operator_cut_off()
}

/// Whether the only replica of a partition is on a claim that is being deleted. An eviction would destroy it.
fn risks_only_replica(observed: &ObservedCluster) -> bool {
    let Some(view) = observed.data.known() else { return false };
    let mut nodes = observed.deleted_claims_in_use().filter_map(|claim| claim.node);
    nodes.any(|node| view.voter_sets.contains(&[node].into()))
}

/// The changes of `status.disruptedPods` that take, renew or release the hold. Times are in seconds since 1970,
/// and None removes an entry. The entries of real evictions lie in the past, and stay.
pub fn hold_changes(
    observed: &ObservedCluster,
    plan: &Plan,
    listed: &BTreeMap<String, i64>,
) -> BTreeMap<String, Option<i64>> {
    let now = observed.now;
    let pods: Vec<&Pod> = counted_pods(observed).collect();
    let surplus = pods.len().saturating_sub(min_available(observed));
    let mut held = if is_held(observed, plan) { pods } else { Vec::new() };
    // An entry for a pod that is not ready takes effect in the moment in which that becomes ready.
    held.sort_by_key(|pod| (pod.ready, !listed.contains_key(&pod.name)));
    held.truncate(surplus);
    let released = listed.iter().filter(|(name, at)| **at > now && held.iter().all(|pod| pod.name != **name));
    let renewed = held.iter().filter(|pod| listed.get(&pod.name).is_none_or(|at| at - now < RENEWAL_SECONDS));
    let renewed = renewed.map(|pod| (pod.name.clone(), Some(now + HOLD_SECONDS)));
    released.map(|(name, _)| (name.clone(), None)).chain(renewed).collect()
}

/// The pods that are ready or may become so. One that is about to join, or was just removed, must not stand in for
/// a node with replicas.
fn counted_pods(observed: &ObservedCluster) -> impl Iterator<Item = &Pod> {
    observed.pods.iter().filter(|pod| {
        let has_node = match observed.data.known() {
            Some(view) => view.node_named(&pod.name).is_some(),
            None => observed.has_member_data(&pod.seat),
        };
        let is_joining = pod.identity == Identity::NoCluster && !pod.has_run_for(JOIN_SECONDS, observed.now);
        !pod.deleting && (has_node || pod.ready || is_joining)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::observed::{Claim, Seat, Set};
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

    /// The changes of the hold at second 0.
    fn changes(observed: &ObservedCluster, holds_evictions: bool, listed: &[(&str, i64)]) -> String {
        let listed = listed.iter().map(|(pod, at)| ((*pod).to_owned(), *at)).collect();
        format!("{:?}", hold_changes(observed, &Plan { holds_evictions, ..Plan::default() }, &listed))
    }

    #[test]
    fn the_spec_allows_one_eviction_and_a_hold_takes_it() {
        assert_eq!(min_available(&observed(0)), 2, "a pod without a node does not count");
        assert_eq!(min_available(&observed(1)), 2);
        assert_eq!(changes(&observed(0), false, &[]), "{}");
        assert_eq!(changes(&observed(1), false, &[]), r#"{"kv-a-0-0": Some(90)}"#);
        assert_eq!(changes(&observed(0), true, &[]), r#"{"kv-a-0-0": Some(90)}"#);
    }

    #[test]
    fn evictions_are_held_while_a_deleted_claim_has_the_only_replica() {
        let mut observed = observed(0);
        let node = node_view(1).id;
        let seat = observed.pods[1].seat.clone();
        observed.pods[1].machine = Some("m2".to_owned());
        observed.claims = vec![Claim { seat, node: Some(node), deleting: true, ..Claim::default() }];
        assert!(!is_held(&observed, &Plan::default()));
        let DataPlane::Known(view) = &mut observed.data else { unreachable!() };
        view.voter_sets.insert([node].into());
        assert!(is_held(&observed, &Plan::default()));
    }

    #[test]
    fn a_hold_is_renewed_and_released_but_a_real_eviction_stays_listed() {
        assert_eq!(changes(&observed(0), true, &[("kv-a-1-0", 60)]), "{}");
        assert_eq!(changes(&observed(0), true, &[("kv-a-1-0", 30)]), r#"{"kv-a-1-0": Some(90)}"#);
        assert_eq!(
            changes(&observed(0), false, &[("kv-a-1-0", 60), ("kv-a-2-0", -1)]),
            r#"{"kv-a-1-0": None}"#
        );
    }

    #[test]
    fn a_pod_that_returns_allows_no_eviction_before_the_operator_has_seen_it() {
        let mut observed = observed(1);
        observed.pods[2].ready = false;
        let expected = r#"{"kv-a-0-0": None, "kv-a-2-0": Some(90)}"#;
        assert_eq!(changes(&observed, false, &[("kv-a-0-0", 60)]), expected);
    }

    #[test]
    fn neither_a_missing_nor_a_further_pod_allows_a_second_eviction() {
        let after = |change: fn(&mut Vec<Pod>)| {
            let mut observed = observed(0);
            change(&mut observed.pods);
            min_available(&observed)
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
    fn a_single_node_that_is_not_ready_can_be_evicted_without_the_operator() {
        let mut observed = ObservedCluster { data: DataPlane::Unknown, ..observed(0) };
        observed.pods.truncate(1);
        observed.sets.retain(|seat, _| seat.ordinal == 0);
        assert_eq!(unhealthy_pod_eviction_policy(&observed), "AlwaysAllow");
    }

    #[test]
    fn an_operator_that_cannot_reach_ready_nodes_lets_a_drain_go_on() {
        let mut observed = ObservedCluster { data: DataPlane::Unknown, ..observed(0) };
        observed.recorded.cluster_version = Some(1);
        observed.recorded.members = (0..3).map(node_view).map(|node| (node.id, node.name)).collect();
        observed.recorded.unavailable_since = Some(0);
        let plan = Plan { holds_evictions: true, ..Plan::default() };
        assert!(is_held(&observed, &plan), "the nodes may just elect a leader");
        observed.now = 120;
        assert!(!is_held(&observed, &plan));
        observed.pods[1].ready = false;
        assert!(is_held(&observed, &plan));
    }

    #[test]
    fn nothing_is_evicted_while_an_existing_cluster_does_not_respond() {
        let mut observed = ObservedCluster { data: DataPlane::Unknown, ..observed(0) };
        assert!(!is_held(&observed, &Plan::default()), "there is no data yet");
        let node = Some(placement::NodeId(uuid::Uuid::from_u128(1)));
        observed.claims.push(Claim { node, ..Claim::default() });
        assert!(is_held(&observed, &Plan::default()));
    }
}
