//! Applies objects only if they differ from the declared state.
//!
//! Objects are written with server-side apply under one field manager, and carry a hash of the
//! declared state. An object differs if its hash differs, or if another client has changed a
//! declared field.

use std::fmt::Debug;

use crds::annotations::FINALIZER;
use crds::conditions::Reason;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The field manager, the value of the label `app.kubernetes.io/managed-by`, and the source of Events.
pub const MANAGER: &str = "trilith-operator";
/// The annotation with the hash of the declared state.
pub const DECLARED_HASH: &str = "kv.trilith.dev/declared";

/// Why an object could not be applied.
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    /// An object with this name has another owner.
    #[error("{kind} {name} already exists and belongs to another owner: delete or rename it")]
    NameConflict { kind: String, name: String },
    /// The API server rejected the object.
    #[error("{kind} {name} was rejected: {}", api_error_message(source))]
    Rejected {
        kind: String,
        name: String,
        /// The error of the API server.
        #[source]
        source: Box<kube::Error>,
    },
    /// The object was changed since it was read.
    #[error("{kind} {name} was changed in the meantime")]
    Stale { kind: String, name: String },
    /// The object cannot be serialized.
    #[error("{kind} {name} cannot be serialized: {source}")]
    NotSerializable {
        kind: String,
        name: String,
        #[source]
        source: serde_json::Error,
    },
}

impl ObjectError {
    /// The reason for a condition.
    pub fn reason(&self) -> Reason {
        match self {
            Self::NameConflict { .. } => Reason::ObjectConflict,
            Self::Rejected { source, .. } => reason_of(source),
            Self::Stale { .. } => Reason::Altering,
            Self::NotSerializable { .. } => Reason::ObjectRejected,
        }
    }
}

/// Updates the status of a resource, if it has changed.
pub async fn patch_status<K: ManagedObject, S: PartialEq + Serialize>(
    client: &Client,
    resource: &K,
    before: &S,
    after: S,
) -> Result<(), kube::Error> {
    if *before == after {
        return Ok(());
    }
    let api: Api<K> = Api::namespaced(client.clone(), &resource.namespace().unwrap_or_default());
    // A new resource of the same name must not inherit the record of its table or restore. Server-side apply
    // ignores the UID for a status.
    let patch = json!([
        { "op": "test", "path": "/metadata/uid", "value": resource.uid() },
        { "op": "add", "path": "/status", "value": after },
    ]);
    let patch = Patch::<()>::Json(serde_json::from_value(patch).map_err(kube::Error::SerdeError)?);
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    match api.patch_status(&resource.name_any(), &params, &patch).await {
        Ok(_) => Ok(()),
        // The resource was deleted in the meantime.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        Err(error) => Err(error),
    }
}

/// Adds or removes the finalizer. This fails if the resource was changed in the meantime, and is then
/// retried.
pub async fn set_finalizer<K: ManagedObject>(
    client: &Client,
    resource: &mut K,
    present: bool,
) -> Result<(), kube::Error> {
    let mut finalizers = resource.finalizers().to_vec();
    finalizers.retain(|finalizer| finalizer != FINALIZER);
    if present {
        finalizers.push(FINALIZER.to_owned());
    }
    if finalizers == resource.finalizers() {
        return Ok(());
    }
    let api: Api<K> = Api::namespaced(client.clone(), &resource.namespace().unwrap_or_default());
    let patch =
        json!({ "metadata": { "finalizers": finalizers, "resourceVersion": resource.resource_version() } });
    match merge_patch(&api, &resource.name_any(), &patch).await {
        Ok(patched) => resource.meta_mut().resource_version = patched.resource_version(),
        Err(kube::Error::Api(status)) if status.code == 404 => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Changes only the fields of an object that are in the patch.
pub async fn merge_patch<K>(api: &Api<K>, name: &str, patch: &Value) -> Result<K, kube::Error>
where
    K: Clone + Debug + DeserializeOwned,
{
    let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    api.patch(name, &params, &Patch::Merge(patch)).await
}

/// The error message of the API server, without the details that the client adds.
pub fn api_error_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

/// Whether the API server has rejected a request. Otherwise it has failed, and may succeed the next time.
pub fn is_rejection(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code < 500 && !matches!(status.code, 408 | 429))
}

/// The reason for a condition about an error of the API server.
pub fn reason_of(error: &kube::Error) -> Reason {
    if is_rejection(error) { Reason::ObjectRejected } else { Reason::Unreachable }
}

/// An object that the operator can apply: a typed, namespaced kind.
pub trait ManagedObject:
    Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
    + 'static
{
}

impl<K> ManagedObject for K where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
        + 'static
{
}

/// Applies an object if it differs from the cached one. Returns whether it did.
pub async fn apply_if_changed<K: ManagedObject>(
    client: &Client,
    cache: &Store<K>,
    declared: &K,
) -> Result<bool, ObjectError> {
    let namespace = declared.namespace().unwrap_or_default();
    let present = cache.get(&ObjectRef::new(&declared.name_any()).within(&namespace));
    let Some(value) = changed_value(declared, present.as_deref())? else { return Ok(false) };
    // The cache contains only the operator's own objects, so another owner may have an object with
    // this name.
    if present.is_none() {
        get_ours(client, declared).await?;
    }
    apply(client, declared, value).await.map(|_| true)
}

/// Applies an object if it differs from `present`, and returns the result. This fails if the object
/// was changed since `present` was read, because the decision may be outdated.
pub async fn apply_if_unmodified<K: ManagedObject>(
    client: &Client,
    present: Option<&K>,
    declared: &K,
) -> Result<Option<K>, ObjectError> {
    let Some(mut value) = changed_value(declared, present)? else { return Ok(None) };
    match present {
        Some(present) => {
            if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
                metadata.extend([
                    ("uid".to_owned(), json!(present.uid())),
                    ("resourceVersion".to_owned(), json!(present.resource_version())),
                ]);
            }
        }
        None if get_ours(client, declared).await?.is_some() => return Err(stale(declared)),
        None => {}
    }
    apply(client, declared, value).await.map(Some)
}

