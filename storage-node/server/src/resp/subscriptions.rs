//! The subscriptions of a Redis connection. They belong to the table that was selected at the first one.
//!
//! ```text
//!   publishers ─▶ pub_sub ─▶ queue ─────────┬─▶ connection
//!   writes ─────▶ table watches ─────────▶ notifier ──────┘
//! ```

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::OptionFuture;
use instance::Node;
pub(crate) use internal::SubscriptionKind;
use pub_sub::{Message, MessageWatch, Subscriber, TooManyPatterns};
use redis_commands::glob::Pattern;
use redis_commands::reply::{Reply, Version};
use runtime::memory::Claim;
use runtime::security::access::{Action, Caller};
use state_machine::access::AccessPolicy;
use tokio::sync::watch;

use self::notifications::gets_notifications;
use self::notifier::Notifier;
use self::queue::{MessageQueue, Push, QueuedPush};
use super::tracking;

pub(crate) mod notifications;
pub(crate) mod notifier;
pub(crate) mod queue;
mod table_watch;

/// The approximate memory of a subscription without its name, in the connection and in the node.
const SUBSCRIPTION_BYTES: usize = 640;
/// The same for a pattern, which is also in an index.
const PATTERN_SUBSCRIPTION_BYTES: usize = 2640;
/// Messages are sent when they take this many bytes.
const MESSAGE_BATCH_BYTES: usize = 32 << 10;
/// A larger payload is not copied for each subscriber.
const MAX_COPIED_PAYLOAD_BYTES: usize = 16 << 10;

/// The subscriptions of a connection.
#[derive(Default)]
pub(crate) struct Subscriptions {
    /// `None` without subscriptions.
    active: Option<ActiveSubscriptions>,
    /// For those that also get keyspace notifications.
    pub notifier: Option<Box<Notifier>>,
    held_bytes: usize,
}

struct ActiveSubscriptions {
    subscriber: Subscriber,
    queue: Arc<MessageQueue>,
    /// It delivers the messages of scripts and transactions.
    message_watch: Arc<MessageWatch>,
    policy: watch::Receiver<Arc<AccessPolicy>>,
}

/// The payload of the last encoded message. It must be sent next, followed by a line break.
pub(crate) struct SharedPayload {
    pub bytes: Bytes,
    _claim: Option<Claim>,
}

/// The caller may no longer read a subscribed channel, or may have missed a message.
pub(crate) struct SubscriptionLost;

impl Subscriptions {
    /// Prepares for the first subscription of the connection with this id.
    pub(crate) fn start(
        &mut self,
        node: &Node,
        id: u64,
        table: Arc<str>,
        queue: Arc<MessageQueue>,
        message_watch: Arc<MessageWatch>,
    ) {
        let subscriber = node.channels.subscriber(id, table, queue.clone());
        let mut policy = node.access.changes();
        // The policy may have changed since the rights were checked.
        policy.mark_changed();
        self.active = Some(ActiveSubscriptions { subscriber, queue, message_watch, policy });
    }

    /// The table of the channels. `None` without subscriptions.
    pub(crate) fn table(&self) -> Option<&Arc<str>> {
        self.active.as_ref().map(|active| active.subscriber.table())
    }

