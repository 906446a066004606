//! Builds the status of a table. Pure.

use std::collections::BTreeSet;

use crds::KVTableStatus;
use crds::cluster::status::MAX_LISTED_PARTITIONS;
use crds::conditions::{ConditionStatus, ConditionType, Finding, Progress, Reason, merge_conditions};
use crds::table::Transactions;
use crds::table::status::{IndexState, IndexStatus as ShownIndex, KeyCount, UnhealthyPartition};
use internal::restore::table_summary;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use placement::NodeId;
use proto::v1::index_status::State;
use proto::v1::{self, HistorySettings, IndexStatus, PartitionStatus};
use units::counted;

use super::apply::Outcome;
use super::observe::{Cluster, ObservedTable};
use super::plan::{Plan, Step};
use super::validate::ValidTable;
use crate::dataplane::percent;
use crate::reconciler;
use crate::runtime::status_metrics;

/// The real reason names keys, and who can read a `KVTable` may have no right to them.
const INDEX_FAILURE: &str = "an item cannot be indexed: `trilith table describe` names its key";

/// Builds the status from the previous one.
pub fn status(
    before: &KVTableStatus,
    table: &ValidTable,
    generation: i64,
    (observed, plan, outcome): (&ObservedTable, &Plan, &Outcome),
    now: Timestamp,
) -> KVTableStatus {
    let present = observed.table.as_ref();
    let known = observed.cluster == Cluster::Reachable;
    let unhealthy: Vec<&PartitionStatus> =
        observed.partitions.iter().filter(|partition| !partition.problem.is_empty()).collect();
    let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
    let old = status_metrics::due_in(before.metrics_updated_at.as_ref(), now) == 0;
    let bytes: u64 = observed.partitions.iter().map(|partition| partition.approximate_bytes).sum();
    let shown = |number: u64| Some(i64::try_from(number).unwrap_or(i64::MAX));
    // The keys were not counted if a partition is unavailable.
    let (keys, key_count) = match &observed.keys {
        Some(count) if count.is_estimate => (shown(count.keys), Some(KeyCount::Estimated)),
        Some(count) => (shown(count.keys), Some(KeyCount::Exact)),
        None => (before.keys, before.key_count),
    };
    let metrics = (shown(bytes), keys, key_count, shown(observed.operations));
    let before_metrics = (before.bytes, before.keys, before.key_count, before.operations);
    // Unchanged metrics do not update the time, since that would be another write.
    let fresh = old && known && present.is_some() && metrics != before_metrics;
    let (bytes_shown, keys, key_count, operations) = if fresh { metrics } else { before_metrics };
    let findings = findings(before, generation, (observed, plan, outcome), &unhealthy);
    let is_taken = matches!(plan.problem, Some((Reason::NameTaken, _)));
    let own = present.filter(|_| !is_taken && observed.restore.is_none());
    KVTableStatus {
        observed_generation: Some(generation),
        conditions: merge_conditions(&before.conditions, &findings, generation, now),
        name: Some(table.name.to_string()),
        table_id: own.map(|table| i64::from(table.id)).or(before.table_id),
        restored: if known { observed.restored.as_ref().map(table_summary) } else { before.restored.clone() },
        observed_restore: table
            .restore
            .clone()
            .filter(|_| own.is_some() || table.restore == before.observed_restore),
        partitions: if known { present.map(|table| i64::from(table.partitions)) } else { before.partitions },
        healthy_partitions: known
            .then(|| count(observed.partitions.len() - unhealthy.len()))
            .filter(|_| present.is_some()),
        unhealthy_partitions: unhealthy
            .iter()
            .take(MAX_LISTED_PARTITIONS)
            .filter_map(|one| unhealthy_partition(one, &observed.alive))
            .collect(),
        history: if known {
            present.map(|table| history(&table.options.history.unwrap_or_default()))
        } else {
            before.history.clone()
        },
        transactions: if known {
            present.map(|table| match table.options.transactions() {
                v1::Transactions::OneSlot => Transactions::OneSlot,
                v1::Transactions::AnyKeys => Transactions::AnyKeys,
            })
        } else {
            before.transactions
        },
        indexes: if known {
            observed.indexes.iter().map(shown_index).collect()
        } else {
            before.indexes.clone()
        },
        bytes: bytes_shown,
        size: if fresh { Some(units::show_bytes(bytes)) } else { before.size.clone() },
        keys,
        key_count,
        operations,
        metrics_updated_at: if fresh { Some(Time(now)) } else { before.metrics_updated_at.clone() },
    }
}

