//! Records of moves: creating, advancing and cancelling them.
//!
//! [`super::moves`] explains the stages and decides the steps. The state allows these transitions:
//!
//! ```text
//!   QUEUED ─────▶ CATCHING_UP ─────▶ SWITCHING ─────▶ CLEANING_UP ─────▶ DONE
//!     │  Replace, Add   │                │   the map changes               ▲
//!     │  new learner    └────────────────┴─▶ CLEANING_UP ─▶ FAILED,        │
//!     │  in the map        not switched      CANCELLED: learner removed    │
//!     ├───────────────────────────────▶ SWITCHING (Remove; Transfer, which ends there)
//!     └─▶ FAILED, CANCELLED
//! ```

use std::collections::BTreeSet;

use internal::meta_result::Outcome;
use internal::{AdvanceMove, CancelMove, StartMoves, StartedMoves};
use placement::{Move, PartitionId, Replica, ReplicaId, Revision, Role};
use proto::v1::{Limit, MoveStage};

use super::records::RecordKey;
use super::rejection::Rejection;
use super::state::{CommandOutcome, MetaState, MoveId, MoveRecord};

/// The maximum number of active moves, including queued ones.
pub const MAX_ACTIVE_MOVES: usize = 10_000;
/// The number of ended moves whose records are kept.
pub(crate) const MAX_ENDED_MOVES: usize = 100;

impl MetaState {
    pub(super) fn start_moves(&mut self, start: &StartMoves) -> Result<CommandOutcome, Rejection> {
        let orders = start.moves.iter().map(Move::try_from).collect::<Result<Vec<_>, _>>()?;
        let under_way = self.moves.len() - self.ended.len();
        if under_way + orders.len() > MAX_ACTIVE_MOVES {
            return Err(Rejection::LimitExceeded {
                what: Limit::ActiveMoves,
                limit: MAX_ACTIVE_MOVES as u64,
                actual: (under_way + orders.len()) as u64,
            });
        }
        let mut busy = self.moving();
        let reshaping = self.reshaping();
        for order in &orders {
            let partition = order.partition();
            self.check_move(order)?;
            if reshaping.contains(&partition) && !self.is_allowed_in_merge(order) {
                return Err(Rejection::MoveRejected(format!(
                    "partition {partition} is being split or merged: wait until that is done"
                )));
            }
            if !busy.insert(partition) {
                return Err(Rejection::MoveRejected(format!(
                    "partition {partition} already has a move: wait for it to end, or cancel it"
                )));
            }
            let changed = self.changes.changed_at(RecordKey::Partition(partition)).unwrap_or_default();
            if start.expected_revision != 0 && changed > Revision(start.expected_revision) {
                return Err(Rejection::MapChanged(format!(
                    "partition {partition} changed at revision {changed}, after {}",
                    start.expected_revision
                )));
            }
        }
        let moves = orders.into_iter().map(|order| self.enqueue(order).0).collect();
        Ok(CommandOutcome::new(Outcome::Started(StartedMoves { moves })))
    }

    fn enqueue(&mut self, order: Move) -> MoveId {
        let id = MoveId(self.counters.order);
        self.counters.order += 1;
        let record = MoveRecord {
            id,
            order,
            stage: MoveStage::Queued,
            ending: MoveStage::Done,
            new_replica: None,
            detail: String::new(),
            voters_before: BTreeSet::new(),
            ended: None,
        };
        self.moves.insert(id, record);
        self.mark_changed(RecordKey::Move(id));
        id
    }

