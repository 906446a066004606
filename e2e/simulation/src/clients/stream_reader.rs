//! A client that waits with `XREAD BLOCK 0 STREAMS events $`. It must get the next entry, and no earlier one.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::redis::Reply;
use tokio::time::{sleep, timeout};

use super::stage::Stage;
use crate::wire::redis::{self, RedisConnection};

/// A read takes less than this while nothing fails.
const READ_TIME: Duration = Duration::from_millis(150);
const ENTRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the end of the workload. The table must have no rate quota.
pub async fn run(stage: &Stage<'_>, table: &str) -> anyhow::Result<()> {
    let mut last_sent = 0_u64;
    let mut last_added = 0;
    while stage.is_running() {
        sleep(stage.up_to(ENTRY_INTERVAL)).await;
        let Some(mut reader) = block(stage, table).await else { continue };
        let before = last_added;
        let mut first_added = None;
        while stage.is_running() {
            match timeout(READ_TIME + stage.up_to(ENTRY_INTERVAL), reader.reply()).await {
                Ok(None | Some(Reply::Error(_))) => break,
                Ok(Some(reply)) => {
                    // The key, the id, the field and its value.
                    let entry: u64 = redis::strings(&reply).get(3).context("XREAD has no entry")?.parse()?;
                    ensure!(
                        entry > before && first_added.is_none_or(|first| entry <= first),
                        "XREAD began between the entries {before} and {first_added:?}, but returned {entry}"
                    );
                    tracing::debug!("event: XREAD has waited for an entry");
                    break;
                }
                Err(_) => last_sent += 1,
            }
            let add = format!("XADD events {last_sent} number {last_sent}");
            if stage.or_leave(stage.connect_redis(table).await.call(&add)).await.is_some() {
                last_added = last_sent;
                first_added.get_or_insert(last_sent);
            }
        }
    }
    Ok(())
}

/// Returns a connection whose XREAD has reached the partition. No reply says so, but its node has served
/// reads of the same key just before and after it.
async fn block<'a>(stage: &'a Stage<'_>, table: &str) -> Option<RedisConnection<'a>> {
    let node = stage.any_node();
    let mut reader = stage.open_redis(node, table).await?;
    let mut witness = stage.open_redis(node, table).await?;
    timeout(READ_TIME, reader.call("XLEN events")).await.ok()??;
    reader.send(&[redis::command("XREAD BLOCK 0 STREAMS events $")]).await?;
    sleep(READ_TIME).await;
    timeout(READ_TIME, witness.call("XLEN events")).await.ok()??;
    Some(reader)
}
