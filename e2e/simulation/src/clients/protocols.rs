//! The workload of the wire protocols, on three tables. `default` and `3` allow transactions over any keys. The
//! third is split and merged.

use std::sync::Arc;
use std::time::Duration;

use e2e::history::History;
use e2e::limit::until;
use e2e::watchers;
use futures::FutureExt as _;
use futures::future::try_join_all;
use proto::v1::{AlterTableRequest, TableOptions};
use trilith_client::{Admin, Client};

use super::pipelines::Pipelines;
use super::queue::{Queue, Traffic};
use super::shared_keys::SharedKeys;
use super::stage::Stage;
use super::{
    Clients, DEFAULT_TABLE, HISTORY_TABLE, RECOVERY_TIMEOUT, availability, backups, check_keys, counter,
    create_table, run_all, stream_reader,
};

/// It has continuous backup if the cluster has a store.
const NUMBERED_TABLE: &str = "3";
const TABLES: [&str; 3] = [DEFAULT_TABLE, NUMBERED_TABLE, HISTORY_TABLE];
const QUOTA_SEED_INTERVAL: u64 = 4;
/// A rate quota allows about half of the operations.
const QUOTA_OPERATIONS_PER_PAUSE: u32 = 3;

impl Clients {
    pub(super) async fn run_protocol_workload(&self, client: &Client) -> anyhow::Result<()> {
        let admin = client.admin();
        tokio::try_join!(
            create_table(&admin, DEFAULT_TABLE, 1, false),
            create_table(&admin, NUMBERED_TABLE, 1, self.has_backups),
            create_table(&admin, HISTORY_TABLE, 2, false),
        )?;
        // Restored tables would have the quota too.
        let has_quotas = !self.has_backups && self.seed.is_multiple_of(QUOTA_SEED_INTERVAL);
        if has_quotas {
            let rate =
                Duration::from_secs(QUOTA_OPERATIONS_PER_PAUSE.into()).div_duration_f64(self.pause) as u32;
            self.trace.log(format_args!("two tables have a quota of {rate} operations per second"));
            set_quotas(&admin, rate).await?;
        }
        let history = Arc::new(History::default());
        self.history.replace(Arc::clone(&history));
        self.start("clients of all protocols start");
        let stage = Stage::new(self);
        let native = client.table(DEFAULT_TABLE);
        let shared = SharedKeys::new(&stage, DEFAULT_TABLE, &history);
        let pipelines = Pipelines::new(&stage);
        let queues = TABLES.map(|table| Queue::new(&stage, table, Traffic::Sparse));
        let mut restored = Vec::new();
        let mut clients = vec![
            self.for_duration(self.run_admin_changes(&admin, HISTORY_TABLE)).boxed_local(),
            availability::check(&stage).boxed_local(),
            shared.run_redis(&native).map(Ok).boxed_local(),
            shared.run_rest().map(Ok).boxed_local(),
            shared.run_text().map(Ok).boxed_local(),
            pipelines.run_text().boxed_local(),
            pipelines.run_grpc(TABLES[stage.number(0..TABLES.len())]).boxed_local(),
            pipelines.run_redis(NUMBERED_TABLE).boxed_local(),
            counter::run(&stage, NUMBERED_TABLE).boxed_local(),
        ];
        clients.extend(TABLES.map(|table| pipelines.run_redis(table).boxed_local()));
        clients.extend(queues.iter().map(|queue| queue.run().map(Ok).boxed_local()));
        if !has_quotas {
            clients.push(stream_reader::run(&stage, NUMBERED_TABLE).boxed_local());
        }
        if self.has_backups {
            let restores = backups::restore_latest(&stage, &admin, NUMBERED_TABLE, &mut restored);
            clients.push(self.for_duration(restores.map(Ok)).boxed_local());
        }
        run_all(clients).await?;

        if has_quotas {
            set_quotas(&admin, 0).await?;
        }
        for table in TABLES {
            let items = watchers::contents(&client.table(table).with_deadline(RECOVERY_TIMEOUT)).await?;
            pipelines.check_keys(table, items.keys())?;
            let groups = pipelines.check(table, table, u64::MAX).await?;
            self.trace.log(format_args!("{groups} groups of keys in table {table} equal their models"));
        }
        check_keys(&native.with_deadline(RECOVERY_TIMEOUT), &history).await?;
        try_join_all(queues.iter().map(Queue::check)).await?;
        for copy in &restored {
            let date_ms = backups::await_restore(&admin, copy).await?;
            pipelines.check(NUMBERED_TABLE, copy, date_ms).await?;
            self.trace.log(format_args!("the restored table {copy} has only whole transactions"));
        }
        stage.check_replies()
    }
}

/// 0 removes them.
async fn set_quotas(admin: &Admin, rate: u32) -> anyhow::Result<()> {
    for table in [DEFAULT_TABLE, NUMBERED_TABLE] {
        let options = Some(TableOptions { max_rate: Some(rate), ..TableOptions::default() });
        let request = AlterTableRequest { name: table.to_owned(), options, ..AlterTableRequest::default() };
        until("the quota is set", RECOVERY_TIMEOUT, async || Ok(admin.alter_table(request.clone()).await?))
            .await?;
    }
    Ok(())
}
