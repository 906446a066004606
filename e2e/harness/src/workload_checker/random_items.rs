//! Writes items that cannot be compressed, and verifies them. The number of an item determines its value.

use std::ops::Range;

use anyhow::{Context as _, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use trilith_client::{Client, PutOptions};

use crate::TIMEOUT;

/// The size of a value.
pub const ITEM_BYTES: u64 = 16 << 10;
const CONCURRENT_REQUESTS: usize = 32;

/// Some items of a table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RandomItems {
    pub table: String,
    pub numbers: Range<u64>,
}

/// Writes the items.
pub async fn write(client: &Client, items: RandomItems) -> anyhow::Result<()> {
    let table = &client.table(&items.table).with_deadline(TIMEOUT);
    let puts = stream::iter(items.numbers).map(|number| async move {
        let put = table.put(key(number), value(number), PutOptions::default()).await;
        put.map(drop).with_context(|| format!("cannot write item {number}"))
    });
    puts.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
}

/// Reads the items. Fails if one is missing or has another value.
pub async fn verify(client: &Client, items: RandomItems) -> anyhow::Result<()> {
    let table = &client.table(&items.table).with_deadline(TIMEOUT);
    let gets = stream::iter(items.numbers).map(|number| async move {
        let item = table.get(key(number)).await.with_context(|| format!("cannot read item {number}"))?;
        let item = item.with_context(|| format!("item {number} is missing"))?;
        ensure!(item.value == value(number), "item {number} has another value");
        Ok(())
    });
    gets.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
}

fn key(number: u64) -> String {
    format!("random-{number:09}")
}

fn value(number: u64) -> Vec<u8> {
    let mut value = vec![0; ITEM_BYTES as usize];
    StdRng::seed_from_u64(number).fill_bytes(&mut value);
    value
}
