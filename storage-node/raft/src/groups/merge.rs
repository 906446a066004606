//! Replicas of partitions that are absorbed by a merge.
//!
//! The map no longer lists an absorbed partition once the leader of the surviving partition has
//! applied the merge. The survivor's replica on this node may be behind, and needs the absorbed
//! data when it applies the merge. Until then the absorbed replica stays.

use std::sync::Arc;

use meta::MapCache;
use placement::PartitionId;

use super::Groups;
use super::split::CreationGuard;
use crate::group::Group;

impl Groups {
    /// Whether the surviving partition's replica on this node still needs the data of a replica
    /// that the map no longer lists. If the map does not list the survivor either, the survivor is
    /// destroyed first, because it may still apply the merge.
    pub(super) fn is_still_needed(&self, group: &Arc<Group>, map: &MapCache) -> bool {
        let Some(owned) = group.applied().descriptor() else { return false };
        let Some(into) = owned.frozen_for else { return false };
        let Some(into) = self.get(into) else { return !self.skip_merge(into, map) };
        // The buckets are not sufficient for this: the partition may have been split again since.
        let now = into.applied().descriptor();
        let on_map = map.bootstrap(into.group);
        now.zip(on_map).is_none_or(|(now, on_map)| now.epoch < on_map.epoch)
    }

    /// Makes sure that a survivor which does not run never applies the merge: it accepts only a later copy. Its
    /// copy may need the space of the absorbed data. False if that is not possible now.
    fn skip_merge(&self, survivor: PartitionId, map: &MapCache) -> bool {
        // It may be starting from a copy.
        let Some(_turn) = CreationGuard::take(self, survivor) else { return false };
        if self.get(survivor).is_some() {
            return false;
        }
        let mut stopped = self.stopped.lock();
        let Some(stopped) = stopped.get_mut(&survivor) else { return true };
        stopped.min_epoch = map.bootstrap(survivor).map(|listed| listed.epoch).max(stopped.min_epoch);
        stopped.record.state.needs_copy()
    }
}
