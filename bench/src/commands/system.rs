//! The systems that can be put under load.

use std::{fmt, sync::Arc};

use bench::{
    load::{self, Load, LoadResult},
    target::{Etcd, EtcdAccess, Nats, Redis, Routing, Target, Trilith, TrilithStream, ZooKeeper},
};
use serde::{Deserialize, Serialize};

/// One connection to each of three nodes, for all systems and any number of clients.
///
/// HTTP/2 multiplexes many calls over one connection. With few connections, both ends combine more
/// data into each system call. More connections cost more wake-ups. `docs/internals/benchmarks` has
/// measurements with etcd.
pub const DEFAULT_CONNECTIONS: usize = 3;

/// A system, and the protocol that clients use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum System {
    /// Trilith, with unary gRPC calls.
    Trilith,
    /// Trilith, with its gRPC stream.
    TrilithStream,
    /// No-op servers, with the same unary calls as Trilith.
    Noop,
    /// etcd, with its v3 API.
    Etcd,
    /// Redis, with SET and GET.
    Redis,
    /// NATS, with a JetStream key-value bucket.
    Nats,
    /// ZooKeeper, with one node per key.
    #[value(name = "zookeeper")]
    ZooKeeper,
}

impl System {
    /// Whether one client may have more than one operation in flight.
    pub fn pipelines(self) -> bool {
        match self {
            Self::Trilith | Self::Noop | Self::Etcd => false,
            Self::TrilithStream | Self::Redis | Self::Nats | Self::ZooKeeper => true,
        }
    }

    /// Puts load on running nodes.
    pub async fn load(self, target: &LoadTarget<'_>, load: &Load) -> anyhow::Result<LoadResult> {
        let LoadTarget { endpoints, connections, table, routing } = *target;
        match self {
            Self::Trilith => {
                run_load(Trilith::open(endpoints, connections, table, routing).await?, load).await
            }
            Self::TrilithStream => {
                run_load(TrilithStream::open(endpoints, connections, table, routing).await?, load).await
            }
            // No-op servers have no partition map and no leaders.
            Self::Noop => {
                run_load(Trilith::open(endpoints, connections, table, Routing::Any).await?, load).await
            }
            Self::Etcd => {
                run_load(Etcd::open(endpoints, connections, &EtcdAccess::default()).await?, load).await
            }
            Self::Redis => run_load(Redis::open(endpoints)?, load).await,
            Self::Nats => run_load(Nats::open(endpoints)?, load).await,
            Self::ZooKeeper => run_load(ZooKeeper::open(endpoints)?, load).await,
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Trilith => "Trilith",
            Self::TrilithStream => "Trilith (stream)",
            Self::Noop => "tonic alone",
            Self::Etcd => "etcd",
            Self::Redis => "Redis",
            Self::Nats => "NATS",
            Self::ZooKeeper => "ZooKeeper",
        })
    }
}

/// The destination of a load.
#[derive(Debug, Clone, Copy)]
pub struct LoadTarget<'a> {
    /// The nodes that receive requests.
    pub endpoints: &'a [String],
    /// TCP connections in total, for systems whose clients share them.
    pub connections: usize,
    /// Table of Trilith. Empty means `default`.
    pub table: &'a str,
    /// Whether clients of Trilith send requests to the leaders.
    pub routing: Routing,
}

async fn run_load<T: Target>(target: T, load: &Load) -> anyhow::Result<LoadResult> {
    Ok(load::run(&Arc::new(target), load).await?)
}