    /// Checks that the current map allows a move.
    pub(super) fn check_move(&self, order: &Move) -> Result<(), Rejection> {
        let id = order.partition();
        let partition = self.map.partitions.get(&id).ok_or(Rejection::UnknownPartition(id))?;
        let reject = |why: String| Err(Rejection::MoveRejected(format!("partition {id}: {why}")));
        let (to, from) = match *order {
            Move::Replace { replica, from, to, .. } => (Some(to), Some((replica, from))),
            Move::Add { to, .. } => (Some(to), None),
            Move::Remove { replica, from, .. } => (None, Some((replica, from))),
            Move::TransferLeader { to, .. } => {
                let votes = partition.replica_on(to).is_some_and(|replica| replica.role == Role::Voter);
                if !votes || !self.is_serving(to) {
                    return reject(format!(
                        "{} is not a serving node, or has no voter of the partition",
                        self.name_of(to)
                    ));
                }
                (None, None)
            }
        };
        if let Some(to) = to {
            if !self.is_serving(to) {
                return reject(format!(
                    "{} is not a serving node, so it cannot get replicas",
                    self.name_of(to)
                ));
            }
            if partition.replica_on(to).is_some() {
                return reject(format!("{} already has a replica", self.name_of(to)));
            }
        }
        if let Some((replica, node)) = from {
            if !partition.voters().any(|voter| voter.id == replica && voter.node == node) {
                return reject(format!("replica {replica} on {} is not a voter", self.name_of(node)));
            }
            let table = self.map.tables.get(&partition.table);
            let wanted = table.map_or(1, |table| usize::from(table.replicas)).max(1);
            if to.is_none() && partition.voters().count() <= wanted {
                return reject(format!("its table has {wanted} replicas: lower that number first"));
            }
        }
        Ok(())
    }

    pub(super) fn advance_move(&mut self, advance: AdvanceMove) -> Result<CommandOutcome, Rejection> {
        let id = MoveId(advance.id);
        let record = self.moves.get(&id).ok_or(Rejection::UnknownMove(advance.id))?.clone();
        let from = advance.from();
        let to = advance.to();
        let ending = advance.ending();
        if record.stage != from || record.ended.is_some() {
            return Err(Rejection::MoveStage(format!(
                "move {id} is at stage {}, not {}: another scheduler has advanced it",
                record.stage.name(),
                from.name()
            )));
        }
        let transfer = matches!(record.order, Move::TransferLeader { .. });
        let grows = matches!(record.order, Move::Replace { .. } | Move::Add { .. });
        match (from, to) {
            (MoveStage::Queued, MoveStage::CatchingUp) if grows => {
                self.check_move(&record.order)?;
                self.allocate_learner(&record)?;
            }
            (MoveStage::Queued, MoveStage::Switching) if !grows => {
                self.check_move(&record.order)?;
                let voters = self.voters_of(record.partition());
                self.update_record(id, |record| record.voters_before = voters);
            }
            (MoveStage::CatchingUp, MoveStage::Switching) => {}
            (MoveStage::Switching, MoveStage::CleaningUp) if !transfer && ending == MoveStage::Done => {
                self.apply_new_voters(&record);
            }
            (MoveStage::CatchingUp | MoveStage::Switching, MoveStage::CleaningUp)
                if !transfer && ending == MoveStage::Failed =>
            {
                self.update_record(id, |record| record.ending = MoveStage::Failed);
            }
            (MoveStage::CleaningUp, end) if end == record.ending => {
                self.drop_learner(&record);
                let detail = if advance.detail.is_empty() { record.detail } else { advance.detail };
                self.end_move(id, end, &detail);
                return Ok(CommandOutcome::done());
            }
            (MoveStage::Queued | MoveStage::Switching, MoveStage::Done | MoveStage::Failed) if transfer => {
                self.end_move(id, to, &advance.detail);
                return Ok(CommandOutcome::done());
            }
            (MoveStage::Queued, MoveStage::Failed) => {
                self.end_move(id, to, &advance.detail);
                return Ok(CommandOutcome::done());
            }
            _ => {
                return Err(Rejection::MoveStage(format!(
                    "move {id} cannot go from stage {} to {}",
                    from.name(),
                    to.name()
                )));
            }
        }
        self.update_record(id, |record| {
            record.stage = to;
            record.detail = advance.detail;
        });
        Ok(CommandOutcome::done())
    }

