//! Gives new groups their first membership.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use meta::MapCache;
use raft_log::type_config::ReplicaLocation;
use tokio::time::Instant;

use super::{Groups, MAX_CONCURRENT_STARTS};

/// The time after which another replica initializes a group, if the first one does not.
const FIRST_REPLICA_TIMEOUT: Duration = Duration::from_secs(2);

impl Groups {
    /// Initializes new groups. The first replica of a group does this at once, and the others if it
    /// does not. All use the same membership.
    ///
    /// Each group begins with an election, so only a few are initialized at a time.
    pub(super) async fn initialize_new_groups(&self, map: &MapCache) {
        let waiting: Vec<_> = self.uninitialized.lock().keys().copied().collect();
        let mut due = Vec::new();
        for id in waiting {
            let Some(group) = self.get(id) else {
                self.uninitialized.lock().remove(&id);
                continue;
            };
            let Some(bootstrap) = map.bootstrap(id) else { continue };
            let voters: BTreeMap<u64, ReplicaLocation> = bootstrap
                .replicas
                .iter()
                .map(|replica| (replica.id.0, ReplicaLocation { node: replica.node }))
                .collect();
            if bootstrap.has_initial_state || !voters.contains_key(&group.replica.0) || group.is_initialized()
            {
                self.uninitialized.lock().remove(&id);
                continue;
            }
            let is_first = bootstrap.replicas.first().is_some_and(|replica| replica.id == group.replica);
            let is_overdue = |since: &Instant| since.elapsed() > FIRST_REPLICA_TIMEOUT;
            if is_first || self.uninitialized.lock().get(&id).is_some_and(is_overdue) {
                due.push((is_first, group, voters));
            }
        }
        // The other nodes may still be busy with the groups in which they are first.
        due.sort_by_key(|(is_first, group, _)| (!is_first, group.group));
        let elections = due.into_iter().take(MAX_CONCURRENT_STARTS).map(|(_, group, voters)| async move {
            if group.initialize(voters).await.is_ok() {
                self.uninitialized.lock().remove(&group.group);
            }
        });
        join_all(elections).await;
    }
}
