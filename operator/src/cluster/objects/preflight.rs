//! A pod that shows whether the next pod of a node would be scheduled and started, while the present one runs.
//!
//! It has the scheduling rules, the image, the variables and the Secrets of the declared template, but no data. It
//! prints the version and exits. So the scheduler and the kubelet judge, and the image is already on the machine
//! when the node restarts.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    Container, NodeSelector, Pod, PodAffinityTerm, PodReadinessGate, PodSpec, ResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use super::labels::{self, COMPONENT, PREFLIGHT, STORAGE};
use super::placement::{
    POD_NAME, admit_replacements, affinity_terms, keep_spread_domains, narrow_machines, require, restrict,
};
use super::pod::{self, HOST};
use super::{names, owned_metadata};
use crate::cluster::observed::{Placement, PreflightScope, Seat};
use crate::cluster::resources::requested;
use crate::cluster::validate::{ValidCluster, ValidPool};

/// A condition that nothing sets. So the pod is never ready, whichever Service selects it.
const NEVER_READY: &str = "kv.trilith.dev/never-ready";
/// The label and the annotation that keep Istio and Linkerd from adding a sidecar. It would need room of its own,
/// and keep the pod running.
const ISTIO_INJECTION: (&str, &str) = ("sidecar.istio.io/inject", "false");
const LINKERD_INJECTION: (&str, &str) = ("linkerd.io/inject", "disabled");

/// What is known about the node that a preflight pod is for.
pub struct Surroundings<'a> {
    pub seat: &'a Seat,
    /// Its present pod.
    pub present: &'a PodSpec,
    /// The label of the machine of that pod with its host name.
    pub host: Option<&'a String>,
    /// The machines that can mount its volume. None: all.
    pub volume_affinity: Option<NodeSelector>,
    /// The machines on which a pod of its pool could preempt a node.
    pub preemptible_machines: BTreeSet<String>,
    /// False if no machine has a zone.
    pub has_zones: bool,
}

pub fn preflight(
    cluster: &ValidCluster,
    pool: &ValidPool,
    scope: PreflightScope,
    node: &Surroundings<'_>,
) -> Pod {
    let present = names::pod(&cluster.name, &node.seat.pool, node.seat.ordinal);
    let mut template = pod::template(cluster, pool, node.has_zones);
    let excluded_machines = match scope {
        // The scheduler preempts no pod for which the new one has an affinity.
        PreflightScope::SameMachine => BTreeSet::new(),
        PreflightScope::AnyMachine => node.preemptible_machines.clone(),
    };
    let placement =
        Placement { replaces: [present.clone()].into(), excluded_machines, ..Placement::default() };
    restrict(&mut template, &cluster.name, &placement);
    admit_replacements(&mut template, &present);
    let mut metadata = template.metadata.unwrap_or_default();
    let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    metadata.labels.get_or_insert_default().extend([(COMPONENT, PREFLIGHT), ISTIO_INJECTION].map(owned));
    metadata.annotations.get_or_insert_default().extend([owned(LINKERD_INJECTION)]);
    let mut spec = template.spec.unwrap_or_default();
    count_as_storage_pod(&mut spec);
    let resources = resources(&spec, (scope == PreflightScope::SameMachine).then_some(node.present));
    only_print_version(&mut spec, resources);
    match scope {
        PreflightScope::SameMachine => pin(&mut spec, &present, node),
        PreflightScope::AnyMachine => {
            node.volume_affinity.iter().for_each(|required| narrow_machines(&mut spec, required));
        }
    }
    let metadata = ObjectMeta {
        labels: metadata.labels,
        annotations: metadata.annotations,
        ..owned_metadata(cluster, names::preflight(&cluster.name, node.seat, scope))
    };
    Pod { metadata, spec: Some(spec), status: None }
}