    /// The numbers of channels, patterns and shard channels.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::Shard]
            .map(|kind| self.active.as_ref().map_or(0, |active| active.subscriber.names(kind).len()))
    }

    /// The memory of the subscriptions. The queue and the watches reserve their own.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// All subscriptions of one kind.
    pub(crate) fn names(&self, kind: SubscriptionKind) -> Vec<Bytes> {
        self.active.iter().flat_map(|active| active.subscriber.names(kind)).cloned().collect()
    }

    /// See [`Subscriber::admit_patterns`].
    pub(crate) fn admit_patterns(
        &mut self,
        caller: &Caller,
        patterns: &[Pattern],
    ) -> Result<(), TooManyPatterns> {
        let Some(active) = self.active.as_mut().filter(|_| !patterns.is_empty()) else { return Ok(()) };
        active.subscriber.admit_patterns(caller.user_name(), patterns)
    }

    /// Subscribes to published messages, after [`Self::start`].
    pub(crate) fn add(&mut self, kind: SubscriptionKind, name: &Bytes) {
        if self.active.as_mut().is_some_and(|active| active.subscriber.add(kind, name.clone())) {
            self.held_bytes += name.len() + subscription_bytes(kind);
        }
    }

    /// Unsubscribes from published messages.
    pub(crate) fn remove(&mut self, kind: SubscriptionKind, name: &Bytes) {
        if self.active.as_mut().is_some_and(|active| active.subscriber.remove(kind, name)) {
            self.held_bytes -= name.len() + subscription_bytes(kind);
        }
    }

    /// Whether a message may be missing. The connection must close then.
    pub(crate) fn has_gap(&self) -> bool {
        self.active.as_ref().is_some_and(|active| active.message_watch.has_ended())
    }

    /// The published messages that were not sent yet.
    pub(crate) fn queue(&self) -> Option<&MessageQueue> {
        self.active.as_ref().map(|active| &*active.queue)
    }

    /// Waits for messages and keyspace notifications, and encodes them, up to a size limit. Cancel safe.
    pub(crate) async fn receive(
        &mut self,
        caller: &Caller,
        version: Version,
        out: &mut BytesMut,
    ) -> Result<Option<SharedPayload>, SubscriptionLost> {
        let Some(active) = &mut self.active else { return std::future::pending().await };
        let notified = OptionFuture::from(self.notifier.as_deref_mut().map(Notifier::wait));
        tokio::select! {
            waited = active.wait(caller) => waited?,
            Some(notified) = notified => {
                notified.map_err(|_| SubscriptionLost)?;
                self.notifier.iter_mut().for_each(|notifier| notifier.write(version, out));
            }
        }
        // The watch of a later subscriber may have queued messages from behind a gap.
        while out.len() < MESSAGE_BATCH_BYTES
            && let Some(QueuedPush { push, claim }) =
                active.queue.pop().filter(|_| !active.message_watch.has_ended())
        {
            match push {
                Push::Message(message) if message.payload.len() > MAX_COPIED_PAYLOAD_BYTES => {
                    let bytes = write_without_payload(message, version, out);
                    return Ok(Some(SharedPayload { bytes, _claim: claim }));
                }
                push => push.into_reply(version).write(version, out),
            }
        }
        Ok(None)
    }
}

impl ActiveSubscriptions {
    /// Waits until the queue has a message. Cancel safe.
    async fn wait(&mut self, caller: &Caller) -> Result<(), SubscriptionLost> {
        if self.queue.set_caller(caller) {
            self.policy.mark_changed();
        }
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.policy.changed() => {}
                () = self.message_watch.ended() => {
                    self.subscriber.count_loss();
                    return Err(SubscriptionLost);
                }
                () = self.queue.wait() => return Ok(()),
            }
            if !self.is_permitted(caller) {
                return Err(SubscriptionLost);
            }
        }
    }

    fn is_permitted(&self, caller: &Caller) -> bool {
        let policy = Arc::clone(&self.policy.borrow());
        let table = self.subscriber.table();
        let may_read_all = |kind: SubscriptionKind| {
            let mut names = self.subscriber.names(kind).iter();
            names.all(|name| !needs_read_right(kind, name) || policy.may_read(caller, table, name))
        };
        let may_keep_patterns =
            |user| user == caller.user_name() && policy.check(caller, Action::ReadTable(table)).is_ok();
        policy.check(caller, Action::Inspect).is_ok()
            && self.subscriber.pattern_user().is_none_or(may_keep_patterns)
            && may_read_all(SubscriptionKind::Channel)
            && may_read_all(SubscriptionKind::Shard)
    }
}

/// The approximate memory of a subscription without its name.
pub(crate) fn subscription_bytes(kind: SubscriptionKind) -> usize {
    if kind == SubscriptionKind::Pattern { PATTERN_SUBSCRIPTION_BYTES } else { SUBSCRIPTION_BYTES }
}

/// Whether a subscription needs the right to read the key with its name. For a pattern, each message is
/// checked instead. For keyspace notifications and invalidations, their keys are checked.
pub(crate) fn needs_read_right(kind: SubscriptionKind, name: &Bytes) -> bool {
    kind != SubscriptionKind::Pattern && !gets_notifications(kind, name) && name != tracking::CHANNEL
}

/// Encodes a message up to the start of its payload, and returns that.
fn write_without_payload(message: Message, version: Version, out: &mut BytesMut) -> Bytes {
    let payload = message.payload.clone();
    let length = Reply::Encoded(format!("${}\r\n", payload.len()).into());
    reply_with_payload(message, length).write(version, out);
    payload
}

/// A message in the form that is sent.
fn message_reply(mut message: Message) -> Reply {
    let payload = Reply::Bulk(std::mem::take(&mut message.payload));
    reply_with_payload(message, payload)
}

fn reply_with_payload(message: Message, payload: Reply) -> Reply {
    let channel = Reply::Bulk(message.channel);
    Reply::Push(match message.kind {
        SubscriptionKind::Channel => vec![Reply::bulk("message"), channel, payload],
        SubscriptionKind::Pattern => {
            vec![Reply::bulk("pmessage"), Reply::Bulk(message.subscription), channel, payload]
        }
        SubscriptionKind::Shard => vec![Reply::bulk("smessage"), channel, payload],
    })
}
