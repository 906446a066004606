//! Reads which pods a machine can run, and which machines can mount a volume.
//!
//! This follows the rules of the Kubernetes scheduler, as far as they concern only the machine. The
//! scheduler also knows how much room other pods leave, so it has the last word.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crds::cluster::Pool;
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim,
    Pod, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt;
use kube::runtime::reflector::{ObjectRef, Store};

use super::objects::pod::ZONE;
use super::observed::Machine;
use super::resources::thousandths;
use crate::runtime::caches;

/// The annotation of a claim with the machine that the scheduler has chosen. It binds the pod too.
const SELECTED_MACHINE: &str = "volume.kubernetes.io/selected-node";

/// The taints of a machine that is not ready.
const NOT_READY_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
/// The taints that Karpenter, the Cluster Autoscaler and administrators set before they remove a machine.
const LEAVING_TAINTS: [&str; 3] =
    ["karpenter.sh/disrupted", "ToBeDeletedByClusterAutoscaler", "node.kubernetes.io/out-of-service"];
/// The taint of a machine with a cordon.
const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// A taint that keeps new pods off a machine that is not ready or is drained, if a toleration overrides it. The
/// scheduler would then put a replacement where it cannot stay.
pub fn overridden_taint(toleration: &Toleration) -> Option<&'static str> {
    let mut keys = [CORDON_TAINT].into_iter().chain(NOT_READY_TAINTS).chain(LEAVING_TAINTS);
    keys.find(|key| {
        let taint = Taint { key: (*key).to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() };
        tolerates(toleration, &taint)
    })
}

/// Reads a machine, and which of these pools it can run. The pods are those of the cluster.
pub fn observe(machine: &Node, pools: &[Pool], pods: &[Arc<Pod>]) -> Machine {
    let names = |holds: &dyn Fn(&Pool) -> bool| {
        pools.iter().filter(|pool| holds(pool)).map(|pool| pool.name.clone()).collect()
    };
    let is_leaving = is_unschedulable(machine)
        || repelling_taints(machine).any(|taint| LEAVING_TAINTS.contains(&taint.key.as_str()));
    Machine {
        zone: machine.labels().get(ZONE).cloned().unwrap_or_default(),
        ready: caches::is_ready(machine),
        cordoned: is_leaving || is_tainted(machine, pools, pods),
        is_leaving,
        unselected_by: names(&|pool| !selects(pool, machine)),
        suits: names(&|pool| suits(machine, pool)),
    }
}

/// The machines that can mount the volume of a claim, or the one for which it is being created. None: all.
pub fn of_claim(
    volumes: &Store<PersistentVolume>,
    machines: &[Arc<Node>],
    claim: &PersistentVolumeClaim,
) -> Option<BTreeSet<String>> {
    // Without the permission to read machines, nothing is known about them.
    if machines.is_empty() {
        return None;
    }
    if claim.spec.as_ref()?.volume_name.is_none() {
        return Some([claim.annotations().get(SELECTED_MACHINE)?.clone()].into());
    }
    let required = affinity(volumes, claim)?;
    let reachable = machines.iter().filter(|machine| is_selected(machine, &required));
    Some(reachable.map(|machine| machine.name_any()).collect())
}

/// Whether the volume of a claim is a disk of one machine. Each driver has its own label for that, such as
/// `kubernetes.io/hostname` or `topology.topolvm.io/node`. The only machine of a zone does not count, because
/// the zone can get another one.
pub fn is_local(volumes: &Store<PersistentVolume>, claim: &PersistentVolumeClaim) -> bool {
    let Some(required) = affinity(volumes, claim) else { return false };
    let [term] = required.node_selector_terms.as_slice() else { return false };
    let mut requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
    requirements.any(|requirement| {
        let label = requirement.key.rsplit('/').next().unwrap_or_default().to_lowercase();
        matches!(label.as_str(), "hostname" | "node" | "nodename" | "nodeid" | "metadata.name")
            && requirement.operator == "In"
            && requirement.values.as_ref().is_some_and(|values| values.len() == 1)
    })
}