/// The status of a resource with an invalid spec.
pub fn invalid_status(before: &KVTableStatus, why: &str, generation: i64, now: Timestamp) -> KVTableStatus {
    let progress = Progress::Stalled(Reason::Invalid, why.to_owned());
    let findings = progress.conditions(Finding::ready(false, Reason::Invalid, why));
    KVTableStatus {
        observed_generation: Some(generation),
        conditions: merge_conditions(&before.conditions, &findings, generation, now),
        ..before.clone()
    }
}

/// The limits of the change history, for humans.
fn history(settings: &HistorySettings) -> String {
    let Some((keep_ms, keep_bytes)) = settings.limits() else { return "none".to_owned() };
    let before = if settings.before { ", with previous values" } else { "" };
    format!("{}, {}{before}", units::show_ms(keep_ms), units::show_bytes(keep_bytes))
}

fn finding(type_: ConditionType, holds: ConditionStatus, reason: Reason, message: &str) -> Finding {
    Finding { type_, status: holds, reason, message: message.to_owned() }
}

fn findings(
    before: &KVTableStatus,
    generation: i64,
    (observed, plan, outcome): (&ObservedTable, &Plan, &Outcome),
    unhealthy: &[&PartitionStatus],
) -> Vec<Finding> {
    use ConditionType::Degraded;
    let held = outcome.blocked.as_ref().map(|(step, failure)| match failure.reason {
        Reason::Blocked => (failure.reason, failure.message.clone()),
        _ if matches!(step, Step::Restore { .. }) && failure.reason == Reason::Rejected => {
            (Reason::RestoreFailed, format!("{step}: {}", failure.message))
        }
        reason => (reason, format!("failed: {step}: {}", failure.message)),
    });
    let restoring = observed.restore.as_ref().map(|restore| {
        let percent = percent(restore.bytes, restore.total_bytes);
        let problem = if restore.problem.is_empty() { "" } else { "; " };
        (Reason::Restoring, format!("restoring the table: {percent} %{problem}{}", restore.problem))
    });
    let broken = unhealthy.first().filter(|_| restoring.is_none()).map(|first| {
        let id = first.entry.as_ref().map_or(0, |entry| entry.partition);
        let message = format!(
            "unhealthy: {} of {}; partition {id}: {}",
            unhealthy.len(),
            counted(observed.partitions.len(), "partition"),
            first.problem
        );
        (Reason::UnderReplicated, message)
    });
    let current = plan.steps.first().map(|step| {
        let reason = match step {
            Step::Create(_) => Reason::Creating,
            Step::Restore { .. } => Reason::Restoring,
            Step::Alter { .. } => Reason::Altering,
            Step::Drop { .. } => Reason::Deleting,
        };
        (reason, step.to_string())
    });
    let current = current.or_else(|| restoring.clone()).or_else(|| split_or_merge(observed));
    let failed = observed.restore.as_ref().filter(|restore| restore.is_permanent);
    let failed = failed.map(|restore| (Reason::RestoreFailed, restore.problem.clone()));
    let stuck = held.clone().or_else(|| plan.problem.clone()).or(failed);
    let building = observed.indexes.iter().find(|status| is_building(status));
    let building =
        building.map(|status| (Reason::Altering, format!("index {} is being built", name_of(status))));
    let failed_index = observed.indexes.iter().find(|status| status.state() == State::Failed);
    let failed_index = failed_index
        .map(|status| (Reason::Rejected, format!("index {} has failed: {INDEX_FAILURE}", name_of(status))));
    let unapplied = stuck.clone().or(current).or(building).or(failed_index);
    let health = match broken.clone().filter(|_| stuck.is_none()) {
        Some((reason, message)) => Finding::ready(false, reason, message),
        None => Finding::ready(true, Reason::AsDeclared, "all partitions are healthy"),
    };
    let progress =
        unapplied.map_or(Progress::Done, |(reason, message)| reconciler::progress(reason, message));
    let lost = stuck.filter(|(reason, _)| matches!(reason, Reason::TableMissing | Reason::RestoreFailed));
    let degraded = match (&observed.cluster, &lost.or(broken).or_else(|| exceeded_quota(observed))) {
        (Cluster::Reachable, Some((reason, message))) => {
            finding(Degraded, ConditionStatus::True, *reason, message)
        }
        (Cluster::Reachable, None) => {
            finding(Degraded, ConditionStatus::False, Reason::AsDeclared, "nothing is broken or missing")
        }
        (Cluster::Unreachable(why), _) => {
            finding(Degraded, ConditionStatus::Unknown, Reason::ClusterNotReady, why)
        }
        (Cluster::Missing | Cluster::Deleting, _) => {
            finding(Degraded, ConditionStatus::Unknown, Reason::ClusterNotFound, "there is no cluster")
        }
    };
    reconciler::conditions(&progress, health, &before.conditions, generation)
        .into_iter()
        .chain([degraded])
        .collect()
}

