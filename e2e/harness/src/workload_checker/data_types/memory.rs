//! Reads the memory of the nodes from their metrics.

use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use proto::v1::StatusRequest;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::DataTypes;
use super::user::User;

const METRICS_TIMEOUT: Duration = Duration::from_secs(3);
/// With a memory limit, the block cache includes the memtables.
const CACHES: [&str; 4] = ["block_cache", "read_cache", "order_cache", "raft_entry_cache"];

/// The memory of a node at one moment.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeMemory {
    pub name: String,
    pub uptime_seconds: u64,
    pub replicas: u64,
    pub resident_bytes: u64,
    /// The part of it that is in caches and memtables.
    pub cache_bytes: u64,
}

impl DataTypes {
    /// The memory of the nodes that respond.
    pub async fn memory(&self) -> anyhow::Result<Vec<NodeMemory>> {
        let mut all = Vec::new();
        for node in self.client.admin().status(StatusRequest::default()).await?.nodes {
            let (true, Some(entry), Some(load)) = (node.alive, node.entry, node.load) else { continue };
            let address = entry.addresses.unwrap_or_default().http;
            let read = timeout(METRICS_TIMEOUT, read_memory(&self.user, &address)).await;
            match read.context("there is no response").and_then(|read| read) {
                Ok((resident_bytes, cache_bytes)) => all.push(NodeMemory {
                    name: entry.name,
                    uptime_seconds: load.uptime_ms / 1_000,
                    replicas: load.replicas,
                    resident_bytes,
                    cache_bytes,
                }),
                Err(error) => eprintln!("cannot read the metrics of {}: {error:#}", entry.name),
            }
        }
        Ok(all)
    }
}

/// The resident memory of a node, and that of its caches.
async fn read_memory(user: &User, address: &str) -> anyhow::Result<(u64, u64)> {
    let mut stream = user.connect(address).await?;
    let login = BASE64_STANDARD.encode(format!("{}:{}", user.name, user.password));
    let request = format!("GET /metrics HTTP/1.0\r\nHost: localhost\r\nAuthorization: Basic {login}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = Vec::new();
    // A response that ends too early lacks the metrics.
    let _ = stream.read_to_end(&mut response).await;
    let response = String::from_utf8_lossy(&response);
    let metric = |name: &str| {
        let value = response.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        value.with_context(|| format!("{name} is missing in {:?}", response.lines().next()))
    };
    let caches = CACHES.map(|part| metric(&format!("trilith_memory_used_bytes{{part=\"{part}\"}}")));
    Ok((metric("trilith_memory_usage_bytes")?, caches.into_iter().sum::<anyhow::Result<u64>>()?))
}
