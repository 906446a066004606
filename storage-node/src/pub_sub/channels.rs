//! The subscribers on this node, and the delivery of messages to them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use commands::glob;
use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;
use proto::v1::{
    DeliverMessagesRequest, DeliverMessagesResponse, ListSubscriptionsRequest, ListSubscriptionsResponse,
    PubSubChannel, PublishedMessage, SubscriberCount, SubscriptionKind,
};

use crate::observability::metrics::Registry;
use crate::security::access::{AccessControl, Caller};

/// The number of links whose sequence numbers are remembered. Each start of another node adds at most one. At
/// the limit, all are forgotten.
const MAX_LINKS: usize = 10_000;
/// A list of subscriptions is truncated at this size.
const MAX_LIST_BYTES: usize = 4 << 20;

/// The channels and patterns that have subscribers on this node.
pub struct Channels {
    access: Arc<AccessControl>,
    /// By kind, and then by the name of the table.
    subscriptions: RwLock<[BTreeMap<String, SubscribersByName>; 3]>,
    /// The highest sequence number of each link from another node.
    sequences: Mutex<HashMap<u64, u64>>,
    pub(super) published: Counter,
    disconnected_as_slow: Counter,
    disconnected_after_loss: Counter,
}

/// The subscribers of each channel or pattern, by the id of their connection.
type SubscribersByName = BTreeMap<Bytes, BTreeMap<u64, Arc<dyn Inbox>>>;

/// The connection of a subscriber. Its methods are called under a lock, so they must not wait.
pub trait Inbox: Send + Sync {
    /// The caller whose rights decide which channels it receives.
    fn caller(&self) -> Caller;
    /// Queues a message. Returns false if the queue is full or the connection is closed.
    fn push(&self, message: Message) -> bool;
    /// Closes the connection. Returns false if it was closed before.
    fn disconnect(&self) -> bool;
}

/// A message for one subscription.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub kind: SubscriptionKind,
    /// The channel or pattern of the subscription.
    pub subscription: Bytes,
    pub channel: Bytes,
    pub payload: Bytes,
}

/// The subscriptions of one connection to the channels of one table. Dropping it ends them.
pub struct Subscriber {
    channels: Arc<Channels>,
    id: u64,
    table: Arc<str>,
    inbox: Arc<dyn Inbox>,
    /// By kind.
    names: [BTreeSet<Bytes>; 3],
}

impl Channels {
    pub fn new(access: Arc<AccessControl>, registry: &Registry) -> Arc<Self> {
        let disconnected = |reason: &str| -> Counter {
            let help = "Subscribers that were disconnected because they would have missed a message.";
            let name = "trilith_subscribers_disconnected_total";
            registry.register(name, help, &[("reason", reason)], Counter::default())
        };
        let help = "Messages that clients have published on this node.";
        Arc::new(Self {
            access,
            subscriptions: RwLock::default(),
            sequences: Mutex::default(),
            published: registry.register("trilith_published_messages_total", help, &[], Counter::default()),
            disconnected_as_slow: disconnected("slow"),
            disconnected_after_loss: disconnected("lost"),
        })
    }

    /// A subscriber without subscriptions. Its id must be unique on this node.
    pub fn subscriber(self: &Arc<Self>, id: u64, table: Arc<str>, inbox: Arc<dyn Inbox>) -> Subscriber {
        Subscriber { channels: Arc::clone(self), id, table, inbox, names: Default::default() }
    }

    /// Delivers a batch from another node, unless it is a repetition or a later one has overtaken it.
    pub fn receive(&self, batch: &DeliverMessagesRequest) -> DeliverMessagesResponse {
        // The lock is held to the end, so that a late batch is not delivered at the same time as the next
        // one.
        let mut sequences = self.sequences.lock();
        if sequences.get(&batch.link).is_some_and(|highest| *highest >= batch.sequence) {
            return DeliverMessagesResponse::default();
        }
        if sequences.len() >= MAX_LINKS {
            sequences.clear();
        }
        sequences.insert(batch.link, batch.sequence);
        let disconnect = |inbox: &dyn Inbox| {
            self.disconnected_after_loss.inc_by(inbox.disconnect().into());
        };
        if batch.all_lost {
            let subscriptions = self.subscriptions.read();
            let subscribers = subscriptions.iter().flat_map(BTreeMap::values).flat_map(BTreeMap::values);
            subscribers.flat_map(BTreeMap::values).for_each(|inbox| disconnect(inbox.as_ref()));
        }
        for channel in &batch.lost_channels {
            self.for_each_receiver(channel, |_, _, inbox| disconnect(inbox));
        }
        let receivers = batch.messages.iter().map(|message| self.deliver(message)).collect();
        DeliverMessagesResponse { receivers }
    }

