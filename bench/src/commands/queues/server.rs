//! Loads and single commands for a server with the Redis protocol.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use bench::{
    load::{self, Distribution, Keys, Load, LoadResult, Workload},
    target::Redis,
};
use redis::{AsyncConnectionConfig, FromRedisValue, RedisResult, aio::MultiplexedConnection};

use crate::commands::progress;

pub const CLIENTS: usize = 64;
pub const VALUE_BYTES: usize = 256;
const KEY_BYTES: usize = 16;
const MEMBERS_PER_COMMAND: u64 = 1_000;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The destination of a load.
#[derive(Debug)]
pub struct Server {
    pub address: String,
}

impl Server {
    /// Runs a load of these commands: see [`Redis::with_templates`]. Errors and null replies fail it.
    pub async fn run(&self, templates: &[&'static str], load: &Load) -> anyhow::Result<LoadResult> {
        let name = format!("`{}` at {}", templates.join("; "), self.address);
        let target = Arc::new(Redis::with_templates(&self.address, templates.to_vec()));
        let measured = load::run(&target, load).await.with_context(|| name.clone())?;
        let why = measured.last_failure.as_deref().unwrap_or_default();
        ensure!(measured.failed == 0, "{name}: {} operations failed: {why}", measured.failed);
        ensure!(measured.missing == 0, "{name}: {} replies were null", measured.missing);
        ensure!(measured.operations > 0, "{name}: no operation started after the warm-up");
        Ok(measured)
    }

    /// Runs a command once for each of `count` keys.
    pub async fn fill(&self, template: &'static str, count: u64) -> anyhow::Result<()> {
        let mut load = closed_loop(CLIENTS, Duration::from_mins(10), count, 0);
        load.workload.keys = Keys::new(count, KEY_BYTES, Distribution::Sequential);
        load.operations = Some(count);
        self.run(&[template], &load).await.map(drop)
    }

    /// Creates the sorted set `ranking`. Its members are the keys of a load, and its scores are spread
    /// over the range of `$score`.
    pub async fn fill_ranking(&self, members: u64) -> anyhow::Result<()> {
        progress(&format!("adding {members} members to a sorted set at {}", self.address));
        let mut connection = connect(&self.address, COMMAND_TIMEOUT).await?;
        for batch in 0..members.div_ceil(MEMBERS_PER_COMMAND) {
            let mut command = redis::cmd("ZADD");
            command.arg("ranking");
            let first = batch * MEMBERS_PER_COMMAND;
            for member in first..members.min(first + MEMBERS_PER_COMMAND) {
                command.arg(member * (u64::from(u32::MAX) / members)).arg(format!("{member:0KEY_BYTES$}"));
            }
            command.exec_async(&mut connection).await.context("cannot fill the sorted set")?;
        }
        Ok(())
    }
}

/// A closed loop over random keys. Loads need different seeds, or they would write what is there already.
pub fn closed_loop(clients: usize, duration: Duration, keys: u64, seed: u64) -> Load {
    let keys = Keys::new(keys, KEY_BYTES, Distribution::Uniform);
    Load::closed(clients, duration, Workload::new(keys, (VALUE_BYTES, VALUE_BYTES), 0.0, seed))
}

/// Connects, with a timeout for this and for each reply.
pub async fn connect(address: &str, timeout: Duration) -> RedisResult<MultiplexedConnection> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(timeout))
        .set_response_timeout(Some(timeout));
    let client = redis::Client::open(format!("redis://{address}"))?;
    Box::pin(client.get_multiplexed_async_connection_with_config(&config)).await
}

/// Sends one command on a new connection.
pub async fn query<T: FromRedisValue>(address: &str, line: &str) -> anyhow::Result<T> {
    let failed = || format!("`{line}` at {address} failed");
    let mut connection = connect(address, COMMAND_TIMEOUT).await.with_context(failed)?;
    command(line).query_async(&mut connection).await.with_context(failed)
}

/// A command whose arguments contain no spaces.
pub fn command(line: &str) -> redis::Cmd {
    let mut command = redis::Cmd::new();
    for word in line.split(' ') {
        command.arg(word);
    }
    command
}
