//! A replica of a partition moves to another node, with several concurrent schedulers.
//!
//! ```text
//!   meta group   QUEUED ─▶ CATCHING_UP ─▶ SWITCHING ─▶ CLEANING_UP ─▶ ended     compare-and-set
//!   the group             add a learner   joint config   remove leftovers        requests to its leader
//!   nodes                 create replica                 destroy replica         follow the partition map
//! ```
//!
//! A scheduler reads the record of the move and the report of the partition's leader, decides, and
//! acts. One of them can be delayed: it acts after others have already continued the move.
//!
//! The log of the group contains only configurations. The results also apply to writes. Entries
//! that a new leader does not have are removed from the other replicas immediately.

use stateright::{Model, Property};

use self::ids::Ids;

mod group;
mod ids;
mod scheduler;

const NODES: usize = 4;
/// The maximum length of the log. The leader then waits for replicas that lag behind.
const MAX_LOG_ENTRIES: usize = 12;

/// The rules that prevent data loss during a move. The paths are below `storage-node/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The ID of a replica is never reused (`meta/src/move_records.rs`, `allocate_learner`).
    NewIds,
    /// Voters are added and removed in one joint configuration change (`meta/src/voter_change.rs`,
    /// rule 5).
    JointChange,
    /// A new stage is recorded only if the move is still in the expected one
    /// (`meta/src/move_records.rs`, `advance_move`).
    CompareAndSet,
    /// A leader reports only committed voters (`raft/src/group/reports.rs`, `Group::report`).
    OnlyCommittedVotersAreReported,
    /// A starting node creates replicas only from the latest partition map
    /// (`instance/src/peer_service.rs`, `watch_map`).
    NewestMap,
    /// A leader reports only while a majority acknowledges it (`raft/src/group/reports.rs`,
    /// `Group::confirmed_report`). An isolated leader does not learn that it was deposed.
    LeaderIsConfirmed,
    /// A request to change the voters names the configuration on which it is based, and is rejected
    /// if there is a later one (`ChangeReplicasRequest::configuration`). Only two delayed requests
    /// can violate this.
    ConfigurationIsNamed,
}

/// The model.
#[derive(Debug, Clone, Copy)]
pub struct Moves {
    /// The disabled rule.
    pub without: Option<Rule>,
    /// The number of consecutive moves.
    pub orders: u8,
    /// The maximum number of delayed requests at a time.
    pub late: usize,
}

/// A partition with replicas on three of four nodes, and its record in the meta group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cluster {
    /// The log: a configuration per entry, starting with the last entry that all replicas have.
    log: Vec<Voters>,
    /// The number of committed entries.
    committed: usize,
    leader: Option<u8>,
    /// The replica on the disk of each node.
    disks: [Option<Disk>; NODES],
    /// The replica of each node in the partition map.
    map: [Option<Member>; NODES],
    order: MoveRecord,
    orders_left: u8,
    /// The number of compacted entries before the log.
    compacted: usize,
    next_id: u8,
    delayed: Vec<SchedulerAction>,
    /// The report of a leader that does not know that it was deposed.
    deposed: Option<LeaderReport>,
    /// The last replica that each node destroyed.
    destroyed: [Option<u8>; NODES],
}

