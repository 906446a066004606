//! Clients that increment a counter with WATCH, GET, MULTI, SET and EXEC. No update may be lost.

use std::cell::RefCell;
use std::collections::BTreeSet;

use anyhow::ensure;
use e2e::redis::Reply;

use super::stage::Stage;
use crate::wire::redis;

const CLIENTS: usize = 2;

/// Runs until the end of the workload.
pub async fn run(stage: &Stage<'_>, table: &str) -> anyhow::Result<()> {
    let committed = RefCell::default();
    let client = async |_| {
        while stage.is_running() {
            increment(stage, table, &committed).await?;
        }
        anyhow::Ok(())
    };
    futures::future::try_join_all((0..CLIENTS).map(client)).await.map(drop)
}

/// Increments over one connection.
async fn increment(stage: &Stage<'_>, table: &str, committed: &RefCell<BTreeSet<u64>>) -> anyhow::Result<()> {
    let mut connection = stage.connect_redis(table).await;
    while stage.is_running() {
        let highest = committed.borrow().last().copied().unwrap_or(0);
        let read = async {
            connection.send_and_ignore("WATCH counter").await?;
            connection.call("GET counter").await
        };
        let Some(reply) = stage.or_leave(read).await else { break };
        let count: u64 = redis::strings(&reply).pop().map_or(Ok(0), |count| count.parse())?;
        ensure!(count >= highest, "the counter in table {table} is {count} after it was {highest}");
        stage.pause(2).await;
        let commands = redis::transaction(&[format!("SET counter {}", count + 1)]);
        match stage.or_leave(connection.call_all(&commands)).await {
            None => break,
            Some(Reply::Array(None)) => tracing::debug!("event: WATCH has aborted a transaction"),
            Some(_) => {
                ensure!(committed.borrow_mut().insert(count + 1), "an update of the counter {count} is lost");
            }
        }
    }
    Ok(())
}
