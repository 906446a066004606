//! The subscriptions of a Redis connection. They belong to the table that was selected at the first one.
//!
//! ```text
//!   publishers ─▶ storage_node::pub_sub ─▶ queue ─────────┬─▶ connection
//!   writes ─────▶ subscription watch ────▶ notifications ─┘
//! ```

use std::sync::Arc;

use bytes::Bytes;
use commands::glob::Pattern;
use commands::reply::Reply;
pub use proto::v1::SubscriptionKind;
use state_machine::access::AccessPolicy;
use storage_node::node::Node;
use storage_node::pub_sub::{Message, Subscriber, TooManyPatterns};
use storage_node::security::access::{Action, Caller};
use tokio::sync::watch;

use self::notifications::{Notifications, gets_notifications};
use self::queue::MessageQueue;

pub mod notifications;
pub mod queue;

/// The approximate memory of a subscription without its name, in the connection and in the node.
const SUBSCRIPTION_BYTES: usize = 400;
/// The same for a pattern, which is also in an index.
const PATTERN_SUBSCRIPTION_BYTES: usize = 2400;

/// The subscriptions of a connection.
#[derive(Default)]
pub struct Subscriptions {
    /// `None` without subscriptions.
    active: Option<ActiveSubscriptions>,
    /// Those that also get keyspace notifications.
    pub notifications: Notifications,
    held_bytes: usize,
}

struct ActiveSubscriptions {
    subscriber: Subscriber,
    queue: Arc<MessageQueue>,
    policy: watch::Receiver<Arc<AccessPolicy>>,
}

/// The caller may no longer read a subscribed channel.
pub struct AccessLost;

impl Subscriptions {
    /// Prepares for the first subscription of the connection with this id.
    pub fn start(&mut self, node: &Node, id: u64, table: Arc<str>, queue: MessageQueue) {
        let queue = Arc::new(queue);
        let subscriber = node.channels.subscriber(id, table, queue.clone());
        let mut policy = node.access.changes();
        // The policy may have changed since the rights were checked.
        policy.mark_changed();
        self.active = Some(ActiveSubscriptions { subscriber, queue, policy });
    }

    /// The table of the channels. `None` without subscriptions.
    pub fn table(&self) -> Option<&Arc<str>> {
        self.active.as_ref().map(|active| active.subscriber.table())
    }

    /// The numbers of channels, patterns and shard channels.
    pub fn counts(&self) -> [usize; 3] {
        [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::Shard]
            .map(|kind| self.active.as_ref().map_or(0, |active| active.subscriber.names(kind).len()))
    }

    /// The memory of the subscriptions. The queue reserves its own.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// All subscriptions of one kind.
    pub fn names(&self, kind: SubscriptionKind) -> Vec<Bytes> {
        self.active.iter().flat_map(|active| active.subscriber.names(kind)).cloned().collect()
    }

    /// See [`Subscriber::admit_patterns`].
    pub fn admit_patterns(&mut self, caller: &Caller, patterns: &[Pattern]) -> Result<(), TooManyPatterns> {
        let Some(active) = self.active.as_mut().filter(|_| !patterns.is_empty()) else { return Ok(()) };
        active.subscriber.admit_patterns(caller.user_name(), patterns)
    }

    /// Subscribes to published messages, after [`Self::start`].
    pub fn add(&mut self, kind: SubscriptionKind, name: &Bytes) {
        if self.active.as_mut().is_some_and(|active| active.subscriber.add(kind, name.clone())) {
            self.held_bytes += name.len() + subscription_bytes(kind);
        }
    }

    /// Unsubscribes from published messages.
    pub fn remove(&mut self, kind: SubscriptionKind, name: &Bytes) {
        if self.active.as_mut().is_some_and(|active| active.subscriber.remove(kind, name)) {
            self.held_bytes -= name.len() + subscription_bytes(kind);
        }
    }

    /// The published messages that were not sent yet.
    pub fn queue(&self) -> Option<&MessageQueue> {
        self.active.as_ref().map(|active| &*active.queue)
    }

    /// Waits until the queue has a message. Cancel safe.
    pub async fn wait(&mut self, caller: &Caller) -> Result<(), AccessLost> {
        let Some(active) = &mut self.active else { return std::future::pending().await };
        if active.queue.set_caller(caller) {
            active.policy.mark_changed();
        }
        loop {
            tokio::select! {
                biased;
                Ok(()) = active.policy.changed() => {}
                () = active.queue.wait() => return Ok(()),
            }
            if !active.is_permitted(caller) {
                return Err(AccessLost);
            }
        }
    }
}

impl ActiveSubscriptions {
    fn is_permitted(&self, caller: &Caller) -> bool {
        let (policy, table) = (Arc::clone(&self.policy.borrow()), self.subscriber.table());
        let may_read_all = |kind: SubscriptionKind| {
            let mut names = self.subscriber.names(kind).iter();
            names.all(|name| !needs_read_right(kind, name, table) || policy.may_read(caller, table, name))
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
pub fn subscription_bytes(kind: SubscriptionKind) -> usize {
    if kind == SubscriptionKind::Pattern { PATTERN_SUBSCRIPTION_BYTES } else { SUBSCRIPTION_BYTES }
}

/// Whether a subscription needs the right to read the key with its name. For a pattern, each message is
/// checked instead. For keyspace notifications, the watch checks the keys.
pub fn needs_read_right(kind: SubscriptionKind, name: &[u8], table: &str) -> bool {
    kind != SubscriptionKind::Pattern && !gets_notifications(kind, name, table)
}

/// A message in the form that is sent.
pub fn message_reply(message: Message) -> Reply {
    let (channel, payload) = (Reply::Bulk(message.channel), Reply::Bulk(message.payload));
    Reply::Push(match message.kind {
        SubscriptionKind::Channel => vec![Reply::bulk("message"), channel, payload],
        SubscriptionKind::Pattern => {
            vec![Reply::bulk("pmessage"), Reply::Bulk(message.subscription), channel, payload]
        }
        SubscriptionKind::Shard => vec![Reply::bulk("smessage"), channel, payload],
    })
}