    /// Lists subscriptions, without a check of rights.
    pub fn list(&self, request: &ListSubscriptionsRequest) -> ListSubscriptionsResponse {
        let mut response = ListSubscriptionsResponse::default();
        let subscriptions = self.subscriptions.read();
        let Some(by_name) = subscriptions[request.kind() as usize].get(&request.table) else {
            return response;
        };
        let all = request.names.is_empty().then_some(by_name).into_iter().flatten();
        let named = request.names.iter().filter_map(|name| by_name.get_key_value(name));
        let mut bytes = 0;
        for (name, subscribers) in all.chain(named) {
            if request.pattern.as_ref().is_some_and(|pattern| !glob::matches(pattern, name)) {
                continue;
            }
            bytes += name.len() + size_of::<SubscriberCount>();
            if bytes > MAX_LIST_BYTES {
                response.is_truncated = true;
                break;
            }
            let subscribers = subscribers.len() as u64;
            response.subscriptions.push(SubscriberCount { name: name.clone(), subscribers });
        }
        response
    }

    /// Queues a message for its subscribers on this node, and returns their number.
    pub(super) fn deliver(&self, message: &PublishedMessage) -> u64 {
        let Some(channel) = &message.channel else { return 0 };
        let (mut receivers, mut copy) = (0, None::<(Bytes, Bytes)>);
        self.for_each_receiver(channel, |kind, subscription, inbox| {
            // A queued message must not keep the whole buffer that it has arrived in.
            let (channel, payload) = copy
                .get_or_insert_with(|| {
                    (Bytes::copy_from_slice(&channel.name), Bytes::copy_from_slice(&message.payload))
                })
                .clone();
            if inbox.push(Message { kind, subscription: subscription.clone(), channel, payload }) {
                receivers += 1;
            } else if inbox.disconnect() {
                self.disconnected_as_slow.inc();
            }
        });
        receivers
    }

    /// Visits the subscriptions that match a channel, and whose callers may read it.
    fn for_each_receiver(
        &self,
        channel: &PubSubChannel,
        mut visit: impl FnMut(SubscriptionKind, &Bytes, &dyn Inbox),
    ) {
        let (policy, subscriptions) = (self.access.policy(), self.subscriptions.read());
        let of_kind = |kind: SubscriptionKind| subscriptions[kind as usize].get(&channel.table);
        let kind = channel.kind();
        let exact = of_kind(kind).and_then(|by_name| by_name.get_key_value(&channel.name));
        let patterns = of_kind(SubscriptionKind::Pattern).filter(|_| kind == SubscriptionKind::Channel);
        let patterns = patterns.into_iter().flatten().filter(|entry| glob::matches(entry.0, &channel.name));
        let exact = exact.into_iter().map(|entry| (kind, entry));
        let patterns = patterns.map(|entry| (SubscriptionKind::Pattern, entry));
        for (kind, (name, subscribers)) in exact.chain(patterns) {
            for inbox in subscribers.values() {
                if policy.may_read(&inbox.caller(), &channel.table, &channel.name) {
                    visit(kind, name, inbox.as_ref());
                }
            }
        }
    }

    fn remove(&self, id: u64, table: &str, kind: usize, name: &Bytes) {
        let mut subscriptions = self.subscriptions.write();
        let Some(tables) = subscriptions.get_mut(kind) else { return };
        let Some(by_name) = tables.get_mut(table) else { return };
        let Some(subscribers) = by_name.get_mut(name) else { return };
        subscribers.remove(&id);
        if subscribers.is_empty() {
            by_name.remove(name);
        }
        if by_name.is_empty() {
            tables.remove(table);
        }
    }
}

impl Subscriber {
    pub fn table(&self) -> &Arc<str> {
        &self.table
    }

    /// The subscribed channels or patterns.
    pub fn names(&self, kind: SubscriptionKind) -> &BTreeSet<Bytes> {
        &self.names[kind as usize]
    }

    /// Subscribes, and returns whether the subscription is new.
    pub fn add(&mut self, kind: SubscriptionKind, name: Bytes) -> bool {
        let mut subscriptions = self.channels.subscriptions.write();
        let by_name = subscriptions[kind as usize].entry(self.table.to_string()).or_default();
        by_name.entry(name.clone()).or_default().insert(self.id, Arc::clone(&self.inbox));
        self.names[kind as usize].insert(name)
    }

