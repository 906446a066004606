//! Transfers between two keys in different partitions, one after the other. At any moment, at most one
//! transfer is in progress.

use std::time::Duration;

use anyhow::ensure;
use trilith_client::{Condition, PutOptions, Table};

/// The number of withdrawals, and that of deposits. The tags are in different halves of the buckets.
pub const KEYS: [&str; 2] = ["withdrawals {bar}", "deposits {foo}"];
const ERROR_PAUSE: Duration = Duration::from_millis(20);

/// Makes transfers. Never returns.
pub async fn transfer(table: Table, pause: Duration) {
    for number in 1..u64::MAX {
        for key in KEYS {
            set(&table, key, &number.to_string()).await;
            tokio::time::sleep(pause / 2).await;
        }
    }
}

/// Checks the numbers under both keys at one moment.
pub fn check(withdrawals: u64, deposits: u64) -> anyhow::Result<()> {
    ensure!(
        withdrawals == deposits || withdrawals == deposits + 1,
        "the state of a backup is not from one moment: it has {withdrawals} withdrawals and {deposits} \
         deposits"
    );
    Ok(())
}

/// Sets a key, and returns when that is certain. A delayed attempt cannot set it back later, because it
/// requires the previous version.
async fn set(table: &Table, key: &'static str, value: &str) {
    loop {
        if let Ok(item) = table.get(key).await {
            if item.as_ref().is_some_and(|item| item.value == value) {
                return;
            }
            let condition = item.map_or(Condition::Absent, |item| Condition::Version(item.version));
            let options = PutOptions { condition: Some(condition), ..PutOptions::default() };
            if table.put(key, value.to_owned(), options).await.is_ok_and(|put| put.applied) {
                return;
            }
        }
        tokio::time::sleep(ERROR_PAUSE).await;
    }
}
