//! The table option `transactions`.
//!
//! A table that allows any keys has exactly one partition, no active split, and no limit above one
//! partition. So its state machine owns all keys of every transaction.

use std::collections::BTreeSet;

use placement::{PartitionId, TableId, TableName, Transactions};
use proto::v1::problem::Kind;
use proto::v1::{self, NodeLoad, TableOptions};

use super::problems::{Subject, Symptom};
use super::rejection::Rejection;
use super::reports::ObservedReports;
use super::state::MetaState;

/// A table works up to this part of a disk. The rest is needed for the log, for compactions, and for the overwritten
/// values that they have not removed yet.
const MAX_DISK_PERCENT: u64 = 75;

impl MetaState {
    /// Checks the option of a table after a change. `limits` are its new minimum and maximum number of
    /// partitions.
    pub(super) fn check_transactions(
        &self,
        id: TableId,
        transactions: Transactions,
        limits: (u32, u32),
    ) -> Result<(), Rejection> {
        let Some(table) = self.map.tables.get(&id) else { return Ok(()) };
        if transactions == Transactions::OneSlot || table.allows_any_keys() {
            return check_limits(&table.name, transactions, limits);
        }
        let is_single = self.map.partitions_of(id).len() == 1 && self.planned_ranges(id).len() == 1;
        let wanted = self.tables.get(&id).map_or(0, |details| details.wanted_partitions);
        if is_single && wanted.max(limits.0).max(limits.1) <= 1 {
            return Ok(());
        }
        let name = &table.name;
        Err(Rejection::Invalid(format!(
            "transactions over any keys need a table with exactly one partition: run `trilith table alter \
             {name} --partitions 1 --max-partitions 1`, wait until the merges have ended, and try again"
        )))
    }
}

/// The option in a request. None: it is absent.
pub(super) fn requested(options: Option<&TableOptions>) -> Result<Option<Transactions>, Rejection> {
    let Some(number) = options.and_then(|options| options.transactions) else { return Ok(None) };
    match v1::Transactions::try_from(number) {
        Ok(known) => Ok(Some(known.into())),
        Err(_) => Err(Rejection::Invalid(format!("{number} is not a known value of `transactions`"))),
    }
}

/// Rejects a minimum or maximum of more than one partition for a table that allows any keys.
pub(super) fn check_limits(
    name: &TableName,
    transactions: Transactions,
    (min, max): (u32, u32),
) -> Result<(), Rejection> {
    if transactions == Transactions::OneSlot || min.max(max) <= 1 {
        return Ok(());
    }
    Err(Rejection::Invalid(format!(
        "table {name} cannot have more than one partition with transactions over any keys: limit them to \
         one slot (`--transactions one-slot`), first or in the same request"
    )))
}

/// The tables that allow any keys and have outgrown a node.
pub(super) fn symptoms(state: &MetaState, observed: &ObservedReports<'_>) -> Vec<Symptom> {
    let map = state.map();
    let mut tables = BTreeSet::new();
    for last in observed.alive().into_iter().filter_map(|node| observed.reports.last_report(node)) {
        let limit = max_bytes(last.report.load.unwrap_or_default());
        for group in last.report.groups.iter().filter(|group| group.approximate_bytes > limit) {
            let partition = map.partitions.get(&PartitionId(group.partition));
            let table = partition.and_then(|partition| map.tables.get(&partition.table));
            tables.extend(table.filter(|table| table.allows_any_keys()).map(|table| table.id));
        }
    }
    let symptom = |table| Symptom { kind: Kind::TableTooLarge, subject: Subject::Table(table), age_ms: 0 };
    tables.into_iter().filter(|table| !state.is_test_table(*table)).map(symptom).collect()
}

/// The size above which a partition is too large for a node.
fn max_bytes(load: NodeLoad) -> u64 {
    match load.disk_total_bytes {
        // The size of the disk is unknown.
        0 => u64::MAX,
        total => total / 100 * MAX_DISK_PERCENT,
    }
}

#[cfg(test)]
mod tests {
    use internal::meta_command::Command;
    use internal::{GroupReport, RejectionKind, ReportRequest, StartSplit};
    use proto::v1::AlterTableRequest;
    use proto::v1::Transactions::{AnyKeys, OneSlot};

