//! A partition is split, and the two partitions are merged again, while a key is read and written.
//!
//! ```text
//!   partition map   WHOLE ─▶ SPLITTING ─▶ APART ─▶ FREEZING ─▶ ABSORBING ─▶ MERGED
//!                                           ▲          └─▶ THAWING
//!                                           └─────────────────┘
//!   lower group     Split: gives up the upper half              Absorb: owns both halves again
//!   upper group            is created              Freeze, Thaw                is destroyed
//! ```
//!
//! The model has a single key in the upper half, and two nodes with replicas of both groups. The
//! value of the key is the number of its last write. All entries of a log are committed. Each
//! replica applies them at its own pace, independently of the other group and the other node. A
//! node can crash, lose changes that are not flushed, and apply them again.

use stateright::{Model, Property};

use self::node::{Node, Upper};

mod node;
mod scheduler;
mod steps;

const NODES: usize = 2;

/// The rules that ensure that a key is served by a single partition. The paths are below `storage-node/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The ownership of a key is checked when a write is applied (`state-machine/src/partition/operations.rs`).
    OwnershipAtApply,
    /// The ownership of a key is checked after the read barrier (`router/src/local/`, `while_owned`,
    /// `still_owns`).
    OwnershipBehindTheBarrier,
    /// A follower applies an entry only after its leader has applied it
    /// (`peer-network/src/leader_lease.rs`).
    LeaderAppliesFirst,
    /// A new replica is recorded only after the split that created it is on disk
    /// (`raft/src/groups/split.rs`).
    FlushedBeforeItIsRecorded,
    /// Commands contain the epoch that they lead to (`state-machine/src/partition/merge.rs`).
    EpochsAreNamed,
    /// A new stage is recorded only if the merge is still in the expected one (`meta/src/merges.rs`,
    /// `advance_merge`).
    CompareAndSet,
    /// A new stage is recorded only for the current attempt (`AdvanceMerge::epoch`).
    CompareTheAttempt,
    /// All replicas are frozen before the partition is absorbed
    /// (`control/src/scheduler/merging.rs`, `freeze`).
    AllAreFrozen,
    /// The frozen state is on disk before the partition is absorbed (`raft/src/group/reshaping.rs`,
    /// `await_frozen`).
    FrozenOnDisk,
    /// A replica is kept until the other replica on its node has absorbed it
    /// (`raft/src/groups/merge.rs`).
    KeptUntilAbsorbed,
    /// The absorbing replica is flushed before the absorbed one is destroyed
    /// (`raft/src/groups/destruction.rs`).
    FlushedBeforeDestruction,
}

/// The model.
#[derive(Debug, Clone, Copy)]
pub struct Reshaping {
    /// The disabled rule.
    pub without: Option<Rule>,
    /// The number of writes to the key.
    pub writes: u8,
    /// The maximum number of crashes, each of which loses changes that are not flushed.
    pub crashes: u8,
    /// The maximum number of delayed requests at a time.
    pub late: usize,
    /// The maximum number of attempts to merge.
    pub attempts: u8,
}

