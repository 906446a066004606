//! A table with data that cannot be compressed, for scenarios about files.

use futures::{StreamExt as _, TryStreamExt as _};
use trilith_client::{PutOptions, Table};

const ITEM_BYTES: usize = 64 << 10;
const SMALL_ITEM_BYTES: usize = 2 << 10;
const CONCURRENT_WRITES: usize = 8;

/// How much data a scenario writes: `E2E_MEBIBYTES`, or this default.
pub fn mebibytes_or(default: usize) -> usize {
    std::env::var("E2E_MEBIBYTES").ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Writes random values, and returns the number of keys.
pub async fn write(table: &Table, mebibytes: usize) -> anyhow::Result<usize> {
    write_values(table, "bulk", ITEM_BYTES, mebibytes).await
}

/// The same with values that are in SST files, and not in blob files.
pub async fn write_small(table: &Table, mebibytes: usize) -> anyhow::Result<usize> {
    write_values(table, "small", SMALL_ITEM_BYTES, mebibytes).await
}

async fn write_values(table: &Table, prefix: &str, bytes: usize, mebibytes: usize) -> anyhow::Result<usize> {
    let items = (mebibytes << 20) / bytes;
    let put = |number: usize| {
        let mut value = vec![0_u8; bytes];
        rand::fill(&mut value[..]);
        table.put(format!("{prefix}-{number:06}"), value, PutOptions::default())
    };
    let puts = futures::stream::iter(0..items).map(put).buffer_unordered(CONCURRENT_WRITES);
    puts.try_for_each(async |_| Ok(())).await?;
    Ok(items)
}
