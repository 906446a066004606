//! The columns of the table of loads.

use std::fmt;

use crate::workload::{Data, Workload};

/// One load.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    pub name: &'static str,
    pub workload: Workload,
    pub data: Data,
    pub concurrency: Concurrency,
    pub protocol: Protocol,
    pub setup: Setup,
    /// The systems that are measured beside Trilith.
    pub others: &'static [System],
}

/// Each client sends `pipeline` operations together, and waits for all responses.
#[derive(Debug, Clone, Copy)]
pub struct Concurrency {
    pub clients: usize,
    pub pipeline: usize,
}

/// The protocol of Trilith's clients. Each other system has only one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// One call for each operation.
    Grpc,
    /// `KV.Stream` of gRPC.
    Stream,
    Redis,
    Rest,
}

/// How a cluster is configured and used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    /// Three nodes and one partition, with all clients at the leader. The others are variations of it.
    Plain,
    /// The clients are spread over the nodes, as behind a load balancer.
    AnyNode,
    /// The same with this number of partitions.
    Partitions(u32),
    /// All connections use TLS, and clients authenticate.
    Tls,
    /// The table has indexes on both numbers of its JSON values.
    Indexes,
    /// Each node has this memory limit.
    Memory(&'static str),
    OneNode,
    /// Further clients write large values to another table.
    Flood,
    /// The leader is killed after the load. The result is the time until a write succeeds again.
    Failover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum System {
    Trilith,
    /// The build of Trilith in the folder of --baseline.
    Baseline,
    Etcd,
    Valkey,
    /// One server without replicas.
    ValkeyAlone,
    Kvrocks,
}

impl fmt::Display for Protocol {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Grpc => "gRPC",
            Self::Stream => "gRPC stream",
            Self::Redis => "Redis",
            Self::Rest => "REST",
        })
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain => Ok(()),
            Self::AnyNode => write!(out, "any node"),
            Self::Partitions(count) => write!(out, "any node, {count} partitions"),
            Self::Tls => write!(out, "TLS, user"),
            Self::Indexes => write!(out, "two indexes"),
            Self::Memory(limit) => write!(out, "`memory: {limit}`"),
            Self::OneNode => write!(out, "one node"),
            Self::Flood => write!(out, "beside a flood"),
            Self::Failover => write!(out, "leader killed"),
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Trilith => "Trilith",
            Self::Baseline => "baseline",
            Self::Etcd => "etcd",
            Self::Valkey => "Valkey",
            Self::ValkeyAlone => "Valkey alone",
            Self::Kvrocks => "Kvrocks",
        })
    }
}
