//! A table with indexes and watches under load. At the end, its contents, its indexes and the
//! events of all watchers are compared with a model.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use parking_lot::Mutex;
use proto::v1::{CreateTableRequest, HistorySettings, TableOptions, history_settings::Keep};
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use trilith_client::{Admin, Client, Keys, Table};

use crate::index_model::{self, Writer, WriterOptions};
use crate::watchers::{self, Watcher, WatcherKind, WriteLog};
use crate::{key_count, limit};

const WRITERS: u64 = 4;
/// The longest time that an operation, or the delivery of its event, may take during faults.
const MAX_OPERATION_TIME: Duration = Duration::from_secs(60);

/// A running load with its writers and watchers.
pub struct ModelWorkload {
    admin: Admin,
    table: Table,
    log: Arc<Mutex<WriteLog>>,
    stop: Arc<AtomicBool>,
    watchers: Vec<Watcher>,
    writers: JoinSet<anyhow::Result<BTreeMap<String, String>>>,
    /// The number of writes that were acknowledged or rejected.
    pub write_count: Arc<AtomicU64>,
}

impl ModelWorkload {
    /// Creates the table, and starts the writers and watchers. `random` returns an independent
    /// generator for each number.
    pub async fn start(
        client: &Client,
        table: &str,
        options: WriterOptions,
        random: impl Fn(u64) -> StdRng,
    ) -> anyhow::Result<Self> {
        let history =
            HistorySettings { keep: Keep::Default.into(), before: true, ..HistorySettings::default() };
        let request = CreateTableRequest {
            name: table.to_owned(),
            partitions: 4,
            replicas: 3,
            wait: true,
            indexes: index_model::indexes().into_iter().chain([index_model::number_index()]).collect(),
            options: Some(TableOptions { history: Some(history), ..TableOptions::default() }),
            ..CreateTableRequest::default()
        };
        let admin = client.admin().with_deadline(limit::timeout(MAX_OPERATION_TIME));
        admin.create_table(request).await?;
        let table = client.table(table).with_deadline(limit::timeout(MAX_OPERATION_TIME));
        let log = Arc::new(Mutex::new(WriteLog::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let mut followers = Vec::new();
        for (name, keys, kind) in [
            ("all", Keys::All, WatcherKind::Steady),
            ("one writer's", Keys::Prefix("{w1-".into()), WatcherKind::ReadsAfterEvents),
            ("all, by tokens", Keys::All, WatcherKind::Resumes),
            ("all, slowly", Keys::All, WatcherKind::Slow),
        ] {
            let random = random(followers.len() as u64);
            followers.push(Watcher::start(name, &table, keys, kind, &stop, random).await?);
        }
        let writes = Arc::new(AtomicU64::new(0));
        let mut writers = JoinSet::new();
        for number in 0..WRITERS {
            let writer = Writer::new(number, table.clone(), random(100 + number), &log, options);
            writers.spawn(writer.run(Arc::clone(&stop), Arc::clone(&writes)));
        }
        Ok(Self { admin, table, log, stop, watchers: followers, writers, write_count: writes })
    }

    /// Adds a watcher that first receives all existing items.
    pub async fn add_watcher(&mut self, keys: Keys, random: StdRng) -> anyhow::Result<()> {
        let kind = WatcherKind::WithItems;
        let watcher = Watcher::start("late", &self.table, keys, kind, &self.stop, random);
        self.watchers.push(watcher.await?);
        Ok(())
    }

    /// Fails if a writer or watcher has ended by itself.
    pub fn check(&mut self) -> anyhow::Result<()> {
        self.watchers.iter().try_for_each(Watcher::check_running)?;
        match self.writers.try_join_next() {
            Some(ended) => ended?.map(|_| ()),
            None => Ok(()),
        }
    }

    /// Stops the writers, and compares the table, its indexes and the received events with the
    /// model. Returns the items.
    pub async fn finish(mut self) -> anyhow::Result<BTreeMap<String, String>> {
        self.stop.store(true, Ordering::Release);
        let mut model = BTreeMap::new();
        while let Some(writer) = self.writers.join_next().await {
            model.extend(writer??);
        }
        let table = &self.table;
        let items = limit::until("all items with a TTL have expired", MAX_OPERATION_TIME, async || {
            let items = index_model::contents(table).await?;
            let unexpired = items.keys().find(|key| index_model::has_ttl(key));
            ensure!(unexpired.is_none(), "{unexpired:?} still exists");
            Ok(items)
        })
        .await?;
        let differs = model.iter().find(|(key, value)| items.get(*key) != Some(*value));
        ensure!(
            differs.is_none(),
            "expected {differs:?}, but found {:?}",
            differs.map(|(key, _)| items.get(key))
        );
        ensure!(items.len() == model.len(), "found {} items instead of {}", items.len(), model.len());
        key_count::check(&self.admin, table.name(), model.len()).await?;
        index_model::check_queries(table, &model).await?;
        limit::until("the copies of the watchers match the table", MAX_OPERATION_TIME, async || {
            let items = watchers::contents(table).await?;
            self.watchers.iter().try_for_each(|follower| follower.check_contents(&items))
        })
        .await?;
        let log = std::mem::take(&mut *self.log.lock());
        for follower in self.watchers {
            follower.finish(&log).await?;
        }
        Ok(model)
    }
}
