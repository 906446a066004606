//! Properties of plans for arbitrary clusters.

use std::collections::BTreeSet;

use placement::{Move, NodeId, NodeState, Partition, ReplicaId, Role};
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::place_table;
use super::test_cluster::{TestCluster, is_even, node};
use crate::check::check;

/// A cluster in an arbitrary state: replicas and leaders on any nodes, too many or too few
/// replicas, leaving and unreachable nodes, moves in progress.
fn any_cluster() -> impl Strategy<Value = TestCluster> {
    let state = prop_oneof![
        6 => Just(NodeState::Serving),
        1 => Just(NodeState::Draining),
        1 => Just(NodeState::Drained),
        1 => Just(NodeState::Removed),
    ];
    let known = (0..4_usize, 0..3_usize, state, prop::bool::weighted(0.1));
    let places = prop::collection::vec((prop::collection::vec(any::<Index>(), 1..6), any::<Index>()), 0..16);
    let table = (select(vec![1_u8, 3, 5]), places);
    let nodes = prop::collection::vec(known, 1..10);
    (nodes, prop::collection::vec(table, 1..3), prop::bool::weighted(0.3), any::<Index>()).prop_map(
        |(nodes, tables, is_moving, which)| {
            let mut sketch = TestCluster::default();
            let zones = ["", "a", "b", "c"];
            for (number, (zone, host, state, unreachable)) in nodes.iter().enumerate() {
                // A host is in one zone, or its zone is unknown.
                let host = if *host == 0 { String::new() } else { format!("{}{host}", zones[*zone]) };
                sketch.add_node(zones[*zone], &host);
                sketch.set_state(number + 1, *state);
                if *unreachable {
                    sketch.policy.unreachable.insert(node(number + 1));
                }
            }
            for (number, (replicas, partitions)) in tables.iter().enumerate() {
                let place = |index: &Index| node(index.index(nodes.len()) + 1);
                let places: Vec<Vec<NodeId>> = partitions
                    .iter()
                    .map(|(places, _)| places.iter().map(place).collect::<BTreeSet<_>>())
                    .map(|places| places.into_iter().collect())
                    .collect();
                sketch.add_table_at(&format!("t{number}"), *replicas, &places);
            }
            let leaders = tables.iter().flat_map(|(_, partitions)| partitions);
            for (partition, (_, leader)) in sketch.map.partitions.values().zip(leaders) {
                let leader = leader.get(&partition.replicas).node;
                sketch.leaders.insert(partition.id, leader);
            }
            let count = sketch.map.partitions.len();
            if is_moving && count > 0 {
                let moved = sketch.map.partitions.values_mut().nth(which.index(count)).unwrap();
                moved.replicas[0].role = Role::Learner;
            }
            sketch
        },
    )
}

/// Tables on serving nodes. `zones` has the number of nodes in each of the zones `a` to `d`. Empty:
/// nodes without zones.
fn balanced_cluster(zones: &'static [usize]) -> impl Strategy<Value = TestCluster> {
    let table = (1..20_u16, select(vec![1_u8, 3]));
    (prop::collection::vec(table, 1..4), 3..9_usize).prop_map(move |(tables, nodes)| {
        let mut sketch = TestCluster::default();
        for (zone, count) in ["a", "b", "c", "d"].iter().zip(zones) {
            (0..*count).for_each(|_| sketch.add_node(zone, ""));
        }
        if zones.is_empty() {
            (0..nodes).for_each(|_| sketch.add_node("", ""));
        }
        for (number, (partitions, replicas)) in tables.into_iter().enumerate() {
            sketch.add_table(&format!("t{number}"), partitions, replicas);
        }
        sketch
    })
}

/// The number of moves that change replicas, and of those that only change leaders.
fn count(plans: &[Vec<Move>]) -> (usize, usize) {
    let replicas = plans.iter().flatten().filter(|mv| mv.moves_replica()).count();
    (replicas, plans.iter().flatten().count() - replicas)
}

/// Whether the numbers of leaders differ by at most one, or cannot: if tables have different
/// replication factors, a node may have as many replicas as the others but few that can lead.
fn leads_evenly(sketch: &TestCluster) -> bool {
    !uniform(sketch) || is_even(&sketch.leader_counts())
}

