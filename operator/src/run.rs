//! The operator process. One of several replicas is elected leader and runs the controllers, until
//! it shuts down or loses the Lease.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crds::{KVBackup, KVCluster, KVTable, KVUser};
use futures::StreamExt;
use kube::runtime::controller::Controller;
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Client, ResourceExt};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::dataplane::{Connections, NamespacedName};
use crate::reconciler;
use crate::runtime::caches::{
    Caches, ClusterScopedCaches, WatchScope, Watches, in_namespace_of, includes_namespace,
};
use crate::runtime::events::Events;
use crate::runtime::http::{self, Readiness};
use crate::runtime::lease::{LeaderElection, LeaseLost};
use crate::runtime::metrics::Metrics;
use crate::settings::RunSettings;
use crate::user::sweep;

/// How long running reconciles may take during shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// Why the operator exited.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operator lost the Lease.
    #[error(transparent)]
    Lost(#[from] LeaseLost),
    /// The HTTP port for metrics and health is not available.
    #[error("cannot serve on {address}: {source}")]
    Http {
        address: std::net::SocketAddr,
        #[source]
        source: std::io::Error,
    },
    /// A watch ended unexpectedly.
    #[error("a watch has ended, so the caches would become outdated")]
    WatchEnded,
}

/// Runs the operator until it is stopped or has to exit.
pub async fn run(
    settings: &RunSettings,
    client: Client,
    metrics: Metrics,
    stop: CancellationToken,
) -> Result<(), Error> {
    let identity = identity(settings);
    let ready = Readiness::default();
    let mut serving = {
        let address = settings.http;
        let metrics = metrics.clone();
        let ready = ready.clone();
        // Health is served until the process exits.
        let until = CancellationToken::new();
        let served = http::serve(address, metrics, ready, until.clone());
        let guard = until.drop_guard();
        tokio::spawn(async move {
            let _guard = guard;
            served.await.map_err(|source| Error::Http { address, source })
        })
    };
    let election = LeaderElection::new(client.clone(), &settings.own_namespace, &settings.lease, &identity);
    metrics.leading(false);
    tokio::select! {
        // A standby replica is ready, if it can read the Lease.
        () = election.acquire(|| ready.set(true)) => {}
        () = stop.cancelled() => return Ok(()),
        ended = &mut serving => return ended.unwrap_or(Ok(())),
    }
    metrics.leading(true);
    // The leader is ready once its caches are synced. This detects missing permissions.
    ready.set(false);
    let acting = stop.child_token();
    let mut work = tokio::spawn(run_controllers(
        settings.clone(),
        client,
        identity,
        metrics.clone(),
        ready.clone(),
        acting.clone(),
    ));
    let mut holding = std::pin::pin!(election.renew_until_lost());
    let mut ended = tokio::select! {
        lost = &mut holding => Err(Error::Lost(lost)),
        ended = &mut work => ended.unwrap_or(Err(Error::WatchEnded)),
        ended = &mut serving => ended.unwrap_or(Ok(())),
        () = stop.cancelled() => Ok(()),
    };
    ready.set(false);
    metrics.leading(false);
    acting.cancel();
    if !matches!(ended, Err(Error::Lost(_))) && !work.is_finished() {
        tokio::select! {
            lost = &mut holding => ended = Err(Error::Lost(lost)),
            _ = &mut work => {}
            () = tokio::time::sleep(SHUTDOWN_TIMEOUT) => {
                tracing::warn!("some reconciles did not finish in time; the next leader continues them");
            }
        }
    }
    work.abort();
    // Without the Lease, no further step is allowed, not even the end of a running one.
    if matches!(ended, Err(Error::Lost(_))) {
        return ended;
    }
    election.release().await;
    ended
}

fn identity(settings: &RunSettings) -> String {
    let host = || std::env::var("HOSTNAME").ok().filter(|host| !host.is_empty());
    settings.identity.clone().or_else(host).unwrap_or_else(|| format!("operator-{}", std::process::id()))
}

