//! Executes a plan. The only decision here is whether a step is still safe.
//!
//! `gates.rs` checks each step that cannot be undone right before it: the data plane confirms that no data
//! is lost, and the API server confirms that the cached objects are current.
//!
//! A blocked step stops only the steps that depend on it. Finished steps stay in effect,
//! and the next plan continues from there.

use std::collections::BTreeMap;
use std::sync::Arc;

use crds::annotations::{CLUSTER_ID, FIRST_CLAIM, NODE_ID, POOL, REMOVED_NODE};
use crds::{ByteQuantity, KVCluster};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;
use units::capitalize;

use super::admission::preflight_pod;
use super::annotations::DRAINED_NODE;
use super::objects::{claim, labels};
use super::observe::ClusterState;
use super::observed::{DeclaredVolume, Identity, PreflightScope, Seat, Set};
use super::plan::{Plan, Step};
use super::update::TemplateNote;
use super::validate::ValidCluster;
use crate::context::Context;
use crate::dataplane::{Connection, stable_message};
use crate::faults;
use crate::runtime::caches::{INSTANCE, namespaced_name};
use crate::runtime::objects::{self, MANAGER, ManagedObject, ObjectError};

mod gates;
mod sets;

/// The result of executing a plan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// The steps that were executed.
    pub done: Vec<Step>,
    /// The first step that was blocked.
    pub blocked: Option<BlockedStep>,
}

/// A step that could not be executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedStep {
    pub step: Step,
    /// The explanation for humans.
    pub why: String,
    pub by: BlockCause,
}

/// What blocked a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockCause {
    /// The data plane reports that the step would lose a quorum or data.
    SafetyCheck,
    /// The data plane rejected the step.
    DataPlane,
    /// The data plane or the API server did not respond.
    Unreachable,
    /// The API server rejected the step.
    ApiServer,
    /// The observed state is outdated. This is not a failure: the next reconcile makes a new plan
    /// at once.
    Conflict,
}

/// Executes the plan of one cluster.
pub struct Executor<'a> {
    /// The shared state of the reconcilers.
    pub context: &'a Context,
    pub resource: &'a KVCluster,
    /// The validated spec. None while the resource is being deleted.
    pub cluster: Option<&'a ValidCluster>,
    /// The observed state.
    pub found: &'a ClusterState,
    /// The plan to execute.
    pub plan: &'a Plan,
    /// The `StatefulSets` with the changes of this plan. The cache shows these later.
    sets: Mutex<BTreeMap<Seat, Arc<StatefulSet>>>,
}

impl<'a> Executor<'a> {
    /// Creates an executor for a plan.
    pub fn new(
        context: &'a Context,
        resource: &'a KVCluster,
        cluster: Option<&'a ValidCluster>,
        found: &'a ClusterState,
        plan: &'a Plan,
    ) -> Self {
        Self { context, resource, cluster, found, plan, sets: Mutex::new(found.sets.clone()) }
    }
}

