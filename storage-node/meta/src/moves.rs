//! Moves: the next step of a move, from its record and the observed state.
//!
//! ```text
//!  recorded stage   what happens in it                                      next stage when
//!  ──────────────   ─────────────────────────────────────────────────────   ─────────────────────────
//!  QUEUED           nothing; waits until it may run (`runnable`)
//!    │ AllocateReplica: a new replica id and a learner in the map, so its node creates the replica
//!    ▼
//!  CATCHING_UP      the leader adds the learner, and it catches up          it has caught up
//!    │ BeginSwitch
//!    ▼
//!  SWITCHING        the old replica gives up leadership; then one joint     Raft has committed
//!    │              change promotes the new one and demotes the old one     exactly the new voters
//!    │ RecordSwitched: the map's voters; the old replica leaves the map and its node destroys it
//!    ▼
//!  CLEANING_UP      leftovers in Raft's configuration are removed           nothing is left over
//!    │ Done
//!    ▼
//!  DONE
//! ```
//!
//! A move that removes a replica goes from QUEUED directly to SWITCHING. So does a leader transfer,
//! which also ends there. If a move is cancelled, or its target node is lost before Raft has
//! committed the new voters, it goes to `CLEANING_UP` with the old voters as the goal: Raft returns
//! to them and removes the learner, then the map does the same.
//!
//! Every change of the stage is a compare-and-set, so two schedulers cannot both take a step. A
//! request to a leader names the desired state, so repeating it is harmless. Hence a scheduler
//! needs no memory: after a crash between any two steps, the next one continues from the stage and
//! the leader's report, which also shows a leftover joint configuration.
//!
//! Leadership can be transferred while a partition is being merged. If the merge removes the
//! partition first, the transfer ends.
//!
//! The old replica votes until the new one has caught up and is reachable, so a partition never has
//! fewer healthy voters than before the move. The exception is the removal of a replica, which is
//! rejected unless the other voters have a healthy majority.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use internal::meta_command::Command;
use internal::{AdvanceMove, ChangeReplicasRequest, GroupReport, LogId, MetaCommand};
use placement::{Move, NodeId, Partition, PartitionId, ReplicaId, Role};
use proto::v1::MoveStage;

use super::damage::damaged_replicas;
use super::reports::Reports;
use super::state::{MetaState, MoveId, MoveRecord};
use super::voter_change::{GroupView, LeaderStep, VoterChange};

/// Limits for moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MovePolicy {
    /// The maximum number of replica moves in which a node takes part at the same time.
    pub(crate) per_node: usize,
    /// A replica that lags by more entries has not caught up.
    pub(crate) max_lag: u64,
    /// The maximum number of requests to a leader before a leader transfer fails.
    pub(crate) max_transfer_attempts: u32,
}

impl Default for MovePolicy {
    fn default() -> Self {
        Self { per_node: 2, max_lag: 1_000, max_transfer_attempts: 20 }
    }
}

/// Observed state that is not in the records of the meta group.
#[derive(Debug, Clone, Copy)]
pub struct MoveObservation<'a> {
    /// The report of the partition's leader (see [`GroupView`]); none: there is no leader, or it
    /// does not respond.
    pub group: Option<&'a GroupReport>,
    /// The nodes with a recent report.
    pub alive: &'a BTreeSet<NodeId>,
    /// The nodes that were silent for longer than the policy allows.
    pub gone: &'a BTreeSet<NodeId>,
    /// How many requests this scheduler has made for the current step.
    pub attempts: u32,
}

/// The next step of a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Recorded: a replica id, and a learner in the map.
    AllocateReplica,
    /// Recorded: the change of the voters begins.
    BeginSwitch,
    /// A request to the partition's leader.
    RequestLeader(LeaderStep),
    /// A request to transfer leadership first, because the leader is the replica to remove.
    TransferLeadershipFirst(ReplicaId),
    /// Wait until the new replica has caught up.
    WaitCatchUp {
        /// Its lag in entries; none: the leader has no response from it yet.
        lag: Option<u64>,
    },
    /// Recorded: Raft has the new voters, and the map is updated.
    RecordSwitched,
    /// Recorded: the move ends as planned.
    Done(String),
    /// Recorded: the move fails, and its changes are reverted.
    Fail(String),
    /// No step is possible now, with the reason.
    Wait(String),
}