/// Runs the controllers for all watched namespaces, until it is stopped.
async fn run_controllers(
    settings: RunSettings,
    client: Client,
    identity: String,
    metrics: Metrics,
    ready: Readiness,
    stop: CancellationToken,
) -> Result<(), Error> {
    let events = Events::new(client.clone(), &identity);
    let (connections, changed) = Connections::new();
    let watched = match settings.watched() {
        all if all.is_empty() => vec![WatchScope::All],
        some => some.into_iter().map(WatchScope::Namespace).collect(),
    };
    tracing::info!(?watched, node_image = settings.node_image, "starting the controllers");
    let mut cluster_scoped_tasks = JoinSet::new();
    let cluster_scoped = ClusterScopedCaches::start(&client, &mut cluster_scoped_tasks);
    let mut scopes = JoinSet::new();
    let mut senders = Vec::new();
    let unsynced = Arc::new(AtomicUsize::new(watched.len()));
    for watched in watched {
        let (sender, receiver) = mpsc::channel(1024);
        senders.push((watched.clone(), sender));
        let client = client.clone();
        let connections = connections.clone();
        let events = events.clone();
        let metrics = metrics.clone();
        let settings = settings.clone();
        let stop = stop.clone();
        let cluster_scoped = cluster_scoped.clone();
        let ready = ready.clone();
        let unsynced = Arc::clone(&unsynced);
        scopes.spawn(async move {
            let (caches, watches) = Caches::start(&client, &watched, &cluster_scoped);
            let context = Arc::new(Context {
                client,
                caches,
                table_queue: watches.tables.clone(),
                user_queue: watches.users.clone(),
                connections,
                events,
                metrics,
                operator_namespace: settings.own_namespace,
                node_image: settings.node_image,
                fault: settings.fault,
                monitored: parking_lot::Mutex::default(),
                published_until_ms: parking_lot::Mutex::default(),
                certificates: parking_lot::Mutex::default(),
                failures: parking_lot::Mutex::default(),
            });
            let synced = tokio::select! {
                synced = context.caches.wait_until_synced() => synced,
                () = stop.cancelled() => return Ok(()),
            };
            synced.map_err(|_| Error::WatchEnded)?;
            if unsynced.fetch_sub(1, Ordering::AcqRel) == 1 {
                ready.set(true);
            }
            run_scope(context, watched, watches, receiver, stop).await
        });
    }
    // All scopes share the caches of cluster-scoped resources.
    let ended = stop.clone();
    scopes.spawn(async move {
        tokio::select! {
            Some(_) = cluster_scoped_tasks.join_next() => Err(Error::WatchEnded),
            () = ended.cancelled() => Ok(()),
        }
    });
    let routing = tokio::spawn(route_changes(changed, senders));
    let mut ended = Ok(());
    while let Some(scope) = scopes.join_next().await {
        let scope = scope.unwrap_or(Err(Error::WatchEnded));
        if scope.is_err() && ended.is_ok() {
            ended = scope;
            stop.cancel();
        }
    }
    routing.abort();
    ended
}

/// Forwards changed clusters to the controller of their namespace.
async fn route_changes(
    mut changed: mpsc::Receiver<NamespacedName>,
    senders: Vec<(WatchScope, mpsc::Sender<NamespacedName>)>,
) {
    while let Some(key) = changed.recv().await {
        let route = senders.iter().find(|(watched, _)| includes_namespace(watched, &key.namespace));
        if let Some((_, sender)) = route {
            // If the channel is full, many reconciles are already waiting.
            let _ = sender.try_send(key);
        }
    }
}

/// Runs the controllers of one scope.
async fn run_scope(
    context: Arc<Context>,
    watched: WatchScope,
    Watches { clusters: cluster_queue, tables: table_queue, users: user_queue, tasks: mut watches }: Watches,
    changed: mpsc::Receiver<NamespacedName>,
    stop: CancellationToken,
) -> Result<(), Error> {
    let to_ref = |key: NamespacedName| ObjectRef::<KVCluster>::new(&key.name).within(&key.namespace);
    let clusters = Controller::new(watched.api::<KVCluster>(&context.client), watcher::Config::default())
        .reconcile_on(cluster_queue.into_stream().map(to_ref))
        .reconcile_on(ReceiverStream::new(changed).map(to_ref));
    let all_tables = context.caches.tables.clone();
    let tables = Controller::new(watched.api::<KVTable>(&context.client), watcher::Config::default())
        .reconcile_on(table_queue.into_stream().flat_map(move |tables| {
            let affected = all_tables.state_filter(|table| {
                table.spec.cluster == tables.cluster.name
                    && table.namespace().as_ref() == Some(&tables.cluster.namespace)
                    && tables.table.as_ref().is_none_or(|named| named == table.table_name())
            });
            let refs: Vec<_> = affected.iter().map(|table| ObjectRef::from_obj(table.as_ref())).collect();
            futures::stream::iter(refs)
        }));
    let users = Controller::new(watched.api::<KVUser>(&context.client), watcher::Config::default());
    let all_users = users.store();
    let swept_users = users.store();
    let users = users.reconcile_on(user_queue.into_stream().flat_map(move |cluster| {
        let affected = all_users.state_filter(|user| in_namespace_of(user, &user.spec.cluster) == cluster);
        futures::stream::iter(affected).map(|user| ObjectRef::from_obj(user.as_ref()))
    }));
    let backups = Controller::new(watched.api::<KVBackup>(&context.client), watcher::Config::default());
    let controllers = futures::future::join4(
        reconciler::run(clusters, &context, &stop),
        reconciler::run(tables, &context, &stop),
        reconciler::run(users, &context, &stop),
        reconciler::run(backups, &context, &stop),
    );
    tokio::select! {
        _ = controllers => {
            if stop.is_cancelled() { Ok(()) } else { Err(Error::WatchEnded) }
        }
        () = sweep::run(&context, &swept_users) => Err(Error::WatchEnded),
        Some(_) = watches.join_next() => Err(Error::WatchEnded),
    }
}
