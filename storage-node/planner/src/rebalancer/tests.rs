use placement::NodeState;
use proptest::prelude::*;
use proptest::sample::select;

use super::world::{BUCKETS, Changes, World};
use crate::load::Rate;
use crate::test_cluster::node;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const IDLE: Rate = Rate { reads: 0.0, writes: 0.0 };
/// More than any of these clusters can serve.
const READS: Rate = Rate { reads: 1e6, writes: 0.0 };
const WRITES: Rate = Rate { reads: 0.0, writes: 1e6 };
const NO_ZONES: [&str; 3] = ["", "", ""];
const ZONES: [&str; 3] = ["a", "b", "c"];

fn assert_nothing_changes(world: &mut World, seconds: u64) {
    assert_eq!(world.run(seconds), Changes::default(), "\n{}", world.cluster.render());
}

/// The largest distance of a node's bytes from the mean, as a fraction of it.
fn deviation(world: &World) -> f64 {
    let bytes = world.bytes_by_node();
    let mean = bytes.iter().sum::<u64>() as f64 / bytes.len() as f64;
    bytes.iter().map(|bytes| (*bytes as f64 / mean - 1.0).abs()).fold(0.0, f64::max)
}

#[test]
fn added_nodes_add_capacity_and_then_nothing_moves() {
    for (zones, demand) in [(NO_ZONES, READS), (NO_ZONES, WRITES), (ZONES, READS), (ZONES, WRITES)] {
        let mut world = World::new(&zones);
        let table = world.add_table(1, 10 * MIB, demand);
        world.run(40);
        let of_three = world.capacity();
        assert_eq!(world.partitions(table).len(), 3);
        // With writes, the followers of six partitions fill three nodes.
        let on_nine_nodes = if demand == WRITES { (6, 2.9) } else { (9, 2.7) };
        for (partitions, at_least) in [(6, 1.95), on_nine_nodes] {
            world.add_nodes(&zones);
            world.run(40);
            assert_eq!(world.partitions(table).len(), partitions, "{:?}", world.partitions(table));
            assert!(
                world.capacity() >= at_least * of_three,
                "{}\n{}",
                world.capacity() / of_three,
                world.cluster.render()
            );
        }
        assert_nothing_changes(&mut world, HOUR);
    }
}

#[test]
fn a_table_gets_only_the_partitions_that_its_load_needs() {
    let mut world = World::new(&[""; 9]);
    let table = world.add_table(1, MIB, Rate { reads: 7_000.0, writes: 0.0 });
    assert_nothing_changes(&mut world, HOUR);
    assert!(
        world.last_plan.idle_nodes.contains("too little data and load"),
        "{}",
        world.last_plan.idle_nodes
    );
    world.set_demand(table, Rate { reads: 20_000.0, writes: 0.0 });
    world.run(HOUR);
    assert_eq!(world.partitions(table).len(), 3);

    world.set_demand(table, Rate { reads: 2.0, writes: 0.0 });
    assert_eq!(world.run(29 * MINUTE).merges, 0, "it may be used again soon");
    world.run(10 * MINUTE);
    assert_eq!(world.partitions(table), [64]);
}

#[test]
fn partitions_that_do_not_help_are_merged_after_nodes_have_left() {
    let mut world = World::new(&[""; 9]);
    let table = world.add_table(1, MIB, WRITES);
    world.run(2 * MINUTE);
    assert_eq!(world.partitions(table).len(), 6);
    (4..=9).for_each(|number| world.cluster.set_state(number, NodeState::Draining));
    world.run(2 * MINUTE);
    assert_eq!(world.partitions(table).len(), 3);
    assert_nothing_changes(&mut world, HOUR);
}

#[test]
fn partitions_are_cut_by_their_load_and_not_by_their_buckets() {
    let mut world = World::new(&NO_ZONES);
    let table = world.add_table(1, MIB, IDLE);
    world.demand.get_mut(&table).unwrap()[..6].fill(READS);
    world.run(MINUTE);
    assert_eq!(world.partitions(table), [2, 2, 60]);
}

