//! Builds the `StatefulSet` of a pool, including the operator's annotations.

use std::collections::{BTreeMap, BTreeSet};

use crds::annotations::{FENCED, KUBECTL_RESTARTED_AT, PULL_HASH, RESTARTED_AT};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodTemplateSpec};
use kube::ResourceExt;
use placement::ClusterId;

use super::annotations::{
    FAILED_INPUTS, FAILED_PULL, GOOD_CLUSTER_VERSION, GOOD_INPUTS, GOOD_TEMPLATE, RETRIED_AT, TRIED_MACHINES,
};
use super::objects::pod::{CONTAINER, REQUIRED, SECURITY_VARIABLE};
use super::objects::stateful_set::{StatefulSetParams, stateful_set};
use super::plan::{SetPlan, Template};
use super::validate::{ValidCluster, ValidPool};

/// A change of the operator's annotations on a `StatefulSet`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TemplateNote {
    /// The annotations stay unchanged.
    Unchanged,
    /// The current template is good.
    Good {
        /// The hash of its inputs.
        inputs: String,
        /// The cluster version with which its pods are ready.
        cluster_version: u32,
    },
    /// The last good template is no target for a rollback any more. It stays recorded, because it
    /// names the image.
    NotGood,
    /// These inputs have failed.
    Failed(String),
    /// These inputs are tried, possibly again after a failure.
    Tried(String),
    /// These machines are not tried again for a better spread.
    TriedMachines(BTreeSet<String>),
    /// The processes of these nodes do not run any more.
    Fenced(BTreeSet<String>),
    /// The creation of pods is retried at this time.
    Retried(i64),
}

/// Builds the desired `StatefulSet`. None if the rollback target no longer exists; then the
/// existing `StatefulSet` must stay unchanged.
pub fn build(
    cluster: &ValidCluster,
    pool: &ValidPool,
    cluster_id: ClusterId,
    plan: &SetPlan,
    present: Option<&StatefulSet>,
    note: &TemplateNote,
) -> Option<StatefulSet> {
    let current = present.and_then(|set| set.spec.as_ref()).map(|spec| spec.template.clone());
    let template = match plan.template {
        Template::Declared => None,
        Template::Current => Some(current.clone()?),
        Template::LastGood => Some(good_template(present?)?),
    };
    let claim_template = present.and_then(claim_template).cloned();
    let params = StatefulSetParams { cluster_id, replicas: plan.replicas, claim_template, template };
    let mut set = stateful_set(cluster, pool, &params);
    let mut annotations: BTreeMap<String, String> = BTreeMap::new();
    for name in [
        GOOD_INPUTS,
        GOOD_TEMPLATE,
        GOOD_CLUSTER_VERSION,
        FAILED_INPUTS,
        FAILED_PULL,
        TRIED_MACHINES,
        RETRIED_AT,
    ] {
        annotations.extend(
            present
                .and_then(|set| set.annotations().get(name).cloned())
                .map(|value| (name.to_owned(), value)),
        );
    }
    match note {
        TemplateNote::Unchanged | TemplateNote::Fenced(_) => {}
        TemplateNote::Good { inputs, cluster_version } => {
            annotations.insert(GOOD_INPUTS.to_owned(), inputs.clone());
            annotations.insert(GOOD_CLUSTER_VERSION.to_owned(), cluster_version.to_string());
            annotations.insert(GOOD_TEMPLATE.to_owned(), serde_json::to_string(current.as_ref()?).ok()?);
        }
        TemplateNote::NotGood => {
            annotations.remove(GOOD_INPUTS);
        }
        TemplateNote::Failed(inputs) => {
            annotations.insert(FAILED_INPUTS.to_owned(), inputs.clone());
            let pull = current
                .as_ref()
                .and_then(|failed| failed.metadata.as_ref()?.annotations.as_ref()?.get(PULL_HASH).cloned());
            annotations.extend(pull.map(|pull| (FAILED_PULL.to_owned(), pull)));
        }
        TemplateNote::Tried(inputs) => {
            if annotations.get(FAILED_INPUTS) == Some(inputs) {
                annotations.remove(FAILED_INPUTS);
                annotations.remove(FAILED_PULL);
            }
        }
        TemplateNote::TriedMachines(machines) if machines.is_empty() => {
            annotations.remove(TRIED_MACHINES);
        }
        TemplateNote::TriedMachines(machines) => {
            annotations.insert(TRIED_MACHINES.to_owned(), join(machines));
        }
        TemplateNote::Retried(at) => {
            annotations.insert(RETRIED_AT.to_owned(), at.to_string());
        }
    }
    set.metadata.annotations.get_or_insert_default().extend(annotations);
    if let Some(spec) = &mut set.spec {
        let annotations = spec.template.metadata.get_or_insert_default().annotations.get_or_insert_default();
        let current = current.as_ref().and_then(|template| template.metadata.as_ref()?.annotations.as_ref());
        annotations.extend(requests(cluster, pool, current, note));
    }
    Some(set)
}

