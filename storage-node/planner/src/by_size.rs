//! Evens out the bytes on the nodes. Partitions are split if they are too large for that.
//!
//! Only large partitions count. The others are balanced by their number, so the two never undo each other.

use std::collections::BTreeMap;

use placement::{Bucket, LARGE_PARTITION_BYTES, Policy, TableId, large_bytes};

use super::draft::{Draft, DraftPartition, divide, next_replacement};
use super::rebalancer::{Cluster, Plan, Split};
use super::search::{Goal, Steps, Weight, even_out, weigh};

/// A replica is copied as a whole, which takes about a minute for this size.
const MAX_PARTITION_BYTES: u64 = 8 << 30;
/// With a partition of this part of a disk, a snapshot fits beside the old state while the disk is 75 % full.
const PARTITIONS_ON_DISK: u64 = 8;
/// No smaller part is split off for its size.
pub(super) const MIN_PART_BYTES: u64 = 2 * LARGE_PARTITION_BYTES;
/// Differences below this fraction of the mean cause no change. Compactions change sizes all the time.
const TOLERANCE: f64 = 0.1;
/// Splits give each node at most about this number of equal replicas.
const MAX_PARTS_PER_NODE: u32 = 4;

/// A larger partition is split.
pub(super) fn max_partition_bytes(policy: &Policy) -> u64 {
    let of_disk = policy.disk_bytes.map_or(u64::MAX, |disk| disk / PARTITIONS_ON_DISK);
    of_disk.clamp(2 * MIN_PART_BYTES, MAX_PARTITION_BYTES)
}

/// The most even layout, with the fewest splits that reach it.
pub(super) fn even_layout<'a>(cluster: &Cluster<'_>, current: &Draft<'a>) -> Draft<'a> {
    let nodes = current.nodes;
    let sums = |draft: &Draft<'_>| {
        let sums = weigh(draft, &weights(draft));
        let mut sums: Vec<f64> = nodes.available.iter().map(|node| sums[node]).collect();
        sums.sort_by(f64::total_cmp);
        sums
    };
    let mean = sums(current).iter().sum::<f64>() / nodes.available.iter().count().max(1) as f64;
    let margin = (mean * TOLERANCE).max(LARGE_PARTITION_BYTES as f64);
    let moved = |mut draft: Draft<'a>| {
        let weights = &weights(&draft);
        let capacity = &nodes.table(1.0);
        even_out(&mut draft, Goal { weights, capacity, margin, floor: 0.0, steps: Steps::All });
        draft
    };
    let squares = |sums: &[f64]| sums.iter().map(|sum| sum * sum).sum::<f64>();
    let mut best = moved(current.clone());
    for parts in 1..=MAX_PARTS_PER_NODE {
        let Some(split) = with_parts_of(cluster, current, mean / f64::from(parts)) else { continue };
        let split = moved(split);
        let before = sums(&best);
        let after = sums(&split);
        let differs = before.iter().zip(&after).any(|(before, after)| (before - after).abs() > margin);
        if differs && squares(&after) < squares(&before) {
            best = split;
        }
    }
    best
}

/// The next steps towards a layout. Splits come first and alone: the real sizes of their parts may differ from
/// the assumed ones.
pub(super) fn first_steps(cluster: &Cluster<'_>, layout: &Draft<'_>) -> Plan {
    let mut plan = Plan::default();
    for parts in layout.partitions.chunk_by(|one, other| one.origin == other.origin) {
        let pairs = parts.iter().zip(parts.iter().skip(1));
        let apart =
            pairs.filter(|(lower, upper)| lower.replicas.iter().any(|node| !upper.replicas.contains(node)));
        let apart: Vec<&DraftPartition> = apart.map(|(_, upper)| upper).collect();
        if let Some(upper) = apart.get(apart.len() / 2) {
            plan.splits.push(Split { partition: upper.origin, at: upper.buckets.first });
        } else if let Some(part) = parts.first()
            && let Some(partition) = cluster.map.partitions.get(&part.origin)
        {
            plan.moves.extend(next_replacement(layout.nodes, partition, &part.before, &part.replicas));
        }
    }
    if !plan.splits.is_empty() {
        plan.moves.clear();
    }
    plan
}

fn weights(draft: &Draft<'_>) -> Vec<Weight> {
    let bytes = draft.partitions.iter().map(|partition| large_bytes(partition.bytes) as f64);
    bytes.map(|bytes| Weight { leader: bytes, follower: bytes }).collect()
}

/// Divides each partition into equal parts of at most about this size. None: nothing can be divided.
fn with_parts_of<'a>(cluster: &Cluster<'_>, current: &Draft<'a>, bytes: f64) -> Option<Draft<'a>> {
    let mut room: BTreeMap<TableId, usize> = BTreeMap::new();
    let mut partitions = Vec::with_capacity(current.partitions.len());
    for partition in &current.partitions {
        let room = room.entry(partition.table).or_insert_with(|| {
            let most = cluster.limits.get(&partition.table).map_or(0, |limits| *limits.end());
            most.saturating_sub(current.table(partition.table).len())
        });
        let buckets = usize::from(partition.buckets.count());
        let wanted = (partition.bytes as f64 / bytes - TOLERANCE).ceil() as usize;
        let parts = wanted.min((partition.bytes / MIN_PART_BYTES) as usize).min(buckets).min(*room + 1);
        if parts <= 1 || partition.is_fixed || !partition.has_room {
            partitions.push(partition.clone());
            continue;
        }
        *room -= parts - 1;
        let start = |part: usize| Bucket(partition.buckets.first.0 + (part * buckets / parts) as u16);
        partitions
            .extend(divide(std::slice::from_ref(partition), &(0..parts).map(start).collect::<Vec<_>>()));
    }
    (partitions.len() > current.partitions.len()).then_some(Draft { nodes: current.nodes, partitions })
}
