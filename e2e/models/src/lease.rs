//! Linearizable reads under a leader lease, with followers that restart.
//!
//! ```text
//!   leader    ──append, heartbeat──▶ follower    now votes for no other candidate for a while
//!             ◀──acknowledgement────             the lease counts from when the leader *sent* the message
//!   read:     check the term ─▶ read the state ─▶ check the lease ─▶ respond
//! ```
//!
//! Time passes in ticks. Clocks run at different speeds. The model uses the worst case: the
//! follower's election timeout is measured by the fastest clock, and the leader's lease by the
//! slowest. By `LEASE_SAFETY_FACTOR`, the lease is 0.8 of the election timeout. Both are therefore
//! equally long if one clock is 11 % fast and the other 11 % slow, as in this model.
//!
//! There is a single write. A read is stale if it does not see the write although the write was
//! acknowledged before the read arrived.

use stateright::{Model, Property};

mod steps;

/// The election timeout by the fastest clock, in ticks (`election_timeout_max`). The vote guard
/// after a restart has the same length.
const ELECTION_TIMEOUT: u8 = 2;
/// The leader lease by the slowest clock, in ticks (`LeaderLease::is_valid`).
const LEADER_LEASE: u8 = 2;
const REPLICAS: usize = 3;
const TERMS: u8 = 3;
const WRITES: u8 = 1;

/// The rules that prevent stale reads. The paths are below `storage-node/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// After a restart, a replica neither votes nor starts an election while a lease that it
    /// acknowledged before may still be valid (`peer-network/src/vote_guard.rs`,
    /// `VoteGuard::after_restart`).
    GuardAfterRestart,
    /// Only a leadership transfer by the current leader ends the vote guard
    /// (`VoteGuard::end_by_transfer`).
    OnlyItsLeaderEndsTheGuard,
    /// The lease is shorter than the election timeout of the followers (`peer-network/src/leader_lease.rs`,
    /// `LEASE_SAFETY_FACTOR`).
    Margin,
    /// An acknowledgement counts from when the leader sent the message (`peer-network/src/leader_lease.rs`).
    CountedFromSending,
    /// A leader serves reads only after it has applied an entry of its own term
    /// (`raft/src/group/leadership.rs`, `Leadership::serving_term`).
    OwnEntryFirst,
    /// The term is the same before and after the state is read (`raft/src/group.rs`, `Group::try_read`).
    TermBeforeReading,
    /// After a leadership transfer, the old leader does not use its lease for the rest of its term
    /// (`peer-network/src/leader_lease.rs`, `is_released`).
    NoLeaseAfterTransfer,
    /// The transfer is recorded for the term of the message to the followers
    /// (`peer-network/src/raft_network.rs`, `transfer_leader`), and not for the term in which it was
    /// requested.
    TransferRecordedForTheTermOfTheMessage,
}

/// The model.
#[derive(Debug, Clone, Copy)]
pub struct Lease {
    /// The disabled rule.
    pub without: Option<Rule>,
    /// The maximum number of restarts of all processes together.
    pub restarts: u8,
}

