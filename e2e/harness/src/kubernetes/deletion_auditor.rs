//! Checks that no pod or volume claim of a cluster is deleted too early.
//!
//! A pod that will not be recreated may be deleted once its node has been removed. A pod that will
//! be recreated may be deleted while all other pods are ready. A claim may be deleted once the node
//! that owns its data has been removed, or if its pod never joined. The check runs just after a deletion.
//! This is sufficient, because a removed node never returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Context as _;
use crds::annotations::NODE_ID;
use futures::StreamExt as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource, ResourceExt as _};
use tokio::task::JoinSet;

use super::{pods, workload_checker::WorkloadChecker};
use crate::history::guarded::UnpoisonedMutex;

/// The deletions observed so far.
#[derive(Debug, Clone, Default)]
pub struct Deletions {
    /// All deleted objects, in order.
    pub all: Vec<String>,
    /// Objects that were deleted too early, with the reason.
    pub too_early: Vec<String>,
}

/// A running auditor.
pub struct DeletionAuditor {
    deletions: Arc<UnpoisonedMutex<Deletions>>,
    /// The background tasks. Dropping the auditor stops them.
    _tasks: JoinSet<()>,
}

impl DeletionAuditor {
    /// Starts to watch the storage pods and the claims of a cluster.
    pub fn start(client: &Client, namespace: &str, cluster: &str, checker: &WorkloadChecker) -> Self {
        let deletions = Arc::new(UnpoisonedMutex::default());
        let mut tasks = JoinSet::new();
        let round = Audit {
            cluster: cluster.to_owned(),
            stateful_sets: Api::namespaced(client.clone(), namespace),
            checker: checker.clone(),
            deletions: Arc::clone(&deletions),
        };
        let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
        tasks.spawn(round.clone().audit_pods(pods));
        tasks.spawn(round.audit_claims(claims));
        Self { deletions, _tasks: tasks }
    }

    /// The deletions observed so far.
    pub fn deletions(&self) -> Deletions {
        self.deletions.lock().clone()
    }

    /// Checks that something was deleted, and nothing too early.
    pub fn check(&self) -> anyhow::Result<()> {
        let seen = self.deletions();
        anyhow::ensure!(seen.too_early.is_empty(), "deleted too early: {}", seen.too_early.join("; "));
        anyhow::ensure!(!seen.all.is_empty(), "no deletion was observed");
        Ok(())
    }
}

#[derive(Clone)]
struct Audit {
    cluster: String,
    stateful_sets: Api<StatefulSet>,
    checker: WorkloadChecker,
    deletions: Arc<UnpoisonedMutex<Deletions>>,
}

impl Audit {
    fn labels(&self, more: &str) -> watcher::Config {
        watcher::Config::default().labels(&format!("app.kubernetes.io/instance={}{more}", self.cluster))
    }

    async fn audit_pods(self, api: Api<Pod>) {
        let mut ready: BTreeMap<String, bool> = BTreeMap::new();
        let mut deleting = BTreeSet::new();
        let labels = self.labels(",app.kubernetes.io/component=storage");
        let mut events = Box::pin(watcher(api, labels).default_backoff());
        while let Some(event) = events.next().await {
            let Some((pod, gone)) = changed_object(event) else { continue };
            let name = pod.name_any();
            if is_being_deleted(&pod, gone) && deleting.insert(pod.uid().unwrap_or_default()) {
                let unready: Vec<String> = ready
                    .iter()
                    .filter(|(other, ready)| **other != name && !**ready)
                    .map(|(other, _)| other.clone())
                    .collect();
                self.deletions.lock().all.push(format!("pod {name}"));
                if let Err(why) = self.check_pod(&name, &unready).await {
                    self.deletions.lock().too_early.push(format!("pod {name}: {why:#}"));
                }
            }
            if gone {
                ready.remove(&name);
            } else {
                ready.insert(name, pods::is_ready(&pod));
            }
        }
    }

    async fn audit_claims(self, api: Api<PersistentVolumeClaim>) {
        let mut deleting = BTreeSet::new();
        let mut events = Box::pin(watcher(api, self.labels("")).default_backoff());
        while let Some(event) = events.next().await {
            let Some((claim, gone)) = changed_object(event) else { continue };
            if is_being_deleted(&claim, gone) && deleting.insert(claim.uid().unwrap_or_default()) {
                let name = claim.name_any();
                self.deletions.lock().all.push(format!("claim {name}"));
                if let Err(why) = self.check_claim(&claim).await {
                    self.deletions.lock().too_early.push(format!("claim {name}: {why:#}"));
                }
            }
        }
    }

    /// Checks whether a pod may be deleted now.
    async fn check_pod(&self, name: &str, unready: &[String]) -> anyhow::Result<()> {
        if self.will_be_recreated(name).await? {
            anyhow::ensure!(unready.is_empty(), "while {} were not ready", unready.join(", "));
            return Ok(());
        }
        let cluster = self.checker.cluster().await.context("cannot tell whether its node was removed")?;
        let state = cluster.node(name).map_or("REMOVED", |node| node.state.as_str());
        anyhow::ensure!(state == "REMOVED", "it will not be recreated, and its node is {state}");
        Ok(())
    }

    /// Whether the pod's `StatefulSet` will recreate it.
    async fn will_be_recreated(&self, name: &str) -> anyhow::Result<bool> {
        let set = self.stateful_sets.get_opt(pods::stateful_set(name)?).await;
        let set = set.context("cannot read its StatefulSet")?;
        let set = set.filter(|set| set.metadata.deletion_timestamp.is_none());
        Ok(set.and_then(|set| set.spec?.replicas) == Some(1))
    }

    /// Checks whether a claim may be deleted now.
    async fn check_claim(&self, claim: &PersistentVolumeClaim) -> anyhow::Result<()> {
        let cluster = self.checker.cluster().await.context("cannot tell whether its node was removed")?;
        let holder = match claim.labels().get(NODE_ID) {
            Some(id) => cluster.nodes.iter().find(|node| node.id == *id),
            None => cluster.node(claim.name_any().strip_prefix("data-").context("it has no pod")?),
        };
        let state = holder.map_or("REMOVED", |node| node.state.as_str());
        anyhow::ensure!(state == "REMOVED", "its node is {state}");
        Ok(())
    }
}

fn changed_object<K>(event: watcher::Result<Event<K>>) -> Option<(K, bool)> {
    match event {
        Ok(Event::Apply(object) | Event::InitApply(object)) => Some((object, false)),
        Ok(Event::Delete(object)) => Some((object, true)),
        // The watcher restarts by itself after an error, and then lists all objects again.
        Ok(Event::Init | Event::InitDone) | Err(_) => None,
    }
}

fn is_being_deleted<K: Resource>(object: &K, gone: bool) -> bool {
    gone || object.meta().deletion_timestamp.is_some()
}