impl Executor<'_> {
    /// Executes the steps in order, except those that depend on a blocked one.
    pub async fn execute(&self) -> Outcome {
        let mut outcome = Outcome::default();
        let reference = self.resource.object_ref(&());
        let fault = self.context.fault.as_ref();
        let mut undone: Vec<&Step> = Vec::new();
        for step in &self.plan.steps {
            if undone.iter().any(|earlier| step.depends_on(earlier)) {
                undone.push(step);
                continue;
            }
            // Later moves are for the case that the pod could not restart. If it did restart, they
            // would delay the next restart.
            let restarted = |done: &Step| matches!(done, Step::RestartPod { .. });
            if matches!(step, Step::StartMoves { .. }) && outcome.done.iter().any(restarted) {
                continue;
            }
            faults::before(fault, step.name());
            match self.execute_step(step).await {
                Ok(()) => {
                    self.context.metrics.step(step.name());
                    tracing::info!(
                        cluster = self.name(),
                        namespace = self.namespace(),
                        step = step.name(),
                        "{step}"
                    );
                    self.context
                        .events
                        .publish_normal(&reference, &event_reason(step), &event_note(step))
                        .await;
                    faults::after(fault, step.name());
                    outcome.done.push(step.clone());
                }
                Err((by, why)) => {
                    self.publish_blocked_event(&reference, step, by, &why).await;
                    outcome.blocked.get_or_insert(BlockedStep { step: step.clone(), why, by });
                    undone.push(step);
                }
            }
        }
        outcome
    }

    async fn publish_blocked_event(
        &self,
        reference: &ObjectReference,
        step: &Step,
        by: BlockCause,
        why: &str,
    ) {
        tracing::info!(cluster = self.name(), step = step.name(), why, "a step is blocked");
        // The status shows the reason since its first occurrence. Further Events would be noise.
        if self.is_in_status(why) {
            return;
        }
        let note = format!("Blocked: {step}. {why}");
        match by {
            BlockCause::Conflict => {}
            BlockCause::SafetyCheck => {
                self.context.events.publish_normal(reference, "StepBlocked", &note).await;
            }
            BlockCause::DataPlane | BlockCause::Unreachable | BlockCause::ApiServer => {
                self.context.events.publish_warning(reference, "StepFailed", &note).await;
            }
        }
    }

    /// Whether the status already contains this message.
    pub fn is_in_status(&self, why: &str) -> bool {
        let conditions = self.resource.status.iter().flat_map(|status| &status.conditions);
        let mut progress =
            conditions.filter(|condition| matches!(&*condition.type_, "Reconciling" | "Stalled"));
        progress.any(|condition| condition.message.ends_with(why))
    }

    async fn execute_step(&self, step: &Step) -> StepResult {
        match step {
            Step::CreateClaim { seat, size, declared, first, .. } => {
                self.create_claim(seat, *size, declared, *first).await
            }
            Step::MarkClaim { claim } => self.label_claim(claim, FIRST_CLAIM, "true").await,
            Step::LabelClaim { claim, node } => self.label_claim(claim, NODE_ID, &node.to_string()).await,
            Step::MarkDrained { claim, node } => {
                self.label_claim(claim, DRAINED_NODE, &node.to_string()).await
            }
            Step::UnmarkDrained { claim, .. } => {
                self.patch_claim(claim, &json!({ "metadata": { "labels": { DRAINED_NODE: null } } })).await
            }
            Step::MarkRemoved { claim, node } => {
                self.label_claim(claim, REMOVED_NODE, &node.to_string()).await
            }
            Step::GrowClaim { claim, to, declared, .. } => {
                let requests = json!({ "storage": ByteQuantity::from(*to) });
                self.change_volume(claim, declared, json!({ "resources": { "requests": requests } })).await
            }
            Step::ModifyClaim { claim, declared } => {
                let spec = json!({ "volumeAttributesClassName": declared.attributes_class });
                self.change_volume(claim, declared, spec).await
            }
            Step::DeleteClaim { seat, claim, uid, node, unchecked } => {
                if !unchecked {
                    self.check_claim_unused(seat, *node).await?;
                }
                self.delete::<PersistentVolumeClaim>(claim, uid, false).await
            }
            Step::DeletePendingClaim { claim, uid } => self.delete_pending_claim(claim, uid).await,
            Step::CreateStatefulSet { seat, own, .. } => {
                self.change_set(seat, |set| *set = Set { replicas: 1, own: own.clone(), ..Set::default() })
                    .await
            }
            Step::ScaleStatefulSet { seat, to, .. } => {
                if *to == 0 {
                    self.check_claim_stays(seat).await?;
                }
                self.change_set(seat, |set| set.replicas = *to).await
            }
            Step::ClearPlacement { seat, .. } => self.change_set(seat, |set| set.own.placement = None).await,
            Step::KeepTemplate { seat, inputs, .. } => {
                self.change_set(seat, |set| set.own.kept_inputs.clone_from(inputs)).await
            }
            Step::CreatePreflight { seat, scope, .. } => self.create_preflight(seat, *scope).await,
            Step::DeletePreflight { pod, uid } => self.delete::<Pod>(pod, uid, true).await,
            Step::SwitchTemplate { .. }
            | Step::RollBackTemplate { .. }
            | Step::RecordGoodTemplate { .. }
            | Step::ForgetGoodTemplate { .. }
            | Step::RetryPods { .. } => match step.template_note(self.found.observed.now) {
                Some((pool, note)) => self.change_pool(pool, &note).await,
                None => Ok(()),
            },
            Step::DeleteStatefulSet { seat, unchecked, .. } => {
                if !unchecked {
                    self.check_seat_unused(seat).await?;
                }
                self.delete_set(seat).await
            }
            Step::Init { pod } => {
                let address = self.current_address(pod).await?;
                self.connection()?.init(&address, self.found.cluster_id).await.map_err(data_plane)
            }
            Step::Join { pod } => {
                let member = self.member()?;
                let address = self.current_address(pod).await?;
                let of = self.current_address(member).await?;
                self.connection()?.join(&address, &of).await.map_err(data_plane)
            }
            Step::Restore(request) => {
                let member = self.connection()?.member().await.map_err(data_plane)?;
                member.restore_cluster(request.as_ref().clone()).await.map_err(data_plane)
            }
            Step::Drain { node, .. } => self.connection()?.drain(*node).await.map_err(data_plane),
            Step::Undrain { node, .. } => self.connection()?.undrain(*node).await.map_err(data_plane),
            Step::Remove { node, .. } => self.connection()?.remove(*node).await.map_err(data_plane),
            Step::TransferLeaders { node, .. } => {
                // The step that needs the leaders to be gone checks the result.
                if let Err(error) = self.connection()?.transfer_leaders(*node).await {
                    tracing::info!(%node, %error, "could not transfer all leaders");
                }
                Ok(())
            }
            Step::RestartPod { pod, uid, gate, pool } => {
                // An interrupted change may not have reached the `StatefulSet` of this pod.
                self.change_pool(pool, &TemplateNote::Unchanged).await?;
                self.check_restart(pod, uid, *gate).await?;
                self.delete::<Pod>(pod, uid, false).await
            }
            Step::FencePod { pod, uid, gate, pool, fenced } => {
                self.check_restart(pod, uid, *gate).await?;
                self.change_pool(pool, &TemplateNote::Fenced(fenced.clone())).await?;
                self.delete::<Pod>(pod, uid, false).await
            }
            Step::MarkUnready { pod, uid } => self.mark_unready(pod, uid).await,
            Step::ForceDeletePod { pod, uid, node, unchecked } => {
                if !unchecked {
                    self.check_pod_unused(pod, *node).await?;
                }
                self.delete::<Pod>(pod, uid, true).await
            }
            Step::StartMoves { orders, revision, .. } => {
                match self.connection()?.start_moves(orders, *revision).await {
                    // Rejected because the partition map has changed.
                    Err(error) if error.reason() == Some(trilith_client::Reason::Conflict) => {
                        Err(conflict(error.to_string()))
                    }
                    done => done.map_err(data_plane),
                }
            }
            Step::CancelMove { id } => self.connection()?.cancel_move(*id).await.map_err(data_plane),
            Step::DeclareSettings { declared_in, settings } => {
                self.connection()?.declare_settings(declared_in, settings).await.map_err(data_plane)
            }
            Step::RaiseVersion { to, .. } => self.connection()?.raise_version(*to).await.map_err(data_plane),
            Step::ConfirmDeletion => self.confirm_deletion().await,
        }
    }

    /// Does what Kubernetes does with the pods of a machine that it has found to be lost.
    async fn mark_unready(&self, pod: &str, uid: &str) -> StepResult {
        let condition = json!({
            "type": "Ready",
            "status": "False",
            "reason": "NodeUnreachable",
            "message": "Neither the other storage nodes nor the operator can reach this node.",
            "lastTransitionTime": Timestamp::from_second(self.found.observed.now).unwrap_or_default().to_string(),
        });
        let patch =
            Patch::Strategic(json!({ "metadata": { "uid": uid }, "status": { "conditions": [condition] } }));
        let params = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        match self.api::<Pod>().patch_status(pod, &params, &patch).await {
            // The pod was deleted, or another one has its name.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 422) => {
                Err(conflict(status.message))
            }
            done => done.map(drop).map_err(api_server),
        }
    }

    async fn create_claim(
        &self,
        seat: &Seat,
        size: u64,
        declared: &DeclaredVolume,
        first: bool,
    ) -> StepResult {
        let Some((cluster, pool)) = self.pool(&seat.pool) else { return Ok(()) };
        let claim = claim::claim(cluster, pool, seat.ordinal, self.found.cluster_id, size, declared, first);
        let api: Api<PersistentVolumeClaim> = self.api();
        let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        match api.create(&params, &claim).await {
            Ok(_) => Ok(()),
            // The claim is not in the cache yet, or it does not have our labels. The next reconcile
            // tells which.
            Err(kube::Error::Api(status)) if status.code == 409 => self.is_labelled(&claim).await,
            Err(error) => Err(api_server(error)),
        }
    }

    async fn change_volume(
        &self,
        claim: &str,
        declared: &DeclaredVolume,
        spec: serde_json::Value,
    ) -> StepResult {
        let metadata = json!({ "annotations": claim::annotations(declared) });
        self.patch_claim(claim, &json!({ "metadata": metadata, "spec": spec })).await
    }

    async fn create_preflight(&self, seat: &Seat, scope: PreflightScope) -> StepResult {
        let pod =
            self.cluster.and_then(|cluster| preflight_pod(self.context, cluster, self.found, seat, scope));
        let pod = pod.ok_or_else(|| conflict("The pod of the node no longer exists."))?;
        let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        match self.api::<Pod>().create(&params, &pod).await {
            // It is not in the cache yet.
            Err(kube::Error::Api(status)) if status.code == 409 => Err(conflict(status.message)),
            done => done.map(drop).map_err(api_server),
        }
    }

    async fn is_labelled(&self, claim: &PersistentVolumeClaim) -> StepResult {
        let api: Api<PersistentVolumeClaim> = self.api();
        let present = api.get(&claim.name_any()).await.map_err(api_server)?;
        // Pool `a` of cluster `shop-eu` and pool `eu-a` of cluster `shop` have claims with the same
        // names.
        let same = |label: &str| present.labels().get(label) == claim.labels().get(label);
        if present.labels().contains_key(CLUSTER_ID) && same(INSTANCE) && same(POOL) {
            return Ok(());
        }
        let why = format!("Claim {} already exists and belongs to another owner.", claim.name_any());
        Err((BlockCause::ApiServer, why))
    }

    async fn label_claim(&self, claim: &str, label: &str, value: &str) -> StepResult {
        self.patch_claim(claim, &json!({ "metadata": { "labels": { label: value } } })).await
    }

    /// Deletes a claim, unless it has a volume in the meantime.
    async fn delete_pending_claim(&self, claim: &str, uid: &str) -> StepResult {
        let api: Api<PersistentVolumeClaim> = self.api();
        let phase = api.get_opt(claim).await.map_err(api_server)?.and_then(|claim| claim.status?.phase);
        if phase.as_deref() == Some("Bound") {
            return Err(conflict(format!("Claim {claim} has a volume in the meantime.")));
        }
        self.delete::<PersistentVolumeClaim>(claim, uid, false).await
    }

    async fn patch_claim(&self, claim: &str, patch: &serde_json::Value) -> StepResult {
        let api: Api<PersistentVolumeClaim> = self.api();
        objects::merge_patch(&api, claim, patch).await.map(drop).map_err(api_server)
    }

    /// If the policy deletes data, the API server is asked for remaining
    /// claims, because the caches may not contain a new claim yet.
    async fn confirm_deletion(&self) -> StepResult {
        if self.found.is_data_deleted_with(self.resource) {
            let api: Api<PersistentVolumeClaim> = self.api();
            let own = labels::query(&labels::of_cluster(&self.name()));
            let left = api.list(&ListParams::default().labels(&own)).await.map_err(api_server)?;
            if let Some(claim) = left.items.first() {
                return Err((BlockCause::Conflict, format!("Claim {} still exists.", claim.name_any())));
            }
        }
        Ok(())
    }

    async fn delete<K: ManagedObject>(&self, name: &str, uid: &str, force: bool) -> StepResult {
        objects::delete(&self.api::<K>(), name, uid, force).await.map_err(api_server)
    }

    fn pool(&self, name: &str) -> Option<(&ValidCluster, &super::validate::ValidPool)> {
        let cluster = self.cluster?;
        Some((cluster, cluster.pool(name)?))
    }

    fn connection(&self) -> Result<Connection, (BlockCause, String)> {
        let connection = self.context.connections.get(&namespaced_name(self.resource));
        connection.ok_or_else(|| (BlockCause::Unreachable, "No pod has an address yet.".to_owned()))
    }

    fn address(&self, pod: &str) -> Result<String, (BlockCause, String)> {
        self.found.address(pod).ok_or_else(|| (BlockCause::Unreachable, format!("{pod} has no address yet.")))
    }

    /// A pod that has joined the cluster, preferably a ready one.
    fn member(&self) -> Result<&str, (BlockCause, String)> {
        let members = self.found.observed.pods.iter().filter(|pod| matches!(pod.identity, Identity::Node(_)));
        let best =
            members.filter(|pod| self.found.hosts.contains_key(&pod.name)).min_by_key(|pod| !pod.ready);
        best.map_or_else(
            || Err((BlockCause::Unreachable, "No pod has joined the cluster yet.".to_owned())),
            |pod| Ok(pod.name.as_str()),
        )
    }

    fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.context.client.clone(), &self.namespace())
    }

    fn name(&self) -> String {
        self.resource.name_any()
    }

    fn namespace(&self) -> String {
        self.resource.namespace().unwrap_or_default()
    }
}

