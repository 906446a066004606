//! Which failure a cluster survives. This follows from the places of the replicas, not only of the pods.

use std::collections::{BTreeMap, BTreeSet};

use crds::cluster::RebalanceMode;
use crds::cluster::status::Survives;
use crds::conditions::{ConditionStatus, ConditionType, Finding, Reason};
use placement::NodeId;

use super::Facts;
use crate::cluster::observed::ObservedCluster;
use crate::dataplane::{ClusterView, NodeView};

/// A smaller group loses its majority with any of its replicas.
const MIN_TOLERANT_REPLICAS: usize = 3;

/// The largest failure after which all groups keep a majority. None: the cluster does not respond.
pub fn survives(observed: &ObservedCluster) -> Option<Survives> {
    let view = observed.data.known()?;
    Some(if critical_machine(observed, view).is_some() {
        Survives::Nothing
    } else if critical_zone(observed, view).is_some() {
        Survives::Machine
    } else {
        Survives::Zone
    })
}

/// The condition `FaultTolerant`.
pub fn fault_tolerant(facts: Facts<'_>) -> Finding {
    let say =
        |status, reason, message| Finding { type_: ConditionType::FaultTolerant, status, reason, message };
    let observed = &facts.found.observed;
    let Some(view) = observed.data.known() else {
        return say(ConditionStatus::Unknown, Reason::Unknown, "the cluster does not respond".to_owned());
    };
    let Some(machine) = critical_machine(observed, view) else {
        let survived = match critical_zone(observed, view) {
            None => "any zone".to_owned(),
            Some("") => "any machine".to_owned(),
            Some(zone) => format!("any machine, but not that of zone {zone}"),
        };
        let obstacle = facts.plan.spread_obstacle.as_ref().map_or_else(String::new, |why| format!("; {why}"));
        let message = format!("the cluster survives the loss of {survived}{obstacle}");
        return say(ConditionStatus::True, Reason::AsDeclared, message);
    };
    let (reason, cause) = cause(facts, view);
    let message = format!("the cluster does not survive the loss of machine {machine}; {cause}");
    say(ConditionStatus::False, reason, message)
}

/// Why the cluster depends on one machine, and what helps.
fn cause(facts: Facts<'_>, view: &ClusterView) -> (Reason, String) {
    if (facts.intent.nodes() as usize) < MIN_TOLERANT_REPLICAS {
        return (Reason::TooFewReplicas, "declare at least three nodes".to_owned());
    }
    if let Some(table) = view.tables.iter().find(|table| (table.replicas as usize) < MIN_TOLERANT_REPLICAS) {
        return (Reason::TooFewReplicas, format!("give table {} at least three replicas", table.name));
    }
    let is_alive = |voter| view.nodes.get(voter).is_some_and(|node| node.alive);
    let meta = meta_voters(view);
    let mut groups = view.voter_sets.iter().chain([&meta]);
    if groups.any(|voters| voters.len() < MIN_TOLERANT_REPLICAS || !voters.iter().all(is_alive)) {
        return (Reason::UnderReplicated, "replicas are missing".to_owned());
    }
    let advice = match &facts.plan.spread_obstacle {
        Some(obstacle) => obstacle,
        None if facts.intent.rebalance.mode != RebalanceMode::Auto => {
            "replicas share it: set rebalance.mode to Auto"
        }
        None if facts.plan.operation.is_some() => "replicas share it",
        None => "replicas share it: add a machine",
    };
    (Reason::SharedMachine, advice.to_owned())
}

fn critical_machine<'a>(observed: &'a ObservedCluster, view: &'a ClusterView) -> Option<&'a str> {
    critical_domain(view, |node| observed.place_of(node).0)
}

/// Machines without a zone count as one zone.
fn critical_zone<'a>(observed: &'a ObservedCluster, view: &'a ClusterView) -> Option<&'a str> {
    critical_domain(view, |node| observed.place_of(node).1)
}

/// A failure domain without which a group has no majority.
fn critical_domain<'a>(
    view: &'a ClusterView,
    domain_of: impl Fn(&'a NodeView) -> &'a str,
) -> Option<&'a str> {
    let alive = view.nodes.values().filter(|node| node.alive);
    let domains: BTreeMap<NodeId, &str> = alive.map(|node| (node.id, domain_of(node))).collect();
    let meta = meta_voters(view);
    let all: BTreeSet<&str> = domains.values().copied().collect();
    all.into_iter().find(|lost| {
        let remains = |node: &NodeView| domains.get(&node.id).is_some_and(|domain| domain != lost);
        view.voter_sets.iter().chain([&meta]).any(|voters| !view.has_majority(voters, remains))
    })
}

fn meta_voters(view: &ClusterView) -> BTreeSet<NodeId> {
    view.nodes.values().filter(|node| node.has_meta_replica).map(|node| node.id).collect()
}