/// The scheduler counts the pod itself only in the rules that select it.
fn count_as_storage_pod(spec: &mut PodSpec) {
    let widen = |selector: &mut LabelSelector| {
        let Some(labels) = &mut selector.match_labels else { return };
        if labels.get(COMPONENT).is_some_and(|component| component == STORAGE) {
            labels.remove(COMPONENT);
            require(selector, COMPONENT, "In", Some([STORAGE, PREFLIGHT].map(str::to_owned).into()));
        }
    };
    let constraints = spec.topology_spread_constraints.iter_mut().flatten();
    constraints.filter_map(|constraint| constraint.label_selector.as_mut()).for_each(widen);
    let (affinity, _) = affinity_terms(spec);
    affinity.into_iter().filter_map(|term| term.label_selector.as_mut()).for_each(widen);
}

/// What all containers of the next pod request, less what the present one gives back.
fn resources(next: &PodSpec, present: Option<&PodSpec>) -> ResourceRequirements {
    let containers = next.containers.iter().chain(next.init_containers.iter().flatten());
    let declared = containers.filter_map(|container| container.resources.as_ref());
    let amounts = declared.flat_map(|declared| declared.requests.iter().chain(&declared.limits));
    let names: BTreeSet<&String> = amounts.flat_map(|amounts| amounts.keys()).collect();
    let quantity = |thousandths: u64| Quantity(format!("{thousandths}m"));
    let mut resources = ResourceRequirements::default();
    for name in names {
        let all = requested(next, name);
        let more = all.saturating_sub(present.map_or(0, |present| requested(present, name)));
        // Only these resources may have a limit above their request. A quota may demand one.
        let limit = match name.as_str() {
            "cpu" | "memory" | "ephemeral-storage" => all.max(crate::cluster::resources::limit(next, name)),
            _ => more,
        };
        resources.requests.get_or_insert_default().insert(name.clone(), quantity(more));
        resources.limits.get_or_insert_default().insert(name.clone(), quantity(limit));
    }
    resources
}

/// The probes stay, because policies demand them. The container exits before they can fail.
fn only_print_version(spec: &mut PodSpec, resources: ResourceRequirements) {
    let volumes = spec.volumes.get_or_insert_default();
    volumes.retain(|volume| {
        volume.secret.is_some() || volume.config_map.is_some() || volume.projected.is_some()
    });
    spec.containers.truncate(1);
    for node in &mut spec.containers {
        let mounts = node.volume_mounts.get_or_insert_default();
        mounts.retain(|mount| volumes.iter().any(|volume| volume.name == mount.name));
        *node = Container {
            args: Some(vec!["--version".to_owned()]),
            resources: Some(resources.clone()),
            ports: None,
            ..node.clone()
        };
    }
    spec.init_containers = None;
    spec.restart_policy = Some("OnFailure".to_owned());
    spec.readiness_gates = Some(vec![PodReadinessGate { condition_type: NEVER_READY.to_owned() }]);
}

/// Keeps the pod on the machine of another one. A selector would hide the other machines from the spread
/// constraints. But an affinity works only alone, because one pod must satisfy all its terms.
fn pin(spec: &mut PodSpec, beside: &str, node: &Surroundings<'_>) {
    let rule = spec.affinity.get_or_insert_default().pod_affinity.get_or_insert_default();
    let terms = rule.required_during_scheduling_ignored_during_execution.get_or_insert_default();
    if terms.is_empty() {
        terms.push(PodAffinityTerm {
            topology_key: HOST.to_owned(),
            label_selector: Some(labels::selector([(POD_NAME.to_owned(), beside.to_owned())].into())),
            ..PodAffinityTerm::default()
        });
    } else if let Some(host) = node.host {
        // Without the affinity, a higher priority would preempt the other pod.
        spec.priority_class_name.clone_from(&node.present.priority_class_name);
        keep_spread_domains(spec);
        spec.node_selector.get_or_insert_default().insert(HOST.to_owned(), host.clone());
    }
}