/// The machines that the volume of a claim requires. None: it requires none, or is unknown.
pub fn affinity(volumes: &Store<PersistentVolume>, claim: &PersistentVolumeClaim) -> Option<NodeSelector> {
    let volume = volumes.get(&ObjectRef::new(claim.spec.as_ref()?.volume_name.as_ref()?))?;
    volume.spec.as_ref()?.node_affinity.as_ref()?.required.clone()
}

fn is_unschedulable(machine: &Node) -> bool {
    machine.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
}

/// Whether a taint keeps all pods of the cluster off a machine, as a cordon does. The tolerations of existing pods
/// count too, because an update may still be rolled back.
fn is_tainted(machine: &Node, pools: &[Pool], pods: &[Arc<Pod>]) -> bool {
    let declared = pools.iter().map(|pool| &pool.pod_template.spec);
    let specs = declared.chain(pods.iter().filter_map(|pod| pod.spec.as_ref()));
    let tolerations = specs.flat_map(|spec| spec.tolerations.iter().flatten());
    repelling_taints(machine).any(|taint| {
        !NOT_READY_TAINTS.contains(&taint.key.as_str())
            && !tolerations.clone().any(|toleration| tolerates(toleration, taint))
    })
}

fn repelling_taints(machine: &Node) -> impl Iterator<Item = &Taint> {
    let taints = machine.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.filter(|taint| taint.effect != "PreferNoSchedule")
}

fn suits(machine: &Node, pool: &Pool) -> bool {
    let tolerations = || pool.pod_template.spec.tolerations.iter().flatten();
    !is_unschedulable(machine)
        && repelling_taints(machine).all(|taint| tolerations().any(|toleration| tolerates(toleration, taint)))
        && selects(pool, machine)
        && is_large_enough(machine, pool.resources.requests.as_ref())
}

/// Whether a machine has the labels that a pool asks for.
fn selects(pool: &Pool, machine: &Node) -> bool {
    let labels = machine.labels();
    let pod = &pool.pod_template.spec;
    let affinity = pod.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required =
        affinity.and_then(|node| node.required_during_scheduling_ignored_during_execution.as_ref());
    pod.node_selector.iter().flatten().all(|(name, value)| labels.get(name) == Some(value))
        && pool.zone.as_ref().is_none_or(|zone| labels.get(ZONE) == Some(zone))
        && required.is_none_or(|required| is_selected(machine, required))
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let text = |field: Option<&String>| field.cloned().unwrap_or_default();
    let key = text(toleration.key.as_ref());
    let effect = text(toleration.effect.as_ref());
    (key.is_empty() || key == taint.key)
        && (effect.is_empty() || effect == taint.effect)
        && match text(toleration.operator.as_ref()).as_str() {
            "Exists" => true,
            "" | "Equal" => text(toleration.value.as_ref()) == text(taint.value.as_ref()),
            _ => false,
        }
}

/// Whether one of the terms selects the machine.
fn is_selected(machine: &Node, selector: &NodeSelector) -> bool {
    let is_met = |term: &NodeSelectorTerm| {
        let labels = machine.labels();
        let by_label = term.match_expressions.iter().flatten();
        let by_label = by_label.map(|one| holds(one, labels.get(&one.key).map(String::as_str)));
        // The only field is the name of the machine.
        let by_name = term.match_fields.iter().flatten();
        let by_name = by_name.map(|one| holds(one, machine.metadata.name.as_deref()));
        let met: Vec<bool> = by_label.chain(by_name).collect();
        // An empty term selects nothing.
        !met.is_empty() && met.into_iter().all(|met| met)
    };
    selector.node_selector_terms.iter().any(is_met)
}

fn holds(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let listed = || {
        let mut values = requirement.values.iter().flatten();
        values.any(|one| Some(one.as_str()) == value)
    };
    let number = |text: Option<&str>| text.and_then(|text| text.parse::<i64>().ok());
    let limit = number(requirement.values.iter().flatten().next().map(String::as_str));
    match requirement.operator.as_str() {
        "In" => listed(),
        "NotIn" => !listed(),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => number(value).zip(limit).is_some_and(|(value, limit)| value > limit),
        "Lt" => number(value).zip(limit).is_some_and(|(value, limit)| value < limit),
        _ => false,
    }
}

