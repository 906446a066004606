//! The watch that feeds a connection's keyspace notifications for one table.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use placement::empty_key::redis_key;
use proto::failure;
use proto::v1::event::Kind;
use proto::v1::{BeginWatch, Event, Failure};
use router::watch::Watch;

use super::notifications::{Notification, WatchedKeys};
use crate::Operations;
use crate::connection_memory::MemoryReservation;

const WATCH_START_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a failed watch is resumed.
const WATCH_RESTART_DELAY: Duration = Duration::from_millis(100);

pub(crate) struct TableWatch {
    operations: Operations,
    /// It grows while the connection waits, and stays while that is blocked.
    memory: MemoryReservation,
    table: String,
    state: State,
    /// The resume token of the last response.
    token: Bytes,
    /// With their ids.
    interests: BTreeMap<WatchedKeys, u64>,
    next_id: u64,
    /// Changes that were received and not yet returned. Each can have several events, separated by spaces.
    changes: VecDeque<Notification>,
}

enum State {
    /// The watch starts after this delay.
    Stopped(Duration),
    Starting(BoxFuture<'static, Result<Watch, Failure>>),
    Running(Box<Watch>),
}

impl TableWatch {
    /// A watch that starts with [`Self::start`] or [`Self::receive`].
    pub(crate) fn new(operations: Operations, memory: MemoryReservation, table: String) -> Self {
        Self {
            operations,
            memory,
            table,
            state: State::Stopped(Duration::ZERO),
            token: Bytes::new(),
            interests: BTreeMap::new(),
            next_id: 0,
            changes: VecDeque::new(),
        }
    }

    /// Adapts the interests.
    pub(crate) fn update(&mut self, wanted: BTreeSet<WatchedKeys>) -> Result<(), Failure> {
        if matches!(self.state, State::Starting(_)) && !self.interests.keys().eq(&wanted) {
            self.state = State::Stopped(Duration::ZERO);
        }
        for (_, id) in self.interests.extract_if(.., |keys, _| !wanted.contains(keys)) {
            if let State::Running(watch) = &mut self.state {
                watch.remove(id)?;
            }
        }
        for keys in wanted {
            if self.interests.contains_key(&keys) {
                continue;
            }
            self.next_id += 1;
            if let State::Running(watch) = &mut self.state {
                watch.add(keys.interest(self.next_id))?;
            }
            self.interests.insert(keys, self.next_id);
        }
        self.reserve()
    }

    /// Starts or resumes the watch, unless it runs. Cancel safe.
    pub(crate) async fn start(&mut self) -> Result<(), Failure> {
        if let State::Stopped(delay) = self.state {
            self.state = State::Starting(self.begin_after(delay));
        }
        if let State::Starting(starting) = &mut self.state {
            let started = starting.await;
            self.state = State::Stopped(WATCH_RESTART_DELAY);
            self.state = State::Running(Box::new(started?));
        }
        Ok(())
    }

    /// Waits until there is a notification. After an error, some may be lost. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<(), Failure> {
        while self.changes.is_empty() {
            self.changes = VecDeque::new();
            self.reserve()?;
            match self.read_response().await {
                Err(failure) if failure.is_transient() => self.state = State::Stopped(WATCH_RESTART_DELAY),
                result => result?,
            }
            self.reserve()?;
        }
        Ok(())
    }

    /// The key of the next notification.
    pub(crate) fn next_key(&self) -> Option<&Bytes> {
        self.changes.front().map(|change| &change.key)
    }

    /// Takes the next notification.
    pub(crate) fn pop(&mut self) -> Option<Notification> {
        let change = self.changes.front_mut()?;
        let Some(end) = change.event.iter().position(|byte| *byte == b' ') else {
            return self.changes.pop_front();
        };
        Some(Notification { key: change.key.clone(), event: change.event.split_to(end + 1).slice(..end) })
    }

    /// Reserves the memory of the watch and of the notifications.
    fn reserve(&mut self) -> Result<(), Failure> {
        let watch = if let State::Running(watch) = &self.state { watch.held_bytes() } else { 0 };
        let texts: usize = self.changes.iter().map(|change| change.key.len() + change.event.len()).sum();
        let changes = texts + self.changes.capacity() * size_of::<Notification>();
        self.memory.resize(watch + changes).map_err(|_| failure::memory_limit_reached())
    }

    /// The first response of a watch reads no partition yet, so its memory is reserved in time.
    async fn read_response(&mut self) -> Result<(), Failure> {
        self.start().await?;
        if let State::Running(watch) = &mut self.state {
            let response = watch.next().await?;
            self.token = response.token;
            self.changes = response.events.into_iter().filter_map(change_of).collect();
            self.changes.shrink_to_fit();
        }
        Ok(())
    }

    fn begin_after(&self, delay: Duration) -> BoxFuture<'static, Result<Watch, Failure>> {
        let operations = self.operations.clone();
        let begin = BeginWatch {
            table: self.table.clone(),
            token: self.token.clone(),
            interests: self.interests.iter().map(|(keys, id)| keys.interest(*id)).collect(),
            ..BeginWatch::default()
        };
        async move {
            tokio::time::sleep(delay).await;
            Watch::begin(&operations.member()?.router, &operations.context(WATCH_START_TIMEOUT), begin).await
        }
        .boxed()
    }
}

fn change_of(event: Event) -> Option<Notification> {
    let implied = match event.kind() {
        Kind::Put => "set",
        Kind::Delete => "del",
        Kind::Expire => "expired",
        // Redis sends no notification for FLUSHDB.
        Kind::Clear | Kind::Item | Kind::Unspecified => return None,
    };
    let events = event.redis_events.map_or(implied.into(), Bytes::from);
    // A copy, because a key from another node keeps its whole response.
    let key = redis_key(Bytes::copy_from_slice(&event.key));
    (!events.is_empty()).then(|| Notification { key, event: events })
}
