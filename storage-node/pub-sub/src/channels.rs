//! The subscribers on this node, and the delivery of messages to them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use bytes::Bytes;
use internal::{
    DeliverMessagesRequest, DeliverMessagesResponse, ListSubscriptionsRequest, ListSubscriptionsResponse,
    PubSubChannel, PublishedMessage, SubscriberCount, SubscriptionKind,
};
use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;
use redis_commands::glob;
use runtime::admission::pacer::{Pacer, StepCount};
use runtime::memory::SharedAllocation;
use runtime::observability::metrics::Registry;
use runtime::security::access::{AccessControl, Caller};
use state_machine::partition::execution::Subscribers;

use super::pattern_index::{self, PatternIndex, REFERENCE_CHANNEL_BYTES, TooManyPatterns};
use super::remote_subscribers::RemoteSubscribers;
use super::subscriber_reports::{SubscriberReports, SubscriptionName};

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
    /// By table, and then by user. It is locked after `subscriptions`.
    patterns: RwLock<BTreeMap<String, BTreeMap<String, PatternIndex>>>,
    pacer: Arc<Pacer>,
    /// The links from other nodes.
    links: Mutex<HashMap<u64, LinkPosition>>,
    pub reports: SubscriberReports,
    pub remote: RemoteSubscribers,
    pub(super) published: Counter,
    disconnected_as_slow: Counter,
    disconnected_after_loss: Counter,
}

/// The last part of a batch that was delivered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LinkPosition {
    sequence: u64,
    part: usize,
}

/// The subscribers of each channel or pattern, by the id of their connection.
type SubscribersByName = BTreeMap<Bytes, BTreeMap<u64, Arc<dyn Inbox>>>;

/// The connection of a subscriber. Its methods are called under a lock, so they must not wait.
pub trait Inbox: Send + Sync {
    /// The caller whose rights decide which channels it receives.
    fn caller(&self) -> Caller;
    /// Queues a message. Returns false if the queue is full or the connection is closed. Without an `allocation`,
    /// each inbox counts the channel and the payload.
    fn push(&self, message: Message, allocation: Option<&Arc<SharedAllocation>>) -> bool;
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
    /// The user towards whose limit the patterns count.
    pattern_user: String,
}

impl Channels {
    pub fn new(access: Arc<AccessControl>, pacer: Arc<Pacer>, registry: &Registry) -> Arc<Self> {
        let disconnected = |reason: &str| -> Counter {
            let help = "Subscribers that were disconnected because they would have missed a message.";
            let name = "trilith_subscribers_disconnected_total";
            registry.register(name, help, &[("reason", reason)], Counter::default())
        };
        let help = "Messages that clients have published on this node.";
        Arc::new(Self {
            access,
            subscriptions: RwLock::default(),
            patterns: RwLock::default(),
            pacer,
            links: Mutex::default(),
            reports: SubscriberReports::default(),
            remote: RemoteSubscribers::default(),
            published: registry.register("trilith_published_messages_total", help, &[], Counter::default()),
            disconnected_as_slow: disconnected("slow"),
            disconnected_after_loss: disconnected("lost"),
        })
    }

    /// A subscriber without subscriptions. Its id must be unique on this node.
    pub fn subscriber(self: &Arc<Self>, id: u64, table: Arc<str>, inbox: Arc<dyn Inbox>) -> Subscriber {
        Subscriber {
            channels: Arc::clone(self),
            id,
            table,
            inbox,
            names: Default::default(),
            pattern_user: String::new(),
        }
    }

    /// Delivers a batch from another node, until a later one overtakes it. A repetition delivers only the parts
    /// that are left, because the first call may have been dropped between two of them.
    pub async fn receive(&self, batch: &DeliverMessagesRequest) -> DeliverMessagesResponse {
        let mut position = LinkPosition { sequence: batch.sequence, part: 0 };
        let mut once = |deliver: &mut dyn FnMut(&mut StepCount)| {
            position.part += 1;
            self.deliver_part(batch.link, position, deliver)
        };
        let disconnect = |inbox: &dyn Inbox| {
            self.disconnected_after_loss.inc_by(inbox.disconnect().into());
        };
        if batch.all_lost {
            let steps = once(&mut |_| {
                let subscriptions = self.subscriptions.read();
                let subscribers = subscriptions.iter().flat_map(BTreeMap::values).flat_map(BTreeMap::values);
                subscribers.flat_map(BTreeMap::values).for_each(|inbox| disconnect(inbox.as_ref()));
            });
            steps.charge().await;
        }
        for channel in &batch.lost_channels {
            let steps =
                once(&mut |steps| self.for_each_receiver(channel, steps, |_, _, inbox| disconnect(inbox)));
            steps.charge().await;
        }
        let mut receivers = vec![0; batch.messages.len()];
        for (message, count) in batch.messages.iter().zip(&mut receivers) {
            let steps = once(&mut |steps| *count = self.deliver(message, steps));
            steps.charge().await;
        }
        DeliverMessagesResponse { receivers }
    }

