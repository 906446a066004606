//! Finds what no watch reports: deleted Secrets, because the operator may not list Secrets, and users whose
//! `KVUser` was deleted while their cluster did not exist.

use std::time::Duration;

use crds::conditions::{ConditionType, find_condition};
use crds::{KVCluster, KVUser};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Resource as _};

use crate::context::Context;
use crate::reconciler::is_paused;
use crate::runtime::caches::{in_namespace_of, namespaced_name};

const INTERVAL: Duration = Duration::from_secs(5);
/// Limits the load on the API server. With many users, a sweep takes longer.
const READ_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    ApiServer(#[from] kube::Error),
    #[error(transparent)]
    DataPlane(#[from] trilith_client::Error),
}

/// Sweeps until the future is dropped.
pub async fn run(context: &Context, users: &Store<KVUser>) {
    loop {
        let clusters = context.caches.clusters.state();
        let results = join_all(clusters.iter().map(|cluster| drop_orphans(context, cluster, users))).await;
        for error in results.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "users without a KVUser cannot be dropped");
        }
        queue_users_without_secret(context, users).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Drops the users whose `KVUser` is gone. Users that were created by hand have no owner.
pub async fn drop_orphans(
    context: &Context,
    cluster: &KVCluster,
    cached: &Store<KVUser>,
) -> Result<(), Error> {
    let key = namespaced_name(cluster);
    let Some(connection) = context.connections.get(&key).filter(|_| !is_paused(cluster)) else {
        return Ok(());
    };
    // The status of the cluster reports that it does not respond.
    let Ok(member) = connection.member().await else { return Ok(()) };
    let Ok(users) = member.users().await else { return Ok(()) };
    let api: Api<KVUser> = Api::namespaced(context.client.clone(), &key.namespace);
    let is_of_cluster = |user: &KVUser| user.spec.cluster == key.name;
    for user in users {
        let known = cached.get(&ObjectRef::new(&user.name).within(&key.namespace));
        if user.owner.is_empty() || known.as_deref().is_some_and(is_of_cluster) {
            continue;
        }
        // The cache may be empty or behind.
        let declared = api.get_opt(&user.name).await?;
        if declared.as_ref().is_some_and(is_of_cluster) || !context.cluster_remains(&key).await? {
            continue;
        }
        let dropped = member.drop_user(&user.name).await;
        // A KVUser that was applied in the meantime creates its user again.
        context.user_queue.add(key.clone());
        dropped?;
        let note = format!("Dropped user {}, because its KVUser does not exist", user.name);
        context.events.publish_normal(&cluster.object_ref(&()), "DropUser", &note).await;
    }
    Ok(())
}

/// Triggers a reconcile if a ready user has no Secret. Other users are retried anyway.
pub async fn queue_users_without_secret(context: &Context, users: &Store<KVUser>) {
    for user in users.state_filter(|user| is_ready(user) && !is_paused(user)) {
        let cluster = in_namespace_of(&*user, &user.spec.cluster);
        let api: Api<Secret> = Api::namespaced(context.client.clone(), &cluster.namespace);
        if matches!(api.get_opt(&user.secret_name()).await, Ok(None)) {
            context.user_queue.add(cluster);
        }
        tokio::time::sleep(READ_DELAY).await;
    }
}

fn is_ready(user: &KVUser) -> bool {
    let ready =
        user.status.as_ref().and_then(|status| find_condition(&status.conditions, ConditionType::Ready));
    ready.is_some_and(|ready| ready.status == "True")
}
