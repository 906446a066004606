//! A node that cannot open its databases: it stays up, and continues with a new id if its log is damaged.
//!
//! ```text
//!   damaged log ─▶ Requested ─ the metadata leader drains the old id ─▶ Permitted ─▶ databases set aside
//!                                and registers the new one                           ─▶ an empty member
//! ```
//!
//! The log has votes and acknowledged entries, which no other node has in its place. A replica that forgot
//! them could elect a second leader, or lose a write. So the old id never runs again, and the new one gets
//! its replicas as learners. The identity file has each stage, so a crash can happen at any time.

use std::sync::Arc;
use std::time::Duration;

use control::identity::{Identity, Replacement};
use control::join;
use internal::RegisterRequest;
use placement::{NodeId, Revision, convert};
use proto::failure;
use proto::v1::{DamageReport, Failure};
use repair::quarantine::Quarantine;
use runtime::observability::causes::with_causes;
use runtime::seams::{clock, fatal, random};
use storage::damage::{LogDamage, is_disk_error};

use super::databases::blocking;
use super::{MemberError, Node};

/// The interval of requests to the metadata leader, and their timeout.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the node tries its databases again. The disk may have recovered, or a person may have restored
/// a file.
const REOPEN_INTERVAL: Duration = Duration::from_secs(10);

impl Node {
    /// Opens the databases of a node that belongs to a cluster. If damage or the disk prevents that, the
    /// node serves nothing, and continues in the background.
    pub(super) async fn rejoin(self: &Arc<Self>, identity: Identity) -> Result<(), MemberError> {
        if !self.try_rejoin(&identity).await? && !self.damage.restart.is_cancelled() {
            let node = Arc::clone(self);
            self.tasks.spawn_finite("reopen databases", async move {
                if let Err(error) = node.wait_for_data().await {
                    fatal::stop("the data of this node cannot be opened", &with_causes(&error));
                }
            });
        }
        Ok(())
    }

    /// Fails if this node belongs to a cluster, but cannot use its data.
    pub fn check_data(&self) -> Result<(), Failure> {
        let Some(cause) = self.unusable_data.lock().clone() else { return Ok(()) };
        Err(failure::not_ready(format!("this node cannot use its data, so use another node: {cause}")))
    }

    /// Returns whether the node is a member now.
    async fn try_rejoin(self: &Arc<Self>, identity: &Identity) -> Result<bool, MemberError> {
        if self.damage.log() == Some(LogDamage::WhileRunning) && !is_permitted(identity) {
            *self.unusable_data.lock() = Some(self.damage.report().cause);
            return Ok(false);
        }
        let Err(error) = self.open_as(identity).await else {
            *self.unusable_data.lock() = None;
            return Ok(true);
        };
        let cause = with_causes(&error);
        let has_damaged_log = self.damage.log().is_some();
        match &error {
            // Some replicas may be running already.
            MemberError::Groups(error) if error.is_damage() || has_damaged_log => {
                if !has_damaged_log {
                    self.damage.record_unusable_state(&cause);
                }
                self.damage.restart.cancel();
            }
            MemberError::Log(_) | MemberError::State(_) if has_damaged_log || is_disk_error(&cause) => {}
            _ => return Err(error),
        }
        *self.unusable_data.lock() = Some(cause);
        Ok(false)
    }

    async fn open_as(self: &Arc<Self>, identity: &Identity) -> Result<(), MemberError> {
        if let Some(Replacement::Permitted { predecessor }) = identity.replacement {
            let quarantined = Quarantine::Node(NodeId(predecessor)).path(&self.folder);
            tracing::warn!(node = %identity.node, quarantined = %quarantined.display(), "this node continues with a new id; its databases are set aside");
            let moved = blocking(self, move |node| {
                node.storage.set_log_aside(node, &quarantined.join("raft"))?;
                node.storage.set_state_aside(node, &quarantined.join("state"))
            });
            moved.await.map_err(MemberError::SetAside)?;
            self.damage.resolve_state();
            self.damage.resolve_log();
            self.folder.change_identity(|identity| identity.replacement = None)?;
        }
        // The member overwrites this time.
        let last_run_ms = self.folder.last_run_ms();
        let member = self.become_member(identity).await?;
        let record = Arc::clone(&member).record_restart(self.config.name.clone(), last_run_ms);
        member.tasks.spawn_finite("restart event", record);
        // The log opens after all.
        self.folder.change_identity(|identity| identity.replacement = None)?;
        if identity.is_creating_cluster {
            self.resume_creation(Arc::clone(&member));
        }
        if identity.default_table.is_some() {
            self.continue_default_table(member);
        }
        Ok(())
    }

    async fn wait_for_data(self: &Arc<Self>) -> Result<(), MemberError> {
        let mut last_open = clock::now();
        let mut last_reason = String::new();
        while !self.damage.restart.is_cancelled() {
            self.damage.forget_if_deleted();
            let reason = self.request_new_id().await?;
            let identity = self.folder.identity()?.ok_or(MemberError::NoCluster)?;
            if is_permitted(&identity) || last_open.elapsed() >= REOPEN_INTERVAL {
                self.damage.begin_reopening();
                if self.try_rejoin(&identity).await? {
                    break;
                }
                last_open = clock::now();
            } else if reason != last_reason {
                let cause = self.unusable_data.lock().clone();
                tracing::error!(
                    cause,
                    reason,
                    "this node cannot use its data, and cannot continue with a new id"
                );
                last_reason = reason;
            }
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
        Ok(())
    }

    /// Reports the damage to the metadata leader, and asks for a new id if that would help. Returns the reason
    /// if there is no permission.
    async fn request_new_id(&self) -> Result<String, MemberError> {
        let identity = self.folder.identity()?.ok_or(MemberError::NoCluster)?;
        let cluster = identity.cluster.ok_or(MemberError::NoCluster)?;
        let peers: Vec<String> = identity.known_nodes.iter().map(|known| known.peer.clone()).collect();
        if peers.is_empty() || is_permitted(&identity) {
            return Ok("the cluster has no other node: restore the file, or a backup".to_owned());
        }
        let damage = DamageReport { is_pending: true, ..self.damage.report() };
        let needs_new_id = self.damage.log().is_some() && !damage.is_disk_failing;
        let deadline = clock::now() + REQUEST_TIMEOUT;
        let request = |node| RegisterRequest {
            damage: Some(damage.clone()),
            ..join::registration(self.entry(node), cluster)
        };
        if !needs_new_id {
            // The metadata leader drains a node with a failing disk.
            let _ = join::register(&request(identity.node), &peers, deadline).await;
            return Ok("its disk fails".to_owned());
        }
        let successor = match identity.replacement {
            Some(Replacement::Requested { successor }) => successor,
            _ => random::uuid(),
        };
        self.folder
            .change_identity(|identity| identity.replacement = Some(Replacement::Requested { successor }))?;
        let request =
            RegisterRequest { replaces: convert::node_bytes(identity.node), ..request(NodeId(successor)) };
        if let Err(failure) = join::register(&request, &peers, deadline).await {
            return Ok(failure.message);
        }
        self.folder.write_identity(&Identity {
            node: NodeId(successor),
            is_creating_cluster: false,
            replacement: Some(Replacement::Permitted { predecessor: identity.node.0 }),
            map_revision: Revision(0),
            ..identity
        })?;
        Ok(String::new())
    }
}

fn is_permitted(identity: &Identity) -> bool {
    matches!(identity.replacement, Some(Replacement::Permitted { .. }))
}
