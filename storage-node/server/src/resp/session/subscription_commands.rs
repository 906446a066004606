//! Subscribing to keyspace notifications, and sending them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use placement::TableName;

use super::Session;
use crate::resp::commands::{ConnectionCommand, Handler, Spec};
use crate::resp::errors;
use crate::resp::reply::{Reply, Version};
use crate::resp::subscription_watch::SubscriptionWatch;
use crate::resp::subscriptions::{self, Subscriptions};

/// The most bytes of a channel in addition to the key: `__keyspace@TABLE__:`.
const CHANNEL_OVERHEAD_BYTES: usize = TableName::MAX_LENGTH + 16;
/// The copies of a channel while its watch starts.
const CHANNEL_COPIES: usize = 4;
/// Notifications are sent when they take this many bytes. One event may match many patterns.
const MESSAGE_BATCH_BYTES: usize = 64 << 10;

impl Session {
    /// Whether most commands are rejected because the client has subscriptions. In RESP2, clients
    /// cannot distinguish messages from replies.
    pub(super) fn is_limited_to_subscriptions(&self) -> bool {
        self.version == Version::Resp2 && self.subscriptions.count() > 0
    }

    pub(super) async fn subscribe(&mut self, words: &[Bytes], pattern: bool) -> Result<Reply, Reply> {
        let channels: Vec<Bytes> = words.iter().skip(1).map(|word| Bytes::copy_from_slice(word)).collect();
        if self.subscriptions.count() + channels.len() > subscriptions::MAX_SUBSCRIPTIONS {
            let max = subscriptions::MAX_SUBSCRIPTIONS;
            return Err(Reply::err(format!("a connection can have at most {max} subscriptions")));
        }
        let table = self.subscription_watch.as_ref().map_or(&self.table, SubscriptionWatch::table);
        let unknown = channels
            .iter()
            .find(|channel| !pattern && !subscriptions::is_notification_channel(channel, table));
        if let Some(unknown) = unknown {
            let unknown = String::from_utf8_lossy(unknown);
            return Err(Reply::err(format!(
                "channel '{unknown}' does not exist: use __keyspace@0__:KEY or __keyevent@0__:EVENT, with \
                 the table's name instead of 0 if another table is selected"
            )));
        }
        let max_bytes = self.server.operations.node().config.max_key_bytes + CHANNEL_OVERHEAD_BYTES;
        if channels.iter().any(|channel| channel.len() > max_bytes) {
            return Err(Reply::err(format!("a channel or pattern can have at most {max_bytes} bytes")));
        }
        let bytes = CHANNEL_COPIES * channels.iter().map(Bytes::len).sum::<usize>();
        let _memory = self.memory.reserve(bytes).map_err(|error| Reply::err(error.to_string()))?;
        let word = if pattern { "psubscribe" } else { "subscribe" };
        let before = self.subscriptions.clone();
        let mut replies = Vec::with_capacity(channels.len());
        for channel in channels {
            self.subscriptions.add(channel.clone(), pattern);
            replies.push(subscription_reply(word, Some(channel), self.subscriptions.count()));
        }
        let result = match &mut self.subscription_watch {
            Some(watch) => watch.update(&self.subscriptions),
            None => {
                let (server, table) = (self.server.clone(), Arc::clone(&self.table));
                SubscriptionWatch::begin(server, table, &self.subscriptions).await.map(|watch| {
                    self.subscription_watch = Some(watch);
                })
            }
        };
        if let Err(failure) = result {
            // Restore the previous subscriptions.
            self.subscriptions = before;
            let restored = self
                .subscription_watch
                .as_mut()
                .is_some_and(|watch| watch.update(&self.subscriptions).is_ok());
            if !restored {
                self.forget_subscriptions();
            }
            return Err(errors::from_failure(&failure));
        }
        self.record_subscriptions();
        Ok(Reply::Each(replies))
    }

    pub(super) fn unsubscribe(&mut self, words: &[Bytes], pattern: bool) -> Result<Reply, Reply> {
        let channels: Vec<Bytes> = match words.len() {
            0 | 1 => self.subscriptions.all(pattern),
            _ => words.iter().skip(1).cloned().collect(),
        };
        let word = if pattern { "punsubscribe" } else { "unsubscribe" };
        if channels.is_empty() {
            return Ok(subscription_reply(word, None, self.subscriptions.count()));
        }
        let mut replies = Vec::with_capacity(channels.len());
        for channel in channels {
            self.subscriptions.remove(&channel, pattern);
            replies.push(subscription_reply(word, Some(channel), self.subscriptions.count()));
        }
        self.record_subscriptions();
        if self.subscriptions.count() == 0 {
            self.subscription_watch = None;
        } else if let Some(watch) = &mut self.subscription_watch {
            watch.update(&self.subscriptions).map_err(|failure| errors::from_failure(&failure))?;
        }
        Ok(Reply::Each(replies))
    }

    pub(super) fn forget_subscriptions(&mut self) {
        self.subscriptions = Subscriptions::default();
        self.subscription_watch = None;
        self.record_subscriptions();
    }

    /// Stores the numbers of subscriptions for CLIENT LIST.
    fn record_subscriptions(&self) {
        self.registration.client.state.lock().subscriptions = self.subscriptions.counts();
    }

    /// Whether the client has subscriptions.
    pub fn has_subscriptions(&self) -> bool {
        self.subscription_watch.is_some()
    }

    /// Waits for events of the subscriptions and encodes their messages, up to a size limit. Cancel
    /// safe: no event is lost if the future is dropped. The connection ends if the caller has lost the
    /// right to the subscriptions, as in Redis.
    pub async fn next_messages(&mut self, out: &mut BytesMut) {
        let Some(watch) = &mut self.subscription_watch else { return std::future::pending().await };
        let table = Arc::clone(watch.table());
        let Ok(first) = watch.next().await else {
            self.closing = true;
            return;
        };
        let mut next = Some(first);
        while let Some(event) = next {
            for message in self.subscriptions.messages(&table, &event) {
                message.reply().write(self.version, out);
            }
            next = if out.len() < MESSAGE_BATCH_BYTES { watch.buffered() } else { None };
        }
    }
}

fn subscription_reply(word: &'static str, channel: Option<Bytes>, count: usize) -> Reply {
    let channel = channel.map_or(Reply::Null, Reply::Bulk);
    Reply::Push(vec![Reply::bulk(word), channel, Reply::count(count)])
}

pub(super) fn is_allowed_with_subscriptions(spec: &Spec) -> bool {
    matches!(
        spec.handler,
        Handler::Connection(
            ConnectionCommand::Subscribe
                | ConnectionCommand::PSubscribe
                | ConnectionCommand::Unsubscribe
                | ConnectionCommand::PUnsubscribe
                | ConnectionCommand::Ping
                | ConnectionCommand::Quit
                | ConnectionCommand::Reset
        )
    )
}
