//! Creates and deletes tables and indexes, with the options that applications need. [`crate::Admin`] has
//! all options.

use std::time::Duration;

use proto::v1::value_settings::Constraint;
use proto::v1::{
    self, AlterTableRequest, CreateTableRequest, DropTableRequest, IndexSettings, IndexType,
    ListTablesRequest, ValueSettings,
};

use crate::client::Client;
use crate::error::Error;
use crate::operation::{check_ttl, to_ms};
use crate::table::Table;

/// The options of a new table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableOptions {
    /// The number of partitions at first, which is also the minimum. None: one.
    pub partitions: Option<u32>,
    /// The TTL of items that are written without one. None: they do not expire.
    pub default_ttl: Option<Duration>,
    /// Reject values that are not JSON.
    pub json_only: bool,
    /// If the table exists, succeed without changing it.
    pub if_absent: bool,
}

/// The options of a new index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IndexOptions {
    /// The type of the indexed values, by default strings. Values of other types are not in the index.
    pub value_type: IndexType,
    /// Keys with the same `{tag}` must have different values.
    pub unique: bool,
}

impl Client {
    /// Creates a table, and waits until its partitions have leaders. If it exists, the error is
    /// [`Error::AlreadyExists`], unless the options allow that.
    pub async fn create_table(&self, name: &str, options: TableOptions) -> Result<Table, Error> {
        let TableOptions { partitions, default_ttl, json_only, if_absent } = options;
        check_ttl(default_ttl)?;
        let values = ValueSettings { constraint: Constraint::JsonOnly.into(), ..ValueSettings::default() };
        let request = CreateTableRequest {
            name: name.to_owned(),
            partitions: partitions.unwrap_or(0),
            options: Some(v1::TableOptions {
                default_ttl_ms: default_ttl.map(|ttl| to_ms(ttl).max(1)),
                values: json_only.then_some(values),
                ..v1::TableOptions::default()
            }),
            wait: true,
            ..CreateTableRequest::default()
        };
        match self.admin().create_table(request).await {
            Err(Error::AlreadyExists(_)) if if_absent => {}
            result => drop(result?),
        }
        Ok(self.table(name))
    }

    /// The names of all tables, sorted.
    pub async fn list_tables(&self) -> Result<Vec<String>, Error> {
        let tables = self.admin().list_tables(ListTablesRequest {}).await?.tables;
        let mut names: Vec<String> = tables.into_iter().map(|table| table.name).collect();
        names.sort();
        Ok(names)
    }

    /// Deletes a table with all its items.
    pub async fn delete_table(&self, name: &str) -> Result<(), Error> {
        self.admin().drop_table(DropTableRequest { name: name.to_owned() }).await.map(drop)
    }
}

impl Table {
    /// Creates an index of the values at a JSON path, such as `$.address.city`. An existing index with the
    /// same definition is kept.
    ///
    /// The index is built in the background. Until then, queries fail with [`Error::FailedPrecondition`].
    pub async fn create_index(&self, name: &str, path: &str, options: IndexOptions) -> Result<(), Error> {
        let index = IndexSettings {
            name: name.to_owned(),
            path: path.to_owned(),
            r#type: options.value_type.into(),
            unique: options.unique,
            ..IndexSettings::default()
        };
        let request = AlterTableRequest { add_indexes: vec![index], ..self.alteration() };
        self.admin().alter_table(request).await.map(drop)
    }

    /// Deletes an index.
    pub async fn delete_index(&self, name: &str) -> Result<(), Error> {
        let request = AlterTableRequest { drop_indexes: vec![name.to_owned()], ..self.alteration() };
        self.admin().alter_table(request).await.map(drop)
    }

    /// A request that changes nothing.
    fn alteration(&self) -> AlterTableRequest {
        let name = if self.name().is_empty() { keys::TableName::DEFAULT } else { self.name() };
        AlterTableRequest { name: name.to_owned(), ..AlterTableRequest::default() }
    }
}
