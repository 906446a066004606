//! The steps of a plan, as data. Tests compare them, Events show them, and the fault points for
//! tests have their names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crds::ByteQuantity;
use placement::{Move, NodeId};
use proto::v1::RestoreClusterRequest;
use units::counted;

use crate::cluster::observed::{Claim, DeclaredVolume, NodeRecord, PreflightScope, Seat};
use crate::cluster::update::{FailedChange, GoodTemplate, TemplateNote};
use crate::dataplane::restore_target;

/// One step of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Creates a claim, before its pod.
    CreateClaim {
        /// The seat of the claim.
        seat: Seat,
        /// The name of the claim.
        claim: String,
        /// Its size in bytes.
        size: u64,
        declared: DeclaredVolume,
        /// Whether the cluster is created on this claim.
        first: bool,
    },
    /// Marks a claim as the one on which the cluster is created.
    MarkClaim {
        /// The name of the claim.
        claim: String,
    },
    /// Labels a claim with the node that owns its data.
    LabelClaim {
        /// The name of the claim.
        claim: String,
        node: NodeId,
    },
    /// Records on a claim that all replicas have moved off its node. Only such a claim is deleted later.
    MarkDrained {
        /// The name of the claim.
        claim: String,
        node: NodeId,
    },
    /// Removes that record, because the node may get replicas again.
    UnmarkDrained {
        /// The name of the claim.
        claim: String,
        node: NodeId,
    },
    /// Records on a claim that is kept that its node was removed.
    MarkRemoved {
        /// The name of the claim.
        claim: String,
        node: NodeId,
    },
    /// Expands a claim.
    GrowClaim {
        /// The name of the claim.
        claim: String,
        /// The previous size in bytes.
        from: u64,
        /// The new size in bytes.
        to: u64,
        declared: DeclaredVolume,
    },
    /// Gives a claim the declared volume attributes class.
    ModifyClaim {
        /// The name of the claim.
        claim: String,
        declared: DeclaredVolume,
    },
    /// Deletes a claim and its data.
    DeleteClaim {
        seat: Seat,
        /// The name of the claim.
        claim: String,
        /// The UID of the claim, so that a new claim with the same name is never deleted.
        uid: String,
        /// The removed node that owned the data. This is checked again right before the deletion.
        node: Option<NodeId>,
        /// Whether that check is skipped, because the whole cluster is being deleted.
        unchecked: bool,
    },
    /// Deletes a claim that has no volume yet, so that it is created again with the declared storage
    /// class.
    DeletePendingClaim {
        /// The name of the claim.
        claim: String,
        /// The UID of the claim.
        uid: String,
    },
    /// Creates the `StatefulSet` of a node, with the template of its pool.
    CreateStatefulSet { seat: Seat, name: String, own: NodeRecord },
    /// Starts or stops the pod of a `StatefulSet`.
    ScaleStatefulSet {
        seat: Seat,
        name: String,
        /// The new number of pods.
        to: u32,
    },
    /// Lets the next pod of a node that has joined run wherever its pool may.
    ClearPlacement { seat: Seat, name: String },
    /// Lets the `StatefulSet` of a node keep an earlier template, or gives it that of its pool again.
    KeepTemplate {
        seat: Seat,
        name: String,
        /// The hash of the earlier template.
        inputs: Option<String>,
    },
    /// Creates a pod that shows whether the next pod of a node would start.
    CreatePreflight { seat: Seat, pod: String, scope: PreflightScope },
    DeletePreflight {
        pod: String,
        /// The UID of the pod.
        uid: String,
    },
    /// Switches a pool's `StatefulSets` to the template of other inputs. This restarts no pods.
    SwitchTemplate {
        pool: String,
        /// The hash of the inputs.
        to: String,
    },
    /// Rolls a change back to the last good template. The change is recorded, so that it is not retried.
    RollBackTemplate {
        pool: String,
        failed: FailedChange,
        /// The hash of the last good template.
        back_to: String,
    },
    /// Records the current template as the rollback target.
    RecordGoodTemplate { pool: String, good: GoodTemplate },
    /// Removes the rollback target, because pods crash with it.
    ForgetGoodTemplate { pool: String },
    /// Changes an annotation of a pool's `StatefulSets`, so that they try to create their missing pods at
    /// once. After rejections they would wait for up to 17 minutes.
    RetryPods { pool: String },
    /// Deletes a `StatefulSet` and its pod.
    DeleteStatefulSet {
        seat: Seat,
        name: String,
        /// Whether the check that it has no node is skipped: the cluster is being deleted, or there is no volume.
        unchecked: bool,
    },
    /// Creates the cluster on this pod.
    Init { pod: String },
    /// Joins a pod to the cluster.
    Join { pod: String },
    /// Starts to restore all data of a backup.
    Restore(Box<RestoreClusterRequest>),
    /// Drains a node.
    Drain {
        node: NodeId,
        /// The name of the node.
        name: String,
        why: DrainReason,
    },
    /// Cancels the drain of a node.
    Undrain {
        node: NodeId,
        /// The name of the node.
        name: String,
    },
    /// Removes a drained node from the cluster. Its id is never reused.
    Remove {
        node: NodeId,
        /// The name of the node.
        name: String,
    },
    /// Transfers the leaders of a node to other nodes.
    TransferLeaders {
        node: NodeId,
        /// The name of the node.
        name: String,
    },
    /// Deletes a pod, so that its `StatefulSet` recreates it.
    RestartPod {
        pod: String,
        /// The UID of the pod.
        uid: String,
        /// The check right before the deletion.
        gate: Gate,
        /// The pool of the pod.
        pool: String,
    },
    /// Restarts a pod with or without the process of its node, and records first for which nodes of
    /// the pool it does not run.
    FencePod {
        pod: String,
        /// The UID of the pod.
        uid: String,
        /// The check right before the deletion.
        gate: Gate,
        /// The pool of the pod.
        pool: String,
        /// The names of the nodes of the pool whose processes do not run any more.
        fenced: BTreeSet<String>,
    },
    /// Marks the pod of a dead node as not ready, so that it leaves the Service.
    MarkUnready {
        pod: String,
        /// The UID of the pod.
        uid: String,
    },
    /// Force-deletes a pod on a lost machine.
    ForceDeletePod {
        pod: String,
        /// The UID of the pod.
        uid: String,
        /// The removed node that ran in the pod. None: it had not joined yet.
        node: Option<NodeId>,
        /// Whether the check of the node is skipped, because the whole cluster is being deleted.
        unchecked: bool,
    },
    /// Starts moves of replicas and leaders.
    StartMoves {
        orders: Vec<Move>,
        /// Their descriptions for humans.
        lines: Vec<String>,
        /// The revision of the partition map that they were planned for.
        revision: u64,
    },
    CancelMove {
        /// The id of the move.
        id: u64,
    },
    /// Sets settings for all nodes at runtime. They cannot be changed elsewhere.
    DeclareSettings {
        /// The resource that declares the settings.
        declared_in: String,
        /// All settings that the resource declares.
        settings: BTreeMap<String, String>,
    },
    /// Raises the cluster version, so that nodes use newer data formats and protocols.
    RaiseVersion {
        /// The previous cluster version.
        from: u32,
        /// The new cluster version. It can never be lowered.
        to: u32,
    },
    /// Confirms that the data was handled according to the policy. The finalizer is removed after it.
    ConfirmDeletion,
}

