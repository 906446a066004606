//! Reconciles a backup. It is started once, and followed until it has ended. The storage nodes do the
//! work, also while the operator is down.

use std::time::Duration;

use crds::cluster::Retention;
use crds::conditions::{Finding, Progress, Reason, merge_conditions};
use crds::{KVBackup, KVBackupStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::Resource;
use proto::v1::BackupSummary;
use trilith_client::Error as ClientError;

use crate::cluster::last_valid;
use crate::cluster::validate::is_being_restored;
use crate::context::Context;
use crate::dataplane::{Member, NamespacedName, percent, stable_message};
use crate::reconciler::{self, NextReconcile, Pass, ReconciledResource};
use crate::runtime::objects;

/// How often the progress is read.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The reason and the message of the condition `Ready`.
type State = (Reason, String);

impl ReconciledResource for KVBackup {
    fn cluster_name(&self) -> Option<&str> {
        Some(&self.spec.cluster)
    }

    fn needs_finalizer(&self, _: &Pass<'_>) -> bool {
        self.spec.deletion_policy == Retention::Delete
    }

    async fn reconcile(&self, pass: &Pass<'_>) -> kube::Result<NextReconcile> {
        let context = pass.context;
        let key = &pass.cluster;
        let now = pass.now;
        if pass.is_deleted {
            return delete(self, context, key).await;
        }
        let before = self.status.clone().unwrap_or_default();
        let generation = self.metadata.generation.unwrap_or_default();
        let mut after = KVBackupStatus { observed_generation: Some(generation), ..before.clone() };
        if before.ended_at.is_some() {
            // The deletion policy may have changed.
            after
                .conditions
                .iter_mut()
                .for_each(|condition| condition.observed_generation = Some(generation));
            objects::patch_status(&context.client, self, &before, after).await?;
            return Ok(NextReconcile::Done);
        }
        let state = match last_valid::cluster(context, key) {
            None => Ok((Reason::ClusterNotFound, format!("there is no KVCluster {:?}", key.name))),
            Some(cluster) if is_being_restored(&cluster) => {
                Ok((Reason::ClusterNotReady, "the cluster is being restored from a backup".to_owned()))
            }
            Some(_) => advance(&mut after, context, key, now).await,
        };
        let (reason, message) = state.unwrap_or_else(|error| {
            let reason = if error.is_unreachable() { Reason::ClusterNotReady } else { Reason::Rejected };
            (reason, stable_message(&error))
        });
        let is_new = before.conditions.iter().all(|known| known.reason != reason.as_str());
        if is_new && matches!(reason, Reason::BackupFailed | Reason::Rejected) {
            context.events.publish_warning(&self.object_ref(&()), reason.as_str(), &message).await;
        }
        let is_complete = reason == Reason::AsDeclared;
        let progress =
            if is_complete { Progress::Done } else { reconciler::progress(reason, message.clone()) };
        let conditions = progress.conditions(Finding::ready(is_complete, reason, message));
        after.conditions = merge_conditions(&before.conditions, &conditions, generation, now);
        let has_ended = after.ended_at.is_some();
        objects::patch_status(&context.client, self, &before, after).await?;
        Ok(match reason {
            _ if has_ended => NextReconcile::Done,
            Reason::BackingUp => NextReconcile::After(POLL_INTERVAL),
            _ => NextReconcile::FAILED,
        })
    }
}

/// Starts the backup, or reads its progress.
async fn advance(
    status: &mut KVBackupStatus,
    context: &Context,
    key: &NamespacedName,
    now: Timestamp,
) -> Result<State, ClientError> {
    let Some(id) = status.id.clone() else {
        return start(status, &member(context, key).await?).await;
    };
    let member = member(context, key).await?;
    let last = member.job().and_then(|last| Some((last, last.job.as_ref()?)));
    match last.filter(|(_, job)| job.id == id) {
        Some((last, job)) if job.ended_ms == 0 => {
            let percent = percent(last.bytes, last.total_bytes);
            status.percent = Some(percent.into());
            let message = match last.problem.as_str() {
                "" => "the backup is being created".to_owned(),
                problem => format!("no progress: {problem}"),
            };
            Ok((Reason::BackingUp, message))
        }
        Some((_, job)) if !job.failure.is_empty() => {
            status.ended_at = Some(Time(now));
            Ok((Reason::BackupFailed, job.failure.clone()))
        }
        // It is complete, or a later job has started.
        _ => {
            let summary = member.backup(&id).await?;
            status.ended_at = Some(Time(now));
            Ok(match summary {
                Some(summary) => complete(status, &summary),
                None => (
                    Reason::BackupFailed,
                    format!("the store has no backup {id}: it has failed or was deleted"),
                ),
            })
        }
    }
}

/// Starts the backup, unless another job is running. Its data may be older than this resource.
///
/// If the operator stops before the status has the id, the next one starts another backup. The first one
/// stays in the store, like those of a schedule.
async fn start(status: &mut KVBackupStatus, member: &Member) -> Result<State, ClientError> {
    let wait_for = |job: &str| (Reason::BackingUp, format!("waiting until job {job} has ended"));
    let last = member.job().and_then(|last| last.job.as_ref());
    if let Some(running) = last.filter(|job| job.ended_ms == 0) {
        return Ok(wait_for(&running.id));
    }
    let response = member.start_backup().await?;
    let job = response.job.unwrap_or_default();
    if response.already {
        return Ok(wait_for(&job.id));
    }
    status.started_at = time(job.started_ms);
    status.id = Some(job.id);
    Ok((Reason::BackingUp, "the backup is being created".to_owned()))
}

fn complete(status: &mut KVBackupStatus, summary: &BackupSummary) -> State {
    status.percent = Some(100);
    status.moment = time(summary.moment_ms);
    status.bytes = i64::try_from(summary.bytes).ok();
    status.size = Some(units::show_bytes(summary.bytes));
    let message = match summary.has_one_moment {
        true => "the backup is complete",
        false => "the backup is complete; some partitions were saved at another moment",
    };
    (Reason::AsDeclared, message.to_owned())
}

/// Deletes the backup if the policy says so. Without its cluster, it stays in the store.
async fn delete(backup: &KVBackup, context: &Context, key: &NamespacedName) -> kube::Result<NextReconcile> {
    let remains = context.cluster_remains(key).await?;
    let id = backup.status.as_ref().and_then(|status| status.id.as_deref());
    if let Some(id) = id.filter(|_| remains && backup.spec.deletion_policy == Retention::Delete) {
        let deleted = async { member(context, key).await?.delete_backup(id).await };
        if let Err(error) = deleted.await {
            let message = format!("the backup is not deleted yet: {}", stable_message(&error));
            let reason = Reason::Deleting.as_str();
            context.events.publish_warning(&backup.object_ref(&()), reason, &message).await;
            return Ok(NextReconcile::FAILED);
        }
    }
    Ok(NextReconcile::Done)
}

async fn member(context: &Context, key: &NamespacedName) -> Result<Member, ClientError> {
    let connection = context.connections.get(key);
    let no_address = || ClientError::Unavailable("the cluster has no address yet".into());
    connection.ok_or_else(no_address)?.member().await
}

fn time(since_1970_ms: u64) -> Option<Time> {
    Timestamp::from_second(i64::try_from(since_1970_ms / 1000).ok()?).ok().map(Time)
}

#[cfg(test)]
mod tests;
