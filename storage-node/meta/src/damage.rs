//! The problems that follow from damaged data, and from replicas that differ.

use placement::{NodeId, PartitionId};
use proto::v1::problem::Kind;
use proto::v1::{DamageReport, Problem};

use super::problems::{Subject, Symptom, members};
use super::reports::Reports;
use super::state::MetaState;

/// A repair can take less time than a person or an alert needs to notice it. So it stays in the list for
/// this long.
const RECENT_REPAIR_MS: u64 = 60 * 60 * 1_000;
/// The maximum number of partitions in a message.
const MAX_NAMED_PARTITIONS: usize = 5;

/// The symptoms of all nodes, also of those that cannot use their data and count as unreachable.
pub(super) fn symptoms(state: &MetaState, reports: &Reports) -> Vec<Symptom> {
    let symptom = |kind, subject| Symptom { kind, subject, age_ms: 0 };
    let mut symptoms = Vec::new();
    for (node, damage) in damaged_nodes(state, reports) {
        let is_damaged = damage.is_pending || !damage.replicas.is_empty();
        let is_recent = !damage.cause.is_empty() && damage.found_ms_ago < RECENT_REPAIR_MS;
        let kinds = [
            (is_damaged, Kind::DamagedData),
            (damage.is_disk_failing, Kind::DiskFailing),
            (is_recent && !is_damaged && !damage.is_disk_failing, Kind::DataRepaired),
        ];
        let kinds = kinds.into_iter().filter(|(exists, _)| *exists);
        symptoms.extend(kinds.map(|(_, kind)| symptom(kind, Subject::Node(node))));
        let stuck = damage.replicas.iter().filter(|replica| replica.lacks_source);
        let stuck = stuck.map(|replica| Subject::Partition(PartitionId(replica.partition)));
        symptoms.extend(stuck.map(|subject| symptom(Kind::NoHealthyReplica, subject)));
    }
    let differing = state.differences().map(|found| Subject::Partition(PartitionId(found.partition)));
    symptoms.extend(differing.map(|subject| symptom(Kind::ReplicasDiffer, subject)));
    symptoms
}

/// The file and the partitions, or the differing replicas, of the first subject of a problem.
pub(super) fn details(state: &MetaState, reports: &Reports, problem: &Problem) -> Option<String> {
    let first = problem.names.first()?;
    let name_of = |partition| Subject::Partition(PartitionId(partition)).name(state.map());
    match problem.kind() {
        Kind::ReplicasDiffer => {
            let found = state.differences().find(|found| name_of(found.partition).as_ref() == Some(first));
            found.map(|found| found.message.clone())
        }
        Kind::DamagedData | Kind::DataRepaired | Kind::DiskFailing => {
            let (_, damage) =
                damaged_nodes(state, reports).find(|(node, _)| state.name_of(*node) == *first)?;
            let named = damage.replicas.iter().take(MAX_NAMED_PARTITIONS);
            let mut names: Vec<String> = named.filter_map(|replica| name_of(replica.partition)).collect();
            names.extend((damage.replicas.len() > MAX_NAMED_PARTITIONS).then(|| "…".to_owned()));
            let partitions = (!names.is_empty()).then(|| format!("partitions {}", names.join(", ")));
            let cause = Some(damage.cause.clone()).filter(|cause| !cause.is_empty());
            Some(partitions.into_iter().chain(cause).collect::<Vec<_>>().join("; "))
        }
        _ => None,
    }
}

/// The damaged replicas. They may have stopped, and wait for their repair or replacement.
pub(super) fn damaged_replicas<'a>(
    state: &'a MetaState,
    reports: &'a Reports,
) -> impl Iterator<Item = (PartitionId, NodeId)> {
    damaged_nodes(state, reports).flat_map(|(node, damage)| {
        damage.replicas.iter().map(move |replica| (PartitionId(replica.partition), node))
    })
}

fn damaged_nodes<'a>(
    state: &'a MetaState,
    reports: &'a Reports,
) -> impl Iterator<Item = (NodeId, &'a DamageReport)> {
    members(state.map()).filter_map(|node| Some((node.id, reports.damage(node.id)?)))
}
