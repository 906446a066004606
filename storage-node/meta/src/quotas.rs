//! What tables use of their quotas. The metadata leader adds up the reports, and the nodes enforce the quotas.

use std::collections::BTreeMap;

use internal::QuotaUsage;
use placement::TableId;
use proto::v1::TableSettings;
use proto::v1::problem::Kind;

use super::problems::{Subject, Symptom};
use super::rebalancing::partition_bytes;
use super::reports::ObservedReports;
use super::state::MetaState;

/// The usage of each table with a quota.
pub fn usage(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<QuotaUsage> {
    let limited = state.map().tables.keys().filter(|table| quotas_of(state, **table) != (0, 0));
    let mut tables: BTreeMap<TableId, QuotaUsage> =
        limited.map(|table| (*table, QuotaUsage { table: table.0, ..QuotaUsage::default() })).collect();
    if tables.is_empty() {
        return Vec::new();
    }
    for (partition, bytes) in partition_bytes(state.map(), observed, |group| group.quota_bytes) {
        let table =
            state.map().partitions.get(&partition).and_then(|partition| tables.get_mut(&partition.table));
        table.into_iter().for_each(|table| table.bytes += bytes);
    }
    let reports = observed.alive().into_iter().filter_map(|node| observed.reports.last_report(node));
    for demand in reports.flat_map(|last| &last.report.quota_demand) {
        tables.entry(TableId(demand.table)).and_modify(|table| table.rate += demand.rate);
    }
    tables.into_values().collect()
}

pub(super) fn symptoms(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<Symptom> {
    let mut symptoms = Vec::new();
    for usage in usage(state, observed) {
        let table = TableId(usage.table);
        let (max_bytes, max_rate) = quotas_of(state, table);
        let mut add = |kind| symptoms.push(Symptom { kind, subject: Subject::Table(table), age_ms: 0 });
        if max_bytes > 0 && usage.bytes >= max_bytes {
            add(Kind::StorageQuotaExceeded);
        }
        if max_rate > 0 && usage.rate > max_rate.into() {
            add(Kind::RateQuotaExceeded);
        }
    }
    symptoms
}

fn quotas_of(state: &MetaState, table: TableId) -> (u64, u32) {
    let quotas = |settings: &TableSettings| (settings.max_bytes, settings.max_rate);
    state.tables.get(&table).and_then(|details| details.settings.as_ref()).map_or_default(quotas)
}
