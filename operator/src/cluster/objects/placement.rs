//! Tells the scheduler where a new node may run.
//!
//! This uses topology spread constraints. Autoscalers understand them, and unlike an anti-affinity they do not
//! restrict other pods later.
//!
//! A pod that leaves never keeps its replacement from being scheduled, whatever rules the spec has. The rules of
//! the new pod ignore it by its name. Its own anti-affinity applies to new pods too, so from the beginning it
//! ignores those that are labelled as its replacements.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinityTerm, PodSpec, PodTemplateSpec,
    TopologySpreadConstraint,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

use super::labels;
use super::pod::{HOST, ZONE};
use crate::cluster::annotations::REPLACES;
use crate::cluster::observed::Placement;

/// The label with the name of a pod, which its `StatefulSet` sets.
pub const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const REQUIRED: &str = "DoNotSchedule";

/// Exempts the replacements of a pod from its anti-affinity.
pub fn admit_replacements(template: &mut PodTemplateSpec, pod: &str) {
    let Some(spec) = &mut template.spec else { return };
    let (_, anti_affinity) = affinity_terms(spec);
    for selector in anti_affinity.into_iter().filter_map(|term| term.label_selector.as_mut()) {
        require(selector, &format!("{REPLACES}{pod}"), "DoesNotExist", None);
    }
}

/// Adds a placement to the template of a pool.
pub fn restrict(template: &mut PodTemplateSpec, cluster: &str, placement: &Placement) {
    let leaving: BTreeSet<String> = placement.replaces.union(&placement.avoids).cloned().collect();
    let own = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    own.extend(leaving.iter().map(|pod| (format!("{REPLACES}{pod}"), "true".to_owned())));
    let Some(spec) = &mut template.spec else { return };
    let (affinity, anti_affinity) = affinity_terms(spec);
    for term in affinity.into_iter().chain(anti_affinity) {
        ignore(term.label_selector.as_mut(), leaving.iter().cloned().collect());
    }
    restrict_spread(spec.topology_spread_constraints.get_or_insert_default(), cluster, placement);
    spec.topology_spread_constraints.take_if(|constraints| constraints.is_empty());
    if !placement.excluded_machines.is_empty() {
        narrow_machines(spec, &all_machines_except(&placement.excluded_machines));
    }
}

fn all_machines_except(names: &BTreeSet<String>) -> NodeSelector {
    // A requirement on a field has only one value.
    let requirements = names.iter().map(|name| NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "NotIn".to_owned(),
        values: Some(vec![name.clone()]),
    });
    let term = NodeSelectorTerm { match_fields: Some(requirements.collect()), match_expressions: None };
    NodeSelector { node_selector_terms: vec![term] }
}

/// The terms of the pod affinity, and those of the anti-affinity.
pub fn affinity_terms(spec: &mut PodSpec) -> (Vec<&mut PodAffinityTerm>, Vec<&mut PodAffinityTerm>) {
    let mut affinity = Vec::new();
    let mut anti_affinity = Vec::new();
    let Some(rules) = &mut spec.affinity else { return (affinity, anti_affinity) };
    if let Some(rule) = &mut rules.pod_affinity {
        let preferred = rule.preferred_during_scheduling_ignored_during_execution.iter_mut().flatten();
        affinity.extend(rule.required_during_scheduling_ignored_during_execution.iter_mut().flatten());
        affinity.extend(preferred.map(|weighted| &mut weighted.pod_affinity_term));
    }
    if let Some(rule) = &mut rules.pod_anti_affinity {
        let preferred = rule.preferred_during_scheduling_ignored_during_execution.iter_mut().flatten();
        anti_affinity.extend(rule.required_during_scheduling_ignored_during_execution.iter_mut().flatten());
        anti_affinity.extend(preferred.map(|weighted| &mut weighted.pod_affinity_term));
    }
    (affinity, anti_affinity)
}

