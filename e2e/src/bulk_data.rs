//! A table with data that cannot be compressed, for scenarios about files.

use futures::{StreamExt as _, TryStreamExt as _};
use trilith_client::{PutOptions, Table};

const ITEM_BYTES: usize = 64 << 10;
const CONCURRENT_WRITES: usize = 8;

/// How much data a scenario writes: `E2E_MEBIBYTES`, or this default.
pub fn mebibytes_or(default: usize) -> usize {
    std::env::var("E2E_MEBIBYTES").ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Writes random values, and returns the number of keys.
pub async fn write(table: &Table, mebibytes: usize) -> anyhow::Result<usize> {
    let items = (mebibytes << 20) / ITEM_BYTES;
    let put = |number: usize| {
        let mut value = vec![0_u8; ITEM_BYTES];
        rand::fill(&mut value[..]);
        table.put(format!("bulk-{number:06}"), value, PutOptions::default())
    };
    let puts = futures::stream::iter(0..items).map(put).buffer_unordered(CONCURRENT_WRITES);
    puts.try_for_each(async |_| Ok(())).await?;
    Ok(items)
}
