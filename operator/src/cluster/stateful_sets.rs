//! Builds the `StatefulSet` of a node, including the operator's annotations.
//!
//! All `StatefulSets` of a pool have the same template and annotations. The first one is written first and
//! counts, and the others are copies of it. So an interrupted change is completed by the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crds::annotations::{FENCED, KUBECTL_RESTARTED_AT, PULL_HASH, RESTARTED_AT};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodTemplateSpec};
use kube::ResourceExt;
use placement::ClusterId;

use super::annotations::{
    FAILED_INPUTS, FAILED_PULL, GOOD_CLUSTER_VERSION, GOOD_INPUTS, GOOD_TEMPLATE, PLACEMENT,
    POOL_CONSTRAINTS, RETRIED_AT,
};
use super::objects::placement::restrict;
use super::objects::pod::{self, CONTAINER, REQUIRED, SECURITY_VARIABLE};
use super::objects::stateful_set::{StatefulSetParams, stateful_set};
use super::observed::{Seat, Set};
use super::plan::Template;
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
    /// The processes of these nodes do not run any more.
    Fenced(BTreeSet<String>),
    /// The creation of pods is retried at this time.
    Retried(i64),
}

/// What the `StatefulSets` of a pool are built from.
#[derive(Clone, Copy)]
pub struct PoolSource<'a> {
    pub cluster: &'a ValidCluster,
    pub pool: &'a ValidPool,
    pub cluster_id: ClusterId,
    /// False if no machine has a zone.
    pub has_zones: bool,
    pub template: Template,
    /// The first existing `StatefulSet` of the pool.
    pub first: Option<&'a StatefulSet>,
    pub note: &'a TemplateNote,
}

/// The first `StatefulSet` of a pool.
pub fn first_of<'a>(sets: &'a BTreeMap<Seat, Arc<StatefulSet>>, pool: &str) -> Option<&'a StatefulSet> {
    sets.iter().find(|(seat, _)| seat.pool == pool).map(|(_, set)| set.as_ref())
}

/// Builds the desired `StatefulSet` of a node. None if the rollback target no longer exists; then the
/// existing `StatefulSet` must stay unchanged.
pub fn build(
    source: PoolSource<'_>,
    ordinal: u32,
    own: &Set,
    present: Option<&StatefulSet>,
) -> Option<StatefulSet> {
    let PoolSource { cluster, pool, cluster_id, first, note, .. } = source;
    let current = first.and_then(pool_template);
    let template = match source.template {
        Template::Declared => pod::template(cluster, pool, source.has_zones),
        Template::Current => current.clone()?,
        Template::LastGood => good_template(first?)?,
    };
    let claim_template = present.and_then(claim_template).cloned();
    let params = StatefulSetParams { cluster_id, ordinal, replicas: own.replicas, claim_template, template };
    let mut set = stateful_set(cluster, pool, &params);
    let mut annotations = pool_annotations(first, current.as_ref(), note)?;
    let template = &mut set.spec.as_mut()?.template;
    let requested = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    // The spec may contain the annotation of `kubectl rollout restart`.
    if !pool.spec.pod_template.metadata.annotations.contains_key(KUBECTL_RESTARTED_AT) {
        requested.remove(KUBECTL_RESTARTED_AT);
        requested.extend(own.restarted_at.clone().map(|at| (KUBECTL_RESTARTED_AT.to_owned(), at)));
    }
    requested.extend(requests(cluster, current.as_ref(), note));
    if let Some(placement) = &own.placement {
        let constraints = &mut template.spec.as_mut()?.topology_spread_constraints;
        annotations.insert(PLACEMENT.to_owned(), serde_json::to_string(placement).ok()?);
        annotations.insert(POOL_CONSTRAINTS.to_owned(), serde_json::to_string(constraints).ok()?);
        restrict(constraints.get_or_insert_default(), &cluster.name, placement);
        constraints.take_if(|constraints| constraints.is_empty());
    }
    set.metadata.annotations.get_or_insert_default().extend(annotations);
    Some(set)
}