/// Whether all tables have the same replication factor.
fn uniform(sketch: &TestCluster) -> bool {
    sketch.map.tables.values().map(|table| table.replicas).collect::<BTreeSet<_>>().len() == 1
}

fn zone_of(sketch: &TestCluster, node: NodeId) -> &str {
    &sketch.map.nodes[&node].zone
}

/// The numbers of zones and of hosts with available nodes.
fn domains(sketch: &TestCluster) -> (usize, usize) {
    let usable = sketch.serving().filter(|id| !sketch.policy.unreachable.contains(id));
    let nodes: Vec<_> = usable.map(|id| &sketch.map.nodes[&id]).collect();
    let zones: BTreeSet<_> = nodes.iter().map(|known| &known.zone).collect();
    let hosts: BTreeSet<_> = nodes
        .iter()
        .map(|known| if known.host.is_empty() { known.name.clone() } else { known.host.clone() })
        .collect();
    (zones.len(), hosts.len())
}

/// The numbers of other replicas on the same host and in the same zone.
fn shared(sketch: &TestCluster, node: NodeId, rest: &[NodeId]) -> (usize, usize) {
    let known = &sketch.map.nodes[&node];
    let others = || rest.iter().map(|other| &sketch.map.nodes[other]);
    let hosts = others().filter(|other| !known.host.is_empty() && other.host == known.host).count();
    (hosts, others().filter(|other| other.zone == known.zone).count())
}