#[cfg(test)]
mod tests {
    use crds::cluster::Pool;
    use crds::{KVCluster, KVClusterSpec};
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::validate::validate;

    /// The preflight pod for a pool with one core and 1Gi, whose present pod has the default resources.
    fn preflight_at(scope: PreflightScope) -> Value {
        let cluster = |pool: Pool| {
            let mut resource = KVCluster::new("kv", KVClusterSpec::of_pools(vec![pool]));
            resource.metadata.uid = Some("00000000-0000-0000-0000-0000000000c1".to_owned());
            validate(&resource, "trilith-node:1", None).unwrap()
        };
        let old = cluster(Pool::new("a", 3));
        let resources = json!({ "requests": { "cpu": "1" }, "limits": { "memory": "1Gi" } });
        let new =
            cluster(Pool { resources: serde_json::from_value(resources).unwrap(), ..Pool::new("a", 3) });
        let zone = json!({ "matchExpressions": [{ "key": "zone", "operator": "In", "values": ["z1"] }] });
        let node = Surroundings {
            seat: &Seat { pool: "a".to_owned(), ordinal: 2 },
            present: &pod::template(&old, &old.pools[0], true).spec.unwrap(),
            host: None,
            volume_affinity: serde_json::from_value(json!({ "nodeSelectorTerms": [zone] })).unwrap(),
            preemptible_machines: ["m1".to_owned()].into(),
            has_zones: true,
        };
        json!(preflight(&new, &new.pools[0], scope, &node))
    }

    #[test]
    fn beside_the_present_pod_it_requests_only_the_difference() {
        let pod = preflight_at(PreflightScope::SameMachine);
        let requests = json!({ "cpu": "900m", "memory": format!("{}m", (512_u64 << 20) * 1_000) });
        assert_eq!(pod["spec"]["containers"][0]["resources"]["requests"], requests);
        assert!(pod["spec"]["affinity"]["podAffinity"].to_string().contains("kv-a-2-0"), "{pod}");
        assert_eq!(pod["metadata"]["labels"][COMPONENT], PREFLIGHT);
        assert!(!pod.to_string().contains(r#""name":"data""#), "it must not mount the data: {pod}");
    }

    #[test]
    fn without_its_own_affinity_it_cannot_preempt_the_present_pod() {
        let class = |name: &str| PodSpec { priority_class_name: Some(name.to_owned()), ..PodSpec::default() };
        let node = Surroundings {
            seat: &Seat { pool: "a".to_owned(), ordinal: 2 },
            present: &class("low"),
            host: Some(&"m1".to_owned()),
            volume_affinity: None,
            preemptible_machines: [].into(),
            has_zones: false,
        };
        let mut with_affinity = class("high");
        pin(&mut with_affinity, "kv-a-2-0", &node);
        assert_eq!(with_affinity.priority_class_name.as_deref(), Some("high"));
        // The term from the first call now stands for one of the user.
        let mut with_selector = with_affinity;
        pin(&mut with_selector, "kv-a-2-0", &node);
        assert_eq!(with_selector.node_selector.unwrap()[HOST], "m1");
        assert_eq!(with_selector.priority_class_name.as_deref(), Some("low"));
    }

    #[test]
    fn elsewhere_it_requests_everything_where_the_volume_can_follow() {
        let pod = preflight_at(PreflightScope::AnyMachine);
        assert_eq!(pod["spec"]["containers"][0]["resources"]["requests"]["cpu"], "1000m");
        let required =
            &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let term = json!({
            "matchExpressions": [{ "key": "zone", "operator": "In", "values": ["z1"] }],
            "matchFields": [{ "key": "metadata.name", "operator": "NotIn", "values": ["m1"] }],
        });
        assert_eq!(required["nodeSelectorTerms"], json!([term]));
        assert_eq!(pod["spec"]["topologySpreadConstraints"][0]["nodeAffinityPolicy"], "Ignore");
    }
}