impl Step {
    /// The command that records the step; none if it is not recorded.
    pub fn to_command(&self, record: &MoveRecord) -> Option<MetaCommand> {
        let transfer = !record.order.moves_replica();
        let (to, ending, detail) = match self {
            Self::AllocateReplica => (MoveStage::CatchingUp, MoveStage::Done, ""),
            Self::BeginSwitch => (MoveStage::Switching, MoveStage::Done, ""),
            Self::RecordSwitched => (MoveStage::CleaningUp, MoveStage::Done, ""),
            Self::Done(detail) if transfer => (MoveStage::Done, MoveStage::Done, detail.as_str()),
            Self::Done(detail) => (record.ending, record.ending, detail.as_str()),
            Self::Fail(why) if transfer || record.stage == MoveStage::Queued => {
                (MoveStage::Failed, MoveStage::Failed, why.as_str())
            }
            Self::Fail(why) => (MoveStage::CleaningUp, MoveStage::Failed, why.as_str()),
            Self::RequestLeader(_)
            | Self::TransferLeadershipFirst(_)
            | Self::WaitCatchUp { .. }
            | Self::Wait(_) => {
                return None;
            }
        };
        let advance = AdvanceMove {
            id: record.id.0,
            from: record.stage.into(),
            to: to.into(),
            ending: ending.into(),
            detail: detail.to_owned(),
        };
        Some(MetaCommand { command: Some(Command::AdvanceMove(advance)) })
    }

    /// The request to the partition's leader, for the configuration that the decision is based on;
    /// none if there is no request.
    pub fn to_request(
        &self,
        record: &MoveRecord,
        configuration: Option<LogId>,
    ) -> Option<ChangeReplicasRequest> {
        let step = match self {
            Self::RequestLeader(step) => step.clone(),
            Self::TransferLeadershipFirst(successor) => LeaderStep::TransferTo(*successor),
            _ => return None,
        };
        Some(step.to_request(record.partition(), configuration))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AllocateReplica => f.write_str("create a new replica"),
            Self::BeginSwitch => f.write_str("start changing the voters"),
            Self::RequestLeader(LeaderStep::AddLearner { replica, .. }) => write!(f, "add learner {replica}"),
            Self::RequestLeader(LeaderStep::SetVoters(voters)) => {
                let voters: Vec<_> = voters.iter().map(ToString::to_string).collect();
                write!(f, "set the voters to {}", voters.join(", "))
            }
            Self::RequestLeader(LeaderStep::TransferTo(successor)) => {
                write!(f, "transfer leadership to replica {successor}")
            }
            Self::TransferLeadershipFirst(successor) => {
                write!(f, "first transfer leadership to replica {successor}")
            }
            Self::WaitCatchUp { lag: Some(lag) } => write!(f, "the new replica is {lag} entries behind"),
            Self::WaitCatchUp { lag: None } => f.write_str("the new replica has not responded yet"),
            Self::RecordSwitched => f.write_str("record the new voters"),
            Self::Done(_) => f.write_str("done"),
            Self::Fail(why) => write!(f, "fail: {why}"),
            Self::Wait(why) => f.write_str(why),
        }
    }
}

/// The next step of a move that may run.
pub fn next_step(
    state: &MetaState,
    record: &MoveRecord,
    observed: &MoveObservation<'_>,
    policy: &MovePolicy,
) -> Step {
    let Some(partition) = state.map().partitions.get(&record.partition()) else {
        return Step::Fail("its partition no longer exists: it was merged into another".to_owned());
    };
    let view = observed.group.map(|report| GroupView::new(partition, report, observed.alive, policy.max_lag));
    let view = view
        .as_ref()
        .ok_or_else(|| Step::Wait(format!("partition {} has no reachable leader", record.partition())));
    let decided = match record.stage {
        // Without a leader, the move would occupy its nodes until there is one.
        MoveStage::Queued => match first_step(state, record) {
            Step::Fail(why) => Ok(Step::Fail(why)),
            step => view.map(|_| step),
        },
        MoveStage::CatchingUp => match lost_target(state, record, observed) {
            Some(why) => Ok(Step::Fail(why)),
            None => view.map(|view| catch_up(record, view)),
        },
        MoveStage::Switching => match record.order {
            Move::TransferLeader { from, to, .. } => {
                transfer(state, partition, (from, to), observed, view.ok(), policy)
            }
            _ => view.map(|view| change_voters(state, record, observed, view)),
        },
        MoveStage::CleaningUp => view.map(|view| clean_up(state, record, view)),
        MoveStage::Done | MoveStage::Failed | MoveStage::Cancelled => {
            Ok(Step::Wait("the move has ended".to_owned()))
        }
    };
    decided.unwrap_or_else(|wait| wait)
}

