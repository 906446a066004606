//! Reconciles a user. Each reconcile repeats the whole declaration, which changes nothing if the cluster
//! already has it. So a change from elsewhere does not last.

use std::collections::BTreeSet;
use std::time::Duration;

use crds::conditions::{ConditionStatus, ConditionType, Finding, Reason, merge_conditions};
use crds::user::{Authentication, Grant, Right};
use crds::{KVCluster, KVUser, KVUserStatus};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use proto::v1;
use proto::v1::credential::Kind;

use super::password::Password;
use super::secret::secret;
use super::{copy, token_issuer};
use crate::cluster::validate::{is_being_restored, security};
use crate::context::{Context, Data};
use crate::dataplane::{Member, NamespacedName, stable_message};
use crate::reconciler::{Next, Pass, RESYNC_INTERVAL, Reconciled};
use crate::runtime::objects;

/// The delay while the cluster is not ready for the user.
const WAIT_DELAY: Duration = Duration::from_secs(2);

/// Why a user is not ready.
struct Obstacle {
    reason: Reason,
    message: String,
}

impl Reconciled for KVUser {
    fn cluster_name(&self) -> Option<&str> {
        Some(&self.spec.cluster)
    }

    fn needs_finalizer(&self, _: &Pass<'_>) -> bool {
        true
    }

    async fn reconcile(&self, pass: &Pass<'_>) -> kube::Result<Next> {
        let (context, key) = (pass.context, &pass.cluster);
        let result = match context.caches.cluster(key) {
            _ if pass.is_deleted && !context.cluster_remains(key).await? => Ok(()),
            _ if pass.is_deleted => drop_user(self, context, key).await,
            Some(cluster) if cluster.metadata.deletion_timestamp.is_some() => {
                Err(obstacle(Reason::ClusterNotReady, format!("KVCluster {} is being deleted", key.name)))
            }
            Some(cluster) if cluster.spec.hibernate.is_enabled() => {
                Err(obstacle(Reason::Hibernated, format!("KVCluster {} is hibernated", key.name)))
            }
            Some(cluster) if is_being_restored(&cluster) => {
                Err(obstacle(Reason::ClusterNotReady, "the cluster is being restored from a backup"))
            }
            Some(cluster) => put_user(self, &cluster, context, key).await,
            None => Err(obstacle(Reason::ClusterNotFound, format!("there is no KVCluster {:?}", key.name))),
        };
        let next = match &result {
            Ok(()) if pass.is_deleted => return Ok(Next::Done),
            // The end of a hibernation triggers a reconcile.
            Ok(()) | Err(Obstacle { reason: Reason::Hibernated, .. }) => Next::After(RESYNC_INTERVAL),
            Err(Obstacle { reason: Reason::ClusterNotReady, .. }) => Next::Retry(WAIT_DELAY),
            Err(_) => Next::FAILED,
        };
        let before = self.status.clone().unwrap_or_default();
        objects::patch_status(&context.client, self, &before, status(&before, self, result, pass.now))
            .await?;
        Ok(next)
    }
}

/// Stores the Secret first: a password that only the cluster has would be lost. The grants are applied even
/// if that fails, because they may have been reduced.
async fn put_user(
    user: &KVUser,
    cluster: &KVCluster,
    context: &Context,
    key: &NamespacedName,
) -> Result<(), Obstacle> {
    let member = member(context, key).await?;
    let stored = put_secret(user, cluster, context, key).await;
    let authentication = &user.spec.authentication;
    let request = v1::PutUserRequest {
        name: user.name_any(),
        grants: Some(v1::Grants { grants: user.spec.grants.iter().map(grant).collect() }),
        credential: stored.as_ref().ok().and_then(|(_, credential)| credential.clone()),
        max_rate: Some(user.spec.max_rate.map_or(0, i32::unsigned_abs)),
        revoke: !authentication.is_default() && authentication.password_secret.is_none(),
        identities: Some(v1::Identities { identities: identities(authentication, &key.namespace) }),
        owner: user.uid().unwrap_or_default(),
    };
    member.put_user(request).await.map_err(data_plane)?;
    if !authentication.service_accounts.is_empty() {
        let issuer = token_issuer::read(&context.client, key).await;
        let issuer = issuer.map_err(|error| obstacle(Reason::ObjectRejected, error.to_string()))?;
        member.put_token_issuer(issuer).await.map_err(data_plane)?;
    }
    let (data, _) = stored?;
    copy::update(&context.client, user, &data).await.map_err(|error| match error {
        copy::Error::NotAccepted { .. } => obstacle(Reason::CopyNotAccepted, error.to_string()),
        copy::Error::Rejected(_) => obstacle(Reason::ObjectRejected, error.to_string()),
    })
}

