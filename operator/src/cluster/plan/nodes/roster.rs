//! Sorts the seats of a cluster by what is on them, and decides which nodes leave.

use std::collections::BTreeSet;

use placement::NodeId;

use super::defect::defect;
use crate::cluster::intent::Intent;
use crate::cluster::observed::{Identity, Machine, MissingPod, ObservedCluster, Seat};
use crate::cluster::plan::DrainReason;
use crate::dataplane::{ClusterView, NodeView};

/// With fewer serving nodes, the meta group has a single voter.
const META_GROUP_NODES: u32 = 3;

/// All seats of a cluster. Each is in exactly one of the lists.
pub struct Roster<'a> {
    pub intent: &'a Intent,
    pub observed: &'a ObservedCluster,
    pub view: &'a ClusterView,
    pub members: Vec<Member<'a>>,
    /// Seats whose node has not joined yet. They have no data.
    pub candidates: Vec<Seat>,
    /// Seats that get no node any more, because theirs was removed or withdrawn.
    pub retired: Vec<Seat>,
    /// Seats with data that the cluster knows nothing about. It is never deleted.
    pub unknown: Vec<Seat>,
}

/// A node of the cluster.
pub struct Member<'a> {
    pub seat: Seat,
    pub node: &'a NodeView,
    /// The machine on which it runs, or last ran.
    pub machine: &'a str,
    pub zone: &'a str,
    /// Why it leaves the cluster. None: it stays.
    pub leaves: Option<DrainReason>,
}

/// The numbers of staying nodes in the place of a member, including itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Colocation {
    pub on_machine: usize,
    pub in_zone: usize,
}

impl<'a> Roster<'a> {
    pub fn new(intent: &'a Intent, observed: &'a ObservedCluster, view: &'a ClusterView) -> Self {
        let members = view.nodes.values().filter_map(|node| {
            let seat = intent.seat_of(&node.name)?;
            let (machine, zone) = observed.place_of(node);
            let leaves = defect(intent, observed, &seat, node);
            Some(Member { seat, node, machine, zone, leaves })
        });
        let mut roster = Self {
            intent,
            observed,
            view,
            members: members.collect(),
            candidates: Vec::new(),
            retired: Vec::new(),
            unknown: Vec::new(),
        };
        roster.members.sort_by(|one, other| one.seat.cmp(&other.seat));
        roster.sort_other_seats();
        if !roster.is_declared_too_small() {
            roster.choose_surplus();
        }
        roster
    }

    /// The members whose seats will have a node in the end.
    pub fn staying(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members.iter().filter(|member| member.stays())
    }

    pub fn staying_in(&self, pool: &str) -> usize {
        self.staying().filter(|member| member.seat.pool == pool).count()
    }

    /// The number of nodes that full replication needs.
    pub fn needed_nodes(&self) -> usize {
        self.view.max_replicas().max(self.intent.nodes().min(META_GROUP_NODES)) as usize
    }

    /// Whether a table has more replicas than the spec has nodes. Then no node counts as surplus.
    pub fn is_declared_too_small(&self) -> bool {
        self.intent.nodes() < self.view.max_replicas()
    }

    pub fn colocation(&self, member: &Member<'_>) -> Colocation {
        Colocation {
            on_machine: self.staying().filter(|other| other.machine == member.machine).count(),
            in_zone: self.staying().filter(|other| other.zone == member.zone).count(),
        }
    }

    /// The machines without a node that could run one of a pool. Only the scheduler knows whether they are full.
    pub fn free_machines(&self, pool: &str) -> impl Iterator<Item = &Machine> {
        let free = self.observed.machines.iter().filter(move |(name, machine)| {
            machine.can_run(pool) && self.members.iter().all(|member| member.machine != *name)
        });
        free.map(|(_, machine)| machine)
    }

    /// Whether a new pod of a pool has to wait for a missing one. It would be rejected too, or take the room of that
    /// in a quota. Neither holds if the missing pod has an earlier template, and its replacement can run.
    pub fn waits_for(&self, missing: &MissingPod) -> bool {
        !self.observed.keeps_template(&missing.seat)
            || self.free_machines(&missing.seat.pool).next().is_none()
    }

    /// The seat for a further node of a pool.
    pub fn next_seat(&self, pool: &str) -> Seat {
        let members = self.members.iter().map(|member| &member.seat);
        let seats = members.chain(&self.candidates).chain(&self.retired).chain(&self.unknown);
        let next = seats.filter(|seat| seat.pool == pool).map(|seat| seat.ordinal + 1).max();
        Seat { pool: pool.to_owned(), ordinal: next.unwrap_or(0) }
    }

    /// The node whose data is on a seat, or was last there.
    pub fn node_on(&self, seat: &Seat) -> Option<NodeId> {
        match self.observed.pod(seat).map(|pod| pod.identity) {
            Some(Identity::Node(node)) => Some(node),
            _ => self.observed.claim(seat)?.node,
        }
    }

    fn sort_other_seats(&mut self) {
        let observed = self.observed;
        let pods = observed.pods.iter().map(|pod| &pod.seat);
        let claims = observed.claims.iter().map(|claim| &claim.seat);
        let seats = observed.sets.keys().chain(pods).chain(claims);
        let others: BTreeSet<&Seat> =
            seats.filter(|seat| self.members.iter().all(|member| member.seat != **seat)).collect();
        for seat in others {
            let pod = observed.pod(seat);
            let claim = observed.claim(seat);
            let is_foreign = claim.and_then(|claim| claim.cluster).is_some_and(|id| id != self.view.cluster)
                || pod.is_some_and(|pod| matches!(pod.identity, Identity::OtherCluster(_)));
            let is_withdrawn = claim.is_some_and(|claim| claim.deleting)
                || (!observed.sets.contains_key(seat)
                    && pod.is_some_and(|pod| pod.deleting || claim.is_none()));
            let list = match self.node_on(seat) {
                _ if is_foreign => &mut self.unknown,
                Some(node) if self.view.tombstones.contains(&node) => &mut self.retired,
                Some(_) => &mut self.unknown,
                None if is_withdrawn => &mut self.retired,
                None => &mut self.candidates,
            };
            list.push(seat.clone());
        }
    }

    /// Chooses the nodes that pools have too many. A drain that has begun goes on. The choice of the most
    /// crowded node is what improves the spread.
    fn choose_surplus(&mut self) {
        loop {
            let eligible = self.members.iter().enumerate().filter(|(_, member)| {
                let pool = &member.seat.pool;
                let sound =
                    self.members.iter().filter(|other| other.seat.pool == *pool && other.leaves.is_none());
                member.leaves.is_none() && sound.count() > self.intent.replicas(pool) as usize
            });
            let chosen = eligible.max_by_key(|(_, member)| {
                let is_lost =
                    !member.node.alive && member.node.unreachable_seconds >= self.intent.repair.delay;
                (member.node.is_leaving(), is_lost, self.colocation(member), &member.seat)
            });
            let Some((index, _)) = chosen else { return };
            self.members[index].leaves = Some(DrainReason::Surplus);
        }
    }
}

impl Member<'_> {
    /// Whether its seat will have a node in the end.
    pub fn stays(&self) -> bool {
        self.leaves.is_none() || self.is_rejoining()
    }

    /// Whether its pod has an empty volume, and joins as a new node.
    pub fn is_rejoining(&self) -> bool {
        self.leaves == Some(DrainReason::IdentityLost)
    }

    /// Whether a node at another seat takes its place.
    pub fn is_replaced(&self) -> bool {
        !self.stays() && self.leaves != Some(DrainReason::Surplus)
    }
}
