//! Checks right before steps that cannot be undone.
//!
//! A plan is based on caches that may be slightly outdated. Therefore the data plane is asked again
//! whether the data of a pod or claim is still needed, and the API server whether the pods are
//! unchanged. If not, the step is blocked, and the next reconcile makes a new one.

use k8s_openapi::api::core::v1 as core;
use kube::Api;
use kube::api::ListParams;
use placement::NodeId;
use units::counted;

use super::{BlockCause, Executor, StepResult, api_server, conflict, data_plane, unsafe_step};
use crate::cluster::objects::{labels, names};
use crate::cluster::observe;
use crate::cluster::observed::{Identity, Pod, Seat};
use crate::cluster::plan::Gate;
use crate::dataplane::{ReportedIdentity, Verdict};

impl Executor<'_> {
    /// Checks whether a pod may be deleted, so that its `StatefulSet` recreates it.
    pub(super) async fn check_restart(&self, pod: &str, uid: &str, gate: Gate) -> StepResult {
        if let Some(seat) = names::seat_of_pod(&self.name(), pod) {
            self.check_claim_stays(&seat).await?;
        }
        match gate {
            Gate::NeverRan => match self.current_pod(pod).await? {
                Some(now) if now.uid == uid && now.never_ran => Ok(()),
                _ => Err(conflict(format!("{pod} has started in the meantime."))),
            },
            Gate::Crashing => match self.current_pod(pod).await? {
                Some(now) if now.uid == uid && now.is_crashing(self.found.observed.now) => Ok(()),
                _ => Err(conflict(format!("{pod} no longer crashes."))),
            },
            Gate::Fenced => match self.current_pod(pod).await? {
                Some(now) if now.uid == uid && now.fenced => Ok(()),
                _ => Err(conflict(format!("{pod} was replaced in the meantime."))),
            },
            Gate::Forced => Ok(()),
            Gate::NotInCluster => {
                let address = self.current_address(pod).await?;
                match self.connection()?.identify(&address).await.map_err(data_plane)? {
                    ReportedIdentity::NoCluster => Ok(()),
                    ReportedIdentity::Node(..) => {
                        Err(conflict(format!("{pod} has joined the cluster in the meantime.")))
                    }
                }
            }
            Gate::CanRestart { node, with_leaders, single_replica } => {
                let connection = self.connection()?;
                if !with_leaders {
                    let remaining =
                        connection.remaining_leaders(node, single_replica).await.map_err(data_plane)?;
                    if remaining > 0 {
                        return Err(unsafe_step(format!(
                            "The node still leads {}.",
                            counted(remaining, "group")
                        )));
                    }
                }
                // Another pod may be terminating although the cache and the data plane still show
                // it as healthy.
                self.check_pods_unchanged().await?;
                self.check_others_run(node)?;
                match connection.can_restart(node, single_replica).await.map_err(data_plane)? {
                    Verdict::Yes => Ok(()),
                    Verdict::No(why) => Err(unsafe_step(why)),
                }
            }
        }
    }

    /// Checks that the other nodes on which the data plane counts are not about to stop, and have not just stopped.
    fn check_others_run(&self, restarting: NodeId) -> StepResult {
        let observed = &self.found.observed;
        let runs =
            |node| observed.pods.iter().any(|pod| pod.identity == Identity::Node(node) && !pod.deleting);
        let mut others = observed.data.known().into_iter().flat_map(|view| view.nodes.values());
        match others.find(|node| node.id != restarting && node.alive && !runs(node.id)) {
            Some(node) => Err(unsafe_step(format!("{} is restarting.", node.name))),
            None => Ok(()),
        }
    }

    /// Checks that the data of a node outlives its pod. Kubernetes keeps a deleted claim only while its pod runs.
    pub(super) async fn check_claim_stays(&self, seat: &Seat) -> StepResult {
        if !self.found.observed.has_member_data(seat) {
            return Ok(());
        }
        let name = names::claim(&self.name(), &seat.pool, seat.ordinal);
        let claim = self.api::<core::PersistentVolumeClaim>().get_opt(&name).await.map_err(api_server)?;
        match claim.and_then(|claim| claim.metadata.deletion_timestamp) {
            Some(_) => Err(unsafe_step(format!("Claim {name} is being deleted."))),
            None => Ok(()),
        }
    }

    /// Checks that the data on a claim is no longer needed: the node on its label was removed, and
    /// no node has the name of its pod. The second check is needed because the label may be
    /// outdated.
    pub(super) async fn check_claim_unused(&self, seat: &Seat, node: Option<NodeId>) -> StepResult {
        if !self.found.observed.was_created() {
            return Ok(());
        }
        self.check_pod_unused(&names::pod(&self.name(), &seat.pool, seat.ordinal), node).await
    }

    /// Checks in the same way that a pod is no longer needed.
    pub(super) async fn check_pod_unused(&self, pod: &str, node: Option<NodeId>) -> StepResult {
        if let Some(node) = node {
            self.check_removed(node).await?;
        }
        self.check_name_unused(pod).await
    }

    /// Checks that the pod at a seat is no longer needed.
    pub(super) async fn check_seat_unused(&self, seat: &Seat) -> StepResult {
        let observed = &self.found.observed;
        if !observed.was_created() {
            return Ok(());
        }
        let node = match observed.pod(seat).map(|pod| pod.identity) {
            Some(Identity::Node(node)) => Some(node),
            Some(Identity::NoCluster) => None,
            _ => observed.claim(seat).and_then(|claim| claim.node),
        };
        if let Some(node) = node {
            self.check_removed(node).await?;
        }
        self.check_name_unused(&names::pod(&self.name(), &seat.pool, seat.ordinal)).await
    }

    async fn check_removed(&self, node: NodeId) -> StepResult {
        match self.connection()?.was_removed(node).await.map_err(data_plane)? {
            true => Ok(()),
            false => Err(unsafe_step(format!("Node {node} was not removed from the cluster."))),
        }
    }

    async fn check_name_unused(&self, pod: &str) -> StepResult {
        let view = self.connection()?.observe().await.map_err(data_plane)?;
        match view
            .filter(|view| view.cluster == self.found.cluster_id)
            .as_ref()
            .map(|view| view.node_named(pod))
        {
            Some(None) => Ok(()),
            Some(Some(node)) => {
                Err(unsafe_step(format!("{pod} is node {}, which is still in the cluster.", node.id)))
            }
            None => Err(unsafe_step("The response came from another cluster.".to_owned())),
        }
    }

    /// The address of a pod, if it is still the pod that was observed at this address. Kubernetes
    /// may reassign the address to another pod, even of another cluster.
    pub(super) async fn current_address(&self, name: &str) -> Result<String, (BlockCause, String)> {
        let address = self.address(name)?;
        let seen = self.found.observed.pods.iter().find(|pod| pod.name == name);
        let now = self.pods().get_opt(name).await.map_err(api_server)?;
        let same = now.as_ref().is_some_and(|now| {
            now.metadata.uid.as_ref() == seen.map(|seen| &seen.uid)
                && observe::host(now).as_ref() == self.found.hosts.get(name)
        });
        if same { Ok(address) } else { Err(conflict(format!("{name} was replaced by another pod."))) }
    }

    async fn check_pods_unchanged(&self) -> StepResult {
        let own = labels::query(&labels::pods(&self.name()));
        let now = self.pods().list(&ListParams::default().labels(&own)).await.map_err(api_server)?;
        let mut now: Vec<Pod> = now.iter().filter_map(|pod| observe::pod_of(&self.name(), pod)).collect();
        now.sort_by(|one, other| one.seat.cmp(&other.seat));
        let matters = |pod: &Pod| (pod.uid.clone(), pod.ready, pod.deleting);
        let seen = &self.found.observed.pods;
        match now.iter().map(matters).eq(seen.iter().map(matters)) {
            true => Ok(()),
            false => Err(conflict("The pods have changed since they were observed.")),
        }
    }

    /// The current state of a pod.
    async fn current_pod(&self, name: &str) -> Result<Option<Pod>, (BlockCause, String)> {
        let pod = self.pods().get_opt(name).await.map_err(api_server)?;
        Ok(pod.and_then(|pod| observe::pod_of(&self.name(), &pod)))
    }

    fn pods(&self) -> Api<core::Pod> {
        self.api()
    }
}
