//! The state of two partitions is pinned at one moment, as for a backup.
//!
//! ```text
//!   HoldWrites ─▶ each leader: no new entry, and the one in progress is applied
//!        ▼ all partitions are held
//!   PinState   ─▶ pin ─▶ is the hold unbroken? ─▶ is it the leader of the same term? ─▶ the pin counts
//! ```
//!
//! Two replicas of each partition can become its leader. A majority is assumed for the newest leader,
//! and only for that one. A deposed leader does not know it. Any message can be late or lost. A hold can
//! end at any time.

use stateright::{Model, Property};

const PARTITIONS: usize = 2;
const REPLICAS: usize = 2;
const WRITES: usize = 1;

/// The rules that ensure that all pins that count are of one moment. The paths are below `storage-node/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// A partition counts as held once the entry in progress is applied (`raft/src/proposals.rs`,
    /// `QueueHold::entries_completed`).
    EntryInProgressIsApplied,
    /// A node holds writes for a moment only once (`backup/src/saver.rs`, `hold_writes`).
    HeldOncePerMoment,
    /// States are pinned only after all partitions are held (`backup/src/job_driver/`).
    PinnedAfterAllAreHeld,
    /// Only nodes that have confirmed their holds by then pin their state (`backup/src/job_driver/`).
    OnlyConfirmedHoldsArePinned,
    /// The hold had not ended when the state was pinned (`raft/src/proposals.rs`, `QueueHold::is_active`).
    HeldUntilPinned,
    /// The replica is the leader of the same term as when the hold began (`raft/src/group/hold.rs`).
    SameTerm,
    /// A majority confirms the leader after the state was pinned (`raft/src/group/hold.rs`).
    LeaderConfirmedAfterPinning,
}

/// The model.
#[derive(Debug, Clone, Copy)]
pub struct Moment {
    /// The disabled rule.
    pub without: Option<Rule>,
    /// The maximum number of elections of both partitions together.
    pub elections: u8,
}

