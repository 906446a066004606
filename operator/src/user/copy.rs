//! The copy of a user's Secret in another namespace. It needs the consent of both sides:
//!
//! ```text
//!     KVUser shop/ann                           Secret team/ann-trilith
//!       spec.secret.copyTo: team    ──data──▶     kv.trilith.dev/copy-of: shop/ann
//! ```
//!
//! The operator never creates that Secret, never changes its metadata, and takes nothing from it.

use std::collections::BTreeMap;

use crds::KVUser;
use crds::annotations::COPY_OF;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use super::secret::KEYS;
use crate::context::Data;
use crate::runtime::objects::{api_error_message, merge_patch};

/// Why the other namespace has no current copy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// It does not say whether the Secret exists, because the reader has no rights in that namespace.
    #[error("namespace {namespace} needs a Secret {secret} with the annotation {COPY_OF}: {user}")]
    NotAccepted { namespace: String, secret: String, user: String },
    #[error("the Secret cannot be copied: {}", api_error_message(.0))]
    Rejected(#[from] kube::Error),
}

/// Copies the data of a user's Secret, if the user declares that.
pub async fn update(client: &Client, user: &KVUser, data: &Data) -> Result<(), Error> {
    let own = user.namespace().unwrap_or_default();
    let Some(namespace) = user.spec.secret.copy_to.clone().filter(|namespace| *namespace != own) else {
        return Ok(());
    };
    let secret = user.secret_name();
    let user = format!("{own}/{}", user.name_any());
    let api: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    let accepts = |copy: &Secret| copy.annotations().get(COPY_OF) == Some(&user);
    let Some(copy) = api.get_opt(&secret).await?.filter(accepts) else {
        return Err(Error::NotAccepted { namespace, secret, user });
    };
    let is_outdated = |key: &&str| copy.data.as_ref().and_then(|copy| copy.get(*key)) != data.get(*key);
    // A key without a value is removed. Other keys belong to the team.
    let changes: BTreeMap<_, _> =
        KEYS.into_iter().filter(is_outdated).map(|key| (key, data.get(key))).collect();
    if !changes.is_empty() {
        // The patch fails if the consent was withdrawn in the meantime.
        let patch = json!({ "metadata": { "resourceVersion": copy.resource_version() }, "data": changes });
        merge_patch(&api, &secret, &patch).await?;
    }
    Ok(())
}
