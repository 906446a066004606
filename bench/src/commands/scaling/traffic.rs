//! Clients that use a table without a pause. They use the client library, which follows the partition map.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use anyhow::{bail, ensure};
use bench::{
    load::{Distribution, Keys, Workload},
    target::Operation,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use proto::v1::{CreateTableRequest, PartitionEntry};
use tokio::task::JoinSet;
use trilith_client::{Client, Options, PutOptions, Table};

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 256;
const CONCURRENT_FIRST_PUTS: usize = 256;

/// What the clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Mix {
    Puts,
    Gets,
}

/// A table with its clients. They stop on drop.
pub struct Traffic {
    pub client: Client,
    name: String,
    table: Table,
    workload: Workload,
    counters: Arc<Counters>,
    clients: JoinSet<()>,
}

#[derive(Default)]
struct Counters {
    is_stopped: AtomicBool,
    succeeded: AtomicU64,
    first_failure: OnceLock<String>,
}

impl Mix {
    pub fn name(self) -> &'static str {
        match self {
            Self::Puts => "puts",
            Self::Gets => "gets",
        }
    }
}

impl Traffic {
    /// Creates a table, and writes all its keys. `partitions` is its fixed number; 0: the default.
    pub async fn prepare(
        endpoints: Vec<String>,
        name: &str,
        partitions: u32,
        mix: Mix,
    ) -> anyhow::Result<Self> {
        let client = Client::connect(endpoints, Options::default()).await?;
        let request = CreateTableRequest {
            name: name.to_owned(),
            partitions,
            max_partitions: partitions,
            wait: true,
            ..CreateTableRequest::default()
        };
        client.admin().create_table(request).await?;
        let table = client.table(name);
        let keys = Keys::new(KEYS, 16, Distribution::Uniform);
        let puts =
            (0..KEYS).map(|key| table.put(keys.bytes(key), vec![0; VALUE_BYTES], PutOptions::default()));
        stream::iter(puts).buffer_unordered(CONCURRENT_FIRST_PUTS).try_for_each(async |_| Ok(())).await?;
        let read_share = if mix == Mix::Gets { 1.0 } else { 0.0 };
        let workload = Workload::new(keys, (VALUE_BYTES, VALUE_BYTES), read_share, 1);
        Ok(Self {
            client,
            name: name.to_owned(),
            table,
            workload,
            counters: Arc::default(),
            clients: JoinSet::new(),
        })
    }

    /// Starts clients until there are this many. Each has one operation in flight.
    pub fn grow_to(&mut self, clients: usize) {
        for client in self.clients.len()..clients {
            let (table, counters) = (self.table.clone(), Arc::clone(&self.counters));
            let mut operations = self.workload.for_client(client);
            self.clients.spawn(async move {
                for number in (0..).take_while(|_| !counters.is_stopped.load(Ordering::Relaxed)) {
                    match execute(&table, operations.next(number)).await {
                        Ok(()) => drop(counters.succeeded.fetch_add(1, Ordering::Relaxed)),
                        Err(error) => drop(counters.first_failure.set(error.to_string())),
                    }
                    tokio::task::consume_budget().await;
                }
            });
        }
    }

    /// Stops the clients after their operations in flight. Fails if any operation has failed.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.counters.is_stopped.store(true, Ordering::Relaxed);
        while self.clients.join_next().await.is_some() {}
        self.counters.is_stopped.store(false, Ordering::Relaxed);
        self.counters.first_failure.get().map_or(Ok(()), |error| bail!("an operation has failed: {error}"))
    }

    /// The partitions of the table, with their replicas, leaders and epochs.
    pub async fn layout(&self) -> anyhow::Result<Vec<PartitionEntry>> {
        let mut map = self.client.admin().map().await?;
        let table = map.tables.iter().find(|table| table.name == self.name).map(|table| table.table);
        map.partitions.retain(|partition| Some(partition.table) == table);
        map.partitions.sort_by_key(|partition| partition.first_bucket);
        Ok(map.partitions)
    }

    pub fn succeeded(&self) -> u64 {
        self.counters.succeeded.load(Ordering::Relaxed)
    }
}

async fn execute(table: &Table, operation: Operation) -> anyhow::Result<()> {
    match operation.into_put_or_get()? {
        (key, Some(value)) => {
            ensure!(table.put(key, value, PutOptions::default()).await?.applied, "a put was not applied");
        }
        (key, None) => ensure!(table.get(key).await?.is_some(), "a key is missing"),
    }
    Ok(())
}
