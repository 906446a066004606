//! The simulated storage nodes. A group moves one replica in a round, and only with a majority.

use std::collections::BTreeSet;

use placement::{Move, NodeId, NodeState};

use super::{World, id, replace};
use crate::cluster::observed::Identity;
use crate::dataplane::{ClusterView, DataPlane, NodeView, ProposedMove, TableView};

/// The description of the moves that the world proposes by itself.
const SEPARATE: &str = "separate replicas";

type Voters = BTreeSet<NodeId>;

impl World {
    /// Creates a table with up to three replicas. Each node is the first voter of one partition.
    pub fn create_table(&mut self) {
        let replicas = self.intent.nodes().min(3);
        self.view_mut().tables.push(TableView {
            id: 1,
            name: "orders".to_owned(),
            replicas,
            partitions: 8,
            target_partitions: 0,
            buckets: 64,
            options: proto::v1::TableOptions::default(),
            indexes: Vec::new(),
            min_partitions: 8,
            max_partitions: 0,
            owner: String::new(),
        });
        let view = self.view();
        let partitions = view.nodes.keys().map(|first| {
            let mut voters = Voters::from([*first]);
            for _ in 1..replicas {
                voters.extend(best_target(view, &voters, None));
            }
            voters
        });
        self.partitions = partitions.collect();
        for node in self.view_mut().nodes.values_mut() {
            node.replicas = 8;
            node.leaders = 2;
        }
        self.advance_data_plane();
    }

    /// The true state of the nodes, also while they do not respond.
    pub fn cluster(&self) -> &ClusterView {
        self.offline.as_deref().unwrap_or_else(|| self.view())
    }

    /// The voters of all partitions and of the meta group.
    pub fn groups(&self) -> Vec<Voters> {
        self.partitions.iter().cloned().chain([meta_voters(self.cluster())]).collect()
    }

    pub(super) fn join(&mut self, name: &str) -> NodeId {
        let node = id(self.next);
        self.next += 1;
        let pod = self.pod_mut(name);
        pod.identity = Identity::Node(node);
        let claim = format!("data-{name}");
        self.nodes_by_claim.insert(claim, node);
        // The data plane gives the name of a leaving node to the new node.
        for other in self.view_mut().nodes.values_mut().filter(|other| other.name == name) {
            other.name = format!("{name}~{}", other.id.0.as_u128());
        }
        let has_meta_replica = meta_voters(self.view()).len() < 3;
        let view = NodeView {
            id: node,
            name: name.to_owned(),
            program: "0.1.0".to_owned(),
            supports_version: 1,
            state: NodeState::Serving,
            alive: true,
            unreachable_seconds: 0,
            zone: String::new(),
            host: String::new(),
            leaders: 0,
            replicas: 0,
            entries_behind: 0,
            has_meta_replica,
            disk_used: 0,
            disk_total: 0,
            disk_room: None,
            disk_failing: false,
            certificate_expires: 0,
            peers_checksum: 0,
            requires_security: false,
        };
        self.view_mut().nodes.insert(node, view);
        node
    }

    pub(super) fn set_state(&mut self, node: NodeId, state: NodeState) {
        self.view_mut().nodes.get_mut(&node).expect("a node").state = state;
        self.view_mut().balanced = state == NodeState::Serving;
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        let view = self.view_mut();
        let removed = view.nodes.remove(&node).expect("a node");
        assert_eq!(removed.state, NodeState::Drained, "only a drained node is removed");
        view.tombstones.insert(node);
        view.balanced = true;
        if view.meta_leader == Some(node) {
            view.meta_leader = view.nodes.keys().next().copied();
        }
    }

    pub(super) fn start_moves(&mut self, orders: &[Move]) {
        let proposal = &mut self.view_mut().proposal;
        let started: Vec<_> = proposal.extract_if(.., |proposed| orders.contains(&proposed.order)).collect();
        for ProposedMove { order, line } in started {
            if let (Move::Replace { partition, from, to, .. }, SEPARATE) = (order, line.as_str()) {
                move_voter(&mut self.partitions[partition.0 as usize], from, to);
            }
            if let Some(to) = order.to() {
                self.view_mut().nodes.get_mut(&to).expect("a node").leaders += 1;
            }
        }
    }

    pub(super) fn advance_data_plane(&mut self) {
        self.lose_quorum();
        let Some(mut view) = self.offline.take() else {
            let responds = self.observed.pods.iter().any(|pod| pod.identity == Identity::NoCluster);
            if responds && self.nodes_by_claim.is_empty() {
                self.observed.data = DataPlane::Uninitialised;
            }
            return;
        };
        for node in view.nodes.values_mut() {
            let pod =
                self.observed.pods.iter().find(|pod| pod.ready && pod.identity == Identity::Node(node.id));
            node.alive = self.runs(node.id);
            node.unreachable_seconds = if node.alive { 0 } else { node.unreachable_seconds.max(1) };
            if let Some(pod) = pod {
                node.host = pod.machine.clone().unwrap_or_default();
                self.observed.zone(pod).clone_into(&mut node.zone);
            }
        }
        if !has_majority(&view, &meta_voters(&view)) {
            // The next metadata leader counts from the beginning.
            view.nodes.values_mut().for_each(|node| node.unreachable_seconds = 0);
            self.offline = Some(view);
            return;
        }
        if self.drains_end {
            self.move_replicas(&mut view);
        }
        let lacks_voter = |voters: &&Voters| voters.iter().any(|voter| !is_alive(&view, *voter));
        let under_replicated = self.partitions.iter().filter(lacks_voter).count() as u64;
        view.not_fault_tolerant = under_replicated + u64::from(lacks_voter(&&meta_voters(&view)));
        view.under_replicated = under_replicated;
        view.voter_sets = self.partitions.iter().cloned().collect();
        self.observed.data = DataPlane::Known(view);
    }

