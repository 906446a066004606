//! Executes the plan of a table.

use std::time::Duration;

use crds::KVTable;
use crds::conditions::Reason;
use kube::{Resource, ResourceExt};
use proto::v1::{
    AlterTableRequest, BackupSource, CreateTableRequest, DescribeTableResponse, KeyCounting, PartitionStatus,
    RestoreTableRequest,
};
use tokio::sync::Semaphore;
use trilith_client::Error;

use super::plan::{Plan, Step};
use crate::context::Context;
use crate::dataplane::{Index, Member, stable_message};
use crate::faults;
use crate::runtime::caches::in_namespace_of;

/// The maximum number of tables that are created at the same time, in all clusters together. Each
/// new partition elects a leader and syncs its log, which slows down the others.
const MAX_CONCURRENT_CREATIONS: usize = 4;
/// The next table waits until all partitions of the previous one have a leader, but not longer than
/// this.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The permits to create a table. They are shared by all watched namespaces.
static CREATIONS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_CREATIONS);

/// The result of executing a plan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// The steps that were executed.
    pub done: Vec<Step>,
    /// The step that failed, with the reason.
    pub blocked: Option<(Step, Failure)>,
}

/// Why a step failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The machine-readable reason.
    pub reason: Reason,
    /// The reason for humans.
    pub message: String,
}

impl Failure {
    fn rejected(message: impl Into<String>) -> Self {
        Self { reason: Reason::Rejected, message: message.into() }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            // The message has the numbers.
            Error::ResourceExhausted(cause) => Self { reason: Reason::Blocked, message: cause.message },
            // The step may have been executed.
            other if other.is_unreachable() => {
                Self { reason: Reason::Unreachable, message: stable_message(&other) }
            }
            other => Self::rejected(stable_message(&other)),
        }
    }
}

/// Executes the steps in order, up to the first that fails.
pub async fn execute(context: &Context, table: &KVTable, plan: &Plan) -> Outcome {
    let mut outcome = Outcome::default();
    let reference = table.object_ref(&());
    let fault = context.fault.as_ref();
    for step in &plan.steps {
        faults::before(fault, step.name());
        match execute_step(context, table, step).await {
            Ok(()) => {
                context.metrics.step(step.name());
                tracing::info!(table = table.name_any(), step = step.name(), "{step}");
                context.events.publish_normal(&reference, "Table", &step.to_string()).await;
                faults::after(fault, step.name());
                outcome.done.push(step.clone());
            }
            // The status shows the error. An Event is published when it first appears there.
            Err(why) => {
                tracing::info!(
                    table = table.name_any(),
                    step = step.name(),
                    why = why.message,
                    "a step failed"
                );
                outcome.blocked = Some((step.clone(), why));
                break;
            }
        }
    }
    outcome
}

async fn execute_step(context: &Context, table: &KVTable, step: &Step) -> Result<(), Failure> {
    match step {
        Step::Create(valid) => {
            // The semaphore is never closed.
            let _permit = CREATIONS.acquire().await;
            let request = CreateTableRequest {
                name: valid.name.to_string(),
                partitions: valid.partitions,
                replicas: valid.replicas,
                buckets: valid.buckets,
                options: Some(valid.options.clone()),
                owner: valid.owner.clone(),
                wait: false,
                indexes: valid.indexes.iter().map(Index::settings).collect(),
                max_partitions: valid.max_partitions,
            };
            let member = member(context, table).await?;
            member.create_table(request).await?;
            wait_for_leaders(&member, valid.name.as_str()).await;
        }
        Step::Restore { name, from } => {
            let backup = from.backup.clone().unwrap_or_default();
            let request = RestoreTableRequest {
                name: name.clone(),
                source: Some(BackupSource { backup, ..BackupSource::default() }),
                table: from.table.clone().unwrap_or_default(),
                to: from.to.clone().unwrap_or_default(),
                ..RestoreTableRequest::default()
            };
            member(context, table).await?.restore_table(request).await?;
        }
        Step::Alter { name, change } => {
            let change = change.clone();
            let indexes = change.indexes.unwrap_or_default();
            let request = AlterTableRequest {
                name: name.clone(),
                options: Some(change.options),
                replicas: change.replicas,
                drop_indexes: indexes.drop,
                add_indexes: indexes.add.iter().map(Index::settings).collect(),
                partitions: change.partitions,
                max_partitions: change.max_partitions,
            };
            member(context, table).await?.alter_table(request).await?;
        }
        Step::Drop { name } => member(context, table).await?.drop_table(name).await?,
    }
    Ok(())
}

/// Waits until all partitions of a new table have a leader.
async fn wait_for_leaders(member: &Member, table: &str) {
    let is_led =
        |partition: &PartitionStatus| partition.entry.as_ref().is_some_and(|entry| !entry.leader.is_empty());
    let all_are_led = async {
        loop {
            let described = member.describe_table(table, KeyCounting::NotCounted).await;
            let is_done = |table: &DescribeTableResponse| table.partitions.iter().all(is_led);
            if described.is_ok_and(|table| table.as_ref().is_none_or(is_done)) {
                return;
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(LEADER_TIMEOUT, all_are_led).await;
}

/// A node of the table's cluster. Its identity is checked again, because its address may have been
/// reassigned since the last read.
async fn member(context: &Context, table: &KVTable) -> Result<Member, Failure> {
    let key = in_namespace_of(table, &table.spec.cluster);
    let connection =
        context.connections.get(&key).ok_or_else(|| Failure::rejected("the cluster has no address yet"))?;
    Ok(connection.member().await?)
}