    /// Lists the subscriptions that the caller may read. The sender has rejected an invalid pattern.
    pub async fn list(&self, request: &ListSubscriptionsRequest) -> ListSubscriptionsResponse {
        let mut response = ListSubscriptionsResponse::default();
        let Ok(pattern) = request.pattern.clone().map(glob::Pattern::parse).transpose() else {
            return response;
        };
        let mut names = request.names.iter();
        let mut after = Unbounded;
        // The lock is not held during a match.
        let mut next = || {
            let subscriptions = self.subscriptions.read();
            let by_name = subscriptions[request.kind() as usize].get(&request.table)?;
            let (name, subscribers) = match request.names.is_empty() {
                true => by_name.range::<Bytes, _>((after.as_ref(), Unbounded)).next(),
                false => names.find_map(|name| by_name.get_key_value(name)),
            }?;
            after = Excluded(name.clone());
            Some((name.clone(), subscribers.len() as u64))
        };
        let mut bytes = 0;
        while let Some((name, subscribers)) = next() {
            StepCount(name.len() + request.readable.len()).charge().await;
            // Other names must affect neither the limit nor the time of matches, which would reveal them.
            let prefix =
                if request.kind() == SubscriptionKind::Pattern { glob::literal_prefix(&name) } else { &name };
            if !request.readable.iter().any(|readable| prefix.starts_with(readable)) {
                continue;
            }
            if let Some(pattern) = &pattern
                && !self.pacer.matches(pattern, &name).await
            {
                continue;
            }
            bytes += name.len() + size_of::<SubscriberCount>();
            if bytes > MAX_LIST_BYTES {
                response.is_truncated = true;
                break;
            }
            response.subscriptions.push(SubscriberCount { name, subscribers });
        }
        response
    }

    /// Waits until a client may publish a message. Only one with a long channel can take long to match.
    pub(super) async fn admit(&self, message: &PublishedMessage) {
        if let Some(channel) = &message.channel
            && channel.name.len() > REFERENCE_CHANNEL_BYTES
        {
            self.pacer.admit(pattern_index::max_steps(&channel.name)).await;
        }
    }

    /// Queues a message for its subscribers on this node, and returns their number.
    pub(super) fn deliver(&self, message: &PublishedMessage, steps: &mut StepCount) -> u64 {
        let Some(channel) = &message.channel else { return 0 };
        let mut receivers = 0;
        let mut copy = None;
        self.for_each_receiver(channel, steps, |kind, subscription, inbox| {
            // A queued message must not keep the whole buffer that it has arrived in.
            let (channel, payload, allocation) = copy.get_or_insert_with(|| {
                let allocation = SharedAllocation::new(channel.name.len() + message.payload.len());
                (Bytes::copy_from_slice(&channel.name), Bytes::copy_from_slice(&message.payload), allocation)
            });
            let subscription = subscription.clone();
            let message = Message { kind, subscription, channel: channel.clone(), payload: payload.clone() };
            if inbox.push(message, allocation.as_ref()) {
                receivers += 1;
            } else if inbox.disconnect() {
                self.disconnected_as_slow.inc();
            }
        });
        receivers
    }

    /// Delivers a part of a batch, unless its link has passed it.
    fn deliver_part(
        &self,
        link: u64,
        position: LinkPosition,
        deliver: &mut dyn FnMut(&mut StepCount),
    ) -> StepCount {
        let mut steps = StepCount::default();
        // The lock is held to the end, so that a late batch is not delivered at the same time as the next one.
        let mut links = self.links.lock();
        if links.get(&link).is_none_or(|last| *last < position) {
            if links.len() >= MAX_LINKS {
                links.clear();
            }
            links.insert(link, position);
            deliver(&mut steps);
        }
        steps
    }