    /// Drains nodes, keeps the meta group complete and spread, and proposes to spread the partitions.
    fn move_replicas(&mut self, view: &mut ClusterView) {
        let mut meta = meta_voters(view);
        for node in view.nodes.values_mut().filter(|node| node.state == NodeState::Draining) {
            if self.partitions.iter().chain([&meta]).all(|voters| !voters.contains(&node.id)) {
                node.state = NodeState::Drained;
                node.replicas = 0;
                node.leaders = 0;
            }
        }
        view.proposal.retain(|proposed| proposed.line != SEPARATE);
        let mut has_moved = false;
        for (partition, voters) in self.partitions.iter_mut().enumerate() {
            if let Some((from, to)) = draining_move(view, voters) {
                move_voter(voters, from, to);
                view.nodes.get_mut(&to).expect("a node").replicas += 1;
                has_moved = true;
            } else if let Some((from, to)) = separating_move(view, voters) {
                view.proposal.push(ProposedMove {
                    order: replace(partition as u64, from, to),
                    line: SEPARATE.to_owned(),
                });
            }
        }
        if view.nodes.values().any(NodeView::is_leaving) {
            view.balanced = !has_moved;
        }
        if meta.len() > view.expected_meta_voters().max(3) {
            let voters = meta.iter().map(|voter| &view.nodes[voter]);
            let surplus = voters.max_by_key(|node| (!node.alive, node.is_leaving())).expect("a voter");
            meta.remove(&surplus.id);
        } else if let Some((from, to)) = draining_move(view, &meta).or_else(|| separating_move(view, &meta)) {
            move_voter(&mut meta, from, to);
        } else if meta.len() < view.expected_meta_voters().max(3) {
            meta.extend(best_target(view, &meta, None));
        } else if self.intent.nodes() < 3 {
            meta.retain(|voter| !view.nodes[voter].is_leaving());
        }
        view.nodes.values_mut().for_each(|node| node.has_meta_replica = meta.contains(&node.id));
    }
}

fn meta_voters(view: &ClusterView) -> Voters {
    view.nodes.values().filter(|node| node.has_meta_replica).map(|node| node.id).collect()
}

fn is_alive(view: &ClusterView, node: NodeId) -> bool {
    view.nodes.get(&node).is_some_and(|node| node.alive)
}

fn has_majority(view: &ClusterView, voters: &Voters) -> bool {
    voters.iter().filter(|voter| is_alive(view, **voter)).count() * 2 > voters.len()
}

fn move_voter(voters: &mut Voters, from: NodeId, to: NodeId) {
    voters.remove(&from);
    voters.insert(to);
}

fn draining_move(view: &ClusterView, voters: &Voters) -> Option<(NodeId, NodeId)> {
    let leaving = voters.iter().filter(|voter| view.nodes.get(voter).is_none_or(NodeView::is_leaving));
    let from = *leaving.min_by_key(|voter| is_alive(view, **voter)).filter(|_| has_majority(view, voters))?;
    Some((from, best_target(view, voters, Some(from))?))
}

fn separating_move(view: &ClusterView, voters: &Voters) -> Option<(NodeId, NodeId)> {
    if view.nodes.len() == voters.len() || !voters.iter().all(|voter| is_alive(view, *voter)) {
        return None;
    }
    voters.iter().find_map(|from| {
        let colocation = |node| colocation(view, voters, Some(*from), &view.nodes[&node]);
        let present = Some(colocation(*from)).filter(|present| *present > (0, 0))?;
        let to = best_target(view, voters, Some(*from))?;
        (colocation(to) < present).then_some((*from, to))
    })
}

/// The best node for a further voter, or for one in place of `from`.
fn best_target(view: &ClusterView, voters: &Voters, from: Option<NodeId>) -> Option<NodeId> {
    let targets = view.serving_alive().filter(|node| !voters.contains(&node.id));
    targets.min_by_key(|node| colocation(view, voters, from, node)).map(|node| node.id)
}

/// The numbers of voters on the machine and in the zone of a node, without `from`.
fn colocation(view: &ClusterView, voters: &Voters, from: Option<NodeId>, node: &NodeView) -> (usize, usize) {
    let others =
        || voters.iter().filter(|voter| Some(**voter) != from).filter_map(|voter| view.nodes.get(voter));
    (
        others().filter(|other| other.host == node.host).count(),
        others().filter(|other| other.zone == node.zone).count(),
    )
}
