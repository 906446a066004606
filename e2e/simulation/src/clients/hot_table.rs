//! A table with one partition becomes hot. All nodes must soon lead a part of it. While the load does not
//! change, splits and merges must come to an end.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use e2e::limit::until;
use proto::v1::{CreateTableRequest, DescribeTableRequest};
use trilith_client::{Admin, PutOptions, Table};

use super::{Clients, RECOVERY_TIMEOUT};

const TABLE: &str = "hot";
/// The number of clients, each with one operation at a time.
const USERS: usize = 10;
/// Within this time, the load must be spread.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(60);
/// After the load is spread, some partitions are still too large. At the latest after this time, no partition
/// may be split or merged any more.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
const STABLE_TIME: Duration = Duration::from_secs(90);

impl Clients {
    /// Uses a table until all nodes lead a part of it. Clients of an even seed read, the others write.
    pub async fn run_hot_table(&self) -> anyhow::Result<()> {
        let client = super::connect(self.nodes)?;
        let admin = client.admin().with_deadline(RECOVERY_TIMEOUT);
        super::wait_for_nodes(&admin, self.nodes).await?;
        let request = CreateTableRequest {
            name: TABLE.to_owned(),
            replicas: 3,
            wait: true,
            ..CreateTableRequest::default()
        };
        admin.create_table(request).await?;
        self.start("the table becomes hot");
        let table = client.table(TABLE).with_deadline(RECOVERY_TIMEOUT);
        let is_over = Cell::new(false);
        let users = (0..USERS).map(|user| self.use_table(&table, user, &is_over));
        let check = async {
            until("all nodes lead a part of the table", SPREAD_TIMEOUT, async || {
                let leaders: BTreeSet<_> = leaders(&admin).await?.into_iter().collect();
                ensure!(leaders.len() == self.nodes, "{} of {} nodes", leaders.len(), self.nodes);
                Ok(())
            })
            .await?;
            tokio::time::sleep(SETTLE_TIMEOUT).await;
            let before = leaders(&admin).await?.len();
            self.trace.log(format_args!("{before} partitions on {} nodes", self.nodes));
            tokio::time::sleep(STABLE_TIME).await;
            let after = leaders(&admin).await?.len();
            ensure!(after == before, "{before} partitions became {after}");
            is_over.set(true);
            anyhow::Ok(())
        };
        tokio::try_join!(futures::future::try_join_all(users), check)?;
        Ok(())
    }

    async fn use_table(&self, table: &Table, user: usize, is_over: &Cell<bool>) -> anyhow::Result<()> {
        let mut number = 0;
        while !is_over.get() {
            let key = format!("key-{user}-{}", number % 100);
            number += 1;
            if self.seed.is_multiple_of(2) {
                table.get(key).await?;
            } else {
                table.put(key, "value", PutOptions::default()).await?;
            }
            tokio::time::sleep(self.pause).await;
        }
        Ok(())
    }
}

/// The node of the leader of each partition.
async fn leaders(admin: &Admin) -> anyhow::Result<Vec<Bytes>> {
    let described = admin
        .describe_table(DescribeTableRequest { name: TABLE.to_owned(), ..DescribeTableRequest::default() })
        .await?;
    let entries = described.partitions.into_iter().filter_map(|partition| partition.entry);
    let leaders: Vec<_> = entries.map(|entry| entry.leader).collect();
    ensure!(leaders.iter().all(|leader| !leader.is_empty()), "a partition has no known leader");
    Ok(leaders)
}