/// Stores the Secret of a user. Returns its data, and the hash of its password, if it has one.
async fn put_secret(
    user: &KVUser,
    cluster: &KVCluster,
    context: &Context,
    key: &NamespacedName,
) -> Result<(Data, Option<v1::Credential>), Obstacle> {
    let authorities =
        context.certificates.lock().get(key).and_then(|secrets| secrets.client_authorities.clone());
    if security(cluster).is_some() && authorities.is_none() {
        return Err(obstacle(Reason::ClusterNotReady, "the cluster has no certificates yet"));
    }
    let rejected = |error: objects::ObjectError| match error {
        objects::ObjectError::NameConflict { .. } => obstacle(Reason::ObjectConflict, error.to_string()),
        error => obstacle(Reason::ObjectRejected, error.to_string()),
    };
    let named = secret(user, cluster, None, None);
    let present = objects::get_ours(&context.client, &named).await.map_err(rejected)?;
    let password = Password::of(&context.client, user, present.as_ref()).await;
    let password = password.map_err(|error| obstacle(Reason::Invalid, error.to_string()))?;
    let declared =
        secret(user, cluster, password.as_ref().map(|password| password.text.as_str()), authorities);
    objects::apply_secret(&context.client, present.as_ref(), &declared).await.map_err(rejected)?;
    Ok((declared.data.unwrap_or_default(), password.map(|password| password.credential)))
}

async fn drop_user(user: &KVUser, context: &Context, key: &NamespacedName) -> Result<(), Obstacle> {
    member(context, key).await?.drop_user(&user.name_any()).await.map_err(data_plane)
}

async fn member(context: &Context, key: &NamespacedName) -> Result<Member, Obstacle> {
    let connection = context.connections.get(key);
    let connection =
        connection.ok_or_else(|| obstacle(Reason::ClusterNotReady, "the cluster has no address yet"))?;
    let unready = |error| obstacle(Reason::ClusterNotReady, stable_message(&error));
    connection.member().await.map_err(unready)
}

fn obstacle(reason: Reason, message: impl Into<String>) -> Obstacle {
    Obstacle { reason, message: message.into() }
}

fn data_plane(error: trilith_client::Error) -> Obstacle {
    obstacle(Reason::Rejected, stable_message(&error))
}

fn identities(declared: &Authentication, namespace: &str) -> Vec<v1::Credential> {
    let subject = |account: &String| {
        let (namespace, name) = account.split_once('/').unwrap_or((namespace, account));
        format!("system:serviceaccount:{namespace}:{name}")
    };
    // An account may be declared with and without its namespace.
    let accounts: BTreeSet<String> = declared.service_accounts.iter().map(subject).collect();
    let accounts = accounts.into_iter().map(Kind::ServiceAccount);
    let certificates = declared.certificates.iter().cloned().map(Kind::CertificateName);
    accounts.chain(certificates).map(|kind| v1::Credential { kind: Some(kind) }).collect()
}

fn grant(declared: &Grant) -> v1::Grant {
    let right = |right: &Right| match right {
        Right::Read => v1::grant::Right::Read,
        Right::Write => v1::grant::Right::Write,
        Right::Alter => v1::grant::Right::Alter,
        Right::Admin => v1::grant::Right::Admin,
    };
    v1::Grant {
        table: declared.table.clone().unwrap_or_default(),
        prefix: declared.prefix.clone().unwrap_or_default().into(),
        rights: declared.rights.iter().map(|declared| right(declared).into()).collect(),
    }
}

fn status(
    before: &KVUserStatus,
    user: &KVUser,
    result: Result<(), Obstacle>,
    now: Timestamp,
) -> KVUserStatus {
    let generation = user.metadata.generation.unwrap_or_default();
    let is_ready = result.is_ok();
    let (reason, message) = match result {
        Ok(()) => (Reason::AsDeclared, "the cluster accepts the user".to_owned()),
        Err(obstacle) => (obstacle.reason, obstacle.message),
    };
    let status = ConditionStatus::from(is_ready);
    let ready = Finding { type_: ConditionType::Ready, status, reason, message };
    KVUserStatus {
        observed_generation: Some(generation),
        conditions: merge_conditions(&before.conditions, &[ready], generation, now),
        secret: if is_ready { Some(user.secret_name()) } else { before.secret.clone() },
    }
}

#[cfg(test)]
mod tests;