/// Why a node is drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainReason {
    /// Its pool has more nodes than declared.
    Surplus,
    /// Its volume is a disk of a machine that is about to be drained, or has been tainted for too long.
    Cordoned,
    /// The declared pod cannot run where its volume is.
    Displaced,
    /// Its claim is being deleted.
    ClaimDeleted,
    /// The spec declares another class or a smaller size than its claim has.
    VolumeChanged,
    /// The node responds, but its pod has not served clients for too long.
    NotReady,
    /// The node has been unreachable for too long.
    Unreachable,
    /// The claim is lost, and a new node runs in the pod.
    IdentityLost,
    /// Its disk has failed twice within a week.
    DiskFailing,
}

/// The check right before a pod is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gate {
    /// The container never ran, so the pod cannot be queried and has no state to lose. It is
    /// checked again that it still has not started.
    NeverRan,
    /// The container crashes again and again. The API server is asked again whether it still does.
    Crashing,
    /// The node reports that it belongs to no cluster, so it has no data. It is queried again.
    NotInCluster,
    /// The pod runs without the process of its node.
    Fenced,
    /// A user has allowed that partitions lose their quorum. Nothing is checked.
    Forced,
    /// Every Raft group keeps a quorum of caught-up replicas without the node.
    CanRestart {
        node: NodeId,
        /// Whether the node may still have leaders.
        with_leaders: bool,
        /// Whether partitions with one replica may become unavailable.
        single_replica: bool,
    },
}

