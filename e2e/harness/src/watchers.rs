//! Checks watches: several watchers of a table build a copy of it from the change events while
//! others write, and the copies are compared with the table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt as _;
use rand::rngs::StdRng;
use trilith_client::{Changes, Error, Event, EventKind, Interest, Keys, ScanOptions, Table, WatchOptions};

/// The writes that were acknowledged, and those with an unknown outcome.
#[derive(Debug, Default)]
pub struct WriteLog {
    /// The values of acknowledged puts, by key and version.
    pub puts: BTreeMap<(String, u64), String>,
    /// Puts with an unknown outcome: key and value.
    pub unknown_puts: BTreeSet<(String, String)>,
}

/// What a watcher does besides watching.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum WatcherKind {
    /// Only watches.
    Steady,
    /// After each batch of events, reads the last changed key, and checks that the item is not
    /// older than the event.
    ReadsAfterEvents,
    /// Closes the watch again and again, and continues from the last resume token.
    Resumes,
    /// Consumes events slowly, so that the node must serve older changes from disk.
    Slow,
    /// Starts the watch with all existing items.
    WithItems,
}

/// A watcher, with its copy of the table.
pub struct Watcher {
    name: &'static str,
    keys: Keys,
    from_empty: bool,
    copy: Arc<Mutex<TableCopy>>,
    task: tokio::task::JoinHandle<()>,
}

#[derive(Debug, Default)]
struct TableCopy {
    /// Version and value by key.
    items: BTreeMap<String, (u64, String)>,
    /// The last revision received for each key.
    last_revisions: BTreeMap<String, u64>,
    puts: BTreeMap<(String, u64), String>,
    /// Why the watch has ended.
    error: Option<String>,
}

impl Watcher {
    /// Starts to watch.
    pub async fn start(
        name: &'static str,
        table: &Table,
        keys: Keys,
        kind: WatcherKind,
        stop: &Arc<AtomicBool>,
        mut random: StdRng,
    ) -> anyhow::Result<Self> {
        let stop = Arc::clone(stop);
        let copy = Arc::new(Mutex::new(TableCopy::default()));
        let interest = Interest { before: true, ..Interest::new(7, keys.clone()) };
        let mut options = WatchOptions {
            interests: vec![interest],
            with_items: kind == WatcherKind::WithItems,
            progress: Duration::from_millis(500),
            max_events: (kind == WatcherKind::Resumes).then_some(2),
            ..WatchOptions::default()
        };
        let mut watch = table.watch(options.clone());
        watch.begin().await?;
        let table = table.clone();
        let task_copy = Arc::clone(&copy);
        let watch_loop = async move {
            let mut until_next = random.random_range(1..20);
            loop {
                let changes = match watch.next().await {
                    Ok(changes) => changes,
                    Err(Error::Unavailable(_) | Error::DeadlineExceeded(_)) => continue,
                    Err(error) => return Err(error.into()),
                };
                task_copy.lock().apply(&changes)?;
                if let (WatcherKind::ReadsAfterEvents, Some(event)) = (kind, changes.events.last()) {
                    check_read_after_event(&table, event).await?;
                }
                if kind == WatcherKind::Slow && !changes.events.is_empty() && !stop.load(Ordering::Acquire) {
                    tokio::time::sleep(Duration::from_millis(25)).await;
                }
                until_next -= 1;
                if kind == WatcherKind::Resumes && until_next == 0 && !changes.token.is_empty() {
                    options.token = changes.token;
                    watch = table.watch(options.clone());
                    until_next = random.random_range(1..20);
                }
            }
        };
        let final_copy = Arc::clone(&copy);
        let task = tokio::spawn(async move {
            let result: anyhow::Result<()> = watch_loop.await;
            final_copy.lock().error = result.err().map(|error| format!("{error:#}"));
        });
        Ok(Self { name, keys, from_empty: kind != WatcherKind::WithItems, copy, task })
    }

    fn watches(&self, key: &str) -> bool {
        match &self.keys {
            Keys::All => true,
            Keys::Key(this) => this == key.as_bytes(),
            Keys::Prefix(prefix) => key.as_bytes().starts_with(prefix),
            Keys::Range(start, end) => start <= key.as_bytes() && key.as_bytes() < &end[..],
        }
    }

    /// Fails if the watch has ended.
    pub fn check_running(&self) -> anyhow::Result<()> {
        // Read this before the error: a task stores its error before it ends, unless it panics.
        let ended = self.task.is_finished();
        drop(self.copy()?);
        ensure!(!ended, "{}: the watch has ended", self.name);
        Ok(())
    }

