//! Membership of the meta group: single decisions as tables, and whole scenarios from one voter to
//! five and back.

use internal::RegisterNode;
use proto::v1::NodeState as StateMessage;

use super::*;
use crate::testing::{cluster, entry, group, must, node, node_state};

const MAX_LAG: u64 = 10;

/// The state, the Raft configuration, and the reachable nodes.
struct Scenario {
    state: MetaState,
    group: GroupReport,
    alive: BTreeSet<NodeId>,
    gone: BTreeSet<NodeId>,
}

impl Scenario {
    fn new(nodes: u8) -> Self {
        let alive = (1..=nodes).map(node).collect();
        Self { state: cluster(nodes), group: group(0, 1, &[1], &[]), alive, gone: BTreeSet::new() }
    }

    fn next(&self) -> Option<MetaChange> {
        let observed =
            MetaObservation { group: &self.group, alive: &self.alive, gone: &self.gone, max_lag: MAX_LAG };
        next_change(&self.state, &observed)
    }

    fn raft(&mut self, leader: u64, voters: &[u64], learners: &[u64]) {
        self.group = group(0, leader, voters, learners);
    }

    /// Executes the decided changes until there is none left. Returns a description of each step.
    fn run(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        while let Some(change) = self.next() {
            assert!(steps.len() < 40, "too many steps: {steps:?}");
            steps.push(self.describe(&change));
            self.execute(&change);
        }
        steps
    }

    fn describe(&self, change: &MetaChange) -> String {
        let ids = |set: &BTreeSet<ReplicaId>| {
            set.iter().map(|replica| self.place(replica.0)).collect::<Vec<_>>().join(" ")
        };
        match change {
            MetaChange::AddLearner(node) => format!("record a learner on {}", self.state.name_of(*node)),
            MetaChange::Request(LeaderStep::AddLearner { node, .. }) => {
                format!("add {}", self.state.name_of(*node))
            }
            MetaChange::Request(LeaderStep::SetVoters(voters)) => format!("set voters: {}", ids(voters)),
            MetaChange::Request(LeaderStep::TransferTo(successor)) => {
                format!("transfer leadership to {}", self.place(successor.0))
            }
            MetaChange::RecordVoters(voters) => format!("record voters: {}", ids(voters)),
            MetaChange::RemoveLearner(replica) => format!("remove {}", self.place(replica.0)),
        }
    }

    /// The name of the node of a replica.
    fn place(&self, replica: u64) -> String {
        let held = self.state.meta().replicas.iter().find(|held| held.id.0 == replica);
        held.map_or_else(|| format!("replica {replica}"), |held| self.state.name_of(held.node))
    }

    fn execute(&mut self, change: &MetaChange) {
        if let Some(command) = change.to_command(&self.state) {
            must(&mut self.state, command.command.unwrap());
        }
        let MetaChange::Request(step) = change else { return };
        let leader = self.group.replica;
        let voters = self.group.voters.clone();
        match step {
            LeaderStep::AddLearner { replica, .. } => {
                let mut learners = self.group.learners.clone();
                learners.push(replica.0);
                self.raft(leader, &voters, &learners);
            }
            LeaderStep::SetVoters(next) => {
                assert!(next.contains(&ReplicaId(leader)), "a leader never demotes itself");
                let next: Vec<u64> = next.iter().map(|voter| voter.0).collect();
                self.raft(leader, &next, &[]);
            }
            LeaderStep::TransferTo(successor) => {
                let learners = self.group.learners.clone();
                self.raft(successor.0, &voters, &learners);
            }
        }
    }

    fn voters(&self) -> Vec<String> {
        self.state.meta().voters().map(|voter| self.state.name_of(voter.node)).collect()
    }
}

#[test]
fn the_size_follows_the_number_of_serving_nodes() {
    let sizes = [(0, 1), (1, 1), (2, 1), (3, 3), (8, 3), (9, 5), (100, 5)];
    for (serving, voters) in sizes {
        assert_eq!(desired_voters(serving), voters, "{serving}");
    }
}

#[test]
fn the_group_grows_from_one_voter_to_three_in_one_change() {
    assert_eq!(Scenario::new(2).run(), Vec::<String>::new(), "two voters would be weaker than one");
    let mut scenario = Scenario::new(3);
    assert_eq!(
        scenario.run(),
        [
            "record a learner on node-2",
            "record a learner on node-3",
            "add node-2",
            "add node-3",
            "set voters: node-1 node-2 node-3",
            "record voters: node-1 node-2 node-3",
        ]
    );
    for number in 4..=9 {
        let node = Some(entry(number, &format!("zone-{number}")));
        must(&mut scenario.state, internal::meta_command::Command::RegisterNode(RegisterNode { node }));
        scenario.alive.insert(crate::testing::node(number));
    }
    scenario.run();
    assert_eq!(scenario.voters(), ["node-1", "node-2", "node-3", "node-4", "node-5"]);
    assert_eq!(scenario.next(), None);
}