/// The template of a `StatefulSet` without the placement of its node.
fn pool_template(set: &StatefulSet) -> Option<PodTemplateSpec> {
    let mut template = set.spec.as_ref()?.template.clone();
    if let Some(json) = set.annotations().get(POOL_CONSTRAINTS) {
        template.spec.as_mut()?.topology_spread_constraints = serde_json::from_str(json).ok()?;
    }
    Some(template)
}

/// What the operator records about the template of a pool.
fn pool_annotations(
    first: Option<&StatefulSet>,
    current: Option<&PodTemplateSpec>,
    note: &TemplateNote,
) -> Option<BTreeMap<String, String>> {
    let names = [GOOD_INPUTS, GOOD_TEMPLATE, GOOD_CLUSTER_VERSION, FAILED_INPUTS, FAILED_PULL, RETRIED_AT];
    let recorded = |name: &str| Some((name.to_owned(), first?.annotations().get(name)?.clone()));
    let mut annotations: BTreeMap<String, String> = names.into_iter().filter_map(recorded).collect();
    match note {
        TemplateNote::Unchanged | TemplateNote::Fenced(_) => {}
        TemplateNote::Good { inputs, cluster_version } => {
            annotations.insert(GOOD_INPUTS.to_owned(), inputs.clone());
            annotations.insert(GOOD_CLUSTER_VERSION.to_owned(), cluster_version.to_string());
            annotations.insert(GOOD_TEMPLATE.to_owned(), serde_json::to_string(current?).ok()?);
        }
        TemplateNote::NotGood => {
            annotations.remove(GOOD_INPUTS);
        }
        TemplateNote::Failed(inputs) => {
            annotations.insert(FAILED_INPUTS.to_owned(), inputs.clone());
            let pull = current
                .and_then(|failed| failed.metadata.as_ref()?.annotations.as_ref()?.get(PULL_HASH).cloned());
            annotations.extend(pull.map(|pull| (FAILED_PULL.to_owned(), pull)));
        }
        TemplateNote::Tried(inputs) => {
            if annotations.get(FAILED_INPUTS) == Some(inputs) {
                annotations.remove(FAILED_INPUTS);
                annotations.remove(FAILED_PULL);
            }
        }
        TemplateNote::Retried(at) => {
            annotations.insert(RETRIED_AT.to_owned(), at.to_string());
        }
    }
    Some(annotations)
}

