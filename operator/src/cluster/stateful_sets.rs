//! Builds the `StatefulSet` of a node, including the operator's annotations.
//!
//! All `StatefulSets` of a pool have the same record, and build on the same template. The first one is written
//! first and counts, and the others are copies of it. So an interrupted change is completed by the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crds::annotations::{FENCED, INPUTS_HASH, KUBECTL_RESTARTED_AT, RESTARTED_AT};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodTemplateSpec};
use kube::ResourceExt;
use placement::ClusterId;
use serde::{Deserialize, Serialize};

use super::annotations::{self, NODE, UPDATE};
use super::objects::pod::{self, CONTAINER, REQUIRED, SECURITY_VARIABLE};
use super::objects::stateful_set::{StatefulSetParams, stateful_set};
use super::objects::{names, placement as scheduling};
use super::observed::{NodeRecord, Seat, Set};
use super::plan::Template;
use super::update::{TemplateNote, UpdateRecord};
use super::validate::{ValidCluster, ValidPool};

/// The record of an update with the templates that it refers to.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredUpdate {
    #[serde(flatten)]
    pub record: UpdateRecord,
    /// It stays if it is no target for a rollback any more, because it names the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub good_template: Option<PodTemplateSpec>,
    /// The template of the pool, if that of this `StatefulSet` differs from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pool_template: Option<PodTemplateSpec>,
    /// The earlier template that only this `StatefulSet` keeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_template: Option<PodTemplateSpec>,
}

impl StoredUpdate {
    pub fn of(set: &StatefulSet) -> Self {
        annotations::record(set, UPDATE)
    }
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
    let mut update = first.map_or_default(StoredUpdate::of);
    let written = first.and_then(|first| Some(&first.spec.as_ref()?.template));
    let current = update.pool_template.take().or_else(|| written.cloned());
    update.record.apply(note);
    if matches!(note, TemplateNote::Good(_)) {
        update.good_template.clone_from(&current);
    }
    let of_pool = match source.template {
        Template::Declared => pod::template(cluster, pool, source.has_zones),
        Template::Current => current?,
        Template::LastGood => update.good_template.clone()?,
    };
    update.kept_template = own.own.kept_inputs.as_ref().and_then(|inputs| earlier_template(present?, inputs));
    let mut template = update.kept_template.clone().unwrap_or_else(|| of_pool.clone());
    let name = names::pod(&cluster.name, &pool.spec.name, ordinal);
    scheduling::admit_replacements(&mut template, &name);
    if let Some(placement) = &own.own.placement {
        scheduling::restrict(&mut template, &cluster.name, placement);
    }
    update.pool_template = (template != of_pool).then_some(of_pool);

    let requested = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    // The spec may contain the annotation of `kubectl rollout restart`.
    if !pool.spec.pod_template.metadata.annotations.contains_key(KUBECTL_RESTARTED_AT) {
        requested.remove(KUBECTL_RESTARTED_AT);
        requested.extend(own.restarted_at.clone().map(|at| (KUBECTL_RESTARTED_AT.to_owned(), at)));
    }
    requested.extend(requests(cluster, written, note));
    let claim_template = present.and_then(claim_template).cloned();
    let params = StatefulSetParams { cluster_id, ordinal, replicas: own.replicas, claim_template, template };
    let mut set = stateful_set(cluster, pool, &params);
    set.annotations_mut().insert(UPDATE.to_owned(), serde_json::to_string(&update).ok()?);
    if own.own != NodeRecord::default() {
        set.annotations_mut().insert(NODE.to_owned(), serde_json::to_string(&own.own).ok()?);
    }
    Some(set)
}

/// The template with this hash, among those that a `StatefulSet` has or records.
fn earlier_template(set: &StatefulSet, inputs: &String) -> Option<PodTemplateSpec> {
    let StoredUpdate { good_template, pool_template, kept_template, .. } = StoredUpdate::of(set);
    let of_pool = pool_template.or_else(|| Some(set.spec.as_ref()?.template.clone()));
    [kept_template, of_pool, good_template].into_iter().flatten().find(|template| {
        template.metadata.as_ref().and_then(|metadata| metadata.annotations.as_ref()?.get(INPUTS_HASH))
            == Some(inputs)
    })
}

/// The annotations of a template that restart or fence pods. They apply whether the template is that
/// of the spec, the current one or the last good one.
fn requests(
    cluster: &ValidCluster,
    written: Option<&PodTemplateSpec>,
    note: &TemplateNote,
) -> impl Iterator<Item = (String, String)> {
    let fenced = match note {
        TemplateNote::Fenced(names) => Some(join(names)),
        _ => written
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
    StoredUpdate::of(set).good_template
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
    use crate::cluster::update::{FailedChange, FailureCause, GoodTemplate};
    use crate::cluster::validate::validate;

    const TEMPLATES: [Template; 3] = [Template::Declared, Template::Current, Template::LastGood];
    const GOOD: TemplateNote = TemplateNote::Good(GoodTemplate { inputs: String::new(), cluster_version: 1 });
    const PLAIN: Set = Set {
        replicas: 1,
        restarted_at: None,
        created: 0,
        own: NodeRecord { placement: None, kept_inputs: None, failed_predecessors: 0 },
    };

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
        let change = FailedChange {
            inputs: "two".to_owned(),
            pod: "kv-a-0-0".to_owned(),
            cause: FailureCause::Other,
            message: "OOMKilled".to_owned(),
        };
        let failed = rebuild(&cluster, Template::Declared, &new, &TemplateNote::Failed(change.clone()));
        assert_eq!(StoredUpdate::of(&failed).record.failed, Some(change));
        let tried = rebuild(&cluster, Template::Declared, &failed, &TemplateNote::Tried);
        assert_eq!(StoredUpdate::of(&tried).record.failed, None);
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
    fn a_node_that_keeps_its_template_does_not_pass_it_on() {
        let old = cluster();
        let good = rebuild(&old, Template::Current, &build(source(&old), 0, &PLAIN, None).unwrap(), &GOOD);
        let new = ValidCluster { image: "trilith-node:2".to_owned(), ..old.clone() };
        let kept = Set {
            own: NodeRecord {
                kept_inputs: Some(crate::cluster::objects::inputs::hash(&old, &old.pools[0])),
                ..NodeRecord::default()
            },
            ..PLAIN
        };
        let first = build(PoolSource { first: Some(&good), ..source(&new) }, 0, &kept, Some(&good)).unwrap();
        let copied = PoolSource { template: Template::Current, first: Some(&first), ..source(&new) };
        let next = build(copied, 3, &PLAIN, None).unwrap();
        let images = [&first, &next].map(|set| image(&set.spec.as_ref().unwrap().template).unwrap());
        assert_eq!(images, ["trilith-node:1", "trilith-node:2"]);
    }

    #[test]
    fn the_placement_and_the_restart_of_one_node_do_not_become_part_of_the_template() {
        let cluster = cluster();
        let replaces = ["kv-a-7-0".to_owned()].into();
        let placement = Placement { replaces, max_per_machine: Some(1), ..Placement::default() };
        let own = NodeRecord { placement: Some(placement), ..NodeRecord::default() };
        let own = Set { own, restarted_at: Some("monday".to_owned()), ..PLAIN };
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
