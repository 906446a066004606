//! Corrects a dry run for the pod that is about to be replaced, which a `ResourceQuota` still counts.
//!
//! The numbers are taken from the message of the API server. It has chosen the quotas that apply, and
//! has added default limits and injected sidecars to the request. Quotas are checked last, so all other
//! rules have admitted the pod. This is the only decision that reads a message: the API server reports an exceeded
//! quota in no other way. A message that is not understood stays a rejection, so the pod keeps running.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::cluster::resources::{limit, requested, thousandths};

/// Whether a message is about an exceeded quota that has enough room without this pod.
pub fn fits_without(message: &str, replaced: &Pod) -> bool {
    let fits = || {
        let (_, numbers) = message.split_once("exceeded quota: ")?.1.split_once(", requested: ")?;
        let (requested, numbers) = numbers.split_once(", used: ")?;
        let (used, limited) = numbers.split_once(", limited: ")?;
        requested.split(',').try_fold(true, |fits, entry| {
            let (resource, _) = entry.split_once('=')?;
            let others = amount(used, resource)?.saturating_sub(usage(replaced, resource));
            Some(fits && others.saturating_add(amount(requested, resource)?) <= amount(limited, resource)?)
        })
    };
    fits().unwrap_or(false)
}

/// The amount of a resource in a list such as `limits.cpu=500m,pods=1`, in thousandths.
fn amount(list: &str, resource: &str) -> Option<u64> {
    let quantity = list.split(',').find_map(|entry| entry.strip_prefix(resource)?.strip_prefix('='))?;
    thousandths(&Quantity(quantity.to_owned()))
}

/// How much of a resource a quota counts for a pod, in thousandths.
fn usage(pod: &Pod, resource: &str) -> u64 {
    if matches!(resource, "pods" | "count/pods") {
        return 1_000;
    }
    let Some(spec) = &pod.spec else { return 0 };
    match resource.strip_prefix("limits.") {
        Some(name) => limit(spec, name),
        None => requested(spec, resource.strip_prefix("requests.").unwrap_or(resource)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fits(requested: &str, used: &str, limited: &str) -> bool {
        let resources = |cpu, memory| json!({ "requests": { "cpu": cpu }, "limits": { "memory": memory } });
        let pod = json!({ "spec": {
            "containers": [{ "name": "node", "resources": resources("100m", "448Mi") }],
            "initContainers": [
                { "name": "proxy", "restartPolicy": "Always", "resources": resources("50m", "64Mi") },
                { "name": "prepare", "resources": resources("1", "64Mi") },
            ],
        } });
        let message = format!(
            "pods \"kv-a-0\" is forbidden: exceeded quota: team, requested: {requested}, used: {used}, limited: {limited}"
        );
        fits_without(&message, &serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn a_replacement_gets_the_room_of_the_previous_pod() {
        assert!(fits("limits.memory=1Gi", "limits.memory=1536Mi", "limits.memory=2Gi"));
        assert!(!fits("limits.memory=1025Mi", "limits.memory=1536Mi", "limits.memory=2Gi"));
        assert!(fits("pods=1,requests.cpu=1", "pods=3,requests.cpu=3", "pods=3,requests.cpu=3"));
        assert!(!fits("cpu=1001m,pods=1", "cpu=3,pods=3", "cpu=3,pods=3"));
    }

    #[test]
    fn a_quota_that_was_lowered_has_no_room_for_the_same_pod() {
        assert!(!fits("count/pods=1", "count/pods=3", "count/pods=2"));
    }

    #[test]
    fn other_messages_stay_rejections() {
        assert!(!fits("limits.memory=much", "limits.memory=0", "limits.memory=2Gi"));
        let message = "pods \"kv-a-0\" is forbidden: failed quota: team: must specify limits.cpu for: node";
        assert!(!fits_without(message, &Pod::default()));
    }
}
