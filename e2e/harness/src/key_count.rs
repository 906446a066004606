//! The number of keys in the description of a table.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use proto::v1::{DescribeTableRequest, KeyCount, KeyCounting};
use trilith_client::Admin;

use crate::limit;

/// How long another replica may take to have all items.
const MAX_REPLICA_LAG: Duration = Duration::from_secs(20);

/// Checks both ways to count the keys of a table that is not being changed.
pub async fn check(admin: &Admin, table: &str, expected: usize) -> anyhow::Result<()> {
    let expected = expected as u64;
    let exact = count(admin, table, KeyCounting::Exact).await?;
    ensure!(exact == KeyCount { keys: expected, is_estimate: false }, "{exact:?} instead of {expected}");
    limit::until("the quick count is right", MAX_REPLICA_LAG, async || {
        let quick = count(admin, table, KeyCounting::Quick).await?;
        let tolerance = if quick.is_estimate { expected / 5 } else { 0 };
        ensure!(quick.keys.abs_diff(expected) <= tolerance, "{quick:?} instead of {expected}");
        Ok(())
    })
    .await
}

async fn count(admin: &Admin, table: &str, counting: KeyCounting) -> anyhow::Result<KeyCount> {
    let request = DescribeTableRequest { name: table.to_owned(), count_keys: counting.into() };
    admin.describe_table(request).await?.keys.context("the keys were not counted")
}