/// A configuration of the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Voters {
    /// The old voters, in a joint configuration.
    old: Option<Ids>,
    now: Ids,
    learners: Ids,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Disk {
    id: u8,
    /// The number of its log entries. 0 for a new replica.
    entries: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Member {
    id: u8,
    votes: bool,
}

/// The record of a move that replaces a replica (`MoveRecord`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct MoveRecord {
    stage: Stage,
    fails: bool,
    old: u8,
    to: usize,
    new: Option<u8>,
    voters_before: Ids,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Stage {
    Queued,
    CatchingUp,
    Switching,
    CleaningUp,
    Ended,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum SchedulerAction {
    /// Records a stage in the meta group (`AdvanceMove`).
    Record { order: u8, from: Stage, to: Stage, fails: bool },
    /// A request to the leader (`ChangeReplicasRequest`) with the number of the reported
    /// configuration.
    Ask(GroupRequest, usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum GroupRequest {
    AddLearner(u8),
    SetVoters(Ids),
    TransferTo(u8),
}

/// The report of a leader (`GroupView`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct LeaderReport {
    leader: u8,
    voters: Ids,
    learners: Ids,
    joint: bool,
    healthy: Ids,
    number: usize,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The next move is queued.
    Order,
    /// A scheduler reads the state, decides and acts.
    Drive,
    /// A scheduler considers the target node lost and aborts the move.
    Abort,
    /// Like `Drive`, but the action is delayed.
    Decide,
    /// Like `Abort`, but the action is delayed.
    DecideToAbort,
    /// A delayed action is executed.
    ActLate(usize),
    /// A scheduler acts on the report of a deposed leader.
    DriveByDeposed,
    /// A replica receives all entries of the leader.
    Replicate(usize),
    /// Another replica is elected leader.
    Elect(usize),
    /// A node creates a replica that the partition map assigns to it.
    Create(usize),
    /// A node destroys a replica that the partition map no longer assigns to it.
    Destroy(usize),
    /// A node creates a replica from an outdated partition map.
    CreateByOldMap(usize),
}

impl Voters {
    fn is_quorum(self, ids: Ids) -> bool {
        ids.is_majority_of(self.now) && self.old.is_none_or(|old| ids.is_majority_of(old))
    }

    fn voters(self) -> Ids {
        self.now.and(self.old.unwrap_or_default())
    }

    fn all(self) -> Ids {
        self.voters().and(self.learners)
    }
}

impl Moves {
    fn keeps(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Records the next stage of the move (`MetaState::advance_move`).
    fn record(self, cluster: &mut Cluster, to: Stage, fails: bool) -> bool {
        let MoveRecord { old, new, .. } = cluster.order;
        let map = cluster.map;
        match to {
            Stage::CatchingUp => {
                let at = cluster.order.to;
                let id = if self.keeps(Rule::NewIds) { cluster.next_id } else { at as u8 };
                if cluster.map[at].is_some() {
                    return false;
                }
                cluster.next_id += 1;
                cluster.order.voters_before = cluster.map_voters();
                cluster.order.new = Some(id);
                cluster.map[at] = Some(Member { id, votes: false });
            }
            Stage::CleaningUp if fails => cluster.order.fails = true,
            Stage::CleaningUp => {
                // Raft has changed the voters, so update the partition map.
                let stays = |member: &Member| member.id != old;
                let switched =
                    |member: Member| Member { votes: member.votes || Some(member.id) == new, ..member };
                cluster.map = map.map(|member| member.filter(stays).map(switched));
            }
            Stage::Ended => {
                if cluster.order.fails {
                    cluster.map = map.map(|member| member.filter(|member| Some(member.id) != new));
                }
                let fails = cluster.order.fails;
                // The other fields are not needed any more. Reset them to get fewer distinct
                // states.
                cluster.order =
                    MoveRecord { stage: to, fails, old: 0, to: 0, new: None, voters_before: Ids::default() };
            }
            Stage::Queued | Stage::Switching => {}
        }
        cluster.order.stage = to;
        true
    }

    fn act(self, cluster: &mut Cluster, act: SchedulerAction) -> bool {
        match act {
            SchedulerAction::Record { order, from, to, fails } => {
                let is_there = (cluster.orders_left, cluster.order.stage) == (order, from);
                (is_there || !self.keeps(Rule::CompareAndSet)) && self.record(cluster, to, fails)
            }
            SchedulerAction::Ask(_, number)
                if self.keeps(Rule::ConfigurationIsNamed)
                    && number != cluster.compacted + cluster.committed =>
            {
                false
            }
            SchedulerAction::Ask(GroupRequest::AddLearner(id), _) => {
                let now = cluster.in_force();
                let learners = now.learners.with(id);
                !now.all().has(id) && cluster.propose(Voters { learners, ..now })
            }
            SchedulerAction::Ask(GroupRequest::SetVoters(target), _) => self.set_voters(cluster, target),
            SchedulerAction::Ask(GroupRequest::TransferTo(heir), _) => {
                let at = cluster.disks.iter().position(|disk| disk.is_some_and(|disk| disk.id == heir));
                at.is_some_and(|at| {
                    let has_all = cluster.disks[at].is_some_and(|disk| disk.entries == cluster.log.len());
                    has_all && cluster.elect(at)
                })
            }
        }
    }

    /// Changes the voters like `Group::set_voters` and openraft: first a joint configuration, then
    /// the new one.
    fn set_voters(self, cluster: &mut Cluster, target: Ids) -> bool {
        let now = cluster.in_force();
        let known = now.all().has_all(target);
        if !known || !cluster.leader.is_some_and(|leader| target.has(leader)) {
            return false;
        }
        let is_one_half = now.now == target || now.old == Some(target);
        let old = (!is_one_half && self.keeps(Rule::JointChange)).then_some(now.now);
        let next = Voters { old, now: target, learners: Ids::default() };
        next != now && cluster.propose(next)
    }

    fn drive(self, cluster: &mut Cluster, view: Option<LeaderReport>) -> bool {
        let act = view.and_then(|view| scheduler::next_step(cluster, &view));
        act.is_some_and(|act| self.act(cluster, act))
    }

    fn postpone(cluster: &mut Cluster, act: Option<SchedulerAction>) -> bool {
        cluster.delayed.extend(act);
        cluster.delayed.sort_unstable();
        act.is_some()
    }
}

impl Model for Moves {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        let voters: Ids = [0, 1, 2].into_iter().collect();
        let on = |id: u8| Some(Disk { id, entries: 1 });
        let member = |id: u8| Some(Member { id, votes: true });
        let order = MoveRecord {
            stage: Stage::Ended,
            fails: false,
            old: 0,
            to: 0,
            new: None,
            voters_before: Ids::default(),
        };
        vec![Cluster {
            log: vec![Voters { now: voters, ..Voters::default() }],
            committed: 1,
            leader: Some(0),
            disks: [on(0), on(1), on(2), None],
            map: [member(0), member(1), member(2), None],
            order,
            orders_left: self.orders,
            compacted: 0,
            next_id: 3,
            delayed: Vec::new(),
            deposed: None,
            destroyed: [None; NODES],
        }]
    }

    fn actions(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        steps.extend([Step::Order, Step::Drive, Step::Abort]);
        if cluster.delayed.len() < self.late {
            steps.extend([Step::Decide, Step::DecideToAbort]);
        }
        steps.extend((0..cluster.delayed.len()).map(Step::ActLate));
        if cluster.deposed.is_some() {
            steps.push(Step::DriveByDeposed);
        }
        for at in 0..NODES {
            steps.extend([Step::Replicate(at), Step::Elect(at), Step::Create(at), Step::Destroy(at)]);
            if !self.keeps(Rule::NewestMap) {
                steps.push(Step::CreateByOldMap(at));
            }
        }
    }

    fn next_state(&self, before: &Cluster, step: Step) -> Option<Cluster> {
        let mut cluster = before.clone();
        let view = || before.view(self.keeps(Rule::OnlyCommittedVotersAreReported));
        let done = match step {
            Step::Order => cluster.order(),
            Step::Drive => self.drive(&mut cluster, view()),
            Step::Abort => scheduler::abort(before).is_some_and(|act| self.act(&mut cluster, act)),
            Step::Decide => {
                let act = view().and_then(|view| scheduler::next_step(before, &view));
                Self::postpone(&mut cluster, act)
            }
            Step::DecideToAbort => Self::postpone(&mut cluster, scheduler::abort(before)),
            Step::ActLate(which) => {
                let act = cluster.delayed.remove(which);
                // The request is used up even if it has no effect.
                self.act(&mut cluster, act);
                true
            }
            Step::DriveByDeposed => self.drive(&mut cluster, before.deposed),
            Step::Replicate(at) => cluster.replicate(at),
            Step::Elect(at) => {
                let elected = cluster.elect(at);
                if elected && !self.keeps(Rule::LeaderIsConfirmed) {
                    cluster.deposed = view();
                }
                elected
            }
            Step::Create(at) => match (before.map[at], before.disks[at]) {
                (Some(Member { id, .. }), None) => {
                    cluster.disks[at] = Some(Disk { id, entries: 0 });
                    true
                }
                _ => false,
            },
            Step::Destroy(at) => match before.disks[at] {
                Some(Disk { id, .. }) if before.map[at].is_none_or(|member| member.id != id) => {
                    cluster.disks[at] = None;
                    cluster.leader = cluster.leader.filter(|leader| *leader != id);
                    cluster.destroyed[at] = Some(id).filter(|_| !self.keeps(Rule::NewestMap));
                    true
                }
                _ => false,
            },
            Step::CreateByOldMap(at) => match (before.destroyed[at], before.disks[at]) {
                (Some(id), None) => {
                    cluster.disks[at] = Some(Disk { id, entries: 0 });
                    true
                }
                _ => false,
            },
        };
        cluster.compact(self.keeps(Rule::ConfigurationIsNamed));
        (done && cluster != *before).then_some(cluster)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                "a replica that can be elected has all committed entries",
                |_, cluster: &Cluster| {
                    let has_all =
                        |at: usize| cluster.disks[at].is_some_and(|disk| disk.entries >= cluster.committed);
                    (0..NODES).all(|at| !cluster.can_be_elected(at) || has_all(at))
                },
            ),
            Property::always("committed entries are on the disks of a majority", |_, cluster: &Cluster| {
                let voters = cluster.log[cluster.committed - 1];
                voters.is_quorum(cluster.with_at_least(cluster.committed))
            }),
            Property::sometimes("all moves are completed", |_, cluster: &Cluster| {
                cluster.is_settled() && !cluster.order.fails && !cluster.map_voters().has(0)
            }),
            Property::sometimes("a move is aborted", |_, cluster: &Cluster| {
                cluster.order.stage == Stage::Ended && cluster.order.fails
            }),
            Property::sometimes("a joint change removes its leader", |_, cluster: &Cluster| {
                let in_force = cluster.in_force();
                let leader = cluster.leader.unwrap_or_default();
                in_force.old.is_some_and(|old| old.has(leader)) && !in_force.now.has(leader)
            }),
            Property::sometimes("a request is delayed until its move has ended", |_, cluster: &Cluster| {
                let is_request = |act: &SchedulerAction| !matches!(act, SchedulerAction::Record { .. });
                cluster.order.stage == Stage::Ended && cluster.delayed.iter().any(is_request)
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
