//! A surviving replica that was down during splits or a merge. The log with these entries is lost, so the recovery
//! proposes them again.
//!
//! ```text
//!   epoch:   behind ─▶ the former listed one ─────────────────────────────────▶ the listed one
//!              absorb, thaw              split off the last partition of the map, …, thaw
//! ```
//!
//! A partition that was split off continues from these buckets, unless it has a better replica. Then they are
//! deleted. The recovery raises the listed epoch, so the epoch of the replica always tells the next step.

use std::collections::BTreeMap;

use internal::{Absorb, Descriptor, GroupReport, Split, Thaw};
use placement::{Bucket, Epoch, NodeId, Partition, PartitionId};

use super::Survivor;
use crate::state::MetaState;

/// The listed epoch is raised by this much. It is more than the splits of any partition.
const EPOCH_GAP: u64 = 1_000_000;

/// A command for the surviving replica.
#[derive(Debug, Clone, PartialEq)]
pub enum CatchUp {
    Absorb(Absorb),
    Split(Split),
    Thaw(Thaw),
}

impl MetaState {
    /// Whether a replica has missed a split, merge or thaw.
    pub(super) fn is_behind(&self, partition: &Partition, survivor: &Survivor) -> bool {
        self.bootstrap(partition.id).is_some_and(|listed| survivor.epoch < listed.epoch)
    }

    pub(super) fn raise_epoch_for_catch_up(&mut self, id: PartitionId) {
        let epochs = self.map.partitions.get_mut(&id).map(|partition| &mut partition.epoch).into_iter();
        let epochs = epochs.chain(self.bootstraps.get_mut(&id).map(|listed| &mut listed.epoch));
        epochs.for_each(|epoch| epoch.0 += EPOCH_GAP);
    }
}

/// Lets partitions without a survivor continue on the node whose chosen replica still has their buckets.
pub(super) fn add_missed_children(
    state: &MetaState,
    affected: &[&Partition],
    chosen: &mut BTreeMap<PartitionId, Survivor>,
) {
    let parents = affected.iter().filter_map(|parent| Some((*parent, *chosen.get(&parent.id)?)));
    let parents: Vec<_> = parents.filter(|(parent, survivor)| state.is_behind(parent, survivor)).collect();
    for child in affected {
        let has_buckets = |(parent, survivor): &&(&Partition, Survivor)| {
            parent.table == child.table
                && parent.buckets.last < child.buckets.first
                && child.buckets.last <= survivor.last_bucket
        };
        let found = parents.iter().filter(has_buckets).find_map(|(_, survivor)| {
            Some(Survivor { replica: child.replica_on(survivor.node)?.id, epoch: Epoch(0), ..*survivor })
        });
        if let Some(survivor) = found {
            chosen.entry(child.id).or_insert(survivor);
        }
    }
}

/// The next command for the only voter of a partition. `neighbours` are the replicas of its node. None: it has the
/// listed buckets, or is ahead of them by an active split or merge.
pub fn next_catch_up(
    state: &MetaState,
    partition: &Partition,
    node: NodeId,
    owned: Descriptor,
    neighbours: &[GroupReport],
) -> Option<CatchUp> {
    let listed = state.bootstrap(partition.id).filter(|listed| owned.epoch < listed.epoch.0)?;
    let epoch = owned.epoch + 1;
    let last = Bucket(u16::try_from(owned.last_bucket).ok()?);
    let former_epoch = listed.epoch.0.saturating_sub(EPOCH_GAP);
    if owned.epoch < former_epoch {
        return Some(match absorbed_neighbour(state, partition.id, owned, neighbours) {
            Some((source, Descriptor { first_bucket, last_bucket, .. })) => {
                CatchUp::Absorb(Absorb { source, first_bucket, last_bucket, epoch })
            }
            None => CatchUp::Thaw(Thaw { epoch: former_epoch }),
        });
    }
    if last <= partition.buckets.last {
        // With fewer buckets, the end of its log had the active split too.
        return Some(CatchUp::Thaw(Thaw {
            epoch: listed.epoch.0 + u64::from(last < partition.buckets.last),
        }));
    }
    let partitions = state.map().partitions_of(partition.table);
    let child = partitions.into_iter().find(|child| child.buckets.contains(last))?;
    let recovery = state.bootstrap(child.id)?.recovery;
    let replica = child.replica_on(node).filter(|replica| Some(replica.id) == recovery);
    Some(CatchUp::Split(Split {
        child: replica.map_or(0, |_| child.id.0),
        first_bucket: child.buckets.first.0.into(),
        last_bucket: owned.last_bucket,
        replicas: replica.into_iter().map(Into::into).collect(),
        epoch,
        map_revision: state.map().revision.0,
    }))
}

/// The frozen replica that follows the buckets of a partition, if the map has merged them. A node keeps it until the
/// partition has its listed epoch. A listed one was thawed instead.
pub fn absorbed_neighbour(
    state: &MetaState,
    partition: PartitionId,
    owned: Descriptor,
    neighbours: &[GroupReport],
) -> Option<(u64, Descriptor)> {
    let unlisted = neighbours.iter().filter(|upper| state.bootstrap(PartitionId(upper.partition)).is_none());
    let mut unlisted = unlisted.filter_map(|upper| Some((upper.partition, upper.descriptor?)));
    unlisted.find(|(_, upper)| upper.frozen_for == partition.0 && upper.first_bucket == owned.last_bucket + 1)
}