impl Step {
    pub(super) fn delete_claim(claim: &Claim, unchecked: bool) -> Self {
        Self::DeleteClaim {
            seat: claim.seat.clone(),
            claim: claim.name.clone(),
            uid: claim.uid.clone(),
            node: claim.node,
            unchecked,
        }
    }

    /// Whether this step must be skipped if an earlier one of its plan was not executed.
    pub fn depends_on(&self, earlier: &Self) -> bool {
        match (earlier, self) {
            (Self::CreateClaim { seat, .. }, Self::CreateStatefulSet { seat: own, .. })
            | (Self::DeleteStatefulSet { seat, .. }, Self::DeleteClaim { seat: own, .. }) => seat == own,
            (
                Self::RecordGoodTemplate { pool, .. }
                | Self::ForgetGoodTemplate { pool }
                | Self::SwitchTemplate { pool, .. }
                | Self::RollBackTemplate { pool, .. },
                _,
            ) if self.pool_of_template() == Some(pool) => true,
            (Self::KeepTemplate { seat, .. }, _) => self.pool_of_template() == Some(&seat.pool),
            (Self::MarkDrained { node, .. }, Self::Remove { node: own, .. })
            | (Self::UnmarkDrained { node, .. }, Self::Undrain { node: own, .. }) => node == own,
            // It cannot be undone.
            (_, Self::RaiseVersion { .. }) => true,
            _ => false,
        }
    }

    /// The pool in whose `StatefulSets` this step only records something, and the note.
    pub fn template_note(&self, now: i64) -> Option<(&str, TemplateNote)> {
        Some(match self {
            Self::SwitchTemplate { pool, .. } => (pool, TemplateNote::Tried),
            Self::RollBackTemplate { pool, failed, .. } => (pool, TemplateNote::Failed(failed.clone())),
            Self::RecordGoodTemplate { pool, good } => (pool, TemplateNote::Good(good.clone())),
            Self::ForgetGoodTemplate { pool } => (pool, TemplateNote::NotGood),
            Self::RetryPods { pool } => (pool, TemplateNote::Retried(now)),
            _ => return None,
        })
    }

    /// The pool whose template this step writes to `StatefulSets`.
    fn pool_of_template(&self) -> Option<&String> {
        match self {
            Self::CreateStatefulSet { seat, .. }
            | Self::ScaleStatefulSet { seat, .. }
            | Self::ClearPlacement { seat, .. }
            | Self::KeepTemplate { seat, .. } => Some(&seat.pool),
            Self::SwitchTemplate { pool, .. }
            | Self::RollBackTemplate { pool, .. }
            | Self::RetryPods { pool }
            | Self::RestartPod { pool, .. }
            | Self::FencePod { pool, .. } => Some(pool),
            _ => None,
        }
    }

