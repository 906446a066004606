//! The watch that feeds a connection's keyspace notifications. It covers one table, and its interests
//! are updated when the subscriptions change.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use proto::v1::interest::Which;
use proto::v1::{BeginWatch, Event, Failure, Interest, Reason};
use storage_node::seams::clock;
use storage_node::watch::Watch;
use tokio::time::Instant;

use super::RespServer;
use super::subscriptions::notifications::Notifications;

/// Timeout for starting a watch.
const WATCH_START_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a failed watch is started again.
const WATCH_RESTART_DELAY: Duration = Duration::from_millis(100);

/// The watch that feeds a connection's subscriptions.
pub struct SubscriptionWatch {
    server: RespServer,
    table: Arc<str>,
    /// `None` after the watch failed, until it is restarted.
    watch: Option<Watch>,
    /// The next watch while it is being started.
    starting: Option<BoxFuture<'static, Result<Watch, Failure>>>,
    /// The resume token of the last response.
    token: Bytes,
    interests: BTreeMap<Vec<u8>, Interest>,
    next_id: u64,
    /// Events that were received and not yet returned.
    events: VecDeque<Event>,
    /// When a failed watch is restarted.
    restart_at: Instant,
}

impl SubscriptionWatch {
    /// Starts a watch for the subscriptions, from now on.
    pub async fn begin(
        server: RespServer,
        table: Arc<str>,
        subscriptions: &Notifications,
    ) -> Result<Self, Failure> {
        let mut new = Self {
            server,
            table,
            watch: None,
            starting: None,
            token: Bytes::new(),
            interests: BTreeMap::new(),
            next_id: 0,
            events: VecDeque::new(),
            restart_at: clock::now(),
        };
        new.update(subscriptions)?;
        new.watch = Some(new.start_watch().await?);
        Ok(new)
    }

    /// The approximate memory of the watch.
    pub fn held_bytes(&self) -> usize {
        self.watch.as_ref().map_or(0, Watch::held_bytes) + self.events.len() * size_of::<Event>()
    }

    /// The watched table.
    pub fn table(&self) -> &Arc<str> {
        &self.table
    }

    /// Adapts the watch's interests to the current subscriptions.
    pub fn update(&mut self, subscriptions: &Notifications) -> Result<(), Failure> {
        self.starting = None;
        let desired = subscriptions.interests(&self.table);
        let desired: BTreeMap<Vec<u8>, Interest> =
            desired.into_iter().map(|interest| (interest_key(&interest), interest)).collect();
        let obsolete: Vec<Vec<u8>> =
            self.interests.keys().filter(|key| !desired.contains_key(*key)).cloned().collect();
        for (name, interest) in desired {
            if self.interests.contains_key(&name) {
                continue;
            }
            self.next_id += 1;
            let interest = Interest { id: self.next_id, ..interest };
            if let Some(watch) = &mut self.watch {
                watch.add(interest.clone())?;
            }
            self.interests.insert(name, interest);
        }
        for name in obsolete {
            if let (Some(interest), Some(watch)) = (self.interests.remove(&name), &mut self.watch) {
                watch.remove(interest.id)?;
            }
        }
        Ok(())
    }

    /// The next event that was already received.
    pub fn buffered(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Makes an event the next one again.
    pub fn put_back(&mut self, event: Event) {
        self.events.push_front(event);
    }

    /// Waits for the next event. Fails only if the caller has lost its rights. Cancel safe: no event is
    /// lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Event, Failure> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            let Some(watch) = &mut self.watch else {
                let beginning = match self.starting.take() {
                    Some(beginning) => beginning,
                    None => {
                        tokio::time::sleep_until(self.restart_at).await;
                        self.start_watch()
                    }
                };
                // Stored in `self`, so that it survives if this future is dropped.
                let started = self.starting.insert(beginning).await;
                self.starting = None;
                match started {
                    Ok(watch) => self.watch = Some(watch),
                    // Start from now. Redis subscriptions do not guarantee that no event is missed.
                    Err(failure) if is_token_invalid(&failure) => self.token = Bytes::new(),
                    Err(failure) if is_access_lost(&failure) => return Err(failure),
                    Err(_) => self.restart_at = clock::now() + WATCH_RESTART_DELAY,
                }
                continue;
            };
            match watch.next().await {
                Ok(response) => {
                    self.token = response.token;
                    self.events = response.events.into();
                }
                Err(failure) if is_access_lost(&failure) => return Err(failure),
                Err(failure) => {
                    if is_token_invalid(&failure) {
                        self.token = Bytes::new();
                    }
                    self.watch = None;
                    self.restart_at = clock::now() + WATCH_RESTART_DELAY;
                }
            }
        }
    }

    fn start_watch(&self) -> BoxFuture<'static, Result<Watch, Failure>> {
        let operations = self.server.operations.clone();
        let begin = BeginWatch {
            table: self.table.to_string(),
            token: self.token.clone(),
            with_items: false,
            interests: self.interests.values().cloned().collect(),
            progress_ms: 0,
            max_events: 0,
        };
        async move {
            Watch::begin(&operations.member()?.router, &operations.context(WATCH_START_TIMEOUT), begin).await
        }
        .boxed()
    }
}

/// Whether the resume token cannot be used any more.
fn is_token_invalid(failure: &Failure) -> bool {
    matches!(failure.reason(), Reason::Compacted | Reason::BadToken)
}

/// Whether the caller has lost its rights.
fn is_access_lost(failure: &Failure) -> bool {
    matches!(failure.reason(), Reason::Unauthenticated | Reason::PermissionDenied)
}

/// A unique key for an interest.
fn interest_key(interest: &Interest) -> Vec<u8> {
    match &interest.which {
        Some(Which::Key(key)) => [&b"k"[..], key].concat(),
        Some(Which::Prefix(prefix)) => [&b"p"[..], prefix].concat(),
        Some(Which::Range(_)) | None => Vec::new(),
    }
}
