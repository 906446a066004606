//! `trilith restore`, and `trilith cluster init --restore`.

use std::ffi::OsString;

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use internal::restore::{format_time, table_summary};
use placement::after_prefix;
use proto::v1::{
    DescribeTableRequest, RestoreClusterRequest, RestoreProgress, RestoreTableRequest, TableRestore,
};
use serde_json::json;
use trilith_client::{Admin, Error};

use super::backup::{JobDisplay, Source, connect, note_cluster, wait_for_end, wait_unless_interrupted};
use super::bytes;
use crate::arguments::Global;
use crate::exit::Exit;
use crate::output::{Output, note};

const EXAMPLES: &str = "\
Examples:
  trilith restore orders                       # the table was dropped
  trilith restore orders --as before --backup 20261221T030000Z-1f0c
  trilith restore orders --as before --to 2026-12-21T11:59:00Z    # needs continuous backup
  trilith restore orders --as some --prefix 2026-
  trilith cluster init --restore s3://company/backups

Clients see the table once it is complete. `trilith table drop` cancels a restore.";

/// Restore the newest saved state of a table, or an earlier one.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Restore {
    /// The name of the table in the backup.
    table_name: String,
    /// The name of the new table [default: the same name]
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Only keys with this prefix.
    #[arg(long)]
    prefix: Option<OsString>,
    /// Return at once. `trilith table describe` shows the progress.
    #[arg(long)]
    no_wait: bool,
    /// The state at a time, or at a mark of `trilith backup mark` [default: latest]
    #[arg(long, value_name = "TIME|MARK|latest")]
    to: Option<String>,
    /// The state in this backup. With --to, it only selects the table that had the name then.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Another store than that of the cluster.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// The UUID of the cluster that made the backup, if it is not this one.
    #[arg(long, value_name = "UUID")]
    cluster: Option<uuid::Uuid>,
}

impl Restore {
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let admin = connect(global).await?;
        let name = self.new_name.unwrap_or_else(|| self.table_name.clone());
        let start = self.prefix.map_or_default(bytes);
        let request = RestoreTableRequest {
            name: name.clone(),
            source: Some(Source { id: self.backup, store: self.store, cluster: self.cluster }.into()),
            table: self.table_name,
            end: after_prefix(&start),
            start,
            to: self.to.unwrap_or_default(),
        };
        let mut table = admin.restore_table(request.clone()).await?.restore.unwrap_or_default();
        note_cluster(request.source.as_ref(), table.source.as_ref());
        if !self.no_wait {
            let Some(restored) = wait_for_table(global, &admin, &name, table.started_ms).await? else {
                note(format_args!(
                    "the restore continues: `trilith table describe {name}` shows its progress"
                ));
                return Ok(Exit::Failed);
            };
            table = restored;
        }
        let action = if self.no_wait { "started to restore" } else { "restored" };
        out.show(|| format!("{action} {name}: {}", table_summary(&table)), || table_json(&name, &table))?;
        Ok(Exit::Done)
    }
}

/// Restores all tables, settings and users of a backup into a new cluster, and waits until all tables
/// are complete. `to` is a time, a mark, or empty.
pub async fn restore_cluster(
    global: &Global,
    source: Source,
    to: String,
    out: &mut Output,
) -> anyhow::Result<Exit> {
    let admin = connect(global).await?;
    let request = RestoreClusterRequest { source: Some(source.into()), to };
    let job = admin.restore_cluster(request.clone()).await?.job.unwrap_or_default();
    note_cluster(request.source.as_ref(), job.source.as_ref());
    let ended = match wait_for_end(global, &admin, &job.id).await {
        Err(error) if matches!(error.downcast_ref(), Some(Error::PermissionDenied(_))) => {
            let advice = "the restore continues, and the cluster requires security now: repeat the command as an admin of the saved cluster";
            return Err(error.context(advice));
        }
        ended => ended?,
    };
    let Some(mut job) = ended.and_then(|ended| ended.job) else {
        note("the restore continues: `trilith table list` shows the tables that are complete");
        return Ok(Exit::Failed);
    };
    job.tables.retain(|table| job.failure.is_empty() || table.items.is_some());
    out.show(
        || {
            let tables =
                job.tables.iter().map(|table| format!("restored {}: {}", table.name, table_summary(table)));
            let metadata = format!("restored the users and settings as of {}", format_time(job.time_ms));
            tables.chain([metadata]).chain(job.left_out.iter().cloned()).collect::<Vec<_>>().join("\n")
        },
        || {
            let tables: Vec<_> = job.tables.iter().map(|table| table_json(&table.name, table)).collect();
            json!({"time": job.time_ms, "tables": tables, "leftOut": job.left_out, "failure": job.failure})
        },
    )?;
    out.flush()?;
    ensure!(job.failure.is_empty(), "the restore is incomplete: {}", job.failure);
    Ok(Exit::Done)
}

fn table_json(name: &str, table: &TableRestore) -> views::StartedRestore {
    views::StartedRestore { table: name.to_owned(), state: table.clone().into() }
}

/// Waits until a table is restored. Returns `None` if the user interrupts this, or after --timeout. The
/// restore continues then.
async fn wait_for_table(
    global: &Global,
    admin: &Admin,
    name: &str,
    started_ms: u64,
) -> anyhow::Result<Option<TableRestore>> {
    let cancelled = || anyhow!("the restore was cancelled: {name} was dropped");
    let mut display = JobDisplay::new();
    let mut last = RestoreProgress::default();
    let restored = wait_unless_interrupted(global, async {
        loop {
            let request = DescribeTableRequest { name: name.to_owned(), ..DescribeTableRequest::default() };
            match admin.describe_table(request).await {
                Ok(response) => match response.restore {
                    Some(RestoreProgress { is_permanent: true, problem, .. }) => {
                        bail!(
                            "{name} cannot be restored: {problem}; repeat the command to try an earlier backup"
                        )
                    }
                    Some(progress) => last = progress,
                    None => {
                        let restored = response.table.and_then(|table| table.restored);
                        return restored
                            .filter(|restored| restored.started_ms == started_ms)
                            .ok_or_else(cancelled);
                    }
                },
                Err(Error::UnknownTable(_)) => return Err(cancelled()),
                Err(error) if error.is_unreachable() => last.problem = error.to_string(),
                Err(error) => return Err(error.into()),
            }
            display.show(last.bytes, last.total_bytes, &last.problem).await;
        }
    });
    let restored = restored.await;
    display.clear();
    restored
}
