//! The record of the meta group's own replicas. [`super::meta_voters`] decides its changes.

use std::collections::BTreeSet;

use internal::ChangeMeta;
use internal::change_meta::Change;
use placement::{Replica, ReplicaId, Role, convert};

use super::records::RecordKey;
use super::rejection::Rejection;
use super::state::{CommandOutcome, MetaState};

impl MetaState {
    pub(super) fn change_meta(&mut self, change: &ChangeMeta) -> Result<CommandOutcome, Rejection> {
        if change.expected_epoch != self.meta.epoch.0 {
            return Err(Rejection::MetaChanged(format!(
                "the replicas of the meta group are at epoch {}, not {}: read them again",
                self.meta.epoch, change.expected_epoch
            )));
        }
        let mut replicas = self.meta.replicas.clone();
        match &change.change {
            Some(Change::AddLearner(node)) => {
                let node = convert::node_id(node)?;
                if !self.is_serving(node) || self.meta.replica_on(node).is_some() {
                    return Err(Rejection::MetaChanged(format!(
                        "{} is not a serving node, or already has a replica of the meta group",
                        self.name_of(node)
                    )));
                }
                replicas.push(Replica { id: self.next_replica(), node, role: Role::Learner });
            }
            Some(Change::RecordVoters(voters)) => {
                let voters: BTreeSet<_> = voters.replicas.iter().map(|replica| ReplicaId(*replica)).collect();
                let known: BTreeSet<_> = replicas.iter().map(|replica| replica.id).collect();
                if voters.is_empty() || !voters.is_subset(&known) {
                    return Err(Rejection::MetaChanged(
                        "not all of these voters are known replicas".to_owned(),
                    ));
                }
                replicas.retain(|replica| voters.contains(&replica.id) || replica.role == Role::Learner);
                for replica in replicas.iter_mut().filter(|replica| voters.contains(&replica.id)) {
                    replica.role = Role::Voter;
                }
            }
            Some(Change::RemoveLearner(replica)) => {
                let replica = ReplicaId(*replica);
                if !replicas.iter().any(|known| known.id == replica && known.role == Role::Learner) {
                    return Err(Rejection::MetaChanged(format!(
                        "replica {replica} is not a learner of the meta group"
                    )));
                }
                replicas.retain(|known| known.id != replica);
            }
            None => return Err(Rejection::Invalid("unknown change of the meta group".to_owned())),
        }
        if replicas == self.meta.replicas {
            return Ok(CommandOutcome { already: true, ..CommandOutcome::done() });
        }
        self.meta.replicas = replicas;
        self.meta.epoch.0 += 1;
        self.mark_changed(RecordKey::Meta);
        Ok(CommandOutcome::done())
    }
}
