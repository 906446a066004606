//! Runs a proxy that delays a connection, as the network between zones does. Not every kernel has `netem`.

use std::{net::SocketAddr, time::Duration};

use bench::cluster::delay::DelayProxy;

/// Flags of `delay`.
#[derive(Debug, clap::Args)]
pub struct DelayArguments {
    /// The address of the proxy.
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// The address to which it forwards connections.
    #[arg(long, value_name = "IP:PORT")]
    target: SocketAddr,
    /// The time that is added to each round trip.
    #[arg(long)]
    round_trip_ms: u64,
}

/// Runs the proxy until the process exits.
pub async fn run(arguments: DelayArguments) -> anyhow::Result<()> {
    let round_trip = Duration::from_millis(arguments.round_trip_ms);
    let _proxy = DelayProxy::between(arguments.listen, arguments.target, round_trip)?;
    std::future::pending().await
}
