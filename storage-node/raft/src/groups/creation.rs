//! Creates and starts replicas.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use peer_network::vote_guard::VoteGuard;
use placement::{PartitionId, ReplicaId, Revision};
use raft_log::engine::{ReplicaRecord, ReplicaState};
use runtime::seams::simulation;
use runtime::seams::{clock, threads};
use safety_rules::Rule;
use state_machine::engine::StateError;
use state_machine::partition::restore::RestoreMarker;
use tokio::time::Instant;

use super::split::{CreationGuard, InitialState};
use super::{Groups, GroupsError, ReplicaOrigin};
use crate::group::{Group, StartOptions};
use crate::group_state::Bootstrap;
use crate::raft_state_machine;

impl Groups {
    pub(super) async fn create(
        &self,
        group: PartitionId,
        replica: ReplicaId,
        revision: Revision,
        bootstrap: Bootstrap,
        initial_state: InitialState,
    ) -> Result<(), GroupsError> {
        simulation::check(|| {
            assert!(
                self.is_still_assigned(group, replica, revision),
                "the map does not list replica {replica}"
            );
        });
        let Some(_turn) = CreationGuard::take(self, group) else {
            // The task that is creating the replica may have to wait.
            self.has_waiting_replicas.store(true, Ordering::Release);
            return Ok(());
        };
        let _ownership = self.ownership.read().await;
        if self.has_replica(group) {
            return Ok(());
        }
        let is_incomplete = RestoreMarker::read(&*self.parts.engine, group)?.is_some();
        if is_incomplete || initial_state == InitialState::FromBackup && !self.has_state(group)? {
            self.awaits_restores.store(true, Ordering::Release);
            return Ok(());
        }
        let record = ReplicaRecord {
            group,
            replica,
            bootstrap: ReplicaOrigin { revision, bootstrap }.encode(),
            state: ReplicaState::Alive,
        };
        if initial_state != InitialState::Empty && self.has_state(group)? {
            // After the flush, the replica depends neither on the log of another partition nor on a backup.
            let engine = Arc::clone(&self.parts.engine);
            threads::blocking(move || engine.flush_urgently()).await?;
        } else if self.has_other_owner(group, &record)? {
            self.has_waiting_replicas.store(true, Ordering::Release);
            return Ok(());
        } else {
            self.remove_leftovers(&record).await?;
        }
        self.parts.log.put_replica_record(record.clone()).await?;
        self.release_buckets(group);
        self.start(record, VoteGuard::none()).await
    }

    /// Whether the group has a replica on this node, running or damaged.
    pub(super) fn has_replica(&self, group: PartitionId) -> bool {
        self.get(group).is_some() || self.stopped.lock().contains_key(&group)
    }

    /// The guard of a replica that has not run since this time.
    pub(super) fn restart_guard(&self, since: Instant) -> VoteGuard {
        VoteGuard::after_restart(since.max(self.parts.process_began), self.parts.timing.election_timeout_max)
    }

    /// Starts a replica. With damaged state, it waits for its repair instead.
    pub(super) fn start(
        &self,
        record: ReplicaRecord,
        guard: VoteGuard,
    ) -> BoxFuture<'_, Result<(), GroupsError>> {
        Box::pin(async move {
            match self.try_start(&record, guard).await {
                Err(error) if error.is_damage() => {
                    tracing::error!(partition = %record.group, %error, "a replica cannot start, and must be repaired");
                    self.add_stopped(record);
                    Ok(())
                }
                started => started,
            }
        })
    }

    async fn try_start(&self, record: &ReplicaRecord, guard: VoteGuard) -> Result<(), GroupsError> {
        let ReplicaRecord { group, replica, .. } = *record;
        let made = ReplicaOrigin::of(record)?;
        let log = self.parts.log.store(group, replica)?;
        let applied = raft_state_machine::applied_in(group, &*self.parts.engine)?;
        let has_gap = applied.map(|id| id.index()) < log.purged().map(|id| id.index());
        if has_gap && safety_rules::is_enabled(Rule::CopiesReachTheLog) {
            let why = "it lacks entries that were purged from the log".to_owned();
            return Err(StateError::Damaged { what: format!("partition {group}"), why }.into());
        }
        log.drop_superseded(applied)?;
        let started = Group::start(StartOptions {
            group,
            replica,
            bootstrap: made.bootstrap,
            log,
            engine: Arc::clone(&self.parts.engine),
            peers: Arc::clone(&self.parts.peers),
            timing: self.parts.timing,
            stamp: Arc::clone(&self.parts.stamp),
            guard,
            metrics: Arc::clone(&self.parts.metrics),
            split_children: Some(Arc::clone(&self.split_children)),
            ownership: Arc::clone(&self.ownership),
        })
        .await?;
        self.created_from.lock().insert(replica, made.revision);
        if group != PartitionId::META {
            self.uninitialized.lock().insert(group, clock::now());
        }
        let replaced = self.running.write().insert(group, started);
        assert!(replaced.is_none(), "partition {group} has two replicas on this node");
        simulation::check(|| self.assert_one_owner_per_bucket());
        self.stopped.lock().remove(&group);
        tracing::info!(partition = %group, %replica, "replica started");
        Ok(())
    }

    /// A frozen replica does not count: another one absorbs its buckets before it is destroyed.
    pub(super) fn assert_one_owner_per_bucket(&self) {
        let running = self.all().into_iter().filter_map(|group| group.applied().descriptor());
        let mut owners: Vec<_> = running.filter(|owned| owned.frozen_for.is_none()).collect();
        owners.sort_unstable_by_key(|owned| (owned.table, owned.buckets.first));
        for (lower, upper) in owners.iter().zip(owners.iter().skip(1)) {
            assert!(!lower.overlaps(upper), "two replicas own the same bucket: {lower:?} and {upper:?}");
        }
    }
}