    /// The name of the step in Events, metrics and fault points.
    pub fn name(&self) -> &'static str {
        match self {
            Self::CreateClaim { .. } => "create-claim",
            Self::MarkClaim { .. } => "mark-claim",
            Self::LabelClaim { .. } => "label-claim",
            Self::MarkDrained { .. } => "mark-drained",
            Self::UnmarkDrained { .. } => "unmark-drained",
            Self::MarkRemoved { .. } => "mark-removed",
            Self::GrowClaim { .. } => "grow-claim",
            Self::ModifyClaim { .. } => "modify-claim",
            Self::DeleteClaim { .. } => "delete-claim",
            Self::DeletePendingClaim { .. } => "delete-pending-claim",
            Self::ScaleStatefulSet { .. } => "scale-stateful-set",
            Self::CreateStatefulSet { .. } => "create-stateful-set",
            Self::ClearPlacement { .. } => "clear-placement",
            Self::KeepTemplate { .. } => "keep-template",
            Self::CreatePreflight { .. } => "create-preflight",
            Self::DeletePreflight { .. } => "delete-preflight",
            Self::SwitchTemplate { .. } => "switch-template",
            Self::RollBackTemplate { .. } => "roll-back-template",
            Self::RecordGoodTemplate { .. } => "record-good-template",
            Self::ForgetGoodTemplate { .. } => "forget-good-template",
            Self::RetryPods { .. } => "retry-pods",
            Self::DeleteStatefulSet { .. } => "delete-stateful-set",
            Self::Init { .. } => "init",
            Self::Join { .. } => "join",
            Self::Restore { .. } => "restore",
            Self::Drain { .. } => "drain",
            Self::Undrain { .. } => "undrain",
            Self::Remove { .. } => "remove",
            Self::TransferLeaders { .. } => "transfer-leaders",
            Self::RestartPod { .. } => "restart-pod",
            Self::FencePod { pod, fenced, .. } if fenced.contains(pod) => "fence-pod",
            Self::FencePod { .. } => "unfence-pod",
            Self::MarkUnready { .. } => "mark-unready",
            Self::ForceDeletePod { .. } => "force-delete-pod",
            Self::StartMoves { .. } => "start-moves",
            Self::CancelMove { .. } => "cancel-move",
            Self::DeclareSettings { .. } => "declare-settings",
            Self::RaiseVersion { .. } => "raise-version",
            Self::ConfirmDeletion => "confirm-deletion",
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateClaim { claim, first: false, .. } => write!(f, "create claim {claim}"),
            Self::CreateClaim { claim, first: true, .. } => {
                write!(f, "create claim {claim}, on which the cluster is created")
            }
            Self::MarkClaim { claim } => write!(f, "mark claim {claim}, on which the cluster is created"),
            Self::LabelClaim { claim, node } => write!(f, "label claim {claim} with node {node}"),
            Self::MarkDrained { claim, .. } => write!(f, "mark claim {claim} as drained"),
            Self::UnmarkDrained { claim, .. } => write!(f, "mark claim {claim} as in use"),
            Self::MarkRemoved { claim, node } => {
                write!(f, "mark claim {claim} as that of the removed node {node}")
            }
            Self::GrowClaim { claim, from, to, .. } => {
                let [from, to] = [*from, *to].map(ByteQuantity::from);
                write!(f, "grow claim {claim} from {from} to {to}")
            }
            Self::ModifyClaim { claim, declared } => {
                let class = declared.attributes_class.as_deref().unwrap_or_default();
                write!(f, "give claim {claim} the volume attributes class {class}")
            }
            Self::DeleteClaim { claim, unchecked: true, .. } => {
                write!(f, "delete claim {claim} with its cluster")
            }
            Self::DeleteClaim { claim, node: Some(node), .. } => {
                write!(f, "delete claim {claim} of the removed node {node}")
            }
            Self::DeleteClaim { claim, node: None, .. } => {
                write!(f, "delete the unused claim {claim}")
            }
            Self::DeletePendingClaim { claim, .. } => {
                write!(f, "delete claim {claim}, which has no volume and another storage class than declared")
            }
            Self::CreateStatefulSet { name, own, .. } => {
                let Some(placement) = &own.placement else { return write!(f, "create StatefulSet {name}") };
                let replaced: Vec<&str> = placement.replaces.iter().map(String::as_str).collect();
                match replaced.is_empty() {
                    true if placement.max_per_machine.is_none() => write!(f, "create StatefulSet {name}"),
                    true => write!(f, "create StatefulSet {name} for a better spread"),
                    false => write!(f, "create StatefulSet {name} to replace {}", replaced.join(" or ")),
                }
            }
            Self::ScaleStatefulSet { name, to, .. } => {
                write!(f, "scale StatefulSet {name} to {}", counted(*to, "pod"))
            }
            Self::ClearPlacement { name, .. } => write!(f, "remove the placement from StatefulSet {name}"),
            Self::KeepTemplate { name, inputs: Some(inputs), .. } => {
                write!(f, "keep template {inputs} in StatefulSet {name}")
            }
            Self::KeepTemplate { name, inputs: None, .. } => {
                write!(f, "give StatefulSet {name} the template of its pool")
            }
            Self::CreatePreflight { pod, .. } => write!(f, "create pod {pod} to try the change"),
            Self::DeletePreflight { pod, .. } => write!(f, "delete pod {pod}"),
            Self::SwitchTemplate { pool, to } => write!(f, "switch pool {pool} to template {to}"),
            Self::RollBackTemplate { pool, failed, back_to } => {
                write!(f, "roll back pool {pool} from template {} to {back_to}", failed.inputs)
            }
            Self::RecordGoodTemplate { pool, good } => {
                write!(f, "record template {} of pool {pool} as good", good.inputs)
            }
            Self::ForgetGoodTemplate { pool } => {
                write!(f, "keep no rollback target for pool {pool}: pods crash with it")
            }
            Self::RetryPods { pool } => write!(f, "retry the creation of the missing pods of pool {pool}"),
            Self::DeleteStatefulSet { name, .. } => write!(f, "delete StatefulSet {name}"),
            Self::Init { pod } => write!(f, "create the cluster on {pod}"),
            Self::Join { pod } => write!(f, "join {pod} to the cluster"),
            Self::Restore(request) => {
                let source = request.source.clone().unwrap_or_default();
                write!(f, "restore {} in {}", restore_target(&source.backup, &request.to), source.store)
            }
            Self::Drain { name, why, .. } => write!(f, "drain {name}: {why}"),
            Self::Undrain { name, .. } => write!(f, "undrain {name}"),
            Self::Remove { node, name } => write!(f, "remove {name} ({node})"),
            Self::TransferLeaders { name, .. } => write!(f, "transfer leaders from {name}"),
            Self::RestartPod { pod, gate, .. } => write!(f, "restart {pod}: {gate}"),
            Self::FencePod { pod, gate, fenced, .. } if fenced.contains(pod) => {
                write!(f, "stop the process of {pod}: {gate}")
            }
            Self::FencePod { pod, gate, .. } => write!(f, "start the process of {pod} again: {gate}"),
            Self::MarkUnready { pod, .. } => write!(f, "mark {pod} as not ready: its node is unreachable"),
            Self::ForceDeletePod { pod, unchecked: true, .. } => {
                write!(f, "force-delete pod {pod} on a lost machine, with its cluster")
            }
            Self::ForceDeletePod { pod, node: Some(node), .. } => {
                write!(f, "force-delete pod {pod} on a lost machine; its node {node} was removed")
            }
            Self::ForceDeletePod { pod, node: None, .. } => {
                write!(f, "force-delete pod {pod} on a lost machine; it runs no node")
            }
            Self::StartMoves { lines, .. } => {
                write!(f, "start {}: {}", counted(lines.len(), "move"), lines.join("; "))
            }
            Self::CancelMove { id } => write!(f, "cancel move {id}"),
            Self::DeclareSettings { settings, .. } => {
                let settings = settings.iter().map(|(name, value)| format!("{name}={value}"));
                write!(f, "set {} for all nodes", settings.collect::<Vec<_>>().join(" "))
            }
            Self::RaiseVersion { from, to } => write!(f, "raise the cluster version from {from} to {to}"),
            Self::ConfirmDeletion => write!(f, "confirm that nothing is left to delete"),
        }
    }
}

impl fmt::Display for DrainReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Surplus => "its pool has more nodes than declared",
            Self::Cordoned => "its volume is on a cordoned machine",
            Self::Displaced => "the declared pod cannot run where its volume is",
            Self::ClaimDeleted => "its claim is being deleted",
            Self::VolumeChanged => "the spec declares another volume",
            Self::NotReady => "its pod has not been ready for too long",
            Self::Unreachable => "it has been unreachable for too long",
            Self::IdentityLost => "its claim was lost",
            Self::DiskFailing => "its disk is failing",
        })
    }
}

impl fmt::Display for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NeverRan => f.write_str("it never started"),
            Self::Crashing => f.write_str("it is in a crash loop"),
            Self::NotInCluster => f.write_str("it belongs to no cluster"),
            Self::Fenced => f.write_str("it does not run"),
            Self::Forced => f.write_str("it is forced"),
            Self::CanRestart { with_leaders: false, .. } => {
                f.write_str("once it has no leaders and a restart is safe")
            }
            Self::CanRestart { with_leaders: true, .. } => f.write_str("once a restart is safe"),
        }
    }
}
