//! Validates a `KVTable` and converts it to types that cannot hold an invalid table.

use crds::cluster::Retention;
use crds::table::{History, HistoryRetention, TableRestore, Transactions, ValueConstraint, Values};
use crds::{ByteQuantity, KVTable, TimeSpan};
use placement::TableName;
use proto::v1::{self, HistorySettings, TableOptions, ValueSettings, history_settings, value_settings};

use crate::dataplane::Index;

/// A validated table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValidTable {
    /// The name of the table for clients.
    pub name: TableName,
    /// The UID of the resource that owns the table.
    pub owner: String,
    /// The minimum number of partitions.
    pub partitions: u32,
    /// The maximum number of partitions; 0: the number of buckets.
    pub max_partitions: u32,
    /// The number of buckets: a power of two, and at least the number of partitions.
    pub buckets: u32,
    /// The number of replicas: 1, 3, 5 or 7.
    pub replicas: u32,
    /// All of them are set, except for `transactions` if the spec leaves it out.
    pub options: TableOptions,
    /// The secondary indexes.
    pub indexes: Vec<Index>,
    /// The backup from which the table is created. None: it is created empty.
    pub restore: Option<TableRestore>,
    /// Whether the table is dropped when its resource is deleted.
    pub drop_on_delete: bool,
}

/// All problems of an invalid spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("; "))]
pub struct InvalidSpec(pub Vec<String>);

/// The table of a resource that is being deleted. The spec is not validated, because an invalid
/// resource must be deletable too. None: the name is invalid, so there is no such table.
pub fn for_deletion(table: &KVTable) -> Option<ValidTable> {
    Some(ValidTable {
        name: TableName::parse(table.table_name()).ok()?,
        owner: table.metadata.uid.clone().unwrap_or_default(),
        partitions: 0,
        max_partitions: 0,
        buckets: 0,
        replicas: 0,
        options: TableOptions::default(),
        indexes: Vec::new(),
        restore: None,
        drop_on_delete: table.spec.deletion_policy == Retention::Delete,
    })
}

/// Validates a table. The API server already checks most of this, but the installed definition may
/// be older than the operator.
pub fn validate(table: &KVTable) -> Result<ValidTable, InvalidSpec> {
    let spec = &table.spec;
    let mut problems = Vec::new();
    let name = TableName::parse(table.table_name());
    if let Err(error) = &name {
        problems.push(format!("spec.name: {error}"));
    }
    let count = |value: i32| u32::try_from(value).unwrap_or_default();
    let partitions = count(spec.partitions);
    let buckets = count(spec.buckets);
    let replicas = count(spec.replicas);
    if !buckets.is_power_of_two() || buckets > 1024 {
        problems.push(format!("spec.buckets: {} is not a power of two up to 1024", spec.buckets));
    }
    if partitions == 0 || partitions > buckets {
        problems.push(format!(
            "spec.partitions: {} is not between 1 and {buckets}, the number of buckets",
            spec.partitions
        ));
    }
    let max_partitions = spec.split.up_to.map_or(0, count);
    if spec.split.up_to.is_some() && !(partitions..=buckets).contains(&max_partitions) {
        problems.push(format!(
            "spec.split.upTo: {max_partitions} is not between {partitions}, the minimum number of partitions, and \
             {buckets}, the number of buckets"
        ));
    }
    if !matches!(replicas, 1 | 3 | 5 | 7) {
        problems.push(format!("spec.replicas: {} is not 1, 3, 5 or 7", spec.replicas));
    }
    if spec.transactions == Some(Transactions::AnyKeys) && partitions.max(max_partitions) > 1 {
        problems.push(
            "spec.transactions: AnyKeys keeps the table in one partition: use OneSlot for more".to_owned(),
        );
    }
    let quota = spec.quota.clone().unwrap_or_default();
    let max_bytes = quota.bytes.as_ref().map_or(Ok(0), ByteQuantity::bytes);
    let max_bytes = max_bytes.map_err(|error| problems.push(format!("spec.quota.bytes: {error}")));
    let options = TableOptions {
        max_bytes: max_bytes.ok(),
        transactions: spec.transactions.map(|transactions| match transactions {
            Transactions::OneSlot => v1::Transactions::OneSlot.into(),
            Transactions::AnyKeys => v1::Transactions::AnyKeys.into(),
        }),
        max_rate: Some(quota.operations_per_second.map_or(0, count)),
        default_ttl_ms: Some(time_ms("defaultTtl", spec.default_ttl.as_ref(), &mut problems).unwrap_or(0)),
        history: Some(history(&spec.history, &mut problems)),
        values: Some(values(&spec.values, &mut problems)),
        touch_on_read_ms: Some(
            time_ms("touchOnRead", spec.touch_on_read.as_ref(), &mut problems).unwrap_or(0),
        ),
    };
    let owner = table.metadata.uid.clone().unwrap_or_default();
    match name {
        Ok(name) if problems.is_empty() => Ok(ValidTable {
            name,
            owner,
            partitions,
            max_partitions,
            buckets,
            replicas,
            options,
            indexes: spec.indexes.iter().map(Index::from).collect(),
            restore: spec.restore.clone(),
            drop_on_delete: spec.deletion_policy == Retention::Delete,
        }),
        _ => Err(InvalidSpec(problems)),
    }
}

/// Converts the constraints on values. The cluster checks whether the schema is valid.
fn values(declared: &Values, problems: &mut Vec<String>) -> ValueSettings {
    let constraint = match declared.constraint {
        ValueConstraint::Any => value_settings::Constraint::Any,
        ValueConstraint::Json => value_settings::Constraint::JsonOnly,
    };
    if declared.constraint == ValueConstraint::Any && declared.schema.is_some() {
        problems.push("spec.values.schema: requires constraint: Json".to_owned());
    }
    let schema = declared.schema.clone().unwrap_or_default();
    ValueSettings { constraint: constraint.into(), schema: schema.into() }
}

/// Converts the limits of the change history.
fn history(declared: &History, problems: &mut Vec<String>) -> HistorySettings {
    let before = declared.before.is_enabled();
    let backup = declared.backup.is_enabled();
    let keep = match declared.keep {
        HistoryRetention::Default => history_settings::Keep::Default,
        HistoryRetention::None => history_settings::Keep::Off,
        HistoryRetention::Bounded => history_settings::Keep::Bounded,
    };
    if declared.keep == HistoryRetention::None && backup {
        problems.push("spec.history.backup: requires a history, but keep is None".to_owned());
    }
    if declared.keep != HistoryRetention::Bounded {
        return HistorySettings { keep: keep.into(), before, backup, ..HistorySettings::default() };
    }
    let keep_ms =
        time_ms("history.time", declared.time.as_ref(), problems).unwrap_or(HistorySettings::DEFAULT_KEEP_MS);
    let bytes = declared.bytes.as_ref().map_or(Ok(HistorySettings::DEFAULT_KEEP_BYTES), ByteQuantity::bytes);
    if let Err(error) = &bytes {
        problems.push(format!("spec.history.bytes: {error}"));
    }
    let keep_bytes = bytes.unwrap_or_default();
    HistorySettings { keep: keep.into(), keep_ms, keep_bytes, before, backup }
}

fn time_ms(field: &str, time: Option<&TimeSpan>, problems: &mut Vec<String>) -> Option<u64> {
    time?
        .duration()
        .map(units::milliseconds)
        .map_err(|error| problems.push(format!("spec.{field}: {error}")))
        .ok()
}
