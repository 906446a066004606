//! Adds up the resources of a pod, as the scheduler and quotas do.

use std::collections::BTreeMap;

use crds::ByteQuantity;
use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

type Amounts = BTreeMap<String, Quantity>;

/// The request of a pod for a resource, in thousandths. A container without a request gets its limit.
pub fn requested(pod: &PodSpec, resource: &str) -> u64 {
    total(pod, resource, |declared| {
        declared.requests.as_ref().filter(|all| all.contains_key(resource)).or(declared.limits.as_ref())
    })
}

/// The same for its limit.
pub fn limit(pod: &PodSpec, resource: &str) -> u64 {
    total(pod, resource, |declared| declared.limits.as_ref())
}

/// A quantity in thousandths. None for notations that are rare in requests, such as `1e3`.
pub fn thousandths(quantity: &Quantity) -> Option<u64> {
    let text = &quantity.0;
    if let Some(number) = text.strip_suffix('m') {
        return number.parse().ok();
    }
    match text.split_once('.').filter(|(_, fraction)| fraction.bytes().all(|digit| digit.is_ascii_digit())) {
        Some((whole, fraction)) => format!("{whole}{fraction:0<3.3}").parse().ok(),
        None => ByteQuantity::new(text).bytes().ok()?.checked_mul(1_000),
    }
}

fn total(pod: &PodSpec, resource: &str, amounts: impl Fn(&ResourceRequirements) -> Option<&Amounts>) -> u64 {
    let of = |container: &Container| thousandths(amounts(container.resources.as_ref()?)?.get(resource)?);
    let init = pod.init_containers.iter().flatten();
    let sidecars = init.clone().filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let running = pod.containers.iter().chain(sidecars).filter_map(of).fold(0, u64::saturating_add);
    let overhead = pod.overhead.as_ref().and_then(|overhead| thousandths(overhead.get(resource)?));
    init.filter_map(of).fold(running, u64::max).saturating_add(overhead.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_in_their_usual_notations() {
        for (text, expected) in
            [("250m", 250), ("2", 2_000), ("0.5", 500), ("1.25", 1_250), ("1Ki", 1_024_000)]
        {
            assert_eq!(thousandths(&Quantity(text.to_owned())), Some(expected), "{text}");
        }
    }
}