    pub(super) fn cancel_move(&mut self, cancel: CancelMove) -> Result<CommandOutcome, Rejection> {
        let id = MoveId(cancel.id);
        let record = self.moves.get(&id).ok_or(Rejection::UnknownMove(cancel.id))?;
        let cancelled = record.ending == MoveStage::Cancelled || record.stage == MoveStage::Cancelled;
        match record.stage {
            _ if cancelled => {
                return Ok(CommandOutcome { already: true, ..CommandOutcome::done() });
            }
            MoveStage::Queued => self.end_move(id, MoveStage::Cancelled, "cancelled before it started"),
            MoveStage::CatchingUp => self.update_record(id, |record| {
                record.stage = MoveStage::CleaningUp;
                record.ending = MoveStage::Cancelled;
                "cancelled while it was catching up".clone_into(&mut record.detail);
            }),
            MoveStage::Switching | MoveStage::CleaningUp => {
                return Err(Rejection::MoveStage(format!(
                    "move {id} is already changing the voters and cannot be cancelled: start the reverse move after it has ended"
                )));
            }
            MoveStage::Done | MoveStage::Failed | MoveStage::Cancelled => {
                return Err(Rejection::MoveStage(format!("move {id} has already ended")));
            }
        }
        Ok(CommandOutcome::done())
    }

    /// Ends a move, and removes the oldest records of ended moves beyond the limit.
    pub(super) fn end_move(&mut self, id: MoveId, stage: MoveStage, detail: &str) {
        let end = self.counters.end;
        self.counters.end += 1;
        self.ended.insert(end, id);
        self.update_record(id, |record| {
            record.stage = stage;
            record.ending = stage;
            record.ended = Some(end);
            detail.clone_into(&mut record.detail);
        });
        if let Some(order) = self.moves.get(&id).map(|record| record.order) {
            self.count_move(&order, stage);
        }
        while self.ended.len() > MAX_ENDED_MOVES {
            let Some((_, oldest)) = self.ended.pop_first() else { break };
            self.moves.remove(&oldest);
            self.mark_changed(RecordKey::Move(oldest));
        }
    }

    fn update_record(&mut self, id: MoveId, change: impl FnOnce(&mut MoveRecord)) {
        if let Some(record) = self.moves.get_mut(&id) {
            change(record);
        }
        self.mark_changed(RecordKey::Move(id));
    }

    /// The voters of a partition in the map.
    pub(super) fn voters_of(&self, partition: PartitionId) -> BTreeSet<ReplicaId> {
        let partition = self.map.partitions.get(&partition);
        partition.map_or_default(|partition| partition.voters().map(|voter| voter.id).collect())
    }

    fn allocate_learner(&mut self, record: &MoveRecord) -> Result<(), Rejection> {
        let node = record
            .order
            .to()
            .ok_or_else(|| Rejection::MoveRejected("the move has no target node".to_owned()))?;
        let voters = self.voters_of(record.partition());
        let id = self.next_replica();
        self.change_partition(record.partition(), |replicas| {
            replicas.push(Replica { id, node, role: Role::Learner });
        });
        self.update_record(record.id, |record| {
            record.new_replica = Some(id);
            record.voters_before = voters;
        });
        Ok(())
    }

    /// Updates the map after Raft has changed the voters.
    fn apply_new_voters(&mut self, record: &MoveRecord) {
        let old = record.old_replica();
        let new = record.new_replica;
        self.change_partition(record.partition(), |replicas| {
            replicas.retain(|replica| Some(replica.id) != old);
            for replica in replicas.iter_mut().filter(|replica| Some(replica.id) == new) {
                replica.role = Role::Voter;
            }
        });
    }

    /// Removes the learner of a move that did not change the voters. Its node then destroys the
    /// replica.
    fn drop_learner(&mut self, record: &MoveRecord) {
        if record.ending != MoveStage::Done
            && let Some(new) = record.new_replica
        {
            self.change_partition(record.partition(), |replicas| {
                replicas.retain(|replica| replica.id != new);
            });
        }
    }

    fn change_partition(&mut self, id: PartitionId, change: impl FnOnce(&mut Vec<Replica>)) {
        if let Some(partition) = self.map.partitions.get_mut(&id) {
            change(&mut partition.replicas);
            partition.epoch.0 += 1;
            self.mark_changed(RecordKey::Partition(id));
        }
    }
}
