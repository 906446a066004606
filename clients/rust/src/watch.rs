//! Watches: a stream of changes that continues after connection failures.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::v1::interest::Which;
use proto::v1::watch_request::Request as Ask;
use proto::v1::{BeginWatch, Event, KeyRange, WatchRequest, WatchResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::attempts::{Attempts, Target, attempt_once, timed_out};
use crate::client::Client;
use crate::core::kv_client;
use crate::error::Error;
use crate::operation::to_ms;
use crate::retry::{AttemptFailure, Effect};
use crate::route::Address;

/// The maximum number of requests that are queued on a stream.
const MAX_QUEUED_REQUESTS: usize = 64;

/// The keys of an interest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Keys {
    /// All keys of the table.
    #[default]
    All,
    /// One key.
    Key(Bytes),
    /// Keys with this prefix.
    Prefix(Bytes),
    /// Keys from the first (included) to the second (excluded). An empty second key means no end.
    Range(Bytes, Bytes),
}

/// The keys to watch, and the content of their events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interest {
    /// The id. Events contain the ids of the interests that they match.
    pub id: u64,
    /// The keys.
    pub keys: Keys,
    /// Whether events contain values.
    pub values: bool,
    /// Whether events contain the previous item, if the table records it.
    pub before: bool,
}

/// The options of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchOptions {
    /// The initial interests. A watch needs at least one.
    pub interests: Vec<Interest>,
    /// The resume token of an earlier watch of the table. Empty: start now.
    pub token: Bytes,
    /// Without a token: return all current items first, then their changes.
    pub with_items: bool,
    /// If the changes after the token are no longer available, restart with all items instead of
    /// failing.
    pub restart_if_compacted: bool,
    /// How often the watch reports its position while there are no events: from 0.1 to 300 seconds.
    pub progress: Duration,
    /// The maximum number of events in one response. A caller can stop after each response.
    pub max_events: Option<u32>,
}

impl Default for WatchOptions {
    fn default() -> Self {
        Self {
            interests: vec![Interest::new(0, Keys::All)],
            token: Bytes::new(),
            with_items: false,
            restart_if_compacted: false,
            progress: Duration::from_secs(5),
            max_events: None,
        }
    }
}

/// A response of a watch.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Changes {
    /// The events. They are in order for each key.
    pub events: Vec<Event>,
    /// The resume token to continue after these events. Empty while the initial items are
    /// incomplete.
    pub token: Bytes,
    /// The initial items are complete.
    pub items_sent: bool,
    /// The watch has restarted with all items. Discard everything that was received before.
    pub restarted: bool,
}

/// A running watch. If its stream fails, it is replaced, and the watch continues at its position:
/// no event is lost or repeated.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    table: String,
    options: WatchOptions,
    deadline: Duration,
    /// The open stream.
    open: Option<OpenStream>,
    /// Whether the initial items are incomplete.
    items_incomplete: bool,
    /// Whether some of the initial items have been received.
    has_received_items: bool,
    restarted: bool,
    /// The response that arrived while the watch was starting.
    first: Option<Changes>,
    /// The interest that was removed last.
    removed: Option<Interest>,
}

#[derive(Debug)]
struct OpenStream {
    address: Address,
    responses: Streaming<WatchResponse>,
    requests: mpsc::Sender<WatchRequest>,
}

impl Interest {
    /// Creates an interest in these keys, with values.
    pub fn new(id: u64, keys: Keys) -> Self {
        Self { id, keys, values: true, before: false }
    }

    fn to_wire(&self) -> proto::v1::Interest {
        let which = match &self.keys {
            Keys::All => None,
            Keys::Key(key) => Some(Which::Key(key.clone())),
            Keys::Prefix(prefix) => Some(Which::Prefix(prefix.clone())),
            Keys::Range(start, end) => {
                Some(Which::Range(KeyRange { start: start.clone(), end: end.clone() }))
            }
        };
        proto::v1::Interest { id: self.id, which, without_values: !self.values, before: self.before }
    }
}

impl Watch {
    pub(crate) fn new(client: Client, table: &Arc<str>, options: WatchOptions, deadline: Duration) -> Self {
        let items_incomplete = options.with_items && options.token.is_empty();
        Self {
            client,
            table: table.to_string(),
            options,
            deadline,
            open: None,
            items_incomplete,
            has_received_items: false,
            restarted: false,
            first: None,
            removed: None,
        }
    }

    /// Starts the watch now instead of with the first call of [`Self::next`]. Changes after this
    /// returns are certainly included.
    pub async fn begin(&mut self) -> Result<(), Error> {
        if self.options.token.is_empty() && !self.items_incomplete {
            // Another node can only continue from the token in the first response.
            if self.first.is_none() {
                self.first = Some(self.next().await?);
            }
            return Ok(());
        }
        let mut attempts = Attempts::new(&self.client, Target::Any, Effect::ReadOnly, self.deadline);
        while self.open.is_none() {
            self.connect(&mut attempts).await?;
        }
        Ok(())
    }