#[test]
fn a_split_that_does_not_raise_the_capacity_is_not_made() {
    let mut hot_key = World::new(&[""; 6]);
    let table = hot_key.add_table(1, MIB, Rate { reads: 10_000.0, writes: 0.0 });
    hot_key.demand.get_mut(&table).unwrap()[20] = READS;
    let mut one_machine = World::new(&[""; 6]);
    one_machine.shared_cores = Some(1.8);
    one_machine.add_table(1, MIB, WRITES);
    for mut world in [hot_key, one_machine] {
        assert_nothing_changes(&mut world, HOUR);
        let idle = &world.last_plan.idle_nodes;
        assert!(
            idle.starts_with("node-4, node-5, node-6 have no replicas: a split would not raise"),
            "{idle}"
        );
    }
}

#[test]
fn a_hot_key_does_not_keep_other_nodes_from_being_relieved() {
    let mut world = World::new(&[""; 6]);
    let hot_key = world.add_table(1, MIB, IDLE);
    world.demand.get_mut(&hot_key).unwrap()[0].reads = 10_000.0;
    let busy = world.add_table(1, MIB, Rate { reads: 9_500.0, writes: 0.0 });
    world.run(2 * MINUTE);
    assert_eq!((world.partitions(hot_key).len(), world.partitions(busy).len() > 1), (1, true));
}

#[test]
fn leaders_do_not_move_back_and_forth_beside_a_hot_key() {
    let mut world = World::new(&ZONES);
    world.add_table(5, 0, IDLE);
    for (partitions, reads, writes, hot_bucket) in [(5, 15_000.0, 3_000.0, 25), (1, 1e5, 0.0, 0)] {
        let table = world.add_table(partitions, 3 * GIB, Rate { reads, writes });
        world.demand.get_mut(&table).unwrap()[hot_bucket].reads *= 20.0;
    }
    world.add_nodes(&ZONES.repeat(2));
    world.run(2 * HOUR);
    assert_nothing_changes(&mut world, HOUR);
}

#[test]
fn a_larger_node_gets_more_load() {
    let mut world = World::new(&NO_ZONES);
    world.cores.insert(node(3), 4.0);
    world.add_table(1, MIB, READS);
    world.run(2 * MINUTE);
    assert!(world.capacity() > 5.5, "{} of 6 cores", world.capacity());
}

#[test]
fn a_short_peak_copies_little() {
    let mut world = World::new(&NO_ZONES);
    let table = world.add_table(12, 90 * GIB, IDLE);
    world.add_nodes(&NO_ZONES);
    world.run(HOUR);
    let on_first =
        world.cluster.map.partitions.values().filter(|partition| partition.replica_on(node(1)).is_some());
    for bucket in on_first.flat_map(|partition| partition.buckets.iter()) {
        world.demand.get_mut(&table).unwrap()[usize::from(bucket.0)] = WRITES;
    }
    assert_eq!(world.run(20).copies, 0);
    assert!(world.run(10 * MINUTE).copies > 0, "the load has lasted");
}

#[test]
fn the_limits_of_a_table_are_kept() {
    let mut world = World::new(&[""; 9]);
    let table = world.add_table(2, 4 * GIB, READS);
    world.limits.insert(table, 2..=2);
    world.run(HOUR);
    assert!(world.last_plan.idle_nodes.contains("t1 is not split further"), "{}", world.last_plan.idle_nodes);
    world.limits.insert(table, 2..=5);
    world.run(HOUR);
    assert!(world.partitions(table).len() > 2);
}

#[test]
fn without_resharding_only_oversized_partitions_are_split() {
    let mut world = World::new(&[""; 6]);
    let table = world.add_table(1, 8 * GIB, READS);
    world.may_reshard = false;
    assert_nothing_changes(&mut world, HOUR);
    world.bytes.insert(table, vec![20 * GIB / 64; BUCKETS]);
    world.run(HOUR);
    assert_eq!(world.partitions(table), [16; 4]);
    world.cluster.policy.disk_bytes = Some(24 * GIB);
    world.run(HOUR);
    assert_eq!(world.partitions(table), [8; 8], "a partition takes at most an eighth of a disk");
}