/// Two partitions, and the progress of the moment.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cluster {
    partitions: [Partition; PARTITIONS],
    /// Whether the partitions had these numbers of writes at the same time.
    simultaneous: [[bool; WRITES + 1]; WRITES + 1],
    /// Whether the requests to pin the state are sent.
    is_pinning: bool,
    elections: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Partition {
    replicas: [Replica; REPLICAS],
    /// The term of the newest leader.
    term: u8,
    written: usize,
    /// The number of writes in the pin that counts.
    counted: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Replica {
    /// The last term in which it was the leader; 0: never.
    term: u8,
    applied: usize,
    /// Whether an entry of this leader is in progress.
    proposes: bool,
    hold: Option<Hold>,
    response: Response,
    pinned: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Hold {
    term: u8,
    is_active: bool,
}

/// The response to `HoldWrites`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
enum Response {
    #[default]
    None,
    LateOrLost,
    Received,
}

/// A step of the model. The numbers are those of the partition and the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// A leader proposes a write.
    Propose(usize, usize),
    /// The write is committed and applied.
    Commit(usize, usize),
    /// A replica becomes the leader.
    Elect(usize, usize),
    /// A leader holds its writes, and the response is received in time.
    Hold(usize, usize),
    /// The same, but the response is late or lost.
    HoldWithoutResponse(usize, usize),
    /// A hold ends by itself.
    EndHold(usize, usize),
    /// The requests to pin the state are sent.
    SendPins,
    /// A leader pins its state.
    Pin(usize, usize),
    /// The leader is confirmed, and its pin counts.
    Confirm(usize, usize),
}

impl Moment {
    fn keeps(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn hold(self, cluster: &mut Cluster, (partition, replica): (usize, usize), response: Response) -> bool {
        let is_late = response == Response::Received && cluster.is_pinning;
        let replica = &mut cluster.partitions[partition].replicas[replica];
        let is_first = replica.response == Response::None || !self.keeps(Rule::HeldOncePerMoment);
        let is_applied = !replica.proposes || !self.keeps(Rule::EntryInProgressIsApplied);
        replica.hold = Some(Hold { term: replica.term, is_active: true });
        replica.response = replica.response.max(response);
        replica.term > 0 && is_first && is_applied && !is_late
    }

    fn pin(self, cluster: &mut Cluster, (partition, replica): (usize, usize)) -> bool {
        let replica = &mut cluster.partitions[partition].replicas[replica];
        let is_confirmed = replica.response == Response::Received;
        let is_requested = cluster.is_pinning
            && (is_confirmed || !self.keeps(Rule::OnlyConfirmedHoldsArePinned))
            || is_confirmed && !self.keeps(Rule::PinnedAfterAllAreHeld);
        let is_held = replica.hold.is_some_and(|hold| hold.is_active || !self.keeps(Rule::HeldUntilPinned));
        is_requested && is_held && replica.pinned.replace(replica.applied).is_none()
    }

    fn confirm(self, partition: &mut Partition, replica: usize) -> bool {
        let replica = &mut partition.replicas[replica];
        let (Some(hold), Some(pinned)) = (replica.hold.take(), replica.pinned) else { return false };
        let is_same = replica.term == hold.term || !self.keeps(Rule::SameTerm);
        let is_leader = replica.term == partition.term || !self.keeps(Rule::LeaderConfirmedAfterPinning);
        is_same && is_leader && partition.counted.replace(pinned).is_none()
    }
}

impl Partition {
    fn propose(&mut self, replica: usize) -> bool {
        let replica = &mut self.replicas[replica];
        let is_held = replica.hold.is_some_and(|hold| hold.is_active);
        let is_idle = !std::mem::replace(&mut replica.proposes, true);
        replica.term > 0 && !is_held && is_idle && self.written < WRITES
    }

    fn commit(&mut self, replica: usize) -> bool {
        let replica = &mut self.replicas[replica];
        self.written += 1;
        replica.applied = self.written;
        std::mem::replace(&mut replica.proposes, false) && replica.term == self.term
    }

    /// The new leader has applied all committed entries.
    fn elect(&mut self, replica: usize) -> bool {
        let replica = &mut self.replicas[replica];
        let is_other = replica.term != self.term;
        self.term += 1;
        replica.term = self.term;
        replica.applied = self.written;
        replica.proposes = false;
        is_other
    }

    fn end_hold(&mut self, replica: usize) -> bool {
        let hold = self.replicas[replica].hold.as_mut();
        hold.is_some_and(|hold| std::mem::replace(&mut hold.is_active, false))
    }

    fn is_held(&self) -> bool {
        self.replicas.iter().any(|replica| replica.response == Response::Received)
    }
}

impl Model for Moment {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        let leader = Replica { term: 1, ..Replica::default() };
        let partition =
            Partition { replicas: [leader, Replica::default()], term: 1, written: 0, counted: None };
        let mut simultaneous = [[false; WRITES + 1]; WRITES + 1];
        simultaneous[0][0] = true;
        vec![Cluster {
            partitions: [partition; PARTITIONS],
            simultaneous,
            is_pinning: false,
            elections: self.elections,
        }]
    }

    fn actions(&self, _cluster: &Cluster, steps: &mut Vec<Step>) {
        steps.push(Step::SendPins);
        for partition in 0..PARTITIONS {
            for replica in 0..REPLICAS {
                steps.extend([
                    Step::Propose(partition, replica),
                    Step::Commit(partition, replica),
                    Step::Elect(partition, replica),
                    Step::Hold(partition, replica),
                    Step::HoldWithoutResponse(partition, replica),
                    Step::EndHold(partition, replica),
                    Step::Pin(partition, replica),
                    Step::Confirm(partition, replica),
                ]);
            }
        }
    }

    fn next_state(&self, before: &Cluster, step: Step) -> Option<Cluster> {
        let mut cluster = before.clone();
        let partitions = &mut cluster.partitions;
        let is_possible = match step {
            Step::Propose(partition, replica) => partitions[partition].propose(replica),
            Step::Commit(partition, replica) => partitions[partition].commit(replica),
            Step::Elect(partition, replica) => {
                cluster.elections = before.elections.checked_sub(1)?;
                partitions[partition].elect(replica)
            }
            Step::Hold(partition, replica) => {
                self.hold(&mut cluster, (partition, replica), Response::Received)
            }
            Step::HoldWithoutResponse(partition, replica) => {
                self.hold(&mut cluster, (partition, replica), Response::LateOrLost)
            }
            Step::EndHold(partition, replica) => partitions[partition].end_hold(replica),
            Step::SendPins => {
                cluster.is_pinning = true;
                !before.is_pinning && before.partitions.iter().all(Partition::is_held)
            }
            Step::Pin(partition, replica) => self.pin(&mut cluster, (partition, replica)),
            Step::Confirm(partition, replica) => self.confirm(&mut partitions[partition], replica),
        };
        if !is_possible {
            return None;
        }
        let [first, second] = cluster.partitions.map(|partition| partition.written);
        cluster.simultaneous[first][second] = true;
        Some(cluster)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("pins that count are of one moment", |_, cluster: &Cluster| {
                match cluster.partitions.map(|partition| partition.counted) {
                    [Some(first), Some(second)] => cluster.simultaneous[first][second],
                    _ => true,
                }
            }),
            Property::sometimes("the pins of both partitions count", |_, cluster: &Cluster| {
                cluster.partitions.iter().all(|partition| partition.counted.is_some())
            }),
            Property::sometimes("a deposed leader pins its state", |_, cluster: &Cluster| {
                let is_deposed = |partition: &Partition| {
                    let mut replicas = partition.replicas.iter();
                    replicas.any(|replica| replica.pinned.is_some() && replica.term < partition.term)
                };
                cluster.partitions.iter().any(is_deposed)
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