/// The object to apply. None if the present one already matches.
fn changed_value<K: ManagedObject>(declared: &K, present: Option<&K>) -> Result<Option<Value>, ObjectError> {
    let value = with_hash(to_value(declared)?);
    let Some(present) = present else { return Ok(Some(value)) };
    Ok(differs(&value, &to_value(present)?).then_some(value))
}

fn to_value<K: ManagedObject>(object: &K) -> Result<Value, ObjectError> {
    serde_json::to_value(object).map_err(|source| ObjectError::NotSerializable {
        kind: kind(object),
        name: object.name_any(),
        source,
    })
}

/// The operator's object with the name of a declared one, from the API server. An object of another
/// owner is an error.
pub async fn get_ours<K: ManagedObject>(client: &Client, declared: &K) -> Result<Option<K>, ObjectError> {
    let name = declared.name_any();
    let namespace = declared.namespace().unwrap_or_default();
    let api: Api<K> = Api::namespaced(client.clone(), &namespace);
    let there = api.get_opt(&name).await.map_err(|error| refused(declared, error))?;
    match there {
        Some(other) if !is_ours(&other, declared.meta().owner_references.as_deref()) => {
            Err(ObjectError::NameConflict { kind: kind(declared), name })
        }
        there => Ok(there),
    }
}

/// Applies a Secret if it differs from the present one. Its hash covers only labels and annotations,
/// because more clients can read annotations than Secrets.
pub async fn apply_secret(
    client: &Client,
    present: Option<&Secret>,
    declared: &Secret,
) -> Result<(), ObjectError> {
    let mut secret = declared.clone();
    secret.annotations_mut().insert(DECLARED_HASH.to_owned(), secret_hash(declared));
    let is_same = |present: &Secret| {
        present.data == secret.data
            && present.owner_references() == secret.owner_references()
            && secret.labels().iter().all(|(name, value)| present.labels().get(name) == Some(value))
            && secret.annotations().iter().all(|(name, value)| present.annotations().get(name) == Some(value))
    };
    if present.is_some_and(is_same) {
        return Ok(());
    }
    secret.metadata.uid = present.and_then(|present| present.metadata.uid.clone());
    secret.metadata.resource_version = present.and_then(|present| present.metadata.resource_version.clone());
    apply(client, declared, to_value(&secret)?).await.map(drop)
}

/// The value of [`DECLARED_HASH`] after this Secret was applied.
pub fn secret_hash(declared: &Secret) -> String {
    hash_of(&json!([declared.labels(), declared.annotations()]))
}

async fn apply<K: ManagedObject>(client: &Client, declared: &K, value: Value) -> Result<K, ObjectError> {
    let name = declared.name_any();
    let namespace = declared.namespace().unwrap_or_default();
    let api: Api<K> = Api::namespaced(client.clone(), &namespace);
    let params = PatchParams::apply(MANAGER).force();
    let applied = api.patch(&name, &params, &Patch::Apply(value)).await;
    let applied = applied.map_err(|error| refused(declared, error))?;
    tracing::info!(kind = kind(declared), namespace, name, "applied");
    Ok(applied)
}

fn kind<K: ManagedObject>(_: &K) -> String {
    K::kind(&()).into_owned()
}