/// Two groups on two nodes, and their record in the meta group.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cluster {
    map: Map,
    /// The logs of the groups, starting with the first entry that a replica may still have to
    /// apply.
    logs: [Vec<Command>; 2],
    /// The number of entries of each log that a leader has applied and the followers may apply.
    may_apply: [usize; 2],
    leaders: [Option<Leader>; 2],
    nodes: [Node; NODES],
    disks: [Node; NODES],
    written: u8,
    acknowledged: u8,
    read: Option<Read>,
    delayed: Vec<SchedulerAction>,
    crashes: u8,
    /// The result of a stale read, if there was one.
    stale: Option<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Map {
    stage: Stage,
    /// The epochs of both groups (`Bootstrap::epoch`).
    epochs: [u8; 2],
    attempts_left: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Stage {
    Whole,
    Splitting,
    Apart,
    Freezing,
    Thawing,
    Absorbing,
    Merged,
}

/// One of the two groups. The lower has the index 0, the upper 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Part {
    /// The group that is split, and absorbs the other one later.
    Lower,
    /// The group that is created by the split.
    Upper,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Command {
    Write(u8),
    Split { epoch: u8 },
    Freeze { epoch: u8 },
    Thaw { epoch: u8 },
    Absorb { epoch: u8 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Leader {
    node: usize,
    /// The length of the log at its election. The leader serves reads once it has applied these
    /// entries.
    from: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Read {
    part: Part,
    node: usize,
    acknowledged: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum SchedulerAction {
    Record { from: Stage, to: Stage, attempt: u8 },
    Propose(Part, Command),
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A client writes the key to a partition that has or had it by some version of the partition
    /// map.
    Write(Part),
    /// A client reads the key in the same way.
    Read(Part),
    /// The read is returned or rejected.
    Answer,
    /// A node applies the next entry of a group.
    Apply(Part, usize),
    /// A replica is elected leader.
    Elect(Part, usize),
    /// A node starts the replica that was created by the split.
    Adopt(usize),
    /// A node destroys the replica that is no longer in the partition map.
    Destroy(usize),
    /// A node flushes the frozen state of a partition.
    FlushFrozen(usize),
    /// A node restarts from its disk.
    Crash(usize),
    /// A scheduler reads the state, decides and acts.
    Drive,
    /// A scheduler aborts a merge because freezing takes too long.
    Abort,
    /// Like `Drive`, but the action is delayed.
    Decide,
    /// Like `Abort`, but the action is delayed.
    DecideToAbort,
    /// A delayed action is executed.
    ActLate(usize),
}

const PARTS: [Part; 2] = [Part::Lower, Part::Upper];

impl Reshaping {
    fn keeps(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

impl Model for Reshaping {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster {
            map: Map { stage: Stage::Whole, epochs: [1, 1], attempts_left: self.attempts },
            logs: [Vec::new(), Vec::new()],
            may_apply: [0, 0],
            leaders: [Some(Leader { node: 0, from: 0 }), None],
            nodes: [Node::default(); NODES],
            disks: [Node::default(); NODES],
            written: 0,
            acknowledged: 0,
            read: None,
            delayed: Vec::new(),
            crashes: 0,
            stale: None,
        }]
    }

    fn actions(&self, cluster: &Cluster, steps: &mut Vec<Step>) {
        let drives = scheduler::next_step(*self, cluster).map(|_| [Step::Drive, Step::Decide]);
        let gives_up = scheduler::abort(cluster).map(|_| [Step::Abort, Step::DecideToAbort]);
        for [now, later] in drives.into_iter().chain(gives_up) {
            steps.push(now);
            steps.extend((cluster.delayed.len() < self.late).then_some(later));
        }
        steps.extend((0..cluster.delayed.len()).map(Step::ActLate));
        steps.extend(cluster.read.map(|_| Step::Answer));
        for part in PARTS {
            // Clients use a partition map, which may be outdated.
            if part == Part::Lower || cluster.map.stage >= Stage::Apart {
                steps.extend([Step::Write(part), Step::Read(part)]);
            }
            for (at, node) in cluster.nodes.iter().enumerate() {
                let Some(applied) = node.applied(part) else { continue };
                let is_leader = cluster.leaders[part as usize].is_some_and(|leader| leader.node == at);
                let waits = !is_leader && self.keeps(Rule::LeaderAppliesFirst);
                let may_apply =
                    if waits { cluster.may_apply[part as usize] } else { cluster.logs[part as usize].len() };
                steps.extend((applied < may_apply).then_some(Step::Apply(part, at)));
                steps.extend((!is_leader).then_some(Step::Elect(part, at)));
            }
        }
        for (at, node) in cluster.nodes.iter().enumerate() {
            let is_needed = self.keeps(Rule::KeptUntilAbsorbed) && !node.owns(Part::Lower);
            match node.upper {
                Upper::Some { runs: false, .. } => steps.push(Step::Adopt(at)),
                Upper::Some { .. } if cluster.map.stage == Stage::Merged && !is_needed => {
                    steps.push(Step::Destroy(at));
                }
                Upper::Some { frozen: true, .. } => steps.push(Step::FlushFrozen(at)),
                _ => {}
            }
            steps.extend((cluster.crashes < self.crashes).then_some(Step::Crash(at)));
        }
    }

    fn next_state(&self, before: &Cluster, step: Step) -> Option<Cluster> {
        let mut cluster = before.clone();
        match step {
            Step::Write(part) => self.write(&mut cluster, part),
            Step::Read(part) => cluster.read(part),
            Step::Answer => self.answer(&mut cluster),
            Step::Apply(part, at) => self.apply(&mut cluster, part, at),
            Step::Elect(part, node) => {
                let from = before.logs[part as usize].len();
                cluster.leaders[part as usize] = Some(Leader { node, from });
            }
            Step::Adopt(at) => {
                cluster.nodes[at].adopt();
                if self.keeps(Rule::FlushedBeforeItIsRecorded) {
                    cluster.disks[at] = cluster.nodes[at];
                }
            }
            Step::Destroy(at) => {
                if self.keeps(Rule::FlushedBeforeDestruction) {
                    cluster.disks[at] = cluster.nodes[at];
                }
                cluster.leaders[1] = cluster.leaders[1].filter(|leader| leader.node != at);
                cluster.nodes[at].upper = Upper::Gone;
            }
            Step::FlushFrozen(at) => cluster.disks[at] = cluster.nodes[at],
            Step::Crash(at) => cluster.crash(at),
            Step::Drive => self.act(&mut cluster, scheduler::next_step(*self, before)?),
            Step::Abort => self.act(&mut cluster, scheduler::abort(before)?),
            Step::Decide => cluster.postpone(scheduler::next_step(*self, before)?),
            Step::DecideToAbort => cluster.postpone(scheduler::abort(before)?),
            Step::ActLate(which) => {
                let act = cluster.delayed.remove(which);
                self.act(&mut cluster, act);
            }
        }
        cluster.compact(self.crashes);
        (cluster != *before).then_some(cluster)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a key is served by one partition", |_, cluster: &Cluster| {
                !Self::is_served_twice(cluster)
            }),
            Property::always("no read is stale", |_, cluster: &Cluster| cluster.stale.is_none()),
            Property::always(
                "a partition that serves the key has all acknowledged writes",
                |_, cluster: &Cluster| {
                    let has_it = |part: Part, at: usize| {
                        let node = &cluster.nodes[at];
                        let answers = node.owns(part) && Self::serves(cluster, part, at);
                        !answers || node.value >= cluster.acknowledged
                    };
                    PARTS.into_iter().all(|part| (0..NODES).all(|node| has_it(part, node)))
                },
            ),
            Property::always("a command finds the local replica that it requires", |_, cluster: &Cluster| {
                cluster.nodes.iter().all(|node| !node.is_missing_state)
            }),
            Property::sometimes("the partitions are merged", |_, cluster: &Cluster| {
                cluster.map.stage == Stage::Merged && cluster.is_settled()
            }),
            Property::sometimes("a merge is aborted", |_, cluster: &Cluster| {
                cluster.map.stage == Stage::Apart && cluster.map.epochs[1] > cluster.map.epochs[0]
            }),
            Property::sometimes(
                "the upper group is written while a node has not applied the split",
                |_, cluster: &Cluster| {
                    cluster.acknowledged > 0
                        && cluster.nodes.iter().any(|node| node.upper == Upper::None)
                        && cluster.nodes.iter().any(|node| node.owns(Part::Upper))
                },
            ),
            Property::sometimes("a request is delayed until after the merge", |_, cluster: &Cluster| {
                cluster.map.stage == Stage::Merged && !cluster.delayed.is_empty()
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