    /// Visits the subscriptions that match a channel, and whose callers may read it.
    fn for_each_receiver(
        &self,
        channel: &PubSubChannel,
        steps: &mut StepCount,
        mut visit: impl FnMut(SubscriptionKind, &Bytes, &dyn Inbox),
    ) {
        let policy = self.access.policy();
        let subscriptions = self.subscriptions.read();
        let of_kind = |kind: SubscriptionKind| subscriptions[kind as usize].get(&channel.table);
        let mut visit_permitted = |kind, name: &Bytes, inbox: &dyn Inbox| {
            if policy.may_read(&inbox.caller(), &channel.table, &channel.name) {
                visit(kind, name, inbox);
            }
        };
        let kind = channel.kind();
        if let Some((name, inboxes)) = of_kind(kind).and_then(|by_name| by_name.get_key_value(&channel.name))
        {
            inboxes.values().for_each(|inbox| visit_permitted(kind, name, inbox.as_ref()));
        }
        let (SubscriptionKind::Channel, Some(by_name)) = (kind, of_kind(SubscriptionKind::Pattern)) else {
            return;
        };
        let patterns = self.patterns.read();
        let users = patterns.get(&channel.table).into_iter().flatten();
        let readers = users.filter(|(user, _)| policy.grants_read(user, &channel.table, &channel.name));
        for entry in readers.flat_map(|(_, index)| index.matching(&channel.name, steps)) {
            let Some((name, inboxes)) = by_name.get_key_value(entry.pattern.source()) else { continue };
            for inbox in entry.subscribers.iter().filter_map(|id| inboxes.get(id)) {
                visit_permitted(SubscriptionKind::Pattern, name, inbox.as_ref());
            }
        }
    }

    fn change_patterns<T>(&self, table: &str, user: &str, change: impl FnOnce(&mut PatternIndex) -> T) -> T {
        let mut tables = self.patterns.write();
        let users = tables.entry(table.to_owned()).or_default();
        let index = users.entry(user.to_owned()).or_default();
        let result = change(index);
        if index.is_empty() {
            users.remove(user);
        }
        if users.is_empty() {
            tables.remove(table);
        }
        result
    }

    fn remove(&self, subscriber: &Subscriber, kind: SubscriptionKind, name: &Bytes) {
        let id = subscriber.id;
        let table = &*subscriber.table;
        if kind == SubscriptionKind::Pattern {
            self.change_patterns(table, &subscriber.pattern_user, |index| index.remove(id, name));
        }
        let mut subscriptions = self.subscriptions.write();
        let Some(tables) = subscriptions.get_mut(kind as usize) else { return };
        let Some(by_name) = tables.get_mut(table) else { return };
        let Some(subscribers) = by_name.get_mut(name) else { return };
        if subscribers.remove(&id).is_some() {
            subscriber.report(kind, name, -1);
        }
        if subscribers.is_empty() {
            by_name.remove(name);
        }
        if by_name.is_empty() {
            tables.remove(table);
        }
    }
}

