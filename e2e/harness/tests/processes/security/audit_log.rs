//! Each committed change is in the audit log.

use anyhow::{bail, ensure};
use e2e::{Cluster, ClusterOptions, TIMEOUT, until};
use proto::v1::DropTableRequest;

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_change_is_in_the_audit_log_at_every_log_level() -> anyhow::Result<()> {
    let arguments = ["--log-level", "error"].map(str::to_owned).to_vec();
    let options = ClusterOptions { nodes: 2, partitions: 1, arguments, ..ClusterOptions::default() };
    let mut cluster = Cluster::form(options).await?;
    // The metadata leader receives the change only after the client has left.
    cluster.pause(0)?;
    let is_logged = async |result: &str| {
        let log = cluster.log_of(1)?;
        let words = ["admin change", "DropTable", "default", result];
        ensure!(log.lines().any(|line| words.iter().all(|word| line.contains(word))), "{log}");
        Ok(())
    };
    let mut request = tonic::Request::new(DropTableRequest { name: "default".to_owned() });
    request.set_timeout(TIMEOUT);
    let mut admin = cluster.admin_at(1)?;
    tokio::select! {
        logged = until("the start is logged", async || is_logged("Started").await) => logged?,
        Ok(_) = admin.drop_table(request) => bail!("a paused node has dropped the table"),
    }
    until("the unknown result is logged", async || is_logged("Unknown").await).await?;
    cluster.resume(0)?;
    cluster.finish()
}
