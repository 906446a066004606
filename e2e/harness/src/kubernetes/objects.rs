//! Works with resources of any kind: applies them from YAML, and lists them by label.

use anyhow::Context as _;
use kube::api::{DynamicObject, ListParams, Patch, PatchParams};
use kube::core::{GroupVersionKind, TypeMeta};
use kube::discovery::{ApiCapabilities, ApiGroup, ApiResource, Discovery, Scope, pinned_kind, verbs};
use kube::{Api, Client, ResourceExt as _};
use serde::Deserialize as _;
use serde_json::Value;

/// The field manager of the scenarios.
pub const MANAGER: &str = "trilith-e2e";

/// Applies all resources of a YAML text, as `kubectl apply --server-side` does. `namespace` is the
/// default for namespaced resources.
pub async fn apply(client: &Client, namespace: &str, yaml: &str) -> anyhow::Result<()> {
    for object in parse(yaml)? {
        apply_one(client, namespace, &object).await?;
    }
    Ok(())
}

/// The names of all objects in a namespace that have a label, whatever their kind.
pub async fn list_labelled(client: &Client, namespace: &str, label: &str) -> anyhow::Result<Vec<String>> {
    let params = ListParams::default().labels(label);
    let discovery = Discovery::new(client.clone()).run().await.context("cannot list the API resources")?;
    let mut found = Vec::new();
    for (resource, capabilities) in discovery.groups().flat_map(ApiGroup::recommended_resources) {
        if capabilities.scope == Scope::Cluster || !capabilities.supports_operation(verbs::LIST) {
            continue;
        }
        let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
        let objects = api.list(&params).await.with_context(|| format!("cannot list {}", resource.plural))?;
        found.extend(objects.iter().map(|object| format!("{} {}", resource.kind, object.name_any())));
    }
    Ok(found)
}

fn parse(yaml: &str) -> anyhow::Result<Vec<DynamicObject>> {
    let documents = serde_yaml::Deserializer::from_str(yaml);
    let objects = documents.map(|document| {
        let value = Value::deserialize(document).context("invalid YAML")?;
        if value.is_null() {
            return Ok(None);
        }
        serde_json::from_value(value).map(Some).context("invalid resource")
    });
    objects.filter_map(Result::transpose).collect()
}

async fn apply_one(client: &Client, namespace: &str, object: &DynamicObject) -> anyhow::Result<()> {
    let name = object.name_any();
    let types = object.types.clone().context("the resource has no kind")?;
    let api = api_of(client, namespace, &types, object.namespace()).await?;
    let params = PatchParams::apply(MANAGER).force();
    let applied = api.patch(&name, &params, &Patch::Apply(object)).await;
    applied.with_context(|| format!("cannot apply {} {name}", types.kind))?;
    Ok(())
}

async fn api_of(
    client: &Client,
    namespace: &str,
    kind: &TypeMeta,
    own_namespace: Option<String>,
) -> anyhow::Result<Api<DynamicObject>> {
    let (resource, capabilities): (ApiResource, ApiCapabilities) =
        pinned_kind(client, &GroupVersionKind::try_from(kind)?)
            .await
            .with_context(|| format!("the API server does not know the kind {}", kind.kind))?;
    Ok(match capabilities.scope {
        Scope::Cluster => Api::all_with(client.clone(), &resource),
        Scope::Namespaced => {
            let namespace = own_namespace.as_deref().unwrap_or(namespace);
            Api::namespaced_with(client.clone(), namespace, &resource)
        }
    })
}