impl Subscribers for Channels {
    fn count(&self, channel: &PubSubChannel, steps: &mut usize) -> u64 {
        let policy = self.access.policy();
        let may_read = |user: &str| policy.grants_read(user, &channel.table, &channel.name);
        let mut pattern_steps = StepCount::default();
        let mut count = self.remote.count(channel, may_read, &mut pattern_steps);
        self.for_each_receiver(channel, &mut pattern_steps, |_, _, _| count += 1);
        *steps += pattern_steps.0 + count as usize;
        count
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

    /// The user that has subscribed to the patterns. None: there are none.
    pub fn pattern_user(&self) -> Option<&str> {
        (!self.names(SubscriptionKind::Pattern).is_empty()).then_some(&self.pattern_user)
    }

    /// Counts all patterns towards the limit of a user, or none. [`Self::add`] must follow for each. Other
    /// patterns get no messages.
    pub fn admit_patterns(&mut self, user: &str, patterns: &[glob::Pattern]) -> Result<(), TooManyPatterns> {
        if self.pattern_user().is_none() {
            user.clone_into(&mut self.pattern_user);
        }
        self.channels.change_patterns(&self.table, &self.pattern_user, |index| index.add(self.id, patterns))
    }

    /// Subscribes, and returns whether the subscription is new.
    pub fn add(&mut self, kind: SubscriptionKind, name: Bytes) -> bool {
        let mut subscriptions = self.channels.subscriptions.write();
        let by_name = subscriptions[kind as usize].entry(self.table.to_string()).or_default();
        if by_name.entry(name.clone()).or_default().insert(self.id, Arc::clone(&self.inbox)).is_none() {
            self.report(kind, &name, 1);
        }
        self.names[kind as usize].insert(name)
    }

    /// Unsubscribes, and returns whether there was such a subscription.
    pub fn remove(&mut self, kind: SubscriptionKind, name: &Bytes) -> bool {
        self.channels.remove(self, kind, name);
        self.names[kind as usize].remove(name)
    }

    /// Records that the connection closes, because it may have missed a message.
    pub fn count_loss(&self) {
        self.channels.disconnected_after_loss.inc();
    }

    fn report(&self, kind: SubscriptionKind, name: &Bytes, subscribers: i64) {
        let name = SubscriptionName { table: &self.table, kind, user: &self.pattern_user, name };
        self.channels.reports.change(name, subscribers);
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        for kind in [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::Shard] {
            self.names(kind).iter().for_each(|name| self.channels.remove(self, kind, name));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures::FutureExt as _;
    use internal::SubscriptionKind::{Channel, Pattern, Shard};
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

        fn push(&self, message: Message, _: Option<&Arc<SharedAllocation>>) -> bool {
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
        Channels::new(AccessControl::new(SecurityMode::Open), Arc::default(), &Registry::default())
    }

    fn subscribe(
        channels: &Arc<Channels>,
        id: u64,
        kind: SubscriptionKind,
        name: &'static str,
    ) -> (Subscriber, Arc<SmallInbox>) {
        let inbox = Arc::new(SmallInbox::default());
        let mut subscriber = channels.subscriber(id, "t".into(), inbox.clone());
        if kind == Pattern {
            subscriber.admit_patterns("", &[glob::Pattern::parse(name.into()).unwrap()]).unwrap();
        }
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
    fn unreadable_channels_do_not_count_for_the_size_of_a_list() {
        let channels = channels();
        let (mut subscriber, _) = subscribe(&channels, 1, Channel, "own/a");
        subscriber.add(Channel, vec![b'h'; MAX_LIST_BYTES].into());
        let list = |readable: &'static str| {
            let request = ListSubscriptionsRequest {
                table: "t".to_owned(),
                kind: Channel.into(),
                readable: vec![readable.into()],
                ..ListSubscriptionsRequest::default()
            };
            let response = channels.list(&request).now_or_never().unwrap();
            (response.subscriptions.len(), response.is_truncated)
        };
        assert_eq!(list("own/"), (1, false));
        assert_eq!(list(""), (0, true));
    }

    /// Nothing yields outside of a runtime.
    fn receive(channels: &Channels, batch: &DeliverMessagesRequest) -> DeliverMessagesResponse {
        channels.receive(batch).now_or_never().unwrap()
    }

    #[tokio::test]
    async fn a_repetition_delivers_the_rest_of_a_dropped_batch() {
        let channels = channels();
        let (_subscriber, inbox) = subscribe(&channels, 1, Pattern, "*a");
        let other = PublishedMessage { channel: Some(channel("t", Channel, "b")), payload: Bytes::new() };
        let mut long = batch(1, "first");
        long.messages.extend(vec![other; 1000]);
        long.messages.extend(batch(1, "last").messages);
        assert_eq!(channels.receive(&long).now_or_never(), None);
        channels.receive(&long).await;
        assert_eq!(*inbox.payloads.lock(), ["first", "last"]);
    }

    #[test]
    fn a_message_reaches_the_matching_subscriptions_of_its_table() {
        let channels = channels();
        let deliver = |channel| {
            channels.deliver(
                &PublishedMessage { channel: Some(channel), payload: Bytes::new() },
                &mut StepCount::default(),
            )
        };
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
        assert!(channels.patterns.read().is_empty());
    }

    #[test]
    fn late_and_repeated_batches_are_ignored() {
        let channels = channels();
        let (_subscriber, inbox) = subscribe(&channels, 1, Channel, "a");
        for batch in [batch(2, "second"), batch(1, "late"), batch(2, "second"), batch(3, "third")] {
            receive(&channels, &batch);
        }
        assert_eq!(*inbox.payloads.lock(), ["second", "third"]);
    }

    #[test]
    fn a_loss_disconnects_its_subscribers_before_the_next_message() {
        let channels = channels();
        let (_first, affected) = subscribe(&channels, 1, Pattern, "*");
        let (_second, other) = subscribe(&channels, 2, Channel, "a");
        let lost_channels = vec![channel("t", Channel, "b")];
        let response = receive(&channels, &DeliverMessagesRequest { lost_channels, ..batch(1, "next") });
        assert_eq!(response.receivers, [1]);
        assert!(affected.is_closed.load(Ordering::Relaxed) && affected.payloads.lock().is_empty());
        receive(&channels, &DeliverMessagesRequest { all_lost: true, ..batch(2, "last") });
        assert_eq!(*other.payloads.lock(), ["next"]);
        assert_eq!((channels.disconnected_after_loss.get(), channels.disconnected_as_slow.get()), (2, 0));
    }

    #[test]
    fn a_full_inbox_is_disconnected() {
        let channels = channels();
        let (_subscriber, inbox) = subscribe(&channels, 1, Channel, "a");
        let receivers: Vec<u64> =
            (1..=5).flat_map(|at| receive(&channels, &batch(at, "")).receivers).collect();
        assert_eq!(receivers, [1, 1, 1, 0, 0]);
        assert!(inbox.is_closed.load(Ordering::Relaxed));
        assert_eq!(channels.disconnected_as_slow.get(), 1);
    }
}