/// Whether an empty machine has room for these requests.
fn is_large_enough(machine: &Node, requests: Option<&BTreeMap<String, Quantity>>) -> bool {
    let allocatable = machine.status.as_ref().and_then(|status| status.allocatable.as_ref());
    requests.into_iter().flatten().all(|(name, request)| {
        let there = allocatable.and_then(|allocatable| thousandths(allocatable.get(name)?));
        thousandths(request).zip(there).is_none_or(|(request, there)| request <= there)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn machine(change: &Value) -> Node {
        let mut machine = json!({
            "metadata": { "name": "m1", "labels": { ZONE: "z1", "disk": "nvme", "cores": "8" } },
            "spec": {},
            "status": {
                "conditions": [{ "type": "Ready", "status": "True" }],
                "allocatable": { "cpu": "3920m", "memory": "16000000Ki" },
            },
        });
        machine["spec"] = change.clone();
        serde_json::from_value(machine).unwrap()
    }

    fn runs(spec: &Value, pool: Value) -> bool {
        let mut declared = json!({ "name": "a" });
        declared.as_object_mut().unwrap().extend(pool.as_object().unwrap().clone());
        let pool: Pool = serde_json::from_value(declared).unwrap();
        observe(&machine(spec), &[pool], &[]).suits.contains("a")
    }

    /// A pool with these fields in its pod template.
    fn with_pod(spec: Value) -> Value {
        json!({ "podTemplate": { "spec": spec } })
    }

    #[test]
    fn a_machine_suits_a_pool_if_the_scheduler_would_accept_it() {
        let usual = json!({});
        for (pool, expected) in [
            (json!({}), true),
            (json!({ "zone": "z1" }), true),
            (json!({ "zone": "z2" }), false),
            (with_pod(json!({ "nodeSelector": { "disk": "nvme" } })), true),
            (with_pod(json!({ "nodeSelector": { "disk": "hdd" } })), false),
            (json!({ "resources": { "requests": { "cpu": "3", "memory": "15Gi" } } }), true),
            (json!({ "resources": { "requests": { "cpu": "4" } } }), false),
            (json!({ "resources": { "requests": { "memory": "16Gi" } } }), false),
        ] {
            assert_eq!(runs(&usual, pool.clone()), expected, "{pool}");
        }
        assert!(!runs(&json!({ "unschedulable": true }), json!({})));
    }

    #[test]
    fn taints_need_a_matching_toleration() {
        let tainted = json!({ "taints": [{ "key": "role", "value": "db", "effect": "NoSchedule" }] });
        let with = |toleration: Value| with_pod(json!({ "tolerations": [toleration] }));
        assert!(!runs(&tainted, json!({})));
        assert!(runs(&tainted, with(json!({ "operator": "Exists" }))));
        assert!(runs(&tainted, with(json!({ "key": "role", "value": "db" }))));
        assert!(!runs(&tainted, with(json!({ "key": "role", "value": "web" }))));
        assert!(!runs(&tainted, with(json!({ "key": "role", "operator": "Exists", "effect": "NoExecute" }))));
        let preferred = json!({ "taints": [{ "key": "role", "effect": "PreferNoSchedule" }] });
        assert!(runs(&preferred, json!({})));
    }

    #[test]
    fn a_taint_that_no_pod_tolerates_is_a_cordon_but_only_some_announce_a_drain() {
        let tainted = |key: &str| machine(&json!({ "taints": [{ "key": key, "effect": "NoSchedule" }] }));
        let pools = [Pool::new("a", 3)];
        for (taint, expected) in [
            ("karpenter.sh/disrupted", (true, true)),
            ("node.cilium.io/agent-not-ready", (true, false)),
            ("node.kubernetes.io/memory-pressure", (true, false)),
            ("node.kubernetes.io/unreachable", (false, false)),
        ] {
            let machine = observe(&tainted(taint), &pools, &[]);
            assert_eq!((machine.cordoned, machine.is_leaving), expected, "{taint}");
        }

        let spec = json!({ "containers": [], "tolerations": [{ "key": "db", "operator": "Exists" }] });
        let pod: Pod = serde_json::from_value(json!({ "spec": spec })).unwrap();
        let mut tolerant = pools.clone();
        tolerant[0].pod_template.spec = pod.spec.clone().unwrap();
        assert!(!observe(&tainted("db"), &tolerant, &[]).cordoned);
        assert!(!observe(&tainted("db"), &pools, &[Arc::new(pod)]).cordoned);
    }

    #[test]
    fn required_node_affinity_is_evaluated() {
        let with = |requirement: Value| {
            let term = json!({ "matchExpressions": [requirement] });
            let required = json!({ "nodeSelectorTerms": [{}, term] });
            let affinity = json!({ "requiredDuringSchedulingIgnoredDuringExecution": required });
            with_pod(json!({ "affinity": { "nodeAffinity": affinity } }))
        };
        for (requirement, expected) in [
            (json!({ "key": "disk", "operator": "In", "values": ["hdd", "nvme"] }), true),
            (json!({ "key": "disk", "operator": "NotIn", "values": ["nvme"] }), false),
            (json!({ "key": "gpu", "operator": "DoesNotExist" }), true),
            (json!({ "key": "gpu", "operator": "Exists" }), false),
            (json!({ "key": "cores", "operator": "Gt", "values": ["4"] }), true),
            (json!({ "key": "cores", "operator": "Lt", "values": ["4"] }), false),
        ] {
            assert_eq!(runs(&json!({}), with(requirement.clone())), expected, "{requirement}");
        }
    }

    #[test]
    fn a_local_volume_is_bound_to_its_machine() {
        let volume = |name: &str, affinity: Value| -> PersistentVolume {
            let spec = json!({ "nodeAffinity": affinity });
            serde_json::from_value(json!({ "metadata": { "name": name }, "spec": spec })).unwrap()
        };
        let on = |machine: &str| {
            let fields = json!([{ "key": "metadata.name", "operator": "In", "values": [machine] }]);
            json!({ "required": { "nodeSelectorTerms": [{ "matchFields": fields }] } })
        };
        let zone = json!([{ "key": ZONE, "operator": "In", "values": ["z1"] }]);
        let volumes = vec![
            volume("zonal", json!({ "required": { "nodeSelectorTerms": [{ "matchExpressions": zone }] } })),
            volume("network", Value::Null),
            volume("local", on("m1")),
            volume("lost", on("a machine that no longer exists")),
        ];
        let volumes = crate::fixtures::store(volumes);
        let machines = [Arc::new(machine(&json!({})))];
        let claim = |volume: Option<&str>| -> PersistentVolumeClaim {
            let claim = json!({ "metadata": { "name": "data" }, "spec": { "volumeName": volume } });
            serde_json::from_value(claim).unwrap()
        };
        let machines_of = |volume: Option<&str>| of_claim(&volumes, &machines, &claim(volume));
        let local = ["network", "zonal", "local"].map(|volume| is_local(&volumes, &claim(Some(volume))));
        assert_eq!(local, [false, false, true]);
        assert_eq!((machines_of(None), machines_of(Some("network"))), (None, None));
        assert_eq!(machines_of(Some("local")), Some(["m1".to_owned()].into()));
        assert_eq!(machines_of(Some("lost")), Some(BTreeSet::new()));
    }

    #[test]
    fn an_unbound_claim_is_tied_to_the_machine_that_the_scheduler_has_selected() {
        let volumes = crate::fixtures::store(Vec::new());
        let machines = [Arc::new(machine(&json!({})))];
        let claim = |volume: Option<&str>| -> PersistentVolumeClaim {
            let metadata = json!({ "annotations": { "volume.kubernetes.io/selected-node": "m2" } });
            serde_json::from_value(json!({ "metadata": metadata, "spec": { "volumeName": volume } })).unwrap()
        };
        assert_eq!(of_claim(&volumes, &machines, &claim(None)), Some(["m2".to_owned()].into()));
        assert_eq!(of_claim(&volumes, &machines, &claim(Some("network"))), None, "only the volume counts");
        assert_eq!(of_claim(&volumes, &[], &claim(None)), None, "the machines cannot be read");
    }
}
