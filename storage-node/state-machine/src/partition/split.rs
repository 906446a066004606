//! Splitting a partition in two.
//!
//! ```text
//!   one batch:   the parent's descriptor      fewer buckets, epoch raised
//!                the child's records          descriptor, membership, clock, counter, and copies of
//!                                             the parent's sessions, settings, marks and so on
//!                                             (items, history and indexes are stored by bucket and
//!                                             stay where they are)
//! ```
//!
//! The child starts as a group whose voters have only agreed on their membership. That first entry
//! counts as applied, although it was never in the child's log. Versions and revisions continue
//! from the parent's, so that resume tokens and conditions for the parent's keys stay valid.

use std::collections::BTreeMap;

use bytes::Bytes;
use internal::{Origin, Split};
use placement::{Bucket, BucketRange, Epoch, PartitionId, Replica};
use prost::Message;

use super::descriptor::Descriptor;
use super::layout::ItemOrder;
use super::progress::Progress;
use super::state::PartitionState;
use crate::LogPosition;
use crate::engine::{Change, StateResult, StateView};
use crate::keys::{self, GroupRecord};
use crate::membership::{Membership, MembershipRecord};

/// Records that belong to one group only and are not copied to its child.
const OWN_RECORDS: [u8; 5] = [
    GroupRecord::Progress as u8,
    GroupRecord::Membership as u8,
    GroupRecord::Descriptor as u8,
    GroupRecord::Origin as u8,
    GroupRecord::Restore as u8,
];

/// A partition that was split off. It has state on this node, but no replica yet.
#[derive(Debug, Clone, PartialEq)]
pub struct SplitChild {
    pub group: PartitionId,
    /// Its parent and its replicas.
    pub origin: Origin,
    /// What it owns.
    pub descriptor: Descriptor,
}

impl PartitionState {
    /// Splits the partition, unless that was done before or is not possible. Returns whether the
    /// partition is now split like this.
    pub(super) fn split(&mut self, split: &Split, entry: u64, state: &dyn StateView) -> StateResult<bool> {
        let child = PartitionId(split.child);
        if self.descriptor.epoch == Epoch(split.epoch) {
            // Repeated command: it succeeds if it is the same split.
            let cut_here = u32::from(self.descriptor.buckets.last.0) + 1 == split.first_bucket;
            return Ok(cut_here && self.descriptor.reshaped_at > 0);
        }
        if !self.descriptor.layout.is(ItemOrder::ByBucket) {
            return Ok(false);
        }
        let Some(upper) = self.upper_part(split) else { return Ok(false) };
        let is_discarded = split.child == 0;
        let Some(replicas) = replicas_of(split).or_else(|| is_discarded.then(Vec::new)) else {
            return Ok(false);
        };
        let whole = self.descriptor;
        let buckets = BucketRange { first: whole.buckets.first, last: Bucket(upper.first.0 - 1) };
        let epoch = Epoch(split.epoch);
        self.set_descriptor(Descriptor { buckets, epoch, reshaped_at: entry, ..whole });
        if is_discarded {
            self.direct.delete_range(keys::data_of(whole.table, upper));
            return Ok(true);
        }
        let origin = Origin {
            parent: self.group.0,
            replicas: split.replicas.clone(),
            map_revision: split.map_revision,
        };
        let descriptor = Descriptor { buckets: upper, epoch, reshaped_at: 0, ..whole };
        // If a replica of the child is on this node already, its state is newer than the parent's.
        if state.get(&keys::group_record(child, GroupRecord::Progress))?.is_none() {
            self.write_child(child, &descriptor, &origin, &replicas, state)?;
            self.split_children.push(SplitChild { group: child, origin, descriptor });
        }
        Ok(true)
    }

    /// The buckets to split off. `None`: they are not the upper part of the partition, or the epoch
    /// does not match.
    fn upper_part(&self, split: &Split) -> Option<BucketRange> {
        let bucket = |number: u32| u16::try_from(number).ok().map(Bucket);
        let upper = BucketRange { first: bucket(split.first_bucket)?, last: bucket(split.last_bucket)? };
        let owned = self.descriptor.buckets;
        let fits = owned.first < upper.first && upper.first <= upper.last && upper.last == owned.last;
        (fits && split.epoch == self.descriptor.epoch.0 + 1).then_some(upper)
    }

    fn write_child(
        &mut self,
        child: PartitionId,
        descriptor: &Descriptor,
        origin: &Origin,
        replicas: &[Replica],
        state: &dyn StateView,
    ) -> StateResult<()> {
        for (key, value) in self.records(state)? {
            let own = keys::record_kind(&key).is_none_or(|kind| OWN_RECORDS.contains(&kind));
            if let Some(copy) = keys::record_of_another(&key, child).filter(|_| !own) {
                self.direct.put(copy, value);
            }
        }
        for (key, value) in first_records(child, self.progress, descriptor, replicas) {
            self.direct.put(key, value);
        }
        self.direct.put(keys::group_record(child, GroupRecord::Origin), origin.encode_to_vec().into());
        Ok(())
    }

    /// The group's records, including pending changes of this entry. Those of earlier entries are
    /// written already.
    fn records(&mut self, state: &dyn StateView) -> StateResult<BTreeMap<Bytes, Bytes>> {
        self.sessions.lock().drain_into(self.group, &mut self.direct);
        let range = keys::records_of(self.group);
        let mut records = BTreeMap::new();
        let mut walk = state.iterate(&range, false)?;
        while let Some((key, value)) = walk.current() {
            records.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            walk.advance()?;
        }
        for change in &self.direct.changes {
            match change {
                Change::Put(key, value) if range.start <= *key && *key < range.end => {
                    records.insert(key.clone(), value.clone());
                }
                Change::Delete(key) => {
                    records.remove(key);
                }
                Change::DeleteRange(gone) => {
                    records.retain(|key, _| *key < gone.start || *key >= gone.end);
                }
                Change::Put(..) | Change::Delta(..) => {}
            }
        }
        // Pending changes of the index records are stored separately.
        records.retain(|key, _| keys::record_kind(key) != Some(GroupRecord::Index as u8));
        records.extend(self.indexes.records());
        Ok(records)
    }
}

/// The records of a group that begins with state: its voters have only agreed on their membership.
pub(super) fn first_records(
    group: PartitionId,
    progress: Progress,
    descriptor: &Descriptor,
    replicas: &[Replica],
) -> [(Bytes, Bytes); 3] {
    let first = Some(LogPosition::new(0, 0));
    let progress = Progress { applied: first, ..progress };
    let membership = Membership {
        configurations: vec![replicas.iter().map(|replica| replica.id.0).collect()],
        nodes: replicas.iter().map(|replica| (replica.id.0, replica.node)).collect(),
    };
    let membership = MembershipRecord { applied: first, changed_at: first, membership };
    [
        (keys::group_record(group, GroupRecord::Progress), progress.encode()),
        (keys::group_record(group, GroupRecord::Membership), membership.encode()),
        (keys::group_record(group, GroupRecord::Descriptor), descriptor.encode()),
    ]
}

/// The child's replicas; `None` if the list is not valid.
fn replicas_of(split: &Split) -> Option<Vec<Replica>> {
    let replicas: Vec<Replica> =
        split.replicas.iter().map(Replica::try_from).collect::<Result<_, _>>().ok()?;
    (!replicas.is_empty()).then_some(replicas)
}

#[cfg(test)]
mod tests;