#[test]
fn a_draining_voter_is_replaced_after_a_leader_transfer() {
    let mut scenario = Scenario::new(4);
    scenario.run();
    must(&mut scenario.state, node_state(1, StateMessage::Draining));
    assert_eq!(
        scenario.run(),
        [
            "record a learner on node-4",
            "add node-4",
            "transfer leadership to node-2",
            "set voters: node-2 node-3 node-4",
            "record voters: node-2 node-3 node-4",
        ]
    );
    // Three nodes without one are two, so there is one voter: the current leader if possible.
    must(&mut scenario.state, node_state(4, StateMessage::Draining));
    assert_eq!(scenario.run(), ["set voters: node-2", "record voters: node-2"]);
}

#[test]
fn a_single_voter_is_replaced_by_growing_to_two_first() {
    let mut scenario = Scenario::new(2);
    must(&mut scenario.state, node_state(1, StateMessage::Draining));
    assert_eq!(
        scenario.run(),
        [
            "record a learner on node-2",
            "add node-2",
            "set voters: node-1 node-2",
            "record voters: node-1 node-2",
            "transfer leadership to node-2",
            "set voters: node-2",
            "record voters: node-2",
        ]
    );
}

#[test]
fn a_lost_voter_is_replaced_only_if_there_is_another_node() {
    let mut scenario = Scenario::new(4);
    scenario.run();
    scenario.alive.remove(&node(3));
    assert_eq!(scenario.next(), None, "a node that was silent for a short time is not lost");
    scenario.gone.insert(node(3));
    assert_eq!(
        scenario.run(),
        [
            "record a learner on node-4",
            "add node-4",
            "set voters: node-1 node-2 node-4",
            "record voters: node-1 node-2 node-4",
        ]
    );
    scenario.alive.remove(&node(4));
    scenario.gone.insert(node(4));
    assert_eq!(scenario.next(), None, "there is no replacement, and the group does not shrink");
}

#[test]
fn voters_are_spread_over_zones() {
    let mut state = MetaState::default();
    must(&mut state, crate::testing::init());
    let join = |state: &mut MetaState, number: u8, zone: &str| {
        let node = Some(entry(number, zone));
        must(state, internal::meta_command::Command::RegisterNode(RegisterNode { node }));
    };
    for (number, zone) in [(2, "zone-1"), (3, "zone-1")] {
        join(&mut state, number, zone);
    }
    let mut scenario = Scenario { state, ..Scenario::new(3) };
    scenario.run();
    assert_eq!(scenario.voters(), ["node-1", "node-2", "node-3"]);
    // With two more zones, two voters move there one after the other. The leader stays.
    for (number, zone) in [(4, "zone-2"), (5, "zone-3"), (6, "zone-3")] {
        join(&mut scenario.state, number, zone);
        scenario.alive.insert(node(number));
    }
    let steps = scenario.run();
    assert_eq!(steps.iter().filter(|step| step.starts_with("set voters")).count(), 2, "{steps:?}");
    let mut voters = scenario.voters();
    voters.sort();
    assert!(voters.contains(&"node-1".to_owned()) && voters.contains(&"node-4".to_owned()), "{voters:?}");
    assert!(voters.contains(&"node-5".to_owned()) || voters.contains(&"node-6".to_owned()), "{voters:?}");
}

/// The name of a case, the Raft configuration (voters, learners, joint), and the expected step.
type Case = (&'static str, &'static [u64], &'static [u64], bool, Option<&'static str>);

#[test]
fn an_interrupted_change_is_continued_from_any_state() {
    let mut scenario = Scenario::new(3);
    for _ in 0..2 {
        let change = scenario.next().unwrap();
        scenario.execute(&change);
    }
    // The learners are replicas 2 and 3. Raft can be in these states.
    let cases: [Case; 5] = [
        ("Raft has neither learner", &[1], &[], false, Some("add node-2")),
        ("Raft has one learner", &[1], &[2], false, Some("add node-3")),
        ("both caught up", &[1], &[2, 3], false, Some("set voters: node-1 node-2 node-3")),
        ("a joint configuration", &[1, 2, 3], &[], true, Some("set voters: node-1 node-2 node-3")),
        ("changed, but not recorded", &[1, 2, 3], &[], false, Some("record voters: node-1 node-2 node-3")),
    ];
    for (name, voters, learners, joint, steps) in cases {
        scenario.raft(1, voters, learners);
        scenario.group.joint = joint;
        assert_eq!(scenario.next().map(|change| scenario.describe(&change)).as_deref(), steps, "{name}");
    }
    // The change waits for a learner that has not caught up.
    scenario.raft(1, &[1], &[2, 3]);
    scenario.group.followers[1].matched_index = 3;
    assert_eq!(scenario.next(), None);
    // A learner on a draining node is removed from Raft and then from the record.
    must(&mut scenario.state, node_state(3, StateMessage::Draining));
    assert_eq!(scenario.run(), ["set voters: node-1", "remove node-2", "remove node-3"]);
}