    use super::*;
    use crate::reports::Reports;
    use crate::testing::{cluster, must, node, rejected, set_partitions, table};

    const SPLIT: StartSplit = StartSplit { partition: 1, first_bucket: 32 };

    fn create(transactions: v1::Transactions, partitions: &[&[u8]]) -> Command {
        let mut command = table("orders", partitions);
        if let Command::CreateTable(create) = &mut command {
            create.options = Some(TableOptions::with_transactions(transactions));
        }
        command
    }

    fn alter(transactions: v1::Transactions, partitions: Option<u32>) -> Command {
        Command::AlterTable(AlterTableRequest {
            name: "orders".to_owned(),
            options: Some(TableOptions::with_transactions(transactions)),
            partitions,
            max_partitions: partitions,
            ..AlterTableRequest::default()
        })
    }

    fn option_of(state: &MetaState) -> v1::Transactions {
        state.table_entry(TableId(1)).unwrap().transactions()
    }

    #[test]
    fn only_redis_databases_with_one_partition_allow_any_keys_by_default() {
        let allows = |(name, partitions): (&str, u32)| {
            Transactions::default_for(&TableName::parse(name).unwrap(), partitions) == Transactions::AnyKeys
        };
        assert_eq!([("default", 1), ("", 1), ("7", 1)].map(allows), [true; 3]);
        assert_eq!([("default", 2), ("7", 2), ("orders", 1), ("7a", 1)].map(allows), [false; 4]);
    }

    #[test]
    fn a_table_with_any_keys_stays_in_one_partition() {
        let mut state = cluster(1);
        assert_eq!(rejected(&mut state, create(AnyKeys, &[&[1], &[1]])), RejectionKind::Invalid);
        must(&mut state, create(AnyKeys, &[&[1]]));
        assert_eq!(rejected(&mut state, set_partitions(2)), RejectionKind::Invalid);
        rejected(&mut state, Command::StartSplit(SPLIT));
        must(&mut state, set_partitions(1));
        assert_eq!(option_of(&state), AnyKeys);

        must(&mut state, alter(OneSlot, Some(2)));
        assert_eq!(option_of(&state), OneSlot);
        must(&mut state, Command::StartSplit(SPLIT));
    }

    #[test]
    fn only_a_table_that_has_and_wants_one_partition_gets_any_keys() {
        let mut state = cluster(1);
        must(&mut state, create(OneSlot, &[&[1], &[1]]));
        assert_eq!(rejected(&mut state, alter(AnyKeys, Some(1))), RejectionKind::Invalid);

        let mut state = cluster(1);
        must(&mut state, create(OneSlot, &[&[1]]));
        must(&mut state, alter(AnyKeys, None));
        assert_eq!(option_of(&state), AnyKeys);
        must(&mut state, alter(OneSlot, Some(2)));
        assert_eq!(rejected(&mut state, alter(AnyKeys, None)), RejectionKind::Invalid);
        must(&mut state, Command::StartSplit(SPLIT));
        must(&mut state, set_partitions(1));
        assert_eq!(rejected(&mut state, alter(AnyKeys, None)), RejectionKind::Invalid, "it is being split");
    }

    #[test]
    fn a_table_that_cannot_be_split_is_too_large_only_for_its_disk() {
        const GIB: u64 = 1 << 30;
        let is_too_large = |transactions, approximate_bytes, disk_total_bytes| {
            let mut state = cluster(1);
            must(&mut state, create(transactions, &[&[1]]));
            let groups = vec![GroupReport { partition: 1, approximate_bytes, ..GroupReport::default() }];
            let load = Some(NodeLoad { disk_total_bytes, ..NodeLoad::default() });
            let mut reports = Reports::starting_at(0);
            reports.record(node(1), ReportRequest { groups, load, ..ReportRequest::default() }, 0);
            let observed =
                ObservedReports { reports: &reports, now_ms: 0, alive_within_ms: 3_000, max_lag: 10 };
            !symptoms(&state, &observed).is_empty()
        };
        assert!(!is_too_large(AnyKeys, 70 * GIB, 100 * GIB));
        assert!(!is_too_large(AnyKeys, 7 * GIB, 10 * GIB));
        assert!(is_too_large(AnyKeys, 8 * GIB, 10 * GIB));
        assert!(!is_too_large(OneSlot, 9 * GIB, 10 * GIB));
    }
}