/// A group of three replicas, and one read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Group {
    replicas: [Replica; REPLICAS],
    /// The message of a leadership transfer. Replicas may receive it at any time, and more than
    /// once.
    transfer: Option<Transfer>,
    acknowledged: u8,
    /// A read that has seen less than what had been acknowledged. It must not be returned.
    read: Option<Read>,
    /// A requested leadership transfer: the leader and the term of the request.
    asked: Option<(usize, u8)>,
    restarts: u8,
    /// Whether a stale read was returned.
    stale: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Transfer {
    /// The term of the leader that sent it.
    term: u8,
    to: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Replica {
    /// The vote, which is on disk: its term, and whether it is the vote of that term's leader.
    term: u8,
    committed: bool,
    written: u8,
    applied: u8,
    /// The remaining ticks of the vote guard after a restart.
    vote_guard: u8,
    /// The remaining ticks in which it votes for no other candidate. Only in memory.
    abstains_for: u8,
    /// Whether its leader has released it from that by a transfer, for the rest of the term.
    released: bool,
    role: Role,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Role {
    #[default]
    Follower,
    Candidate {
        by_transfer: bool,
    },
    Leader {
        /// Whether it has applied an entry of its own term.
        serves: bool,
        handed_over: bool,
        /// The remaining ticks for which the acknowledgement of each replica counts.
        acknowledged: [u8; REPLICAS],
        /// The replicas whose acknowledgement is in flight.
        in_flight: [bool; REPLICAS],
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Read {
    by: usize,
    led: Option<u8>,
}

/// A step of the model.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Time passes.
    Tick,
    /// A process restarts.
    Restart(usize),
    /// A replica starts an election.
    Stand(usize),
    /// A replica votes for a candidate, which then has a majority.
    Vote {
        /// The voter.
        by: usize,
        /// The candidate.
        to: usize,
    },
    /// A follower receives a heartbeat.
    Heartbeat {
        /// The leader.
        from: usize,
        /// The follower.
        by: usize,
    },
    /// A delayed acknowledgement arrives.
    LateAcknowledgement {
        /// The follower.
        of: usize,
        /// The leader.
        to: usize,
    },
    /// A leader commits an entry with one follower: a write, or the first entry of its term.
    Commit {
        /// The leader.
        from: usize,
        /// The follower.
        with: usize,
    },
    /// A leadership transfer is requested from a replica.
    RequestTransfer(usize),
    /// A leader sends the message of a leadership transfer.
    SendTransfer {
        /// The leader.
        from: usize,
        /// The new leader.
        to: usize,
    },
    /// A replica receives that message.
    ReceiveTransfer(usize),
    /// A read arrives and reads the state.
    ReadState(usize),
    /// The read is returned if the lease is valid.
    FinishRead,
}

impl Lease {
    fn keeps(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn lease(self) -> u8 {
        if self.keeps(Rule::Margin) { LEADER_LEASE } else { LEADER_LEASE + 1 }
    }

    /// `Leadership::serving_term`.
    fn serving_term(self, replica: &Replica) -> Option<u8> {
        match replica.role {
            Role::Leader { serves, .. } if serves || !self.keeps(Rule::OwnEntryFirst) => Some(replica.term),
            _ => None,
        }
    }

    /// `Group::lease_term`.
    fn lease_term(self, replica: &Replica) -> Option<u8> {
        let Role::Leader { handed_over, acknowledged, .. } = replica.role else { return None };
        let given_up = handed_over && self.keeps(Rule::NoLeaseAfterTransfer);
        // The leader and one follower are a majority.
        let is_confirmed = acknowledged.iter().any(|left| *left > 0);
        self.serving_term(replica).filter(|_| is_confirmed && !given_up)
    }
}

impl Model for Lease {
    type State = Group;
    type Action = Step;

    fn init_states(&self) -> Vec<Group> {
        let follower =
            Replica { term: 1, committed: true, abstains_for: ELECTION_TIMEOUT, ..Replica::default() };
        let acknowledged = [0, self.lease(), self.lease()];
        let role =
            Role::Leader { serves: true, handed_over: false, acknowledged, in_flight: [false; REPLICAS] };
        let leader = Replica { abstains_for: 0, role, ..follower };
        vec![Group {
            replicas: [leader, follower, follower],
            transfer: None,
            acknowledged: 0,
            read: None,
            asked: None,
            restarts: 0,
            stale: false,
        }]
    }

    fn actions(&self, group: &Group, steps: &mut Vec<Step>) {
        steps.push(Step::Tick);
        steps.push(Step::FinishRead);
        for one in 0..REPLICAS {
            steps.extend([
                Step::Restart(one),
                Step::Stand(one),
                Step::ReadState(one),
                Step::ReceiveTransfer(one),
            ]);
            if !self.keeps(Rule::TransferRecordedForTheTermOfTheMessage) {
                steps.push(Step::RequestTransfer(one));
            }
            for other in (0..REPLICAS).filter(|other| *other != one) {
                steps.push(Step::Vote { by: one, to: other });
                if matches!(group.replicas[one].role, Role::Leader { .. }) {
                    steps.extend([
                        Step::Heartbeat { from: one, by: other },
                        Step::LateAcknowledgement { of: other, to: one },
                        Step::Commit { from: one, with: other },
                        Step::SendTransfer { from: one, to: other },
                    ]);
                }
            }
        }
    }

    fn next_state(&self, before: &Group, step: Step) -> Option<Group> {
        let mut group = before.clone();
        let done = match step {
            Step::Tick => group.tick(),
            Step::Restart(at) => {
                group.restart(at, if self.keeps(Rule::GuardAfterRestart) { ELECTION_TIMEOUT } else { 0 });
                before.restarts < self.restarts
            }
            Step::Stand(at) => {
                let replica = &mut group.replicas[at];
                !replica.abstains() && replica.abstains_for == 0 && replica.start_election(false)
            }
            Step::Vote { by, to } => Self::vote(&mut group, by, to),
            Step::Heartbeat { from, by } => {
                let leader = group.replicas[from];
                let is_acknowledged = self.acknowledge(&mut group, from, by);
                let follower = &mut group.replicas[by];
                if is_acknowledged {
                    follower.written = follower.written.max(leader.written);
                    follower.applied = follower.applied.max(leader.applied);
                }
                is_acknowledged
            }
            Step::LateAcknowledgement { of, to } => match &mut group.replicas[to].role {
                Role::Leader { acknowledged, in_flight, .. } if in_flight[of] => {
                    acknowledged[of] = self.lease();
                    in_flight[of] = false;
                    true
                }
                _ => false,
            },
            Step::Commit { from, with } => self.commit(&mut group, from, with),
            Step::RequestTransfer(at) => {
                group.asked = Some((at, group.replicas[at].term));
                true
            }
            Step::SendTransfer { from, to } => self.send_transfer(&mut group, from, to),
            Step::ReceiveTransfer(by) => self.receive_transfer(&mut group, by),
            Step::ReadState(by) => {
                let led = self.serving_term(&group.replicas[by]);
                let is_behind = group.replicas[by].applied < group.acknowledged;
                let is_served = led.is_some() || !self.keeps(Rule::TermBeforeReading);
                is_behind && is_served && group.read.replace(Read { by, led }).is_none()
            }
            Step::FinishRead => match group.read.take() {
                Some(read) => {
                    let term = self.lease_term(&group.replicas[read.by]);
                    group.stale =
                        term.is_some() && (term == read.led || !self.keeps(Rule::TermBeforeReading));
                    true
                }
                None => false,
            },
        };
        (done && group != *before).then_some(group)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn leads(replica: &Replica) -> bool {
            matches!(replica.role, Role::Leader { .. })
        }
        vec![
            Property::always("no read is stale", |_, group: &Group| !group.stale),
            Property::always("a term has one leader", |_, group: &Group| {
                (1..=TERMS).all(|term| {
                    group.replicas.iter().filter(|replica| leads(replica) && replica.term == term).count()
                        <= 1
                })
            }),
            Property::sometimes("a deposed leader does not know it yet", |_, group: &Group| {
                group.replicas.iter().filter(|replica| leads(replica)).count() > 1
            }),
            Property::sometimes("an elected leader has a valid lease", |model: &Self, group: &Group| {
                group.replicas.iter().any(|replica| replica.term > 1 && model.lease_term(replica).is_some())
            }),
            Property::sometimes("a replica with a vote guard receives a vote request", |_, group: &Group| {
                let stands = |replica: &Replica| matches!(replica.role, Role::Candidate { .. });
                group.replicas.iter().any(Replica::abstains) && group.replicas.iter().any(stands)
            }),
            Property::sometimes("leadership was transferred", |_, group: &Group| {
                let by_transfer = Role::Candidate { by_transfer: true };
                group.replicas.iter().any(|replica| replica.role == by_transfer)
            }),
        ]
    }
}

#[cfg(test)]
mod tests;