    /// Unsubscribes, and returns whether there was such a subscription.
    pub fn remove(&mut self, kind: SubscriptionKind, name: &Bytes) -> bool {
        self.channels.remove(self.id, &self.table, kind as usize, name);
        self.names[kind as usize].remove(name)
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for (kind, names) in self.names.iter().enumerate() {
            names.iter().for_each(|name| self.channels.remove(self.id, &self.table, kind, name));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use proto::v1::SubscriptionKind::{Channel, Pattern, Shard};
    use state_machine::access::SecurityMode;

    use super::*;

    /// It has room for three messages.
    #[derive(Default)]
    struct SmallInbox {
        payloads: Mutex<Vec<Bytes>>,
        is_closed: AtomicBool,
    }

    impl Inbox for SmallInbox {
        fn caller(&self) -> Caller {
            Caller::Anonymous
        }

        fn push(&self, message: Message) -> bool {
            let mut payloads = self.payloads.lock();
            let has_room = payloads.len() < 3 && !self.is_closed.load(Ordering::Relaxed);
            payloads.extend(has_room.then_some(message.payload));
            has_room
        }

        fn disconnect(&self) -> bool {
            !self.is_closed.swap(true, Ordering::Relaxed)
        }
    }

    fn channels() -> Arc<Channels> {
        Channels::new(AccessControl::new(SecurityMode::Open), &Registry::default())
    }

    fn subscribe(
        channels: &Arc<Channels>,
        id: u64,
        kind: SubscriptionKind,
        name: &'static str,
    ) -> (Subscriber, Arc<SmallInbox>) {
        let inbox = Arc::new(SmallInbox::default());
        let mut subscriber = channels.subscriber(id, "t".into(), inbox.clone());
        subscriber.add(kind, name.into());
        (subscriber, inbox)
    }

    fn channel(table: &str, kind: SubscriptionKind, name: &'static str) -> PubSubChannel {
        PubSubChannel { table: table.to_owned(), kind: kind.into(), name: name.into() }
    }

    fn batch(sequence: u64, payload: &'static str) -> DeliverMessagesRequest {
        let message = PublishedMessage { channel: Some(channel("t", Channel, "a")), payload: payload.into() };
        DeliverMessagesRequest { sequence, messages: vec![message], ..DeliverMessagesRequest::default() }
    }

    #[test]
    fn a_message_reaches_the_matching_subscriptions_of_its_table() {
        let channels = channels();
        let deliver =
            |channel| channels.deliver(&PublishedMessage { channel: Some(channel), payload: Bytes::new() });
        let subscribers = [(1, Channel, "a"), (2, Pattern, "a*"), (3, Shard, "a")]
            .map(|(id, kind, name)| subscribe(&channels, id, kind, name));
        assert_eq!(deliver(channel("t", Channel, "a")), 2);
        assert_eq!(deliver(channel("t", Channel, "ab")), 1);
        assert_eq!(deliver(channel("t", Shard, "a")), 1);
        assert_eq!(deliver(channel("other", Channel, "a")), 0);
        channels.access.raise_mode(SecurityMode::Required);
        assert_eq!(deliver(channel("t", Channel, "a")), 0, "anonymous clients have no rights");
        drop(subscribers);
        assert!(channels.subscriptions.read().iter().all(BTreeMap::is_empty));
    }

    #[test]
    fn late_and_repeated_batches_are_ignored() {
        let channels = channels();
        let (_subscriber, inbox) = subscribe(&channels, 1, Channel, "a");
        for batch in [batch(2, "second"), batch(1, "late"), batch(2, "second"), batch(3, "third")] {
            channels.receive(&batch);
        }
        assert_eq!(*inbox.payloads.lock(), ["second", "third"]);
    }

    #[test]
    fn a_loss_disconnects_its_subscribers_before_the_next_message() {
        let channels = channels();
        let (_first, affected) = subscribe(&channels, 1, Pattern, "*");
        let (_second, other) = subscribe(&channels, 2, Channel, "a");
        let lost_channels = vec![channel("t", Channel, "b")];
        let response = channels.receive(&DeliverMessagesRequest { lost_channels, ..batch(1, "next") });
        assert_eq!(response.receivers, [1]);
        assert!(affected.is_closed.load(Ordering::Relaxed) && affected.payloads.lock().is_empty());
        channels.receive(&DeliverMessagesRequest { all_lost: true, ..batch(2, "last") });
        assert_eq!(*other.payloads.lock(), ["next"]);
        assert_eq!((channels.disconnected_after_loss.get(), channels.disconnected_as_slow.get()), (2, 0));
    }

    #[test]
    fn a_full_inbox_is_disconnected() {
        let channels = channels();
        let (_subscriber, inbox) = subscribe(&channels, 1, Channel, "a");
        let receivers: Vec<u64> = (1..=5).flat_map(|at| channels.receive(&batch(at, "")).receivers).collect();
        assert_eq!(receivers, [1, 1, 1, 0, 0]);
        assert!(inbox.is_closed.load(Ordering::Relaxed));
        assert_eq!(channels.disconnected_as_slow.get(), 1);
    }
}