/// The failure of a leader transfer to a damaged replica. It would wait as long as the replica is not repaired,
/// and no further moves would start.
pub fn damaged_successor(state: &MetaState, reports: &Reports, record: &MoveRecord) -> Option<Step> {
    let Move::TransferLeader { partition, to, .. } = record.order else { return None };
    let is_damaged = damaged_replicas(state, reports).any(|replica| replica == (partition, to));
    is_damaged.then(|| Step::Fail(format!("the replica on {} is damaged", state.name_of(to))))
}

fn first_step(state: &MetaState, record: &MoveRecord) -> Step {
    match (state.check_move(&record.order), record.order) {
        (Err(refusal), _) => Step::Fail(refusal.to_string()),
        (Ok(()), Move::Replace { .. } | Move::Add { .. }) => Step::AllocateReplica,
        (Ok(()), Move::Remove { .. } | Move::TransferLeader { .. }) => Step::BeginSwitch,
    }
}

/// The reason why the target node can no longer get the replica.
fn lost_target(state: &MetaState, record: &MoveRecord, observed: &MoveObservation<'_>) -> Option<String> {
    let node = record.order.to()?;
    if !state.is_serving(node) {
        Some(format!("{} is no longer a serving node", state.name_of(node)))
    } else if observed.gone.contains(&node) {
        Some(format!("{} was unreachable for too long", state.name_of(node)))
    } else {
        None
    }
}

fn catch_up(record: &MoveRecord, view: &GroupView<'_>) -> Step {
    let (Some(new), Some(node)) = (record.new_replica, record.order.to()) else {
        return Step::Fail("the move has no new replica".to_owned());
    };
    if !view.learners().contains(&new) && !view.voters().contains(&new) {
        return Step::RequestLeader(LeaderStep::AddLearner { replica: new, node });
    }
    if view.is_healthy(new) { Step::BeginSwitch } else { Step::WaitCatchUp { lag: view.lag(new) } }
}

/// The voters after the move.
fn target_voters(record: &MoveRecord) -> BTreeSet<ReplicaId> {
    let mut voters = record.voters_before.clone();
    if let Some(old) = record.old_replica() {
        voters.remove(&old);
    }
    voters.extend(record.new_replica);
    let is_removal = matches!(record.order, Move::Remove { .. });
    assert!(is_removal || voters.len() >= record.voters_before.len(), "a move loses a voter: {record:?}");
    voters
}

fn change_voters(
    state: &MetaState,
    record: &MoveRecord,
    observed: &MoveObservation<'_>,
    view: &GroupView<'_>,
) -> Step {
    let target = target_voters(record);
    let next = view.next_change_to(&target);
    if next == VoterChange::Done {
        return Step::RecordSwitched;
    }
    // Until Raft has committed the new voters, the change can be reverted, even from a joint
    // configuration: the map still has the old replica.
    if let Some(why) = lost_target(state, record, observed) {
        return Step::Fail(why);
    }
    if let Some(new) = record.new_replica {
        let known = view.learners().contains(&new) || view.voters().contains(&new);
        if known && !view.is_healthy(new) {
            return Step::WaitCatchUp { lag: view.lag(new) };
        }
    }
    to_step(next)
}

fn to_step(next: VoterChange) -> Step {
    match next {
        VoterChange::Done => Step::RecordSwitched,
        VoterChange::Request(LeaderStep::TransferTo(successor)) => Step::TransferLeadershipFirst(successor),
        VoterChange::Request(step) => Step::RequestLeader(step),
        VoterChange::Wait(why) => Step::Wait(why),
    }
}