/// The annotations of a template that restart or fence pods. They apply whether the template is that
/// of the spec, the current one or the last good one.
fn requests(
    cluster: &ValidCluster,
    pool: &ValidPool,
    current: Option<&BTreeMap<String, String>>,
    note: &TemplateNote,
) -> impl Iterator<Item = (String, String)> {
    let current = |name: &str| current.and_then(|annotations| annotations.get(name).cloned());
    let fenced = match note {
        TemplateNote::Fenced(names) => Some(join(names)),
        _ => current(FENCED),
    };
    // The spec may contain the annotation of `kubectl rollout restart`.
    let kubectl = current(KUBECTL_RESTARTED_AT)
        .filter(|_| !pool.spec.pod_template.metadata.annotations.contains_key(KUBECTL_RESTARTED_AT));
    let all =
        [(RESTARTED_AT, cluster.restarted_at.clone()), (KUBECTL_RESTARTED_AT, kubectl), (FENCED, fenced)];
    all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)))
}

/// Names separated by commas, as the value of an annotation.
pub fn join(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(",")
}

/// The last good template, the target of a rollback.
pub fn good_template(set: &StatefulSet) -> Option<PodTemplateSpec> {
    serde_json::from_str(set.annotations().get(GOOD_TEMPLATE)?).ok()
}

/// The image of the nodes in a template.
pub fn image(template: &PodTemplateSpec) -> Option<&str> {
    let containers = &template.spec.as_ref()?.containers;
    containers.iter().find(|container| container.name == CONTAINER)?.image.as_deref()
}

/// Whether the nodes of a template require security from their first second on.
pub fn starts_secure(template: &PodTemplateSpec) -> bool {
    let containers = template.spec.iter().flat_map(|spec| &spec.containers);
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    variables
        .any(|variable| variable.name == SECURITY_VARIABLE && variable.value.as_deref() == Some(REQUIRED))
}

/// The claim template of a `StatefulSet`, which is immutable.
fn claim_template(set: &StatefulSet) -> Option<&PersistentVolumeClaim> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()
}

#[cfg(test)]
mod tests {
    use crds::cluster::Pool;
    use crds::{KVCluster, KVClusterSpec};

    use super::*;
    use crate::cluster::validate::validate;

    #[test]
    fn retried_inputs_no_longer_count_as_failed() {
        let mut resource = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", 1)]));
        resource.metadata.uid = Some("00000000-0000-0000-0000-0000000000c1".to_owned());
        let cluster = validate(&resource, "trilith-node:1", None).unwrap();
        let plan = SetPlan { replicas: 1, template: Template::Declared };
        let built = |present: Option<&StatefulSet>, note: &TemplateNote| {
            build(&cluster, &cluster.pools[0], cluster.uid, &plan, present, note).unwrap()
        };
        let failed = built(None, &TemplateNote::Failed("two".to_owned()));
        for (tried, left) in [("two", None), ("three", Some("two"))] {
            let set = built(Some(&failed), &TemplateNote::Tried(tried.to_owned()));
            assert_eq!(set.annotations().get(FAILED_INPUTS).map(String::as_str), left, "{tried}");
        }
    }

    /// Otherwise a rollback would restart pods again, or start fenced ones.
    #[test]
    fn every_template_has_the_latest_requests() {
        let mut resource = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", 1)]));
        resource.metadata.uid = Some("00000000-0000-0000-0000-0000000000c1".to_owned());
        let mut cluster = validate(&resource, "trilith-node:1", None).unwrap();
        let built = |cluster: &ValidCluster, template, present: &StatefulSet, note: &TemplateNote| {
            let plan = SetPlan { replicas: 1, template };
            build(cluster, &cluster.pools[0], cluster.uid, &plan, Some(present), note).unwrap()
        };
        let annotation = |set: &StatefulSet, name: &str| {
            let metadata = set.spec.as_ref().unwrap().template.metadata.as_ref().unwrap();
            metadata.annotations.as_ref().unwrap().get(name).cloned()
        };
        let plan = SetPlan { replicas: 1, template: Template::Declared };
        let first = build(&cluster, &cluster.pools[0], cluster.uid, &plan, None, &TemplateNote::Unchanged);
        let good = TemplateNote::Good { inputs: "one".to_owned(), cluster_version: 1 };
        let mut set = built(&cluster, Template::Current, &first.unwrap(), &good);

        let metadata = set.spec.as_mut().unwrap().template.metadata.as_mut().unwrap();
        metadata.annotations.as_mut().unwrap().insert(KUBECTL_RESTARTED_AT.to_owned(), "monday".to_owned());
        cluster.restarted_at = Some("tuesday".to_owned());
        let fence = TemplateNote::Fenced(["kv-a-0".to_owned()].into());
        let set = built(&cluster, Template::Current, &set, &fence);
        for template in [Template::Declared, Template::Current, Template::LastGood] {
            let set = built(&cluster, template.clone(), &set, &TemplateNote::Unchanged);
            let expected = [(KUBECTL_RESTARTED_AT, "monday"), (RESTARTED_AT, "tuesday"), (FENCED, "kv-a-0")];
            for (name, value) in expected {
                assert_eq!(annotation(&set, name).as_deref(), Some(value), "{template:?}");
            }
        }
    }
}
