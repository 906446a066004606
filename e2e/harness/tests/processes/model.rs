//! Compares a table with a model under load, while nodes are killed and paused, replicas and leaders
//! move, partitions are split and merged, and indexes are added and dropped. The seed determines the order
//! of the faults.
//!
//! No watch may miss or repeat a change, index queries must match the model, unique values must
//! stay unique, expired items must not be served, scans must be complete, and at the end all replicas must
//! be equal.
//!
//! ```text
//!   faults    kills, pauses, moves, splits and merges
//!   indexes   changed indexes, and invalid requests
//!   scans     a second table, which is scanned all the time
//! ```

mod faults;
mod indexes;
mod scans;

use std::sync::atomic::Ordering;
use std::time::Duration;

use e2e::index_model::WriterOptions;
use e2e::model_workload::ModelWorkload;
use e2e::workload::PAUSE;
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, replicas};
use rand::seq::SliceRandom as _;

use faults::{Fault, FaultInjector};
use scans::ScannedTable;

const TABLE: &str = "people";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults"]
async fn a_table_matches_its_model_despite_faults() -> anyhow::Result<()> {
    let scenario = Scenario::start("model")?;
    // With four nodes and three replicas, some watches read partitions that their node does not
    // hold.
    let mut cluster =
        Cluster::form(ClusterOptions { nodes: 4, partitions: 0, ..ClusterOptions::default() }).await?;
    let client = cluster.client()?;
    let admin = client.admin().with_deadline(TIMEOUT);
    let options = WriterOptions { max_clock_skew: Duration::ZERO, pause: PAUSE };
    let workload = ModelWorkload::start(&client, TABLE, options, |purpose| scenario.random(purpose)).await?;
    let scans = ScannedTable::start(&cluster, scenario.seed()).await?;

    let mut injector =
        FaultInjector { scenario: &scenario, admin, workload, scans, random: scenario.random(50) };
    let mut faults = Fault::ALL;
    faults.shuffle(&mut injector.random);
    for fault in faults {
        Box::pin(injector.inject(fault, &mut cluster)).await?;
    }
    // The moved replicas have their indexes.
    cluster.drain("node-4").await?;
    injector.await_progress().await?;

    let FaultInjector { admin, workload, scans, .. } = injector;
    scans.finish().await?;
    let writes = workload.write_count.load(Ordering::Acquire);
    let model = Box::pin(workload.finish()).await?;
    scenario.log(format_args!("{} faults, {writes} writes, {} items", faults.len(), model.len()));
    for table in [TABLE, scans::TABLE] {
        replicas::check_equal(&cluster, table).await?;
    }
    indexes::check_changes(&client.table(TABLE), &admin).await?;
    indexes::check_command_line(&cluster, &model).await?;
    indexes::invalid_requests_are_rejected(&cluster, &admin).await?;
    cluster.finish()
}