fn clean_up(state: &MetaState, record: &MoveRecord, view: &GroupView<'_>) -> Step {
    let voters = state.voters_of(record.partition());
    match view.next_change_to(&voters) {
        VoterChange::Done if view.learners().is_empty() => Step::Done(record.detail.clone()),
        VoterChange::Done => Step::RequestLeader(LeaderStep::SetVoters(voters)),
        next => to_step(next),
    }
}

fn transfer(
    state: &MetaState,
    partition: &Partition,
    (from, to): (NodeId, NodeId),
    observed: &MoveObservation<'_>,
    view: Option<&GroupView<'_>>,
    policy: &MovePolicy,
) -> Result<Step, Step> {
    let fail = |why: &str| Ok(Step::Fail(format!("{} {why}", state.name_of(to))));
    let Some(successor) = partition.replica_on(to).filter(|replica| replica.role == Role::Voter) else {
        return fail("no longer has a voter of the partition");
    };
    let Some(view) = view else {
        return Err(Step::Wait(format!("partition {} has no reachable leader", partition.id)));
    };
    if view.leader() == successor.id {
        return Ok(Step::Done(String::new()));
    }
    if partition.replica_on(from).is_none_or(|replica| replica.id != view.leader()) {
        return Ok(Step::Done(format!("{} was no longer the leader", state.name_of(from))));
    }
    if !state.is_serving(to) || observed.gone.contains(&to) {
        return fail("is no longer a serving node");
    }
    if observed.attempts >= policy.max_transfer_attempts {
        return fail("did not become leader after the maximum number of attempts");
    }
    if view.is_healthy(successor.id) {
        Ok(Step::RequestLeader(LeaderStep::TransferTo(successor.id)))
    } else {
        Ok(Step::WaitCatchUp { lag: view.lag(successor.id) })
    }
}

/// The moves to advance now, oldest first: those that have started, and queued ones as far as the
/// limit of each affected node allows. A move of a partition without a leader can only wait, so it
/// does not count towards the limits: a dead node may have had the last replica of some partitions.
pub fn runnable(state: &MetaState, policy: &MovePolicy, is_led: impl Fn(PartitionId) -> bool) -> Vec<MoveId> {
    let mut busy: BTreeMap<NodeId, usize> = BTreeMap::new();
    let affected = |record: &MoveRecord| {
        let counts = record.order.moves_replica() && is_led(record.partition());
        [record.order.from(), record.order.to()].into_iter().flatten().filter(move |_| counts)
    };
    for record in state.active_moves().filter(|record| record.stage != MoveStage::Queued) {
        affected(record).for_each(|node| *busy.entry(node).or_default() += 1);
    }
    let mut run = Vec::new();
    for record in state.active_moves() {
        if record.stage == MoveStage::Queued {
            let full = |node| busy.get(&node).is_some_and(|moves| *moves >= policy.per_node);
            if affected(record).any(full) {
                continue;
            }
            affected(record).for_each(|node| *busy.entry(node).or_default() += 1);
        }
        run.push(record.id);
    }
    run
}

/// The step that brings a partition's group back to the state in the map while it has no active
/// move. It is needed if a delayed request of a former scheduler arrived after its move had ended.
pub fn repair_step(
    state: &MetaState,
    partition: &Partition,
    observed: &MoveObservation<'_>,
    policy: &MovePolicy,
) -> Option<LeaderStep> {
    let view = GroupView::new(partition, observed.group?, observed.alive, policy.max_lag);
    let voters = state.voters_of(partition.id);
    let step = match view.next_change_to(&voters) {
        VoterChange::Done if view.learners().is_empty() => None,
        VoterChange::Done => Some(LeaderStep::SetVoters(voters)),
        VoterChange::Request(step) => Some(step),
        VoterChange::Wait(_) => None,
    };
    // This comes last, because there may be thousands of moves, and few groups differ from the map.
    step.filter(|_| state.active_moves().all(|record| record.partition() != partition.id))
}

#[cfg(test)]
mod tests;
