//! Moves of replicas and leaders, and plans for them.

use bytes::Bytes;
use proto::v1::r#move::Kind as MoveKind;
use proto::v1::{
    AddReplica, Move, MoveStage, MoveStatus, PlanRebalanceResponse, RemoveReplica, ReplaceReplica,
    TransferLeader,
};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{NodeName, NodeNames, seconds};

/// A list of moves.
#[derive(Debug, Serialize, ToSchema)]
pub struct Moves {
    /// Active moves first, then recently ended ones.
    pub moves: Vec<MoveView>,
}

/// A move of a replica or of the leadership of a partition.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Move)]
pub struct MoveView {
    /// The ID of the move.
    pub id: u64,
    /// The ID of the partition.
    pub partition: u64,
    /// The current stage.
    pub stage: Stage,
    /// A description of the move.
    pub description: String,
    /// Details of the current stage, such as the reason of a failure; may be empty.
    pub detail: String,
    /// The progress of the snapshot transfer to the new replica; null if none is active.
    pub snapshot_transfer: Option<SnapshotProgress>,
    /// The number of log entries that the new replica still has to apply.
    pub entries_behind: u64,
}

/// The stage of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = MoveStage)]
pub enum Stage {
    /// The move waits for other moves.
    Queued,
    /// The new replica is catching up with the leader.
    CatchingUp,
    /// The new replica becomes a voter and replaces the old one.
    Switching,
    /// The old replica is being deleted.
    CleaningUp,
    /// The move has succeeded.
    Done,
    /// The move has failed.
    Failed,
    /// The move was cancelled.
    Cancelled,
    /// A stage that this version of the node does not know.
    Unknown,
}

/// The progress of a snapshot transfer.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SnapshotProgress)]
pub struct SnapshotProgress {
    /// The size of the snapshot in bytes.
    pub bytes: u64,
    /// The number of bytes sent so far.
    pub sent_bytes: u64,
    /// The estimated remaining time in seconds; null if it is not known yet.
    pub seconds_left: Option<f64>,
}

/// A rebalance that has started.
#[derive(Debug, Default, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct StartedRebalance {
    /// The revision of the partition map that the plan was based on.
    pub map_revision: u64,
    /// A description of each move.
    pub moves: Vec<String>,
    /// The IDs of the moves, in the same order.
    pub started: Vec<u64>,
}

/// A plan for rebalancing the cluster.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The revision of the partition map that the plan is based on.
    pub map_revision: u64,
    /// Whether the cluster is balanced: the plan is empty, and no partition is being moved, split or merged.
    pub balanced: bool,
    /// A description of each move.
    pub moves: Vec<String>,
    /// The same moves in machine-readable form.
    pub changes: Vec<Change>,
}

/// The change that a planned move makes.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = PlannedChange)]
pub struct Change {
    /// The ID of the partition.
    pub partition: u64,
    /// Whether a replica or the leadership moves.
    pub kind: MovedPart,
    /// The source node; null if a replica is added.
    pub from: Option<NodeName>,
    /// The destination node; null if a replica is removed.
    pub to: Option<NodeName>,
}

/// The part of a partition that moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = MovedPart)]
pub enum MovedPart {
    /// A replica.
    Replica,
    /// The leadership.
    Leadership,
}

impl From<MoveStatus> for MoveView {
    fn from(status: MoveStatus) -> Self {
        let stage = match MoveStage::try_from(status.stage) {
            Ok(MoveStage::Queued) => Stage::Queued,
            Ok(MoveStage::CatchingUp) => Stage::CatchingUp,
            Ok(MoveStage::Switching) => Stage::Switching,
            Ok(MoveStage::CleaningUp) => Stage::CleaningUp,
            Ok(MoveStage::Done) => Stage::Done,
            Ok(MoveStage::Failed) => Stage::Failed,
            Ok(MoveStage::Cancelled) => Stage::Cancelled,
            Err(_) => Stage::Unknown,
        };
        let partition = status.r#move.map_or(0, |order| order.partition);
        let copying = status.snapshot_transfer.map(|copy| SnapshotProgress {
            bytes: copy.bytes,
            sent_bytes: copy.sent_bytes,
            seconds_left: (copy.left_ms > 0).then(|| seconds(copy.left_ms)),
        });
        let entries_behind = status.entries_behind;
        let description = status.line;
        let detail = status.detail;
        Self {
            id: status.id,
            partition,
            stage,
            description,
            detail,
            snapshot_transfer: copying,
            entries_behind,
        }
    }
}

impl Change {
    fn of(order: &Move, names: &NodeNames) -> Option<Self> {
        let (what, from, to) = match order.kind.as_ref()? {
            MoveKind::Replace(ReplaceReplica { from_node: from, to_node: to, .. }) => {
                (MovedPart::Replica, Some(from), Some(to))
            }
            MoveKind::Add(AddReplica { to_node: to }) => (MovedPart::Replica, None, Some(to)),
            MoveKind::Remove(RemoveReplica { from_node: from, .. }) => (MovedPart::Replica, Some(from), None),
            MoveKind::Transfer(TransferLeader { from_node: from, to_node: to }) => {
                (MovedPart::Leadership, Some(from), Some(to))
            }
        };
        let named = |node: Option<&Bytes>| node.map(|node| names.required_node(node));
        Some(Self { partition: order.partition, kind: what, from: named(from), to: named(to) })
    }
}

impl Plan {
    pub fn new(plan: PlanRebalanceResponse, names: &NodeNames) -> Self {
        let changes = plan.moves.iter().filter_map(|order| Change::of(order, names)).collect();
        Self {
            map_revision: plan.map_revision,
            balanced: plan.moves.is_empty() && !plan.is_changing,
            moves: plan.lines,
            changes,
        }
    }
}