#[test]
fn a_quiet_table_on_small_disks_stays_split() {
    let mut world = World::new(&[""; 3]);
    world.cluster.policy.disk_bytes = Some(4 * GIB);
    let table = world.add_table(1, GIB * 3 / 4, Rate::default());
    world.run(60);
    assert_eq!(world.partitions(table), [32; 2]);
    assert_nothing_changes(&mut world, 2 * HOUR);
}

#[test]
fn an_idle_table_spreads_over_new_nodes_with_few_copies_and_stays_there() {
    for (zones, added) in
        [(NO_ZONES, 1), (NO_ZONES, 2), (NO_ZONES, 3), (NO_ZONES, 4), (NO_ZONES, 6), (ZONES, 3), (ZONES, 6)]
    {
        let mut world = World::new(&zones);
        world.add_table(1, 2 * GIB, IDLE);
        assert_nothing_changes(&mut world, MINUTE);
        world.add_nodes(&zones.repeat(2)[..added]);
        let changes = world.run(2 * MINUTE);
        assert!(deviation(&world) < 0.15, "{added}: {:?}", world.bytes_by_node());
        let needed: u64 = world.bytes_by_node().iter().skip(3).sum();
        assert!(changes.copied_bytes <= needed * 5 / 4, "{added}: {changes:?} for {needed}");
        assert_nothing_changes(&mut world, HOUR);
    }
}

#[test]
fn a_table_with_moderate_load_spreads_by_its_size() {
    let mut world = World::new(&NO_ZONES);
    world.add_table(1, 2 * GIB, Rate { reads: 2_000.0, writes: 1_000.0 });
    world.add_nodes(&NO_ZONES);
    world.run(2 * MINUTE);
    assert!(deviation(&world) < 0.05, "{:?}", world.bytes_by_node());
}

#[test]
fn nodes_without_room_get_neither_splits_nor_replicas() {
    let mut world = World::new(&[""; 4]);
    world.add_table(1, 2 * GIB, IDLE);
    world.cluster.policy.full.insert(node(4));
    assert_nothing_changes(&mut world, HOUR);
    assert_eq!(world.last_plan.idle_nodes, "node-4 has no replicas: the disks are nearly full or failing");
    world.cluster.policy.full.clear();
    world.cluster.map.nodes.get_mut(&node(1)).unwrap().max_replicas = 1;
    assert_nothing_changes(&mut world, HOUR);
}

fn any_table() -> impl Strategy<Value = (u16, u64, Rate, usize)> {
    let operations = || select(vec![0.0, 0.0, 30.0, 2_000.0, 6_000.0, 15_000.0, 1e5]);
    let rate = (operations(), operations()).prop_map(|(reads, writes)| Rate { reads, writes: writes / 2.0 });
    (
        select(vec![1, 1, 2, 5, 16]),
        select(vec![0, 100 * MIB, 700 * MIB, 3 * GIB, 40 * GIB]),
        rate,
        0..2 * BUCKETS,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// The goals must not undo each other, and noise must not cause changes.
    #[test]
    fn a_constant_load_leads_to_a_layout_that_stays(
        zones in select(vec![NO_ZONES, ZONES]),
        added in 0..8_usize,
        tables in prop::collection::vec(any_table(), 1..4),
    ) {
        let mut world = World::new(&zones);
        for (partitions, bytes, demand, hot_bucket) in tables {
            let table = world.add_table(partitions, bytes, demand);
            if let Some(rate) = world.demand.get_mut(&table).unwrap().get_mut(hot_bucket) {
                rate.reads *= 20.0;
            }
        }
        world.add_nodes(&zones.repeat(3)[..added]);
        let before = world.capacity();
        // Quiet partitions are merged after half an hour, and the results after another one.
        let settled = (0..12).any(|_| world.run(35 * MINUTE) == Changes::default());
        prop_assert!(settled, "{:?}\n{}", world.run(35 * MINUTE), world.cluster.render());
        let demand: f64 = world.demand.values().flatten().map(|rate| rate.operations()).sum::<f64>() * 1e-4;
        prop_assert!(demand == 0.0 || world.capacity() >= (0.9 * before).min(demand));
    }
}
