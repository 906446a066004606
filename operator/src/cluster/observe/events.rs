//! Reads the Events of Kubernetes about objects whose status does not show why they are late. They are quoted for
//! humans. No decision depends on their text.

use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};

use crate::cluster::observed::{ObservedCluster, Pod, SCHEDULING_SECONDS, Volume};

/// Gives each pod that is late without a known problem the last warning about it, or about its pending claim.
pub async fn read_warnings(client: &Client, namespace: &str, observed: &mut ObservedCluster) {
    let ObservedCluster { now, pods, preflights, claims, .. } = observed;
    let running = preflights.iter_mut().filter(|preflight| !preflight.has_passed);
    let all = pods.iter_mut().chain(running.map(|preflight| &mut preflight.pod));
    let is_late = |pod: &&mut Pod| pod.problem.is_empty() && pod.is_overdue(*now, SCHEDULING_SECONDS);
    for pod in all.filter(is_late) {
        let pending = claims.iter().find(|claim| claim.seat == pod.seat && claim.volume == Volume::Pending);
        let uid = pending.map_or(&pod.uid, |claim| &claim.uid);
        pod.warning =
            last_message(client, namespace, &format!("involvedObject.uid={uid},type=Warning"), 0).await;
    }
}

/// The message of the last Event with these fields, unless it is older than `since`, in seconds since 1970.
pub async fn last_message(client: &Client, namespace: &str, fields: &str, since: i64) -> Option<String> {
    let api: Api<Event> = Api::namespaced(client.clone(), namespace);
    let events = api.list(&ListParams::default().fields(fields)).await;
    let events = events.inspect_err(|error| tracing::warn!(%error, "cannot read Events")).ok()?;
    let messages = events.items.into_iter().filter_map(|event| {
        let at = event.last_timestamp.map(|time| time.0).or(event.event_time.map(|time| time.0))?;
        Some((at.as_second(), event.message?))
    });
    messages.max().filter(|(at, _)| *at >= since).map(|(_, message)| message)
}
