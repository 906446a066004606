//! Publishes Events about a resource, as shown by `kubectl describe`.
//!
//! They are Events of the core group. Those of `events.k8s.io` have no `lastTimestamp`, by which
//! `kubectl get events --sort-by` and many tools sort.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use super::objects::MANAGER;

/// The maximum length of an Event's message, in bytes.
const MAX_MESSAGE_BYTES: usize = 1024;

/// Publishes Events. Repeated Events are counted instead of published again.
#[derive(Clone)]
pub struct Events {
    client: Client,
    /// This operator replica.
    identity: String,
}

impl Events {
    /// Creates a publisher for this operator replica.
    pub fn new(client: Client, identity: &str) -> Self {
        Self { client, identity: identity.to_owned() }
    }

    pub async fn publish_normal(&self, reference: &ObjectReference, reason: &str, note: &str) {
        self.publish("Normal", reference, reason, note).await;
    }

    pub async fn publish_warning(&self, reference: &ObjectReference, reason: &str, note: &str) {
        self.publish("Warning", reference, reason, note).await;
    }

    /// Publishes an Event. Errors are only logged, because nothing depends on Events.
    async fn publish(&self, type_: &str, reference: &ObjectReference, reason: &str, note: &str) {
        let mut event = event(type_, reference, reason, note, Timestamp::now());
        event.reporting_instance = Some(self.identity.clone());
        if let Err(error) = self.create_or_count(&event).await {
            tracing::warn!(%error, reason, "cannot publish an event");
        }
    }

    async fn create_or_count(&self, event: &Event) -> Result<(), kube::Error> {
        let namespace = event.metadata.namespace.as_deref().unwrap_or("default");
        let api: Api<Event> = Api::namespaced(self.client.clone(), namespace);
        match api.create(&PostParams::default(), event).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            created => return created.map(drop),
        }
        let name = event.name_any();
        let count = api.get(&name).await?.count.unwrap_or(1).saturating_add(1);
        let repeated = json!({ "count": count, "lastTimestamp": event.last_timestamp });
        api.patch(&name, &PatchParams::default(), &Patch::Merge(repeated)).await.map(drop)
    }
}

/// Builds an Event. Its name depends on everything but the time, so that a repetition is detected,
/// also by the next operator replica.
fn event(type_: &str, reference: &ObjectReference, reason: &str, note: &str, now: Timestamp) -> Event {
    let mut hasher = DefaultHasher::new();
    (&reference.uid, type_, reason, note).hash(&mut hasher);
    let name = format!("{}.{:016x}", reference.name.as_deref().unwrap_or_default(), hasher.finish());
    Event {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: reference.namespace.clone(),
            ..ObjectMeta::default()
        },
        // The resource version changes with every status update, but the Event is about the same
        // resource.
        involved_object: ObjectReference { resource_version: None, ..reference.clone() },
        type_: Some(type_.to_owned()),
        reason: Some(reason.to_owned()),
        message: Some(truncate(note, MAX_MESSAGE_BYTES)),
        source: Some(EventSource { component: Some(MANAGER.to_owned()), host: None }),
        reporting_component: Some(MANAGER.to_owned()),
        count: Some(1),
        first_timestamp: Some(Time(now)),
        last_timestamp: Some(Time(now)),
        ..Event::default()
    }
}

/// Truncates a text to this many bytes, without breaking a character.
fn truncate(text: &str, bytes: usize) -> String {
    let mut end = text.len().min(bytes);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ApiServer;

    fn orders() -> ObjectReference {
        ObjectReference {
            name: Some("orders".to_owned()),
            namespace: Some("shop".to_owned()),
            uid: Some("uid-1".to_owned()),
            ..ObjectReference::default()
        }
    }

    #[tokio::test]
    async fn a_repeated_event_is_counted_also_by_another_replica() {
        let server = ApiServer::default();
        let note = "Restart kv-a-0: it never ran";
        for replica in ["operator-0", "operator-1", "operator-1"] {
            Events::new(server.client(), replica).publish_normal(&orders(), "RestartPod", note).await;
        }
        let name = event("Normal", &orders(), "RestartPod", note, Timestamp::now()).name_any();
        let stored = server.object(&format!("/api/v1/namespaces/shop/events/{name}")).unwrap();
        assert_eq!(stored["count"], 3);
        assert!(stored["lastTimestamp"].is_string() && stored["firstTimestamp"].is_string(), "{stored}");
    }

    #[test]
    fn events_with_different_notes_are_distinct_and_notes_are_truncated() {
        let of = |note: &str| event("Warning", &orders(), "Invalid", note, Timestamp::now());
        assert_ne!(of("one").name_any(), of("another").name_any());
        assert_eq!(of(&"ü".repeat(2_000)).message.unwrap().len(), MAX_MESSAGE_BYTES);
    }
}