/// Adds a requirement to a selector.
pub fn require(selector: &mut LabelSelector, label: &str, operator: &str, values: Option<Vec<String>>) {
    let requirement =
        LabelSelectorRequirement { key: label.to_owned(), operator: operator.to_owned(), values };
    selector.match_expressions.get_or_insert_default().push(requirement);
}

/// Keeps a selector from selecting the pods with these names.
fn ignore(selector: Option<&mut LabelSelector>, pods: Vec<String>) {
    if let Some(selector) = selector.filter(|_| !pods.is_empty()) {
        require(selector, POD_NAME, "NotIn", Some(pods));
    }
}

/// A pod can have only one required constraint for each topology. For machines, that of the pool stays. For zones
/// it does not, because it ignores other pools.
fn restrict_spread(constraints: &mut Vec<TopologySpreadConstraint>, cluster: &str, placement: &Placement) {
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
        ignore(constraint.label_selector.as_mut(), ignored);
    }
}

/// Allows only the machines that a further selector selects too.
pub fn narrow_machines(spec: &mut PodSpec, further: &NodeSelector) {
    keep_spread_domains(spec);
    let rule = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let required = &mut rule.required_during_scheduling_ignored_during_execution;
    let own =
        required.take().map_or_else(|| vec![NodeSelectorTerm::default()], |own| own.node_selector_terms);
    let both = |one: &NodeSelectorTerm, other: &NodeSelectorTerm| {
        let by_label = one.match_expressions.iter().chain(&other.match_expressions).flatten();
        let by_name = one.match_fields.iter().chain(&other.match_fields).flatten();
        NodeSelectorTerm {
            match_expressions: Some(by_label.cloned().collect()),
            match_fields: Some(by_name.cloned().collect()),
        }
    };
    let terms = own.iter().flat_map(|one| further.node_selector_terms.iter().map(|other| both(one, other)));
    *required = Some(NodeSelector { node_selector_terms: terms.collect() });
}

/// Keeps a restriction that only one pod has from hiding zones and machines from the spread constraints.
/// That is impossible if the pool restricts them too.
pub fn keep_spread_domains(spec: &mut PodSpec) {
    let rule = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let is_restricted = spec.node_selector.is_some()
        || rule.is_some_and(|rule| rule.required_during_scheduling_ignored_during_execution.is_some());
    for constraint in spec.topology_spread_constraints.iter_mut().flatten().filter(|_| !is_restricted) {
        constraint.node_affinity_policy = Some("Ignore".to_owned());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_leaving_pod_and_its_replacement_ignore_each_other() {
        let term = json!({ "topologyKey": ZONE, "labelSelector": { "matchLabels": { "app": "kv" } } });
        let rule = json!({ "requiredDuringSchedulingIgnoredDuringExecution": [term] });
        let spec = json!({ "containers": [], "affinity": { "podAntiAffinity": rule, "podAffinity": rule } });
        let mut old: PodTemplateSpec = serde_json::from_value(json!({ "spec": spec })).unwrap();
        let mut new = old.clone();
        admit_replacements(&mut old, "kv-a-0-0");
        restrict(
            &mut new,
            "kv",
            &Placement { replaces: ["kv-a-0-0".to_owned()].into(), ..Placement::default() },
        );

        let added = |template: &PodTemplateSpec, rule: &str| -> Value {
            let terms =
                &json!(template)["spec"]["affinity"][rule]["requiredDuringSchedulingIgnoredDuringExecution"];
            terms[0]["labelSelector"]["matchExpressions"].clone()
        };
        let label = "replaces.kv.trilith.dev/kv-a-0-0";
        assert_eq!(added(&old, "podAntiAffinity"), json!([{ "key": label, "operator": "DoesNotExist" }]));
        assert_eq!(json!(new)["metadata"]["labels"], json!({ label: "true" }));
        let others = json!([{ "key": POD_NAME, "operator": "NotIn", "values": ["kv-a-0-0"] }]);
        assert_eq!([added(&new, "podAntiAffinity"), added(&new, "podAffinity")], [others.clone(), others]);
    }
}
