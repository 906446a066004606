//! Reconciles a user. Each reconcile repeats the whole declaration, which changes nothing if the cluster
//! already has it. So a change from elsewhere does not last.

use std::collections::BTreeSet;
use std::time::Duration;

use crds::conditions::{Finding, Progress, Reason, merge_conditions};
use crds::user::{Authentication, Grant, Right};
use crds::{KVCluster, KVUser, KVUserStatus};
use k8s_openapi::api::core::v1::{LocalObjectReference, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use proto::v1;
use proto::v1::credential::Kind;

use super::password::Password;
use super::secret::{self, secret};
use super::{copy, rotation, token_issuer};
use crate::cluster::last_valid;
use crate::cluster::validate::{is_being_restored, rotation_grace_period};
use crate::context::{Context, Data};
use crate::dataplane::{Member, NamespacedName, stable_message};
use crate::reconciler::{self, NextReconcile, Pass, RESYNC_INTERVAL, ReconciledResource};
use crate::runtime::objects;

/// The delay while the cluster is not ready for the user.
const WAIT_DELAY: Duration = Duration::from_secs(2);
/// The delay during a restore, which can take hours.
const RESTORE_DELAY: Duration = Duration::from_secs(10);

/// Why a user is not ready.
#[derive(Clone)]
struct Obstacle {
    reason: Reason,
    message: String,
}

/// What the Secret of a user contains.
struct StoredSecret {
    data: Data,
    /// The hash of the password, if the user has one.
    credential: Option<v1::Credential>,
    previous_expires_at: Option<Timestamp>,
    /// Why the declared password is unknown. Then the Secret and the cluster keep their passwords.
    password_error: Option<Obstacle>,
}

impl ReconciledResource for KVUser {
    fn cluster_name(&self) -> Option<&str> {
        Some(&self.spec.cluster)
    }

    fn needs_finalizer(&self, _: &Pass<'_>) -> bool {
        true
    }

    async fn reconcile(&self, pass: &Pass<'_>) -> kube::Result<NextReconcile> {
        let context = pass.context;
        let key = &pass.cluster;
        let before = self.status.clone().unwrap_or_default();
        let mut after = before.clone();
        let cluster = last_valid::cluster(context, key);
        let is_restoring = cluster.as_deref().is_some_and(is_being_restored);
        let result = match cluster {
            _ if pass.is_deleted && !context.cluster_remains(key).await? => Ok(()),
            _ if pass.is_deleted => drop_user(self, context, key).await,
            Some(cluster) if cluster.metadata.deletion_timestamp.is_some() => {
                Err(obstacle(Reason::ClusterNotReady, format!("KVCluster {} is being deleted", key.name)))
            }
            Some(cluster) if cluster.spec.hibernate.is_enabled() => {
                Err(obstacle(Reason::Hibernated, format!("KVCluster {} is hibernated", key.name)))
            }
            Some(cluster) if is_restoring => {
                let waiting =
                    obstacle(Reason::ClusterNotReady, "the cluster is being restored from a backup");
                put_existing_user(self, &cluster, pass, &mut after).await.and(Err(waiting))
            }
            Some(cluster) => put_user(self, &cluster, pass, &mut after).await,
            None => Err(obstacle(Reason::ClusterNotFound, format!("there is no KVCluster {:?}", key.name))),
        };
        let next = match &result {
            Ok(()) if pass.is_deleted => return Ok(NextReconcile::Done),
            Ok(()) => {
                let expiry = after.previous_password_expires_at.as_ref();
                NextReconcile::After(
                    expiry.map_or(RESYNC_INTERVAL, |at| at.0.duration_since(pass.now).unsigned_abs()),
                )
            }
            // The end of a hibernation triggers a reconcile.
            Err(Obstacle { reason: Reason::Hibernated, .. }) => NextReconcile::After(RESYNC_INTERVAL),
            Err(Obstacle { reason: Reason::ClusterNotReady, .. }) => {
                NextReconcile::Retry(if is_restoring { RESTORE_DELAY } else { WAIT_DELAY })
            }
            Err(_) => NextReconcile::FAILED,
        };
        objects::patch_status(&context.client, self, &before, status(after, self, result, pass.now)).await?;
        Ok(next)
    }
}

/// A restore brings back passwords and grants that have ended since the backup. Missing users are not
/// created, because they may be in the backup.
async fn put_existing_user(
    user: &KVUser,
    cluster: &KVCluster,
    pass: &Pass<'_>,
    status: &mut KVUserStatus,
) -> Result<(), Obstacle> {
    let users = member(pass.context, &pass.cluster).await?.users().await;
    let users = users.map_err(|error| obstacle(Reason::ClusterNotReady, stable_message(&error)))?;
    if users.iter().any(|existing| existing.name == user.name_any()) {
        put_user(user, cluster, pass, status).await?;
    }
    Ok(())
}

/// The grants are applied even if the Secret cannot be stored, because they may have been reduced.
async fn put_user(
    user: &KVUser,
    cluster: &KVCluster,
    pass: &Pass<'_>,
    status: &mut KVUserStatus,
) -> Result<(), Obstacle> {
    let Pass { context, cluster: key, .. } = pass;
    let member = member(context, key).await?;
    let stored = put_secret(user, cluster, pass, &member).await;
    let current = stored.as_ref().ok().filter(|stored| stored.password_error.is_none());
    let authentication = &user.spec.authentication;
    let has_no_password = !authentication.is_default() && authentication.password_secret.is_none();
    let request = v1::PutUserRequest {
        name: user.name_any(),
        grants: Some(v1::Grants { grants: user.spec.grants.iter().map(grant).collect() }),
        credential: current.and_then(|stored| stored.credential.clone()),
        max_rate: Some(user.spec.max_rate.map_or(0, i32::unsigned_abs)),
        revoke: has_no_password || current.is_some_and(|stored| stored.previous_expires_at.is_none()),
        identities: Some(v1::Identities { identities: identities(authentication, &key.namespace) }),
        owner: user.uid().unwrap_or_default(),
    };
    let user_result = match member.put_user(request.clone()).await {
        Err(rejection) if !rejection.is_unreachable() => match put_valid_parts(&member, request).await {
            Ok(true) => Err(data_plane(rejection)),
            Ok(false) | Err(_) => return Err(data_plane(rejection)),
        },
        result => Ok(result.map_err(data_plane)?),
    };
    if let Some(stored) = current {
        status.binding = Some(LocalObjectReference { name: user.secret_name() });
        status.previous_password_expires_at = stored.previous_expires_at.map(Time);
    }
    // The previous password expires in any case, so no other error may keep the next one from the copy.
    let issuer_result = put_token_issuer(user, pass, &member).await;
    let stored = stored?;
    let copy_result = copy::update(&context.client, user, &stored.data).await.map_err(|error| match &error {
        copy::Error::NotAccepted { .. } => obstacle(Reason::CopyNotAccepted, error.to_string()),
        copy::Error::Rejected(source) => obstacle(objects::reason_of(source), error.to_string()),
    });
    if copy_result.is_ok() && user.spec.secret.copy_to.is_some() {
        status.copied_to.clone_from(&user.spec.secret.copy_to);
    }
    stored.password_error.map_or(user_result.and(issuer_result).and(copy_result), Err)
}

/// Applies a rejected request in parts, so that a mistake in one of them keeps no access that should end. No
/// identity is added. Returns whether the user exists, and has its declared password now.
async fn put_valid_parts(
    member: &Member,
    request: v1::PutUserRequest,
) -> Result<bool, trilith_client::Error> {
    let v1::PutUserRequest { name, grants, credential, max_rate, revoke, identities, owner } = request;
    let Some(existing) = member.users().await?.into_iter().find(|user| user.name == name) else {
        return Ok(false);
    };
    let mut identities = identities.unwrap_or_default();
    identities.identities.retain(|identity| existing.identities.contains(identity));
    let empty = v1::PutUserRequest { name, owner, ..v1::PutUserRequest::default() };
    let identities = Some(identities);
    let authentication = v1::PutUserRequest { credential, revoke, identities, ..empty.clone() };
    let result = member.put_user(authentication).await;
    // The grants may be the part that was rejected, which the caller reports.
    if let Err(error) = member.put_user(v1::PutUserRequest { grants, max_rate, ..empty }).await {
        tracing::debug!(%error, "cannot change the grants of a user");
    }
    result.map(|()| true)
}

async fn put_token_issuer(user: &KVUser, pass: &Pass<'_>, member: &Member) -> Result<(), Obstacle> {
    if !user.spec.authentication.service_accounts.is_empty() {
        let issuer = token_issuer::read(&pass.context.client, &pass.cluster).await;
        let issuer = issuer.map_err(|error| obstacle(Reason::ObjectRejected, error.to_string()))?;
        member.put_token_issuer(issuer).await.map_err(data_plane)?;
    }
    Ok(())
}

async fn put_secret(
    user: &KVUser,
    cluster: &KVCluster,
    pass: &Pass<'_>,
    member: &Member,
) -> Result<StoredSecret, Obstacle> {
    let Pass { context, cluster: key, .. } = pass;
    let authorities =
        context.certificates.lock().get(key).and_then(|secrets| secrets.client_authorities.clone());
    if authorities.is_none() {
        return Err(obstacle(Reason::ClusterNotReady, "the cluster has no certificates yet"));
    }
    let rejected = |error: objects::ObjectError| obstacle(error.reason(), error.to_string());
    let named = secret(user, cluster, None, None);
    let present = objects::get_ours(&context.client, &named).await.map_err(rejected)?;
    let password = Password::of(&context.client, user, present.as_ref()).await;
    let password = password.map_err(|error| obstacle(error.reason, error.to_string()));
    let text = match (&password, &present) {
        (Ok(password), _) => password.as_ref().map(|password| password.text.clone()),
        // Clients still need new CAs.
        (Err(_), Some(present)) => secret::password(present),
        (Err(error), None) => return Err(error.clone()),
    };
    let password_error = password.as_ref().err().cloned();
    let password = password.unwrap_or_default();
    let mut declared = secret(user, cluster, text.as_deref(), authorities);
    let previous_expires_at =
        rotation::record(user, present.as_ref(), &mut declared, rotation_grace_period(cluster), pass.now);
    if let Some((present, next)) = present.as_ref().zip(password.as_ref()) {
        add_next_password(user, member, present, next).await?;
    }
    objects::apply_secret(&context.client, present.as_ref(), &declared).await.map_err(rejected)?;
    let credential = password.map(|password| password.credential);
    Ok(StoredSecret {
        data: declared.data.unwrap_or_default(),
        credential,
        previous_expires_at,
        password_error,
    })
}

/// Lets the cluster accept a new password before clients can read it in the Secret.
async fn add_next_password(
    user: &KVUser,
    member: &Member,
    present: &Secret,
    next: &Password,
) -> Result<(), Obstacle> {
    if secret::password(present).is_none_or(|text| text == next.text) {
        return Ok(());
    }
    let mut credentials = vec![next.credential.clone()];
    if user.spec.authentication.is_default() {
        // The cluster keeps the last two passwords, and each attempt generates another one. So the one in use
        // is added again first. If its hash is unknown, the Secret must be stored first.
        let Some(current) = Password::generated_in(present) else { return Ok(()) };
        credentials.insert(0, current.credential);
    }
    for credential in credentials {
        let request = v1::PutUserRequest {
            name: user.name_any(),
            credential: Some(credential),
            owner: user.uid().unwrap_or_default(),
            ..v1::PutUserRequest::default()
        };
        member.put_user(request).await.map_err(data_plane)?;
    }
    Ok(())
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
    let reason = if error.is_unreachable() { Reason::ClusterNotReady } else { Reason::Rejected };
    obstacle(reason, stable_message(&error))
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

fn status(before: KVUserStatus, user: &KVUser, result: Result<(), Obstacle>, now: Timestamp) -> KVUserStatus {
    let generation = user.metadata.generation.unwrap_or_default();
    let progress = result.map_or_else(
        |Obstacle { reason, message }| reconciler::progress(reason, message),
        |()| Progress::Done,
    );
    let health = Finding::ready(true, Reason::AsDeclared, "the cluster accepts the user");
    let conditions = reconciler::conditions(&progress, health, &before.conditions, generation);
    KVUserStatus {
        observed_generation: Some(generation),
        conditions: merge_conditions(&before.conditions, &conditions, generation, now),
        ..before
    }
}

#[cfg(test)]
mod tests;