    /// Waits for the next response. A response without events contains only the position. After an
    /// error the next call tries again. The deadline applies to each outage.
    pub async fn next(&mut self) -> Result<Changes, Error> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        let core = Arc::clone(self.client.shared());
        let mut attempts = Attempts::new(&self.client, Target::Any, Effect::ReadOnly, self.deadline);
        loop {
            let Some(open) = &mut self.open else {
                self.connect(&mut attempts).await?;
                continue;
            };
            let timeout = self.options.progress * 2 + core.options.attempt_timeout;
            let failure = match tokio::time::timeout(timeout, open.responses.message()).await {
                Ok(Ok(Some(response))) => {
                    attempts.succeeded();
                    return Ok(self.take(response));
                }
                Ok(Ok(None)) => AttemptFailure::NoResponse("the node closed the watch".to_owned()),
                Ok(Err(status)) => AttemptFailure::of(&status),
                Err(_) => timed_out(&open.address, timeout),
            };
            if failure.is_without_result() {
                core.channels.suspect(&open.address);
            }
            self.open = None;
            if !self.restart_after(&failure)? {
                attempts.after_failure(&failure).await?;
            }
        }
    }

    /// Adds an interest, starting at about the current position.
    pub async fn add(&mut self, interest: Interest) {
        self.send(Ask::Add(interest.to_wire())).await;
        self.options.interests.push(interest);
    }

    /// Removes an interest. Some of its events may still arrive.
    pub async fn remove(&mut self, id: u64) {
        if let Some(index) = self.options.interests.iter().position(|interest| interest.id == id) {
            self.removed = Some(self.options.interests.remove(index));
        }
        self.send(Ask::Remove(id)).await;
    }

    /// Sends a request on the open stream. If the stream has failed, the next one starts with the
    /// current interests.
    async fn send(&self, request: Ask) {
        if let Some(open) = &self.open {
            let _ = open.requests.send(WatchRequest { request: Some(request) }).await;
        }
    }

    fn take(&mut self, response: WatchResponse) -> Changes {
        let WatchResponse { events, token, items_sent, .. } = response;
        if items_sent {
            self.items_incomplete = false;
        }
        self.has_received_items |= self.items_incomplete && !events.is_empty();
        if !token.is_empty() {
            self.options.token = token.clone();
        }
        let begun_again = std::mem::take(&mut self.restarted);
        Changes { events, token, items_sent, restarted: begun_again }
    }

    /// Restarts the watch if its position is lost: if only a part of the initial items was
    /// received, or if the changes after the position are no longer available. Returns whether the
    /// next attempt can follow immediately.
    fn restart_after(&mut self, failure: &AttemptFailure) -> Result<bool, Error> {
        if let AttemptFailure::Rejected(rejection) = failure
            && let error @ Error::Compacted { .. } = Error::from_failure(rejection)
        {
            if !self.options.restart_if_compacted {
                return Err(error);
            }
            self.options.token = Bytes::new();
            self.items_incomplete = true;
            self.has_received_items = false;
            self.restarted = true;
            return Ok(true);
        }
        if self.items_incomplete && std::mem::take(&mut self.has_received_items) {
            self.restarted = true;
        }
        Ok(false)
    }

    async fn connect(&mut self, attempts: &mut Attempts) -> Result<(), Error> {
        // A stream that begins without interests has all keys. So it begins with the last one, and removes it.
        let placeholder = self.removed.as_ref().filter(|_| self.options.interests.is_empty());
        if self.options.interests.is_empty() && placeholder.is_none() {
            return Err(Error::InvalidArgument("a watch needs at least one interest".into()));
        }
        let begin = BeginWatch {
            table: self.table.clone(),
            token: self.options.token.clone(),
            with_items: self.items_incomplete,
            interests: self.options.interests.iter().chain(placeholder).map(Interest::to_wire).collect(),
            progress_ms: to_ms(self.options.progress),
            max_events: self.options.max_events.unwrap_or(0),
        };
        let attempt = attempts.next()?;
        let address = Address::clone(&attempt.address);
        let (asks, requests) = mpsc::channel(MAX_QUEUED_REQUESTS);
        // The queue is empty, so this cannot fail.
        let _ = asks.try_send(WatchRequest { request: Some(Ask::Begin(begin)) });
        if let Some(placeholder) = placeholder {
            let _ = asks.try_send(WatchRequest { request: Some(Ask::Remove(placeholder.id)) });
        }
        let requests = std::sync::Mutex::new(Some(requests));
        let send = |attempt: crate::attempts::Attempt| {
            let requests = requests.lock().ok().and_then(|mut requests| requests.take());
            async move {
                let requests = requests.ok_or_else(|| tonic::Status::internal("sent twice"))?;
                // The request has no deadline, because a watch has no end.
                kv_client(attempt.channel).watch(ReceiverStream::new(requests)).await
            }
        };
        match attempt_once(attempt, &send).await {
            Ok(responses) => {
                self.open = Some(OpenStream { address, responses, requests: asks });
                Ok(())
            }
            Err(failure) => {
                if self.restart_after(&failure)? {
                    Ok(())
                } else {
                    attempts.after_failure(&failure).await
                }
            }
        }
    }
}
