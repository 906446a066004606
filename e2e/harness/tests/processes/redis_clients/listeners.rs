//! The listen addresses that the clients under test connect to.

use std::iter;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context as _;
use e2e::Cluster;

/// The Redis listeners of a server or a cluster.
#[derive(Debug, Clone)]
pub struct Listeners {
    /// Listeners that accept commands for every key.
    pub forwarding: Vec<SocketAddr>,
    /// Listeners that redirect clients to the node with the key.
    pub redirecting: Vec<SocketAddr>,
    /// The Unix socket of the first forwarding listener.
    pub socket: PathBuf,
}

impl Listeners {
    /// The listeners of a Trilith cluster.
    pub fn of_cluster(cluster: &Cluster, socket: PathBuf) -> anyhow::Result<Self> {
        let forwarding = (0..cluster.node_count()).map(|node| cluster.redis_address(node));
        let redirecting = (0..cluster.node_count()).map(|node| cluster.redis_cluster_address(node));
        let forwarding = forwarding.collect::<anyhow::Result<_>>()?;
        Ok(Self { forwarding, redirecting: redirecting.collect::<anyhow::Result<_>>()?, socket })
    }

    /// The first forwarding listener.
    pub fn plain(&self) -> anyhow::Result<SocketAddr> {
        self.forwarding.first().copied().context("there is no forwarding listener")
    }

    /// The first forwarding listener, then all redirecting ones.
    pub fn server_and_nodes(&self) -> anyhow::Result<Vec<SocketAddr>> {
        Ok(iter::once(self.plain()?).chain(self.redirecting.iter().copied()).collect())
    }

    /// The first redirecting listener.
    pub fn cluster(&self) -> anyhow::Result<SocketAddr> {
        self.redirecting.first().copied().context("there is no redirecting listener")
    }
}