fn refused<K: ManagedObject>(declared: &K, error: kube::Error) -> ObjectError {
    match error {
        // Fields are applied by force, so this is a conflict of resource versions.
        kube::Error::Api(status) if status.code == 409 => stale(declared),
        error => {
            ObjectError::Rejected { kind: kind(declared), name: declared.name_any(), source: Box::new(error) }
        }
    }
}

fn stale<K: ManagedObject>(declared: &K) -> ObjectError {
    ObjectError::Stale { kind: kind(declared), name: declared.name_any() }
}

/// Deletes exactly this object, not a newer one with the same name. Idempotent.
pub async fn delete<K>(api: &Api<K>, name: &str, uid: &str, force: bool) -> Result<(), kube::Error>
where
    K: Clone + Debug + DeserializeOwned,
{
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    let mut params = DeleteParams::background().preconditions(preconditions);
    params.grace_period_seconds = force.then_some(0);
    match api.delete(name, &params).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether an operator created the object for one of these owners. An object without owners, for
/// example after a restore from a backup, is adopted.
pub fn is_ours<K: Resource>(object: &K, owners: Option<&[OwnerReference]>) -> bool {
    let labels = object.meta().labels.as_ref();
    let managed = labels.and_then(|labels| labels.get("app.kubernetes.io/managed-by"));
    let owned = object.meta().owner_references.as_deref().unwrap_or_default();
    let wanted = owners.unwrap_or_default();
    managed.is_some_and(|by| by == MANAGER)
        && (owned.is_empty()
            || wanted.is_empty()
            || owned.iter().any(|one| wanted.iter().any(|w| w.uid == one.uid)))
}

/// Adds the hash of an object as an annotation.
fn with_hash(mut value: Value) -> Value {
    let hash = hash_of(&value);
    if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        let annotations =
            metadata.entry("annotations").or_insert_with(|| Value::Object(serde_json::Map::new()));
        if let Some(annotations) = annotations.as_object_mut() {
            annotations.insert(DECLARED_HASH.to_owned(), Value::String(hash));
        }
    }
    value
}

fn hash_of(value: &Value) -> String {
    format!("{:08x}", crc32c::crc32c(value.to_string().as_bytes()))
}

/// Whether a declared field has another value in the object. Other fields belong to other clients
/// or have the API server's defaults.
fn differs(declared: &Value, present: &Value) -> bool {
    match (declared, present) {
        (Value::Object(declared), Value::Object(present)) => declared.iter().any(|(name, value)| {
            match present.get(name) {
                Some(other) => differs(value, other),
                // The API server omits empty values.
                None => !is_empty(value),
            }
        }),
        (Value::Array(declared), Value::Array(present)) => {
            declared.len() != present.len()
                || declared.iter().zip(present).any(|(one, other)| differs(one, other))
        }
        // The API server normalizes quantities, for example 1000m to 1. The hash shows whether the
        // declared quantity has changed.
        (Value::String(declared), Value::String(present)) => {
            declared != present && !(is_quantity(declared) && is_quantity(present))
        }
        (declared, present) => declared != present,
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(fields) => fields.values().all(is_empty),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}

fn is_quantity(text: &str) -> bool {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = text.get(digits.len()..).unwrap_or_default();
    let units = ["", "n", "u", "m", "k", "K", "M", "G", "T", "P", "E", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    !digits.is_empty() && digits.chars().all(|c| c.is_ascii_digit() || c == '.') && units.contains(&unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_declared_fields_are_compared() {
        let declared =
            json!({"spec": {"replicas": 3, "template": {"cpu": "1000m", "names": ["a"]}, "empty": {}}});
        let same = json!({"spec": {"replicas": 3, "template": {"cpu": "1", "names": ["a"], "default": 1}}});
        assert!(!differs(&declared, &same));
        let scaled = json!({"spec": {"replicas": 4, "template": {"cpu": "1", "names": ["a"]}}});
        assert!(differs(&declared, &scaled));
        let longer = json!({"spec": {"replicas": 3, "template": {"cpu": "1", "names": ["a", "b"]}}});
        assert!(differs(&declared, &longer));
    }

    #[test]
    fn the_hash_detects_changes_that_a_comparison_cannot() {
        let stamp = |cpu: &str| with_hash(json!({"metadata": {"name": "a"}, "spec": {"cpu": cpu}}));
        assert!(differs(&stamp("2"), &stamp("1")), "another quantity was declared");
        let fewer = with_hash(json!({"metadata": {"name": "a"}, "spec": {}}));
        assert!(differs(&fewer, &stamp("1")), "a field is no longer declared");
        assert!(!differs(&stamp("1"), &stamp("1")));
    }
}
