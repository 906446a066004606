//! Delivers the messages of scripts and transactions. They are part of their log entry, so each node reads them
//! from the history, in the same order.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use internal::{
    AwaitMessagesRequest, ChannelMessage, MessagePosition, PubSubChannel, PublishedMessage, SubscriptionKind,
};
use parking_lot::Mutex;
use placement::{Bucket, TableId};
use proto::v1::{Event, Failure};
use router::watch::Subject;
use router::watch::shared::{Consumer, SharedWatch, SharedWatches};
use router::{Context, Router};
use runtime::admission::pacer::StepCount;
use runtime::seams::clock;
use tokio_util::sync::CancellationToken;

use super::Channels;

/// A call waits this long for a node whose replica is behind.
const DELIVERY_TIMEOUT: Duration = Duration::from_millis(700);

pub type MessageWatch = SharedWatch<TableMessages>;

/// The watches for the tables that have subscribers on this node.
pub struct CommittedMessages {
    channels: Arc<Channels>,
    router: Arc<Router>,
    watches: SharedWatches<TableMessages>,
    stop: CancellationToken,
}

pub struct TableMessages {
    table: String,
    channels: Arc<Channels>,
    /// The last message that was not delivered in time. No publisher waits until it is.
    overdue: Mutex<MessagePosition>,
}

impl CommittedMessages {
    pub fn new(channels: Arc<Channels>, router: Arc<Router>, stop: CancellationToken) -> Arc<Self> {
        Arc::new(Self { channels, router, watches: SharedWatches::default(), stop })
    }

    /// Delivers the messages of a table from now on, until the watch ends or is dropped.
    pub async fn watch(&self, context: &Context, table: &str) -> Result<Arc<MessageWatch>, Failure> {
        let consumer = || TableMessages {
            table: table.to_owned(),
            channels: Arc::clone(&self.channels),
            overdue: Mutex::default(),
        };
        let table = self.router.find_table_or_refresh(context, table).await?;
        self.watches.join(&self.router, context, &table, &self.stop, consumer).await
    }

    /// Waits until the subscribers on this node have messages. A later PUBLISH then cannot overtake them.
    pub async fn await_delivery(&self, request: &AwaitMessagesRequest) {
        let Some(watch) = self.watches.get(TableId(request.table)) else { return };
        let delivered =
            |position: MessagePosition| watch.reached(Bucket(position.bucket as u16), position.revision);
        let overdue = *watch.consumer.overdue.lock();
        if tokio::task::unconstrained(delivered(overdue)).now_or_never().is_none() {
            return;
        }
        let deadline = clock::now() + DELIVERY_TIMEOUT;
        for position in &request.positions {
            if tokio::time::timeout_at(deadline, delivered(*position)).await.is_err() {
                *watch.consumer.overdue.lock() = *position;
                return;
            }
        }
    }
}

impl Consumer for TableMessages {
    const SUBJECT: Subject = Subject::Messages;
    const CONTACT_INTERVAL: Duration = Duration::from_secs(5);

    async fn consume(&self, events: Vec<Event>) {
        for event in events {
            let Some(message) = ChannelMessage::from_event(event) else { continue };
            let kind = if message.is_shard { SubscriptionKind::Shard } else { SubscriptionKind::Channel };
            let channel =
                PubSubChannel { table: self.table.clone(), kind: kind.into(), name: message.channel };
            let message = PublishedMessage { channel: Some(channel), payload: message.payload };
            self.channels.admit(&message).await;
            let mut steps = StepCount(1);
            self.channels.deliver(&message, &mut steps);
            steps.charge().await;
        }
    }
}
