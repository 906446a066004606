//! Validates the labels and annotations for all objects. With one invalid label, the API server would
//! reject every object, and so stop repairs and the renewal of certificates.

use crds::annotations::KUBECTL_RESTARTED_AT;
use crds::cluster::InheritedMetadata;

use super::{Problems, is_dns_label};
use crate::cluster::objects::labels;
use crate::cluster::objects::pod::ZONE;

const MAX_NAME_LEN: usize = 63;
const MAX_PREFIX_LEN: usize = 253;

/// The valid labels and annotations. Secrets need them also while the spec is invalid.
pub fn valid_metadata(declared: &InheritedMetadata) -> InheritedMetadata {
    Problems::default().inherited_metadata(declared)
}

impl Problems {
    /// Returns the valid entries.
    pub(super) fn inherited_metadata(&mut self, declared: &InheritedMetadata) -> InheritedMetadata {
        let mut accept = |field: &str, key: &str, problem: Option<&str>| {
            if let Some(problem) = problem {
                self.add(format!("spec.inheritedMetadata.{field}[{key}]"), problem);
            }
            problem.is_none()
        };
        let mut valid = declared.clone();
        valid.labels.retain(|key, value| accept("labels", key, key_problem(key).or(value_problem(value))));
        valid.annotations.retain(|key, _| accept("annotations", key, key_problem(key)));
        valid
    }
}

fn key_problem(key: &str) -> Option<&'static str> {
    let is_reserved = key.starts_with("kv.trilith.dev/")
        || [ZONE, KUBECTL_RESTARTED_AT].contains(&key)
        || labels::of_pool("", "").contains_key(key);
    if is_reserved {
        return Some("is reserved for the operator: remove it");
    }
    let is_valid = match key.split_once('/') {
        Some((prefix, name)) => {
            prefix.len() <= MAX_PREFIX_LEN && prefix.split('.').all(is_dns_label) && is_name(name)
        }
        None => is_name(key),
    };
    (!is_valid).then_some("is not a valid key: use the form cost-center or example.com/cost-center")
}

fn value_problem(value: &str) -> Option<&'static str> {
    (!value.is_empty() && !is_name(value))
        .then_some("has an invalid value: use at most 63 letters and digits, with -, _ or . between them")
}

/// Whether Kubernetes accepts a text as the value of a label, or as a key without its prefix.
fn is_name(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.len() <= MAX_NAME_LEN
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|c| is_alphanumeric(c) || "-_.".contains(c))
}
