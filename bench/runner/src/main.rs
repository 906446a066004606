//! `trilith-bench` measures Trilith beside etcd, Valkey and Kvrocks, with one load generator.
//!
//! ```text
//! table ──► runner ──► cluster   starts the servers of a system
//!             │   └──► load      sends the operations of a workload through clients
//!             ▼
//!           report
//! ```
//!
//! Start reading in [`table`], which has a row for each load, and then in [`runner`]. [`size`] and
//! [`scale_out`] are benchmarks of their own, whose servers have the limits of pods.
//! `docs/internals/benchmarks/README.md` describes the method.

#![expect(clippy::print_stdout, reason = "the results are the output of this program")]

mod client;
mod cluster;
mod delay;
mod load;
mod options;
mod report;
mod results;
mod row;
mod runner;
mod scale_out;
mod size;
mod table;
mod workload;

/// The client generated from `proto/etcd_rpc.proto`, a part of etcd's API.
mod etcd_rpc {
    include!("generated/etcdserverpb.rs");
}

use anyhow::bail;
use clap::Parser as _;
use tokio::signal::unix::{SignalKind, signal};

/// Measure Trilith, and compare it with other systems.
#[derive(clap::Parser)]
#[command(name = "trilith-bench", version)]
enum Command {
    /// Run loads, and write a report.
    Run(Box<options::Options>),
    /// Measure pods with more data than memory. This needs root.
    Size(Box<size::Options>),
    /// Grow a cluster from three to nine nodes under load. This needs root.
    ScaleOut(scale_out::Options),
    /// List the loads.
    List,
    /// Delay TCP connections. The end-to-end tests use this as the network between zones.
    #[command(hide = true)]
    Delay(delay::Proxy),
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Run(options) => run(runner::run(&options))?,
        Command::Size(options) => run(size::run(&options))?,
        Command::ScaleOut(options) => run(scale_out::run(&options))?,
        Command::List => println!("{}", report::loads(table::ROWS)),
        Command::Delay(proxy) => proxy.run()?,
    }
    Ok(())
}

/// The generator shares the machine with the servers, and one thread takes the least time from them.
#[tokio::main(flavor = "current_thread")]
async fn run(benchmark: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // A signal drops the clusters, which stops their processes and removes their data.
    tokio::select! {
        outcome = benchmark => outcome,
        _ = interrupt.recv() => bail!("the run was interrupted"),
        _ = terminate.recv() => bail!("the run was terminated"),
    }
}
