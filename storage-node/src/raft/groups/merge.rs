//! Replicas of partitions that are absorbed by a merge.
//!
//! The map no longer lists an absorbed partition once the leader of the surviving partition has
//! applied the merge. The survivor's replica on this node may be behind, and needs the absorbed
//! data when it applies the merge. Until then the absorbed replica stays.

use std::sync::Arc;

use state_machine::meta::MapCache;

use super::Groups;
use crate::raft::group::Group;

impl Groups {
    /// Whether the surviving partition's replica on this node still needs the data of a replica
    /// that the map no longer lists. If the map does not list the survivor either, the survivor is
    /// destroyed first, because it may still apply the merge.
    pub(super) fn is_still_needed(&self, group: &Arc<Group>, map: &MapCache) -> bool {
        let Some(owned) = group.applied().descriptor() else { return false };
        let Some(into) = owned.frozen_for.and_then(|into| self.get(into)) else { return false };
        // The buckets are not sufficient for this: the partition may have been split again since.
        let now = into.applied().descriptor();
        let on_map = map.bootstrap(into.group);
        now.zip(on_map).is_none_or(|(now, on_map)| now.epoch < on_map.epoch)
    }
}
