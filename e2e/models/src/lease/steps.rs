//! The steps of the model.

use super::{ELECTION_TIMEOUT, Group, Lease, REPLICAS, Replica, Role, Rule, TERMS, Transfer, WRITES};

impl Replica {
    pub(super) fn abstains(&self) -> bool {
        self.vote_guard > 0
    }

    /// Accepts a message from the leader of a term, unless the replica is in a later term.
    pub(super) fn accept_leader(&mut self, term: u8) -> bool {
        if self.term > term {
            return false;
        }
        self.released &= self.term == term;
        self.term = term;
        self.committed = true;
        self.role = Role::Follower;
        self.abstains_for = if self.released { 0 } else { ELECTION_TIMEOUT };
        true
    }

    /// Starts an election in the next term.
    pub(super) fn start_election(&mut self, by_transfer: bool) -> bool {
        if self.term == TERMS || matches!(self.role, Role::Leader { .. }) {
            return false;
        }
        self.term += 1;
        self.released = false;
        self.committed = false;
        self.role = Role::Candidate { by_transfer };
        true
    }
}

impl Lease {
    /// A follower receives a message from its leader and acknowledges it.
    pub(super) fn acknowledge(self, group: &mut Group, from: usize, by: usize) -> bool {
        let term = group.replicas[from].term;
        if !group.replicas[by].accept_leader(term) {
            return false;
        }
        if let Role::Leader { acknowledged, in_flight, .. } = &mut group.replicas[from].role {
            if self.keeps(Rule::CountedFromSending) {
                // The acknowledgement counts from the time of sending, so it can arrive
                // immediately.
                acknowledged[by] = self.lease();
            } else {
                in_flight[by] = true;
            }
        }
        true
    }

    /// Commits an entry on two of three replicas: a write, or the first entry of a term.
    pub(super) fn commit(self, group: &mut Group, from: usize, with: usize) -> bool {
        let leader = group.replicas[from];
        let Role::Leader { serves, handed_over: false, .. } = leader.role else { return false };
        if (serves && leader.written == WRITES) || !self.acknowledge(group, from, with) {
            return false;
        }
        let written = leader.written + u8::from(serves);
        let follower = &mut group.replicas[with];
        // The follower learns with the next message that the entry is committed.
        follower.written = written;
        follower.applied = follower.applied.max(leader.applied);
        let leader = &mut group.replicas[from];
        leader.written = written;
        leader.applied = written;
        if let Role::Leader { serves, .. } = &mut leader.role {
            *serves = true;
        }
        group.acknowledged = group.acknowledged.max(written);
        true
    }

    /// A vote for a candidate, which has a majority with its own vote. In this model, a leader can
    /// vote for another candidate even if its followers acknowledge it. This only adds changes of
    /// leaders, and does not extend any lease.
    pub(super) fn vote(group: &mut Group, by: usize, to: usize) -> bool {
        let voter = group.replicas[by];
        let candidate = group.replicas[to];
        let Role::Candidate { by_transfer } = candidate.role else { return false };
        let bound = voter.abstains_for > 0 && !by_transfer;
        if voter.abstains() || bound || voter.term >= candidate.term || voter.written > candidate.written {
            return false;
        }
        group.replicas[by] = Replica {
            term: candidate.term,
            committed: false,
            abstains_for: 0,
            released: false,
            role: Role::Follower,
            ..voter
        };
        let acknowledged = [0; REPLICAS];
        let in_flight = [false; REPLICAS];
        group.replicas[to].committed = true;
        group.replicas[to].role = Role::Leader { serves: false, handed_over: false, acknowledged, in_flight };
        true
    }

    /// Sends the message of a leadership transfer. There is at most one.
    pub(super) fn send_transfer(self, group: &mut Group, from: usize, to: usize) -> bool {
        let term = group.replicas[from].term;
        let Role::Leader { handed_over, .. } = &mut group.replicas[from].role else { return false };
        if self.keeps(Rule::TransferRecordedForTheTermOfTheMessage) {
            *handed_over = true;
        } else {
            let Some((_, noted)) = group.asked.take_if(|(asked, _)| *asked == from) else { return false };
            *handed_over |= noted == term;
        }
        group.transfer.replace(Transfer { term, to }).is_none()
    }

    /// A replica receives the message of a leadership transfer. Its leader releases it from the
    /// lease, and the new leader starts an election immediately.
    pub(super) fn receive_transfer(self, group: &mut Group, by: usize) -> bool {
        let Some(Transfer { term, to }) = group.transfer else { return false };
        let replica = &mut group.replicas[by];
        let before = *replica;
        let follows = replica.role == Role::Follower && replica.committed && replica.term == term;
        if follows || !self.keeps(Rule::OnlyItsLeaderEndsTheGuard) {
            replica.vote_guard = 0;
        }
        if follows {
            replica.abstains_for = 0;
            replica.released = true;
            if by == to {
                return replica.start_election(true);
            }
        }
        *replica != before
    }
}

impl Group {
    pub(super) fn tick(&mut self) -> bool {
        let before = self.replicas;
        for replica in &mut self.replicas {
            replica.vote_guard = replica.vote_guard.saturating_sub(1);
            replica.abstains_for = replica.abstains_for.saturating_sub(1);
            if let Role::Leader { acknowledged, .. } = &mut replica.role {
                acknowledged.iter_mut().for_each(|left| *left = left.saturating_sub(1));
            }
        }
        self.replicas != before
    }

    pub(super) fn restart(&mut self, at: usize, guard: u8) {
        self.restarts += 1;
        self.read = self.read.filter(|read| read.by != at);
        self.asked = self.asked.filter(|(asked, _)| *asked != at);
        let replica = &mut self.replicas[at];
        // A restarted leader is no longer leader.
        let committed = replica.committed && !matches!(replica.role, Role::Leader { .. });
        *replica = Replica {
            committed,
            vote_guard: guard,
            abstains_for: 0,
            released: false,
            role: Role::Follower,
            ..*replica
        };
    }
}