type StepResult = Result<(), (BlockCause, String)>;

fn data_plane(error: trilith_client::Error) -> (BlockCause, String) {
    tracing::info!(%error, "the data plane did not execute a step");
    (
        if error.is_unreachable() { BlockCause::Unreachable } else { BlockCause::DataPlane },
        stable_message(&error),
    )
}

fn api_server(error: kube::Error) -> (BlockCause, String) {
    let by = if objects::is_rejection(&error) { BlockCause::ApiServer } else { BlockCause::Unreachable };
    (by, objects::api_error_message(&error))
}

fn object(error: ObjectError) -> (BlockCause, String) {
    let by = match &error {
        ObjectError::Stale { .. } => BlockCause::Conflict,
        ObjectError::Rejected { source, .. } if !objects::is_rejection(source) => BlockCause::Unreachable,
        _ => BlockCause::ApiServer,
    };
    (by, error.to_string())
}

/// The observed state is outdated. The next reconcile makes a new plan.
fn conflict(what: impl Into<String>) -> (BlockCause, String) {
    (BlockCause::Conflict, what.into())
}

fn unsafe_step(why: String) -> (BlockCause, String) {
    (BlockCause::SafetyCheck, why)
}

/// The reason of a step's Event: its name in `CamelCase`.
fn event_reason(step: &Step) -> String {
    step.name().split('-').map(capitalize).collect()
}

fn event_note(step: &Step) -> String {
    capitalize(&step.to_string())
}