/// The annotations of a template that restart or fence pods. They apply whether the template is that
/// of the spec, the current one or the last good one.
fn requests(
    cluster: &ValidCluster,
    current: Option<&PodTemplateSpec>,
    note: &TemplateNote,
) -> impl Iterator<Item = (String, String)> {
    let fenced = match note {
        TemplateNote::Fenced(names) => Some(join(names)),
        _ => current
            .and_then(|template| template.metadata.as_ref()?.annotations.as_ref()?.get(FENCED).cloned()),
    };
    let all = [(RESTARTED_AT, cluster.restarted_at.clone()), (FENCED, fenced)];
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

    use super::TemplateNote::Unchanged;
    use super::*;
    use crate::cluster::observe::set_of;
    use crate::cluster::observed::Placement;
    use crate::cluster::validate::validate;

    const TEMPLATES: [Template; 3] = [Template::Declared, Template::Current, Template::LastGood];
    const GOOD: TemplateNote = TemplateNote::Good { inputs: String::new(), cluster_version: 1 };
    const PLAIN: Set = Set { replicas: 1, placement: None, restarted_at: None };

    fn cluster() -> ValidCluster {
        let mut resource = KVCluster::new("kv", KVClusterSpec::of_pools(vec![Pool::new("a", 1)]));
        resource.metadata.uid = Some("00000000-0000-0000-0000-0000000000c1".to_owned());
        validate(&resource, "trilith-node:1", None).unwrap()
    }

    /// The source of a new pool.
    fn source(cluster: &ValidCluster) -> PoolSource<'_> {
        let pool = &cluster.pools[0];
        PoolSource {
            has_zones: true,
            cluster,
            pool,
            cluster_id: cluster.uid,
            template: Template::Declared,
            first: None,
            note: &Unchanged,
        }
    }

    /// Builds the first `StatefulSet` of a pool again.
    fn rebuild(
        cluster: &ValidCluster,
        template: Template,
        set: &StatefulSet,
        note: &TemplateNote,
    ) -> StatefulSet {
        build(PoolSource { template, first: Some(set), note, ..source(cluster) }, 0, &set_of(set), Some(set))
            .unwrap()
    }

    #[test]
    fn retried_inputs_no_longer_count_as_failed() {
        let cluster = cluster();
        let new = build(source(&cluster), 0, &PLAIN, None).unwrap();
        let failed = rebuild(&cluster, Template::Declared, &new, &TemplateNote::Failed("two".to_owned()));
        for (tried, left) in [("two", None), ("three", Some("two"))] {
            let set = rebuild(&cluster, Template::Declared, &failed, &TemplateNote::Tried(tried.to_owned()));
            assert_eq!(set.annotations().get(FAILED_INPUTS).map(String::as_str), left, "{tried}");
        }
    }

    /// Otherwise a rollback would restart pods again, or start fenced ones.
    #[test]
    fn every_template_has_the_latest_requests() {
        let mut cluster = cluster();
        let new = build(source(&cluster), 0, &PLAIN, None).unwrap();
        let mut set = rebuild(&cluster, Template::Current, &new, &GOOD);

        let metadata = set.spec.as_mut().unwrap().template.metadata.as_mut().unwrap();
        metadata.annotations.as_mut().unwrap().insert(KUBECTL_RESTARTED_AT.to_owned(), "monday".to_owned());
        cluster.restarted_at = Some("tuesday".to_owned());
        let fence = TemplateNote::Fenced(["kv-a-0-0".to_owned()].into());
        let set = rebuild(&cluster, Template::Current, &set, &fence);
        for template in TEMPLATES {
            let set = rebuild(&cluster, template, &set, &Unchanged);
            let annotations = set.spec.unwrap().template.metadata.unwrap().annotations.unwrap();
            let requests =
                [KUBECTL_RESTARTED_AT, RESTARTED_AT, FENCED].map(|name| annotations[name].as_str());
            assert_eq!(requests, ["monday", "tuesday", "kv-a-0-0"], "{template:?}");
        }
    }

    #[test]
    fn the_placement_and_the_restart_of_one_node_do_not_become_part_of_the_template() {
        let cluster = cluster();
        let replaces = ["kv-a-7-0".to_owned()].into();
        let placement = Placement { replaces, max_per_machine: Some(1), ..Placement::default() };
        let own = Set { replicas: 1, placement: Some(placement), restarted_at: Some("monday".to_owned()) };
        let new = build(source(&cluster), 0, &own, None).unwrap();
        assert!(serde_json::to_string(&new.spec).unwrap().contains("kv-a-7-0"));
        let first = rebuild(&cluster, Template::Current, &new, &GOOD);
        assert_eq!(set_of(&first), own);
        for template in TEMPLATES {
            assert_eq!(rebuild(&cluster, template, &first, &Unchanged), first, "{template:?}");
            // The same node after it has joined, and another one.
            for (ordinal, present) in [(0, Some(&first)), (1, None)] {
                let copied = PoolSource { template, first: Some(&first), ..source(&cluster) };
                let set = build(copied, ordinal, &PLAIN, present).unwrap();
                assert_eq!(
                    set.spec,
                    build(source(&cluster), ordinal, &PLAIN, None).unwrap().spec,
                    "{template:?}"
                );
                assert_eq!(set_of(&set), PLAIN);
            }
        }
    }
}
