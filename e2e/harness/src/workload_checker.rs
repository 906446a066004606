//! The workload checker: a program inside the Kubernetes cluster that uses Trilith as applications
//! do, and checks the results of all its operations at the end.
//!
//! ```text
//!   checker           waits for the first write, then writes and reads until it is stopped
//!   server            its HTTP API for the scenarios
//!   report            the messages of that API
//!   bulk              writes many items, and counts them by index
//!   data_types        another load: all data types, restores, and the memory of the nodes
//!   isolated_reader   a reader on a machine that is disconnected: does it see stale data?
//! ```

pub mod bulk;
pub mod checker;
pub mod data_types;
pub mod isolated_reader;
pub mod random_items;
pub mod report;
pub mod server;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

/// Writes and reads a table continuously, and checks the results.
#[derive(Debug, Clone, Parser)]
#[command(name = "e2e-workload-checker")]
pub struct Settings {
    /// The DNS name of the cluster's Service, with the port.
    #[arg(long, value_name = "HOST:PORT")]
    pub endpoint: String,
    /// The folder with the Secret of a `KVUser`. The checker then uses TLS, and no plain HTTP.
    #[arg(long, value_name = "DIR")]
    pub user_folder: Option<PathBuf>,
    /// The table.
    #[arg(long, default_value = "default")]
    pub table: String,
    /// The number of closed-loop writers.
    #[arg(long, default_value_t = 2)]
    pub writers: u32,
    /// The number of closed-loop readers.
    #[arg(long, default_value_t = 2)]
    pub readers: u32,
    /// The number of keys that they share.
    #[arg(long, default_value_t = 200)]
    pub keys: u32,
    /// The pause after each call, in milliseconds.
    #[arg(long, default_value_t = 15)]
    pub pause: u64,
    /// The interval of the open-loop writes, in milliseconds.
    #[arg(long, default_value_t = 10)]
    pub write_interval: u64,
    /// The timeout of a call, in seconds. The default is that of the client.
    #[arg(long, default_value_t = 10)]
    pub deadline: u64,
    /// The seed of the random operations.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Only reads, from a single node, on a machine that will be disconnected.
    #[arg(long)]
    pub isolated: bool,
    /// Runs the load with all data types instead. It needs a user, and the Redis port of the Service.
    #[arg(long)]
    pub data_types: bool,
    /// The listen address of the HTTP API.
    #[arg(long, default_value = "[::]:8080")]
    pub http: SocketAddr,
}

impl Settings {
    /// The timeout of a call.
    pub fn deadline(&self) -> Duration {
        Duration::from_secs(self.deadline)
    }
}
