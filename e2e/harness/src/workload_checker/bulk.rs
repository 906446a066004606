//! Writes many items, and counts them by index.

use anyhow::{Context as _, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use trilith_client::{Client, Error, Operation, PutOptions, QueryFilter, QueryOptions, Table};

/// Items per call, and concurrent calls.
const BATCH_ITEMS: u64 = 500;
const CONCURRENT_BATCHES: usize = 8;
/// The number of different cities and ages.
const CITIES: u64 = 50;
const AGES: u64 = 100;

/// A request to write items.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Load {
    pub table: String,
    /// The number of items.
    pub items: u64,
}

/// A request to count items by index.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct IndexQuery {
    pub table: String,
    /// `city` or `age`.
    pub index: String,
    /// The value to count.
    pub value: u64,
    /// The number of items that were loaded.
    pub loaded: u64,
}

/// The number of items by index, and the expected number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexCount {
    /// The number that the index returned.
    pub counted: u64,
    /// The number that was loaded.
    pub loaded: u64,
}

/// Writes items. A batch with an unknown results is written again.
pub async fn load(client: &Client, load: &Load) -> anyhow::Result<()> {
    let table = client.table(&load.table);
    let batches = (0..load.items).step_by(BATCH_ITEMS as usize);
    let writes = batches.map(|first| write(&table, first, load.items.min(first + BATCH_ITEMS)));
    stream::iter(writes).buffer_unordered(CONCURRENT_BATCHES).try_collect().await
}

async fn write(table: &Table, first: u64, end: u64) -> anyhow::Result<()> {
    for _ in 0..20 {
        let puts = (first..end).map(|number| {
            let value = format!(
                r#"{{"name":"person {number}","city":"city-{}","age":{}}}"#,
                number % CITIES,
                number % AGES
            );
            Operation::put(format!("person-{number:09}"), value, PutOptions::default())
        });
        let results = table.batch(puts.collect()).await;
        let failed = results.into_iter().find_map(Result::err);
        match failed {
            None => return Ok(()),
            Some(Error::OutcomeUnknown(_) | Error::Unavailable(_) | Error::DeadlineExceeded(_)) => {}
            Some(error) => return Err(error).context("cannot load items"),
        }
    }
    ensure!(first == end, "items {first} to {end} were not written in twenty attempts");
    Ok(())
}

/// Counts the items with a value by index.
pub async fn count_by_index(client: &Client, query: &IndexQuery) -> anyhow::Result<IndexCount> {
    let (value, cycle) = match query.index.as_str() {
        "city" => (format!("city-{}", query.value), CITIES),
        _ => (query.value.to_string(), AGES),
    };
    let options = QueryOptions { filter: QueryFilter::Equals(value), ..QueryOptions::default() };
    let (counted, _) = client.table(&query.table).query_count(&query.index, &options).await?;
    let loaded = (0..query.loaded).filter(|number| number % cycle == query.value).count() as u64;
    Ok(IndexCount { counted, loaded })
}
