//! A table's constraint on the values written to it. The leader checks it when it evaluates a write.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use json::schema::Schema;
use json::text::Json;
use parking_lot::Mutex;
use placement::TableId;
use proto::v1::{Failure, Reason, TableSettings, value_settings};

/// A constraint on values.
#[derive(Debug, Clone, Default)]
pub(crate) enum ValueConstraint {
    /// None.
    #[default]
    Any,
    /// Values must be JSON.
    Json,
    /// Values must be JSON that matches a schema.
    Schema(Arc<TableSchema>),
    /// This program does not know the constraint with this number, so it rejects all writes.
    Unknown(i32),
}

/// The schemas of a node. All partitions of a table share one.
#[derive(Debug, Default)]
pub struct Schemas(Mutex<BTreeMap<TableId, Arc<TableSchema>>>);

/// A schema that is compiled at its first use.
#[derive(Debug)]
pub(crate) struct TableSchema {
    source: Bytes,
    compiled: OnceLock<Result<Schema, String>>,
}

impl ValueConstraint {
    /// The constraint in the settings of a table.
    pub(crate) fn of(table: TableId, settings: Option<&TableSettings>, schemas: &Schemas) -> Self {
        let Some(values) = settings.and_then(|settings| settings.values.as_ref()) else { return Self::Any };
        match value_settings::Constraint::try_from(values.constraint) {
            Ok(value_settings::Constraint::Any) => Self::Any,
            Ok(value_settings::Constraint::JsonOnly) if values.schema.is_empty() => Self::Json,
            Ok(value_settings::Constraint::JsonOnly) => Self::Schema(schemas.get(table, &values.schema)),
            Err(_) => Self::Unknown(values.constraint),
        }
    }

    /// Rejects a value that violates the constraint.
    pub(crate) fn check(&self, value: &[u8]) -> Result<(), Failure> {
        let json = || Json::parse(value).map_err(|why| format!("the value is not JSON: {why}"));
        match self {
            Self::Any => Ok(()),
            Self::Unknown(number) => {
                Err(uncheckable(&format!("this program does not know value constraint {number}")))
            }
            Self::Json => json().map(drop).map_err(|why| rejected(&why)),
            Self::Schema(schema) => {
                let schema = schema.compiled()?;
                json().and_then(|json| schema.check(json)).map_err(|why| rejected(&why))
            }
        }
    }
}

impl Schemas {
    /// The memory of the compiled schemas.
    pub fn used_bytes(&self) -> usize {
        let tables = self.0.lock();
        tables
            .values()
            .filter_map(|schema| schema.compiled.get()?.as_ref().ok())
            .map(Schema::memory_bytes)
            .sum()
    }

    /// Drops the schemas that are no longer those of their tables.
    pub fn retain(&self, is_current: impl Fn(TableId, &[u8]) -> bool) {
        self.0.lock().retain(|table, schema| is_current(*table, &schema.source));
    }

    fn get(&self, table: TableId, source: &[u8]) -> Arc<TableSchema> {
        let mut tables = self.0.lock();
        if let Some(schema) = tables.get(&table).filter(|schema| schema.source == source) {
            return Arc::clone(schema);
        }
        let schema =
            Arc::new(TableSchema { source: Bytes::copy_from_slice(source), compiled: OnceLock::new() });
        tables.insert(table, Arc::clone(&schema));
        schema
    }
}

impl TableSchema {
    /// The first call can take long, and concurrent ones wait for it.
    pub(crate) fn compiled(&self) -> Result<&Schema, Failure> {
        self.compiled.get_or_init(|| Schema::parse(&self.source)).as_ref().map_err(|why| uncheckable(why))
    }
}

fn uncheckable(why: &str) -> Failure {
    rejected(&format!("the constraint cannot be checked: {why}"))
}

fn rejected(why: &str) -> Failure {
    Failure::new(Reason::ViolatesConstraint, format!("rejected by the table's value constraint: {why}"))
}
