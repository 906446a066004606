//! What the nodes must do during a long fault of the network: a node that is cut off is not ready, and one
//! broken link fails no request.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::try_join_all;
use tokio::time::{sleep, timeout};

use super::HISTORY_TABLE;
use super::stage::Stage;
use crate::faults::Fault;
use crate::site::HTTP_PORT;
use crate::wire::{Connection, rest};

/// The time in which the nodes must adapt to a fault. Longer faults do not overlap with others.
const ADAPTATION_TIME: Duration = Duration::from_secs(10);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Probes the nodes during each long fault.
pub async fn check(stage: &Stage<'_>) -> anyhow::Result<()> {
    for scheduled in stage.clients.faults.iter().filter(|_| stage.clients.has_long_outage) {
        let from = scheduled.from + ADAPTATION_TIME;
        while from.max(stage.now()) + PROBE_INTERVAL < scheduled.to {
            sleep(from.saturating_sub(stage.now())).await;
            probe(stage, &scheduled.fault).await.with_context(|| scheduled.fault.to_string())?;
            sleep(PROBE_INTERVAL).await;
        }
    }
    Ok(())
}

async fn probe(stage: &Stage<'_>, fault: &Fault) -> anyhow::Result<()> {
    match fault {
        Fault::Isolated(isolated) => {
            ensure!(!is_ready(*isolated).await?, "it is still ready");
            tracing::debug!("event: an isolated node is not ready");
        }
        Fault::Cut(..) | Fault::CutOneWay(..) => {
            try_join_all((0..stage.clients.nodes).map(|node| check_serves(stage, node))).await?;
            tracing::debug!("event: all nodes serve with a broken link");
        }
        _ => {}
    }
    Ok(())
}

async fn check_serves(stage: &Stage<'_>, node: usize) -> anyhow::Result<()> {
    let line = format!("INCR probe-{}", stage.number(0..20));
    let write = async { stage.open_redis(node, HISTORY_TABLE).await?.call(&line).await };
    ensure!(matches!(timeout(REQUEST_TIMEOUT, write).await, Ok(Some(_))), "node-{} fails {line}", node + 1);
    Ok(())
}

async fn is_ready(node: usize) -> anyhow::Result<bool> {
    // A node that is cut off closes all its connections every few seconds, which can hit one attempt.
    for _ in 0..2 {
        let mut connection = Connection::open(node, HTTP_PORT).await.context("the HTTP port is closed")?;
        if let Some(response) = rest::request(&mut connection, "GET /readyz", "", "").await {
            return Ok(response.status == 200);
        }
    }
    bail!("/readyz has no response")
}
