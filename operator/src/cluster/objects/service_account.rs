//! The `ServiceAccount` of the pods. Nodes do not use the Kubernetes API, so it has no permissions
//! and its token is not mounted.

use k8s_openapi::api::core::v1::ServiceAccount;

use super::super::validate::ValidCluster;
use super::{names, owned_metadata};

/// The `ServiceAccount` of a cluster, unless the spec names an existing one.
pub fn service_account(cluster: &ValidCluster) -> Option<ServiceAccount> {
    let wanted = &cluster.service_account;
    wanted.name.is_none().then(|| {
        let mut metadata = owned_metadata(cluster, names::service_account(&cluster.name));
        if !wanted.annotations.is_empty() {
            metadata.annotations.get_or_insert_default().extend(wanted.annotations.clone());
        }
        ServiceAccount { metadata, automount_service_account_token: Some(false), ..ServiceAccount::default() }
    })
}
