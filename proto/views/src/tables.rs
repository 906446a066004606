//! The definition of a table and its indexes.

use proto::v1::value_settings::Constraint;
use proto::v1::{
    HistorySettings, IndexSettings, IndexStatus, IndexType, TableEntry, Transactions, ValueSettings,
    index_status,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::seconds;

/// A list of tables.
#[derive(Debug, Serialize, ToSchema)]
pub struct Tables {
    /// The tables, sorted by ID.
    pub tables: Vec<TableView>,
}

/// A table.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Table)]
#[serde(rename_all = "camelCase")]
pub struct TableView {
    /// The name of the table.
    pub name: String,
    /// The ID of the table.
    pub id: u32,
    /// The number of buckets that the keys are hashed into.
    pub buckets: u32,
    /// The number of partitions.
    pub partitions: u32,
    /// The target number of partitions while a split or merge is active; otherwise null.
    pub wanted_partitions: Option<u32>,
    /// The minimum number of partitions.
    pub min_partitions: u32,
    /// The maximum number of partitions; null for the number of buckets.
    pub max_partitions: Option<u32>,
    /// The number of replicas of each partition.
    pub replicas: u32,
    /// The default time to live of items in seconds; null if items do not expire by default.
    pub ttl: Option<f64>,
    /// How long the table keeps its history of changes, which watches need.
    pub history: HistoryView,
    /// The value constraint.
    pub constraint: ConstraintView,
    /// Each read extends the remaining time to live of an item that expires to at least this many
    /// seconds; null if reads do not change it.
    pub touch_on_read: Option<f64>,
    /// The storage quota in bytes; null if there is none.
    pub max_bytes: Option<u64>,
    /// The quota of operations per second; null if there is none.
    pub max_rate: Option<u32>,
    /// The keys that a transaction or an atomic batch may use together.
    pub transactions: TransactionKeys,
    /// The indexes.
    pub indexes: Vec<IndexDefinition>,
    /// The resource that manages the table; null if there is none.
    pub owner: Option<String>,
}

/// The retention of the history of changes.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = History)]
pub struct HistoryView {
    /// The retention in seconds; null if the history is disabled, so that the table cannot be
    /// watched.
    pub seconds: Option<f64>,
    /// The maximum size of the history in each partition in bytes.
    pub bytes: Option<u64>,
    /// Whether changes include the previous item.
    pub before: bool,
    /// Whether changes are also saved in the backup store, so that the table can be restored to any time.
    pub backup: bool,
}

/// The value constraint of a table.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ValueConstraint)]
pub struct ConstraintView {
    /// The allowed type of values.
    pub values: AllowedValues,
    /// The JSON Schema that values must match; null if there is none.
    #[schema(value_type = Option<serde_json::Value>)]
    pub schema: Option<Box<RawValue>>,
}

/// The allowed type of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = AllowedValues)]
pub enum AllowedValues {
    /// Any bytes.
    Any,
    /// Only JSON.
    Json,
}

/// The keys that a transaction or an atomic batch may use together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = TransactionKeys)]
pub enum TransactionKeys {
    /// Keys of one slot, which have a common `{tag}`. The table can be split.
    OneSlot,
    /// Any keys of the table. It stays in one partition.
    AnyKeys,
}

/// The definition of an index.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = IndexDefinition)]
pub struct IndexDefinition {
    /// The name of the index.
    pub name: String,
    /// The JSON path of the indexed values.
    pub path: String,
    /// The type of the values.
    pub r#type: ValueType,
    /// Whether values must be unique among the keys with the same `{tag}`.
    pub unique: bool,
    /// Whether items without a value are left out of the index.
    pub sparse: bool,
}

/// An index and the progress of its build.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Index)]
pub struct IndexView {
    /// The definition of the index.
    #[serde(flatten)]
    pub index: IndexDefinition,
    /// Whether the index can be queried.
    pub state: IndexState,
    /// The progress of the build in percent.
    #[schema(maximum = 100)]
    pub percent: u32,
    /// Why the build failed; null if it did not fail.
    pub failure: Option<String>,
}

/// The state of an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = IndexState)]
pub enum IndexState {
    /// The existing items are still being indexed. Queries are rejected.
    Building,
    /// The index can be queried.
    Ready,
    /// The build has failed. The index can only be dropped.
    Failed,
}

/// The type of the values in an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = IndexType)]
pub enum ValueType {
    /// Strings, sorted by their bytes.
    String,
    /// Numbers.
    Number,
    /// Booleans.
    Bool,
    /// Timestamps in the format of RFC 3339.
    Timestamp,
}

impl From<TableEntry> for TableView {
    fn from(entry: TableEntry) -> Self {
        let transactions = match entry.transactions() {
            Transactions::OneSlot => TransactionKeys::OneSlot,
            Transactions::AnyKeys => TransactionKeys::AnyKeys,
        };
        let settings = entry.settings.unwrap_or_default();
        Self {
            name: entry.name,
            id: entry.table,
            buckets: entry.buckets,
            partitions: entry.partitions,
            wanted_partitions: (entry.wanted_partitions > 0).then_some(entry.wanted_partitions),
            min_partitions: entry.min_partitions,
            max_partitions: (entry.max_partitions > 0).then_some(entry.max_partitions),
            replicas: entry.replicas,
            ttl: (entry.default_ttl_ms > 0).then(|| seconds(entry.default_ttl_ms)),
            constraint: ConstraintView::of(settings.values.as_ref()),
            touch_on_read: (settings.touch_on_read_ms > 0).then(|| seconds(settings.touch_on_read_ms)),
            max_bytes: Some(settings.max_bytes).filter(|bytes| *bytes > 0),
            max_rate: Some(settings.max_rate).filter(|rate| *rate > 0),
            transactions,
            history: HistoryView::of(settings.history),
            indexes: settings.indexes.into_iter().map(Into::into).collect(),
            owner: (!entry.owner.is_empty()).then_some(entry.owner),
        }
    }
}

impl From<TransactionKeys> for Transactions {
    fn from(keys: TransactionKeys) -> Self {
        match keys {
            TransactionKeys::OneSlot => Self::OneSlot,
            TransactionKeys::AnyKeys => Self::AnyKeys,
        }
    }
}

impl HistoryView {
    /// Converts the settings of a table.
    pub fn of(settings: Option<HistorySettings>) -> Self {
        let retention = settings.unwrap_or_default().limits();
        Self {
            seconds: retention.map(|(keep_ms, _)| seconds(keep_ms)),
            bytes: retention.map(|(_, bytes)| bytes),
            before: settings.is_some_and(|settings| settings.before),
            backup: settings.is_some_and(|settings| settings.backup),
        }
    }
}

impl ConstraintView {
    /// Converts the settings of a table.
    pub fn of(settings: Option<&ValueSettings>) -> Self {
        let settings = settings.cloned().unwrap_or_default();
        let values = match settings.constraint() {
            Constraint::Any => AllowedValues::Any,
            Constraint::JsonOnly => AllowedValues::Json,
        };
        let schema = std::str::from_utf8(&settings.schema).ok();
        let schema = schema.and_then(|schema| RawValue::from_string(schema.to_owned()).ok());
        Self { values, schema }
    }
}

impl From<ValueType> for IndexType {
    fn from(shown: ValueType) -> Self {
        match shown {
            ValueType::String => Self::String,
            ValueType::Number => Self::Number,
            ValueType::Bool => Self::Bool,
            ValueType::Timestamp => Self::Timestamp,
        }
    }
}

impl From<IndexSettings> for IndexDefinition {
    fn from(settings: IndexSettings) -> Self {
        let kind = match settings.r#type() {
            IndexType::String => ValueType::String,
            IndexType::Number => ValueType::Number,
            IndexType::Bool => ValueType::Bool,
            IndexType::Timestamp => ValueType::Timestamp,
        };
        let IndexSettings { name, path, unique, sparse, .. } = settings;
        Self { name, path, r#type: kind, unique, sparse }
    }
}

impl From<IndexStatus> for IndexView {
    fn from(status: IndexStatus) -> Self {
        let state = match status.state() {
            index_status::State::Building => IndexState::Building,
            index_status::State::Ready => IndexState::Ready,
            index_status::State::Failed => IndexState::Failed,
        };
        Self {
            index: status.index.unwrap_or_default().into(),
            state,
            percent: status.percent,
            failure: (!status.failure.is_empty()).then_some(status.failure),
        }
    }
}
