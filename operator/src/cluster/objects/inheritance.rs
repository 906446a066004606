//! Gives objects the labels and annotations of `spec.inheritedMetadata`.
//!
//! Each object records which keys it has inherited. So they can also be removed from pods, claims and
//! earlier pod templates, which are never built from the spec again.

use std::collections::BTreeMap;

use crds::cluster::InheritedMetadata;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;

use crate::cluster::validate::valid_metadata;

/// The annotation with the keys of the inherited labels, separated by commas.
const INHERITED_LABELS: &str = "kv.trilith.dev/inherited-labels";
/// The same for annotations.
const INHERITED_ANNOTATIONS: &str = "kv.trilith.dev/inherited-annotations";

type Entries = BTreeMap<String, String>;
/// A key without a value is removed.
type Changes = BTreeMap<String, Option<String>>;

/// A merge patch for the metadata of one version of an object.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MetadataPatch {
    resource_version: Option<String>,
    labels: Changes,
    annotations: Changes,
}

/// Replaces what an object has inherited before. Its own keys keep their values. Reserved and invalid
/// entries are never inherited.
pub fn inherit(declared: &InheritedMetadata, metadata: ObjectMeta) -> ObjectMeta {
    let declared = valid_metadata(declared);
    let mut labels = metadata.labels.unwrap_or_default();
    let mut annotations = metadata.annotations.unwrap_or_default();
    let previous_labels = annotations.remove(INHERITED_LABELS).unwrap_or_default();
    let previous_annotations = annotations.remove(INHERITED_ANNOTATIONS).unwrap_or_default();
    let records = [
        (INHERITED_LABELS.to_owned(), replace(&mut labels, &previous_labels, declared.labels)),
        (
            INHERITED_ANNOTATIONS.to_owned(),
            replace(&mut annotations, &previous_annotations, declared.annotations),
        ),
    ];
    annotations.extend(records.into_iter().filter(|(_, keys)| !keys.is_empty()));
    ObjectMeta {
        labels: (!labels.is_empty()).then_some(labels),
        annotations: (!annotations.is_empty()).then_some(annotations),
        ..metadata
    }
}

/// What an existing object lacks, or has in excess. None: it is up to date.
pub fn patch(declared: &InheritedMetadata, present: &ObjectMeta) -> Option<MetadataPatch> {
    let wanted = inherit(declared, present.clone());
    let labels = changes(present.labels.as_ref(), wanted.labels.as_ref());
    let annotations = changes(present.annotations.as_ref(), wanted.annotations.as_ref());
    let differs = !labels.is_empty() || !annotations.is_empty();
    differs.then_some(MetadataPatch { resource_version: wanted.resource_version, labels, annotations })
}

/// Returns the keys that are inherited now.
fn replace(entries: &mut Entries, previous_keys: &str, mut declared: Entries) -> String {
    for key in previous_keys.split(',') {
        entries.remove(key);
    }
    declared.retain(|key, _| !entries.contains_key(key));
    let keys: Vec<String> = declared.keys().cloned().collect();
    entries.extend(declared);
    keys.join(",")
}

fn changes(present: Option<&Entries>, wanted: Option<&Entries>) -> Changes {
    let value = |entries: Option<&Entries>, key: &str| entries?.get(key).cloned();
    let keys = present.into_iter().chain(wanted).flat_map(Entries::keys);
    let changed = keys.filter(|key| value(present, key) != value(wanted, key));
    changed.map(|key| (key.clone(), value(wanted, key))).collect()
}
