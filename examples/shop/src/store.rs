//! Reads and writes JSON values with their versions.

use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trilith_client::{ContentKind, Item, Operation, PutOptions, Table};

/// A value and its version. A write can require that the version is unchanged.
#[derive(Debug, Clone)]
pub struct VersionedValue<T> {
    pub value: T,
    pub version: u64,
}

/// Reads the value of a key.
pub async fn read<T: DeserializeOwned>(
    table: &Table,
    key: &str,
) -> anyhow::Result<Option<VersionedValue<T>>> {
    table.get(key.to_owned()).await?.map(|item| parse(&item)).transpose()
}

/// Parses the value of an item.
pub fn parse<T: DeserializeOwned>(item: &Item) -> anyhow::Result<VersionedValue<T>> {
    let value = serde_json::from_slice(&item.value);
    let value = value.with_context(|| format!("the value of {:?} is invalid", item.key))?;
    Ok(VersionedValue { value, version: item.version })
}

/// Encodes a value.
pub fn json(value: &impl Serialize) -> anyhow::Result<Bytes> {
    Ok(serde_json::to_vec(value)?.into())
}

/// Creates a put for a transaction.
pub fn put(key: &str, value: &impl Serialize) -> anyhow::Result<Operation> {
    put_with_ttl(key, value, None)
}

/// Creates a put with an optional TTL for a transaction.
pub fn put_with_ttl(key: &str, value: &impl Serialize, ttl: Option<Duration>) -> anyhow::Result<Operation> {
    let options = PutOptions { ttl, content: ContentKind::Json, ..PutOptions::default() };
    Ok(Operation::put(key.to_owned(), json(value)?, options))
}