fn exceeded_quota(observed: &ObservedTable) -> Option<(Reason, String)> {
    let max_bytes = observed.table.as_ref()?.options.max_bytes();
    let bytes: u64 = observed.partitions.iter().map(|partition| partition.approximate_bytes).sum();
    let quota = units::show_bytes(max_bytes);
    let message =
        format!("the table has reached its quota of {quota}: delete data, or raise spec.quota.bytes");
    (1..=bytes).contains(&max_bytes).then_some((Reason::QuotaExceeded, message))
}

/// Whether an index is still being built.
pub fn is_building(status: &IndexStatus) -> bool {
    status.state() == State::Building
}

fn name_of(status: &IndexStatus) -> &str {
    status.index.as_ref().map_or("", |index| &index.name)
}

fn shown_index(status: &IndexStatus) -> ShownIndex {
    ShownIndex {
        name: name_of(status).to_owned(),
        state: match status.state() {
            State::Building => IndexState::Building,
            State::Ready => IndexState::Ready,
            State::Failed => IndexState::Failed,
        },
        percent: i32::try_from(status.percent).unwrap_or(100),
        failure: (!status.failure.is_empty()).then(|| INDEX_FAILURE.to_owned()),
    }
}

/// The progress of a split or merge of partitions, if there is one.
pub fn split_or_merge(observed: &ObservedTable) -> Option<(Reason, String)> {
    let table = observed.table.as_ref().filter(|table| table.target_partitions > 0)?;
    let present = table.partitions;
    let wanted = table.target_partitions;
    let message = match present <= wanted {
        true => format!("splitting partitions: {present} of {wanted}"),
        false => format!("merging partitions: {present} now, {wanted} when finished"),
    };
    Some((Reason::Altering, message))
}

fn unhealthy_partition(partition: &PartitionStatus, alive: &BTreeSet<NodeId>) -> Option<UnhealthyPartition> {
    let entry = partition.entry.as_ref()?;
    let nodes = entry.replicas.iter().filter_map(|replica| NodeId::from_bytes(&replica.node));
    let live = nodes.filter(|node| alive.contains(node)).count();
    Some(UnhealthyPartition {
        id: i64::try_from(entry.partition).unwrap_or(i64::MAX),
        leader: NodeId::from_bytes(&entry.leader).map(|node| node.to_string()),
        live_replicas: i32::try_from(live).unwrap_or(i32::MAX),
        problem: partition.problem.clone(),
    })
}