fn places(partition: &Partition) -> Vec<NodeId> {
    partition.replicas.iter().map(|replica| replica.node).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_cluster_converges_to_its_wanted_placement(mut sketch in any_cluster()) {
        // `execute_all_plans` validates each plan with the checker.
        let plans = sketch.execute_all_plans();
        prop_assert!(plans.len() <= 10, "{} plans", plans.len());
        let (zones, hosts) = domains(&sketch);
        let usable: Vec<_> = sketch.serving().filter(|id| !sketch.policy.unreachable.contains(id)).collect();
        let load = |id: NodeId| {
            sketch.map.partitions.values().filter(|part| part.replica_on(id).is_some()).count()
        };
        for partition in sketch.map.partitions.values() {
            if partition.voters().count() < partition.replicas.len() {
                continue;
            }
            let wanted = usize::from(sketch.map.tables[&partition.table].replicas);
            let places = places(partition);
            let distinct = |of: &dyn Fn(NodeId) -> String| places.iter().map(|id| of(*id)).collect::<BTreeSet<_>>();
            prop_assert_eq!(distinct(&|id| id.to_string()).len(), places.len());
            prop_assert!(places.len() <= wanted);
            if places.iter().all(|place| usable.contains(place)) {
                prop_assert_eq!(places.len(), wanted.min(usable.len()));
                if zones >= wanted {
                    prop_assert_eq!(distinct(&|id| zone_of(&sketch, id).to_owned()).len(), wanted);
                }
                if hosts >= wanted {
                    let host = |id| {
                        let known = &sketch.map.nodes[&id];
                        if known.host.is_empty() { known.name.clone() } else { known.host.clone() }
                    };
                    prop_assert_eq!(distinct(&host).len(), wanted);
                }
            }
            for from in &places {
                let leaves = sketch.map.nodes[from].state != NodeState::Serving;
                let rest: Vec<_> = places.iter().copied().filter(|place| place != from).collect();
                for to in usable.iter().filter(|to| !places.contains(to)) {
                    prop_assert!(!leaves, "{} has a replica that {} could receive", from, to);
                    if !usable.contains(from) {
                        continue;
                    }
                    let there = shared(&sketch, *to, &rest);
                    let here = shared(&sketch, *from, &rest);
                    prop_assert!(there >= here, "replicas could be separated better");
                    prop_assert!(there > here || load(*to) + 2 > load(*from), "loads could be more even");
                }
            }
        }
    }

    #[test]
    fn the_plan_does_not_depend_on_the_order_of_replicas(sketch in any_cluster()) {
        let mut reversed = sketch.clone();
        reversed.map.partitions.values_mut().for_each(|partition| partition.replicas.reverse());
        prop_assert_eq!(sketch.plan(), sketch.plan());
        prop_assert_eq!(sketch.plan(), reversed.plan());
    }

    #[test]
    fn any_prefix_of_a_plan_is_safe_to_execute(sketch in any_cluster(), cut in any::<Index>()) {
        let moves = sketch.plan();
        let prefix = &moves[..cut.index(moves.len() + 1)];
        let faults = check(&sketch.map, &sketch.leaders, prefix, &sketch.policy).err().unwrap_or_default();
        // Only the whole plan balances loads, but each move must be safe.
        let unsafe_moves: Vec<_> =
            faults.iter().filter(|found| !matches!(found.fault, crate::check::Fault::NoBenefit { .. })).collect();
        prop_assert!(unsafe_moves.is_empty(), "{:?}", unsafe_moves);
    }

    #[test]
    fn new_tables_are_balanced(sketch in balanced_cluster(&[])) {
        prop_assert_eq!(count(&[sketch.plan()]).0, 0);
        prop_assert!(is_even(&sketch.replica_counts()));
        prop_assert!(sketch.map.tables.len() > 1 || sketch.plan().is_empty());
    }

    #[test]
    fn equal_zones_have_equal_loads(mut sketch in balanced_cluster(&[2, 2, 2])) {
        sketch.execute_all_plans();
        prop_assert!(is_even(&sketch.replica_counts()), "{}", sketch.render());
    }

    #[test]
    fn a_new_node_needs_few_moves(mut sketch in balanced_cluster(&[])) {
        let max_moves = sketch.replicas().div_ceil(sketch.map.nodes.len() + 1);
        sketch.add_node("", "");
        let (replicas, _) = count(&sketch.execute_all_plans());
        prop_assert!(replicas <= max_moves, "{replicas} moves, and the limit is {max_moves}");
        prop_assert!(is_even(&sketch.replica_counts()), "{}", sketch.render());
        prop_assert!(leads_evenly(&sketch), "{}", sketch.render());
    }

    #[test]
    fn a_new_node_in_a_zone_needs_few_moves(
        mut sketch in balanced_cluster(&[2, 2, 2]),
        zone in select(vec!["a", "b", "c", "d"]),
    ) {
        sketch.execute_all_plans();
        let max_moves = sketch.replicas().div_ceil(sketch.map.nodes.len() + 1);
        sketch.add_node(zone, "");
        let (replicas, _) = count(&sketch.execute_all_plans());
        // Replicas that can hardly move to the new zone may need moves through other nodes.
        let max_moves = if uniform(&sketch) { max_moves } else { 2 * max_moves };
        prop_assert!(replicas <= max_moves, "{replicas} moves, and the limit is {max_moves}\n{}", sketch.render());
    }

    #[test]
    fn draining_a_node_takes_few_more_moves_than_it_had_replicas(mut sketch in balanced_cluster(&[]), which in any::<Index>()) {
        sketch.add_node("", "");
        sketch.execute_all_plans();
        let drained = which.index(sketch.map.nodes.len()) + 1;
        let held = sketch.replica_counts()[drained - 1];
        sketch.set_state(drained, NodeState::Draining);
        let (replicas, _) = count(&sketch.execute_all_plans());
        // If all partitions of the drained node already have a replica on some node, that node can
        // only get its share by other moves.
        let nodes = sketch.map.nodes.len();
        prop_assert!((held..=held + nodes).contains(&replicas), "{replicas} moves for {held}");
        let left = sketch.map.partitions.values().any(|part| part.replica_on(node(drained)).is_some());
        prop_assert!(!left && sketch.leaders.values().all(|leader| *leader != node(drained)));
        prop_assert!(is_even(&sketch.replica_counts()), "{}", sketch.render());
        prop_assert!(leads_evenly(&sketch), "{}", sketch.render());
    }

    #[test]
    fn leaders_are_spread_with_the_fewest_transfers(
        mut sketch in balanced_cluster(&[]),
        choices in prop::collection::vec(any::<Index>(), 60),
    ) {
        for (partition, choice) in sketch.map.partitions.values().zip(choices) {
            sketch.leaders.insert(partition.id, choice.get(&partition.replicas).node);
        }
        let before = sketch.leader_counts();
        let plans = sketch.execute_all_plans();
        prop_assert!(leads_evenly(&sketch), "{}", sketch.render());
        prop_assert!(plans.len() <= 1 && count(&plans).0 == 0);
        // The minimum number of transfers is the excess above, or the deficit below, the mean.
        let total: usize = before.iter().sum();
        let floor = total / before.len();
        let ceil = total.div_ceil(before.len());
        let above: usize = before.iter().map(|led| led.saturating_sub(ceil)).sum();
        let below: usize = before.iter().map(|led| floor.saturating_sub(*led)).sum();
        let all_anywhere = sketch.map.partitions.values().all(|part| part.replicas.len() == before.len());
        prop_assert!(!all_anywhere || count(&plans).1 == above.max(below));
    }

    #[test]
    fn changing_the_replication_factor_leaves_loads_even(mut sketch in balanced_cluster(&[])) {
        sketch.set_replicas(3);
        // Replicas are chosen one by one, so balancing may need a few more moves.
        let nodes = sketch.map.nodes.len();
        let least = sketch.map.partitions.len() * 3 - sketch.replicas();
        let (replicas, _) = count(&sketch.execute_all_plans());
        prop_assert!((least..=least + nodes).contains(&replicas), "{replicas} for {least}");
        sketch.set_replicas(1);
        let (replicas, _) = count(&sketch.execute_all_plans());
        let least = sketch.map.partitions.len() * 2;
        prop_assert!((least..=least + nodes).contains(&replicas), "{replicas} for {least}");
        prop_assert!(is_even(&sketch.replica_counts()) && is_even(&sketch.leader_counts()), "{}", sketch.render());
    }

    #[test]
    fn an_invalidated_plan_is_rejected(sketch in any_cluster(), which in any::<Index>(), how in 0..6_u8, other in any::<Index>()) {
        let mut moves = sketch.plan();
        if moves.is_empty() {
            return Ok(());
        }
        let at = which.index(moves.len());
        let partition = moves[at].partition();
        let nodes = &sketch.map.nodes;
        let idle: Vec<_> = nodes.values().filter(|known| known.state != NodeState::Serving).collect();
        let held = sketch.map.partitions[&partition].replicas.clone();
        let holder = other.get(&held).node;
        match (how, &mut moves[at]) {
            (0, mv) => {
                let again = *mv;
                moves.push(again);
            }
            (1, Move::Replace { to, .. } | Move::Add { to, .. } | Move::TransferLeader { to, .. }) if !idle.is_empty() => {
                *to = other.get(&idle).id;
            }
            (2, Move::Replace { to, .. } | Move::Add { to, .. }) => *to = holder,
            (3, Move::Replace { replica, .. } | Move::Remove { replica, .. }) => *replica = ReplicaId(7),
            (4, Move::Replace { from, .. } | Move::Remove { from, .. } | Move::TransferLeader { from, .. }) => {
                *from = node(77);
            }
            (_, mv) => *mv = Move::TransferLeader { partition, from: holder, to: holder },
        }
        prop_assert!(check(&sketch.map, &sketch.leaders, &moves, &sketch.policy).is_err());
    }

    #[test]
    fn new_tables_are_separated_and_balanced(
        zones in prop::collection::vec(0..4_usize, 5..10),
        partitions in 1..40_u16,
        replicas in select(vec![1_u8, 3, 5]),
    ) {
        let names: Vec<&str> = zones.iter().map(|zone| ["a", "b", "c", "d"][*zone]).collect();
        let sketch = TestCluster::with_zones(&names);
        let placed = place_table(&sketch.map, partitions, replicas).unwrap();
        prop_assert_eq!(placed.len(), usize::from(partitions));
        let used = names.iter().collect::<BTreeSet<_>>().len();
        for places in &placed {
            prop_assert_eq!(places.iter().collect::<BTreeSet<_>>().len(), usize::from(replicas));
            let zones = places.iter().map(|place| zone_of(&sketch, *place)).collect::<BTreeSet<_>>();
            prop_assert_eq!(zones.len(), usize::from(replicas).min(used));
        }
        let mut sketch = sketch;
        sketch.add_table_at("orders", replicas, &placed);
        prop_assert_eq!(sketch.plan(), vec![]);
    }
}
