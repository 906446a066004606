//! Reads Kubernetes Events.

use std::collections::BTreeMap;

use k8s_openapi::api::events::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};

/// The Events about resources of this name as `Type Reason: note`, the oldest first.
pub async fn about(client: &Client, namespace: &str, name: &str) -> anyhow::Result<Vec<String>> {
    let api: Api<Event> = Api::namespaced(client.clone(), namespace);
    let mut events = api.list(&ListParams::default()).await?.items;
    events.retain(|event| regarding(event) == Some(name));
    events.sort_by_key(|event| event.metadata.creation_timestamp.clone());
    Ok(events.iter().map(line).collect())
}

/// How often each Event about resources of this name was published, by `Type Reason: note`.
pub async fn counts(client: &Client, namespace: &str, name: &str) -> anyhow::Result<BTreeMap<String, i32>> {
    let api: Api<Event> = Api::namespaced(client.clone(), namespace);
    let events = api.list(&ListParams::default()).await?.items;
    let events = events.iter().filter(|event| regarding(event) == Some(name));
    Ok(events.map(|event| (line(event), event.deprecated_count.unwrap_or(1))).collect())
}

/// All Events of a namespace with their time and resource.
pub async fn all(client: &Client, namespace: &str) -> anyhow::Result<Vec<String>> {
    let api: Api<Event> = Api::namespaced(client.clone(), namespace);
    let mut events = api.list(&ListParams::default()).await?.items;
    events.sort_by_key(|event| event.metadata.creation_timestamp.clone());
    let describe = |event: &Event| {
        let when = event.event_time.as_ref().map_or_default(|time| time.0.to_string());
        format!("{when} {} {}", regarding(event).unwrap_or_default(), line(event))
    };
    Ok(events.iter().map(describe).collect())
}

fn regarding(event: &Event) -> Option<&str> {
    event.regarding.as_ref().and_then(|object| object.name.as_deref())
}

fn line(event: &Event) -> String {
    format!(
        "{} {}: {}",
        event.type_.as_deref().unwrap_or_default(),
        event.reason.as_deref().unwrap_or_default(),
        event.note.as_deref().unwrap_or_default()
    )
}
