//! Administrative operations during the faults: splits, merges, moves and drains.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::until::until_every;
use e2e::{Scenario, reshape};
use proto::v1::{DescribeTableRequest, DrainNodeRequest, StatusRequest, UndrainNodeRequest};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;
use trilith_client::Admin;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many partitions the table has in the end.
const PARTITIONS: u32 = 4;

/// Starts random administrative operations.
pub struct AdminOperations<'a> {
    pub scenario: &'a Scenario,
    pub admin: &'a Admin,
    pub table: &'a str,
    pub nodes: usize,
}

impl AdminOperations<'_> {
    /// Starts operations until it is stopped. Operations may fail or be rejected during faults.
    pub async fn run(&self, mut random: StdRng, stop: &AtomicBool) {
        while !stop.load(Ordering::Acquire) {
            let result = match random.random_range(0..4) {
                0 => {
                    let partitions = random.random_range(1..=12);
                    let result = reshape::set_partition_count(self.admin, self.table, partitions).await;
                    result.map(|()| format!("setting {partitions} partitions"))
                }
                // A drain needs another node for the third replica.
                1 if self.nodes > 3 => self.drain_temporarily(&mut random).await,
                _ => reshape::start_random_move(self.admin, &mut random).await,
            };
            self.scenario.log(result.unwrap_or_else(|error| format!("an operation failed: {error:#}")));
            sleep(Duration::from_millis(random.random_range(200..3_000))).await;
        }
    }

    /// Undrains all nodes, sets the final number of partitions, and waits until all moves are done.
    pub async fn settle(&self) -> anyhow::Result<()> {
        until_every("all operations are done", POLL_INTERVAL, async || {
            for node in 0..self.nodes {
                self.admin.undrain_node(UndrainNodeRequest { node: name(node) }).await?;
            }
            reshape::set_partition_count(self.admin, self.table, PARTITIONS).await?;
            let status = self.admin.status(StatusRequest::default()).await?;
            ensure!(status.active_moves == 0, "{} moves are active", status.active_moves);
            let request =
                DescribeTableRequest { name: self.table.to_owned(), ..DescribeTableRequest::default() };
            let table =
                self.admin.describe_table(request).await?.table.context("the table is not described")?;
            let partitions = (table.partitions, table.wanted_partitions);
            ensure!(partitions == (PARTITIONS, 0), "actual and pending partitions: {partitions:?}");
            Ok(())
        })
        .await
    }

    async fn drain_temporarily(&self, random: &mut StdRng) -> anyhow::Result<String> {
        let node = random.random_range(0..self.nodes);
        self.admin.drain_node(DrainNodeRequest { node: name(node) }).await?;
        self.scenario.log(format_args!("node {node} is being drained"));
        sleep(Duration::from_millis(random.random_range(500..10_000))).await;
        let response =
            self.admin.drain_node(DrainNodeRequest { node: name(node) }).await?.status.unwrap_or_default();
        self.admin.undrain_node(UndrainNodeRequest { node: name(node) }).await?;
        Ok(format!("node {node} is undrained; {} replicas were left", response.replicas_left))
    }
}

fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}