    fn copy(&self) -> anyhow::Result<MutexGuard<'_, TableCopy>> {
        let copy = self.copy.lock();
        ensure!(
            copy.error.is_none(),
            "{}: the watch has ended: {}",
            self.name,
            copy.error.as_deref().unwrap_or("")
        );
        Ok(copy)
    }

    /// Compares the copy with the given contents of the table.
    pub fn check_contents(&self, table: &BTreeMap<String, (u64, String)>) -> anyhow::Result<()> {
        self.check_running()?;
        let copy = self.copy()?;
        let expected: BTreeMap<_, _> = table.iter().filter(|(key, _)| self.watches(key)).collect();
        let actual: BTreeMap<_, _> = copy.items.iter().collect();
        let differs = expected.iter().find(|(key, item)| actual.get(*key) != Some(*item));
        if let Some((key, item)) = differs {
            bail!("{}: {key} is {item:?} in the table, and {:?} in the copy", self.name, actual.get(*key));
        }
        let extra = actual.keys().find(|key| !expected.contains_key(*key));
        ensure!(extra.is_none(), "{}: {extra:?} is in the copy, but not in the table", self.name);
        Ok(())
    }

    /// Stops watching, and compares the received events with the writes.
    pub async fn finish(mut self, writes: &WriteLog) -> anyhow::Result<()> {
        self.task.abort();
        let _ = (&mut self.task).await;
        let copy = self.copy()?;
        for (put, value) in writes.puts.iter().filter(|((key, _), _)| self.from_empty && self.watches(key)) {
            ensure!(copy.puts.get(put) == Some(value), "{}: no event was received for {put:?}", self.name);
        }
        for ((key, version), value) in &copy.puts {
            let acknowledged = writes.puts.contains_key(&(key.clone(), *version));
            let unknown = writes.unknown_puts.contains(&(key.clone(), value.clone()));
            ensure!(acknowledged || unknown, "{}: {key} {version} was never written", self.name);
        }
        Ok(())
    }
}

impl TableCopy {
    fn apply(&mut self, changes: &Changes) -> anyhow::Result<()> {
        if changes.restarted {
            *self = Self::default();
        }
        for event in &changes.events {
            self.apply_event(event).with_context(|| format!("{event:?}"))?;
        }
        Ok(())
    }

    fn apply_event(&mut self, event: &Event) -> anyhow::Result<()> {
        let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec());
        ensure!(event.interests == [7], "unexpected interests {:?}", event.interests);
        let key = text(&event.key)?;
        let last = self.last_revisions.insert(key.clone(), event.revision).unwrap_or(0);
        ensure!(event.revision > last, "revision {} was received after {last}", event.revision);
        let previous = self.items.get(&key).cloned();
        match event.kind() {
            EventKind::Put | EventKind::Item => {
                let item = event.item.as_ref().context("a put event without an item")?;
                ensure!(item.version == event.revision, "version {}", item.version);
                let value = text(&item.value)?;
                if event.kind() == EventKind::Put {
                    self.puts.insert((key.clone(), item.version), value.clone());
                    let before = event.before.as_ref().map(|before| before.version);
                    let version = previous.as_ref().map(|(version, _)| *version);
                    // An expired item is not the previous item of the next put, although no expiry
                    // event may have been sent yet.
                    let may_have_expired = key.contains("brief") && before.is_none();
                    ensure!(
                        version.is_none() || version == before || may_have_expired,
                        "the copy had {previous:?}"
                    );
                }
                self.items.insert(key, (item.version, value));
            }
            EventKind::Unspecified => anyhow::bail!("an event without a kind"),
            EventKind::Delete | EventKind::Expire => {
                ensure!(event.item.is_none(), "a delete event with an item");
                let before = event.before.as_ref().context("a delete event without a previous item")?;
                let version = previous.as_ref().map(|(version, _)| *version);
                ensure!(version.is_none_or(|version| version == before.version), "the copy had {previous:?}");
                self.items.remove(&key);
            }
            EventKind::Clear => bail!("unexpected clear event"),
        }
        Ok(())
    }
}

/// Checks that a read after an event returns the item of that event or a newer one.
async fn check_read_after_event(table: &Table, event: &Event) -> anyhow::Result<()> {
    match table.get(event.key.clone()).await {
        Ok(Some(item)) if item.version < event.revision => {
            bail!("read {item:?} after the event {event:?}")
        }
        Ok(_) | Err(Error::Unavailable(_) | Error::DeadlineExceeded(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// All items of a table: version and value by key.
pub async fn contents(table: &Table) -> anyhow::Result<BTreeMap<String, (u64, String)>> {
    let mut scan = table.scan(ScanOptions::default());
    let mut all = BTreeMap::new();
    while let Some(page) = scan.next_page().await {
        for item in page?.items {
            let value = String::from_utf8(item.value.to_vec())?;
            all.insert(String::from_utf8(item.key.to_vec())?, (item.version, value));
        }
    }
    Ok(all)
}
