//! Tells the scheduler where a new node may run.
//!
//! This uses topology spread constraints. Autoscalers understand them, and unlike an anti-affinity they do not
//! restrict other pods later.

use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelectorRequirement;

use super::labels;
use super::pod::{HOST, ZONE};
use crate::cluster::observed::Placement;

/// The label with the name of a pod, which its `StatefulSet` sets.
pub const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const REQUIRED: &str = "DoNotSchedule";

/// Adds a placement to the constraints of a pool. A pod can have only one required constraint for each
/// topology. For machines, that of the pool stays. For zones it does not, because it ignores other pools.
pub fn restrict(constraints: &mut Vec<TopologySpreadConstraint>, cluster: &str, placement: &Placement) {
    if placement.max_per_zone.is_some() {
        constraints.retain(|other| other.topology_key != ZONE || other.when_unsatisfiable != REQUIRED);
    }
    for (topology, max_pods) in [(HOST, placement.max_per_machine), (ZONE, placement.max_per_zone)] {
        let is_required = constraints
            .iter()
            .any(|other| other.topology_key == topology && other.when_unsatisfiable == REQUIRED);
        let Some(max_pods) = max_pods.filter(|_| !is_required) else { continue };
        constraints.push(TopologySpreadConstraint {
            max_skew: i32::try_from(max_pods).unwrap_or(i32::MAX),
            // With fewer domains than this, the scheduler places at most `max_skew` pods in each.
            min_domains: Some(i32::MAX),
            topology_key: topology.to_owned(),
            when_unsatisfiable: REQUIRED.to_owned(),
            // The pods of other pools count too, on whatever machines they run.
            node_affinity_policy: Some("Ignore".to_owned()),
            label_selector: Some(labels::selector(labels::pods(cluster))),
            ..TopologySpreadConstraint::default()
        });
    }
    for constraint in constraints {
        let ignored: Vec<String> = match constraint.topology_key.as_str() {
            HOST => placement.replaces.difference(&placement.avoids).cloned().collect(),
            _ => placement.replaces.union(&placement.avoids).cloned().collect(),
        };
        let Some(selector) = constraint.label_selector.as_mut().filter(|_| !ignored.is_empty()) else {
            continue;
        };
        selector.match_expressions.get_or_insert_default().push(LabelSelectorRequirement {
            key: POD_NAME.to_owned(),
            operator: "NotIn".to_owned(),
            values: Some(ignored),
        });
    }
}
