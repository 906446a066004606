//! Small clusters for tests, and their text form for snapshots.

use std::fmt::Write;

use placement::{
    BucketCount, Epoch, Leaders, Move, Node, NodeId, NodeState, Partition, PartitionId, PartitionMap,
    Replica, ReplicaId, Role, Table, TableId, TableName, apply, describe,
};
use uuid::Uuid;

use super::{Policy, place_table, plan};
use crate::check::check;

/// A cluster that tests can change and render.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TestCluster {
    pub map: PartitionMap,
    pub leaders: Leaders,
    pub policy: Policy,
}

pub(crate) fn node(number: usize) -> NodeId {
    NodeId(Uuid::from_u128(number as u128))
}

impl TestCluster {
    /// Creates nodes `node-1`, `node-2` and so on in the given zones.
    pub(crate) fn with_zones(zones: &[&str]) -> Self {
        let mut sketch = Self::default();
        zones.iter().for_each(|zone| sketch.add_node(zone, ""));
        sketch
    }

    pub(crate) fn add_node(&mut self, zone: &str, host: &str) {
        let number = self.map.nodes.len() + 1;
        let known = Node {
            id: node(number),
            name: format!("node-{number}"),
            state: NodeState::Serving,
            zone: zone.to_owned(),
            host: host.to_owned(),
            max_replicas: 0,
        };
        self.map.nodes.insert(known.id, known);
    }

    pub(crate) fn set_state(&mut self, number: usize, state: NodeState) {
        self.map.nodes.get_mut(&node(number)).unwrap().state = state;
    }

    pub(crate) fn add_table(&mut self, name: &str, partitions: u16, replicas: u8) {
        let places = place_table(&self.map, partitions, replicas).unwrap();
        self.add_table_at(name, replicas, &places);
    }

    /// Adds a table with its partitions on the given nodes. The first node of each list is the
    /// leader.
    pub(crate) fn add_table_at(&mut self, name: &str, replicas: u8, places: &[Vec<NodeId>]) {
        let id = TableId(self.map.tables.len() as u32 + 1);
        let buckets = BucketCount::new(1024).unwrap();
        let name = TableName::parse(name).unwrap();
        let transactions = placement::Transactions::OneSlot;
        self.map.tables.insert(id, Table { id, name, buckets, replicas, default_ttl_ms: 0, transactions });
        let ranges = buckets.split(1024);
        for (number, places) in places.iter().enumerate() {
            let partition = PartitionId(self.map.partitions.len() as u64 + 1);
            let replicas = places.iter().map(|place| {
                let replica = ReplicaId(partition.0 * 10 + place.0.as_u128() as u64 * 1_000_000);
                Replica { id: replica, node: *place, role: Role::Voter }
            });
            if let Some(leader) = places.first() {
                self.leaders.insert(partition, *leader);
            }
            let replicas = replicas.collect();
            let buckets = ranges[number % ranges.len()];
            let entry = Partition { id: partition, table: id, buckets, epoch: Epoch(1), replicas };
            self.map.partitions.insert(partition, entry);
        }
    }

    pub(crate) fn set_replicas(&mut self, replicas: u8) {
        self.map.tables.values_mut().for_each(|table| table.replicas = replicas);
    }

    pub(crate) fn plan(&self) -> Vec<Move> {
        plan(&self.map, &self.leaders, &self.policy)
    }

    /// Executes moves. If a partition loses its leader, the voter with the lowest id becomes the
    /// leader: the plan must work with any choice.
    pub(crate) fn execute(&mut self, moves: &[Move]) {
        self.map = apply(&self.map, moves);
        for mv in moves {
            if let Move::TransferLeader { partition, to, .. } = mv {
                self.leaders.insert(*partition, *to);
            } else if self.leaders.get(&mv.partition()).copied() == mv.from() && mv.from().is_some() {
                let next = self.map.partitions[&mv.partition()].voters().map(|voter| voter.node).min();
                self.leaders.insert(mv.partition(), next.unwrap());
            }
        }
    }

    /// Plans and executes moves until a plan is empty. Returns the plans. The checker must accept
    /// each of them.
    pub(crate) fn execute_all_plans(&mut self) -> Vec<Vec<Move>> {
        let mut plans = Vec::new();
        loop {
            let moves = self.plan();
            if moves.is_empty() {
                return plans;
            }
            let verdict = check(&self.map, &self.leaders, &moves, &self.policy);
            assert_eq!(verdict, Ok(()), "\n{}\n{moves:#?}", self.render());
            self.execute(&moves);
            plans.push(moves);
            assert!(plans.len() < 30, "the plans do not converge:\n{}\n{plans:#?}", self.render());
        }
    }

    /// The number of replicas on each serving node.
    pub(crate) fn replica_counts(&self) -> Vec<usize> {
        let held = |id| self.map.partitions.values().filter(|part| part.replica_on(id).is_some()).count();
        self.serving().map(held).collect()
    }

    /// The number of leaders on each serving node.
    pub(crate) fn leader_counts(&self) -> Vec<usize> {
        self.serving().map(|id| self.leaders.values().filter(|leader| **leader == id).count()).collect()
    }

    pub(crate) fn serving(&self) -> impl Iterator<Item = NodeId> {
        let serves = |node: &&Node| node.state == NodeState::Serving;
        self.map.nodes.values().filter(serves).map(|node| node.id)
    }

    pub(crate) fn replicas(&self) -> usize {
        self.map.partitions.values().map(|partition| partition.replicas.len()).sum()
    }

    /// Renders the cluster as a table with a line for each node. `*` marks the partitions that it
    /// leads.
    pub(crate) fn render(&self) -> String {
        let mut text = String::from("node     state     zone  host  replicas  leaders  partitions\n");
        for known in self.map.nodes.values() {
            let held: Vec<_> =
                self.map.partitions.values().filter(|part| part.replica_on(known.id).is_some()).collect();
            let leads = |part: &Partition| self.leaders.get(&part.id) == Some(&known.id);
            let names: Vec<String> = held
                .iter()
                .map(|part| format!("{}{}", part.id, if leads(part) { "*" } else { "" }))
                .collect();
            let line = format!(
                "{:<8} {:<9} {:<5} {:<5} {:>8} {:>8}  {}",
                known.name,
                format!("{:?}", known.state).to_lowercase(),
                known.zone,
                known.host,
                held.len(),
                held.iter().filter(|part| leads(part)).count(),
                names.join(" ")
            );
            writeln!(text, "{}", line.trim_end()).unwrap();
        }
        text
    }

    /// Renders the cluster before, all plans until the plan is empty, and the cluster after.
    pub(crate) fn render_plans(mut self) -> String {
        let mut text = format!("before\n\n{}", self.render());
        let mut map = self.map.clone();
        let plans = self.execute_all_plans();
        if plans.is_empty() {
            text += "\nthe plan is empty\n";
            return text;
        }
        for (number, moves) in plans.iter().enumerate() {
            writeln!(text, "\nplan {}\n", number + 1).unwrap();
            moves.iter().for_each(|mv| writeln!(text, "{}", describe(&map, mv)).unwrap());
            map = apply(&map, moves);
        }
        writeln!(text, "\nafter\n\n{}", self.render()).unwrap();
        text
    }
}

/// Whether the numbers differ by at most one.
pub(crate) fn is_even(loads: &[usize]) -> bool {
    loads.iter().max().unwrap_or(&0) - loads.iter().min().unwrap_or(&0) <= 1
}
