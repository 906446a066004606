//! The load generator of the Rust client, for `trilith-bench clients`.

#![expect(clippy::print_stdout, reason = "standard output has the results")]

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use proto::v1::{GetRequest, PutRequest, kv_client::KvClient};
use redis::{AsyncCommands as _, aio::MultiplexedConnection};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    task::JoinSet,
};
use tonic::transport::Channel;
use trilith_client::{Client, Options, PutOptions, Table};

const CALLS_IN_FLIGHT: usize = 16;
const KEYS: u32 = 10_000;
const VALUE: &[u8] = &[b'v'; 256];

#[derive(Clone)]
struct Clients {
    table: Table,
    stub: KvClient<Channel>,
    redis: MultiplexedConnection,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let addresses: Vec<String> = std::env::args().skip(1).collect();
    let [grpc_address, redis_address] = addresses.as_slice() else {
        bail!("the arguments must be the addresses for gRPC and Redis");
    };
    let redis = redis::Client::open(format!("redis://{redis_address}"))?;
    let clients = Clients {
        table: Client::connect(vec![grpc_address.clone()], Options::default()).await?.table("default"),
        stub: KvClient::connect(format!("http://{grpc_address}")).await?,
        redis: redis.get_multiplexed_async_connection().await?,
    };
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let (call, seconds) = line.rsplit_once(' ').context("a line must be `CLIENT CALL SECONDS`")?;
        println!("{}", measure(&clients, call, Duration::from_secs(seconds.parse()?)).await?);
    }
    Ok(())
}

/// Repeats a call for this time. Returns the calls per second.
async fn measure(clients: &Clients, call: &str, time: Duration) -> anyhow::Result<f64> {
    let begin = Instant::now();
    let mut loops = JoinSet::new();
    for _ in 0..CALLS_IN_FLIGHT {
        let (mut clients, call) = (clients.clone(), call.to_owned());
        loops.spawn(async move {
            let mut count = 0_u32;
            while begin.elapsed() < time {
                let key = format!("{:016}", rand::random_range(0..KEYS));
                ensure!(clients.call(&call, key).await?, "{call} has no result");
                count += 1;
            }
            anyhow::Ok(count)
        });
    }
    let mut calls = 0;
    while let Some(count) = loops.join_next().await {
        calls += count??;
    }
    Ok(f64::from(calls) / begin.elapsed().as_secs_f64())
}

impl Clients {
    /// Makes a call. Returns whether the value was written or found.
    async fn call(&mut self, call: &str, key: String) -> anyhow::Result<bool> {
        match call {
            "client put" => Ok(self.table.put(key, VALUE, PutOptions::default()).await?.applied),
            "client get" => Ok(self.table.get(key).await?.is_some()),
            "stub put" => {
                let request = PutRequest { key: key.into(), value: VALUE.into(), ..PutRequest::default() };
                Ok(self.stub.put(request).await?.into_inner().applied)
            }
            "stub get" => {
                let request = GetRequest { key: key.into(), ..GetRequest::default() };
                Ok(self.stub.get(request).await?.into_inner().item.is_some())
            }
            "redis put" => {
                let () = self.redis.set(key, VALUE).await?;
                Ok(true)
            }
            "redis get" => {
                let value: Option<Vec<u8>> = self.redis.get(key).await?;
                Ok(value.is_some())
            }
            _ => bail!("unknown call: {call}"),
        }
    }
}
