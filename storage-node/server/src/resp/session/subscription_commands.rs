//! Publish and subscribe: the commands, and the sending of messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, OptionFuture};
use futures::{FutureExt as _, StreamExt as _};
use internal::{ListSubscriptionsRequest, PubSubChannel};
use proto::{Right, failure};
use redis_commands::arguments::{is, quoted, rest, word};
use redis_commands::glob::Pattern;
use redis_commands::reply::{Reply, Version};
use runtime::admission::pacer::StepCount;
use runtime::security::access::Action;

use super::Session;
use crate::Operations;
use crate::channels::{admit, publish};
use crate::resp::command_batch::OPERATION_TIMEOUT;
use crate::resp::errors::CommandError;
use crate::resp::subscriptions::notifications::gets_notifications;
use crate::resp::subscriptions::notifier::Notifier;
use crate::resp::subscriptions::queue::MessageQueue;
use crate::resp::subscriptions::{
    SharedPayload, SubscriptionKind, Subscriptions, needs_read_right, subscription_bytes,
};
use crate::resp::tracking::Tracking;

/// The most subscriptions of a connection. Some libraries use one channel for each running job.
const MAX_SUBSCRIPTIONS: usize = 100_000;
/// The most patterns of a connection. Those of a user also have a common limit.
const MAX_PATTERNS: usize = 1_000;
/// The most subscriptions of a connection that get keyspace notifications.
const MAX_NOTIFICATION_SUBSCRIPTIONS: usize = 1_000;
/// The most channels in PUBSUB NUMSUB.
const MAX_COUNTED_CHANNELS: usize = 1_000;
/// The copies of a channel while its watch starts.
const CHANNEL_COPIES: usize = 4;

impl Session {
    /// Whether the client has subscriptions.
    pub(crate) fn has_subscriptions(&self) -> bool {
        self.subscriptions.table().is_some()
    }

    /// Whether most commands are rejected because the client has subscriptions. In RESP2, clients
    /// cannot distinguish messages from replies.
    pub(super) fn is_limited_to_subscriptions(&self) -> bool {
        self.version == Version::Resp2 && self.has_subscriptions()
    }

    /// SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE. After an error, none of the subscriptions is added.
    pub(super) async fn subscribe(
        &mut self,
        words: &[Bytes],
        kind: SubscriptionKind,
    ) -> Result<Reply, CommandError> {
        let operations = self.server.operations.clone();
        let names = rest(words, 1);
        let table = Arc::clone(self.subscriptions.table().unwrap_or(&self.table));
        let [channels, patterns, shards] = self.subscriptions.counts();
        check_count("subscriptions", channels + patterns + shards + names.len(), MAX_SUBSCRIPTIONS)?;
        if kind == SubscriptionKind::Pattern {
            check_count("patterns", patterns + names.len(), MAX_PATTERNS)?;
        }
        let member = admit(&operations, names).await?;
        for name in names.iter().filter(|name| needs_read_right(kind, name)) {
            self.server.require(Action::Keys { table: &table, prefix: name, right: Right::Read })?;
        }
        let bytes = names.iter().map(|name| CHANNEL_COPIES * name.len() + subscription_bytes(kind)).sum();
        let _memory = self.memory.reserve(bytes).map_err(|_| failure::memory_limit_reached())?;
        let names: Vec<Bytes> = names.iter().map(|name| Bytes::copy_from_slice(name)).collect();
        let patterns = match kind {
            SubscriptionKind::Pattern => parse_patterns(&operations, &table, &names).await?,
            SubscriptionKind::Channel | SubscriptionKind::Shard => Vec::new(),
        };
        if !self.has_subscriptions() {
            let messages =
                member.committed_messages.watch(&operations.context(OPERATION_TIMEOUT), &table).await?;
            let client = &self.registration.client;
            let queue = Arc::new(MessageQueue::new(
                operations.caller().clone(),
                self.memory.empty_reservation(),
                client.kill.clone(),
            ));
            client.state.lock().queue = Arc::downgrade(&queue);
            self.subscriptions.start(operations.node(), client.id, Arc::clone(&table), queue, messages);
        }
        let notified: Vec<&Bytes> = names.iter().filter(|name| gets_notifications(kind, name)).collect();
        let earlier = self
            .subscriptions
            .notifier
            .as_ref()
            .filter(|_| !notified.is_empty())
            .map(|notifier| notifier.subscriptions.clone());
        let admitted = self.watch_notifications(table, &notified, &patterns).await.and_then(|()| {
            let admitted = self.subscriptions.admit_patterns(operations.caller(), &patterns);
            admitted.map_err(|error| CommandError::new(error.to_string()))
        });
        if let Err(error) = admitted {
            if let Some(notifier) = self.subscriptions.notifier.as_mut().filter(|_| !notified.is_empty()) {
                notifier.subscriptions = earlier.unwrap_or_default();
            }
            self.release_unused(!notified.is_empty())?;
            return Err(error);
        }
        let command = ["subscribe", "psubscribe", "ssubscribe"][kind as usize];
        let mut replies = Vec::with_capacity(names.len());
        for name in names {
            self.subscriptions.add(kind, &name);
            replies.push(self.confirmation(command, kind, Some(name)));
        }
        self.record_subscriptions();
        operations.node().channels.reports.flush().await;
        Ok(Reply::Each(replies))
    }

    /// Adds the subscriptions to keyspace notifications with these names. They are channels if there are no patterns.
    async fn watch_notifications(
        &mut self,
        table: Arc<str>,
        names: &[&Bytes],
        patterns: &[Pattern],
    ) -> Result<(), CommandError> {
        if names.is_empty() {
            return Ok(());
        }
        let notifier = match &mut self.subscriptions.notifier {
            Some(notifier) => notifier,
            none => none.insert(Box::new(Notifier::new(self.server.clone(), self.memory.clone(), table)?)),
        };
        if patterns.is_empty() {
            names.iter().for_each(|name| notifier.subscriptions.add_channel(Bytes::clone(name)));
        }
        for pattern in
            patterns.iter().filter(|pattern| gets_notifications(SubscriptionKind::Pattern, pattern.source()))
        {
            notifier.subscriptions.add_pattern(pattern.clone());
        }
        let what = "subscriptions to keyspace notifications";
        check_count(what, notifier.subscriptions.count(), MAX_NOTIFICATION_SUBSCRIPTIONS)?;
        Ok(notifier.start().await?)
    }

    /// UNSUBSCRIBE, PUNSUBSCRIBE and SUNSUBSCRIBE.
    pub(super) async fn unsubscribe(
        &mut self,
        words: &[Bytes],
        kind: SubscriptionKind,
    ) -> Result<Reply, CommandError> {
        let names = match rest(words, 1) {
            [] => self.subscriptions.names(kind),
            names => names.to_vec(),
        };
        let command = ["unsubscribe", "punsubscribe", "sunsubscribe"][kind as usize];
        if names.is_empty() {
            return Ok(self.confirmation(command, kind, None));
        }
        let mut confirmations = Vec::with_capacity(names.len());
        let mut changes_watch = false;
        for name in names {
            self.subscriptions.remove(kind, &name);
            changes_watch |= self
                .subscriptions
                .notifier
                .as_mut()
                .is_some_and(|notifier| notifier.subscriptions.remove(kind, &name));
            confirmations.push(self.confirmation(command, kind, Some(name)));
        }
        // Publishers have counted this client as a receiver of these, and it expects none after the
        // confirmation.
        let queued = self.subscriptions.queue().map_or_default(MessageQueue::take_all);
        if self.subscriptions.has_gap() {
            self.closing = true;
            return Ok(Reply::Each(Vec::new()));
        }
        self.release_unused(changes_watch)?;
        self.server.operations.node().channels.reports.flush().await;
        Ok(Reply::Each(
            queued.into_iter().map(|push| push.into_reply(self.version)).chain(confirmations).collect(),
        ))
    }

    /// Reduces the queue and the watch to what the subscriptions need.
    fn release_unused(&mut self, changes_watch: bool) -> Result<(), CommandError> {
        if self.subscriptions.counts() == [0; 3] {
            self.forget_subscriptions();
        }
        self.record_subscriptions();
        self.subscriptions.notifier.take_if(|notifier| notifier.subscriptions.count() == 0);
        if changes_watch
            && let Some(notifier) = &mut self.subscriptions.notifier
            && let Err(failure) = notifier.update()
        {
            self.closing = true;
            return Err(failure.into());
        }
        Ok(())
    }

    /// PUBLISH and SPUBLISH. The future does not borrow the session, which is not `Sync`.
    pub(super) fn publish(
        &self,
        channel: &Bytes,
        message: &Bytes,
        kind: SubscriptionKind,
    ) -> BoxFuture<'static, Result<Reply, CommandError>> {
        let channel =
            PubSubChannel { table: self.table.to_string(), kind: kind.into(), name: channel.clone() };
        let operations = self.server.operations.clone();
        let message = message.clone();
        async move { publish(&operations, channel, message).await.map(Reply::length).map_err(CommandError::from) }
            .boxed()
    }

    /// PUBSUB. The future does not borrow the session, which is not `Sync`.
    pub(super) fn pubsub(&self, words: &[Bytes]) -> BoxFuture<'static, Result<Reply, CommandError>> {
        pubsub(self.server.operations.clone(), self.table.to_string(), words.to_vec()).boxed()
    }

    pub(super) fn forget_subscriptions(&mut self) {
        self.subscriptions = Subscriptions::default();
        self.record_subscriptions();
    }

    /// Waits for messages, keyspace notifications or invalidations, and encodes them. Cancel safe. The connection
    /// ends if it may have missed one, or if the caller has lost the right to a subscription, as in Redis.
    pub(crate) async fn next_messages(&mut self, out: &mut BytesMut) -> Option<SharedPayload> {
        let caller = self.server.operations.caller();
        let invalidated = OptionFuture::from(self.tracking.as_deref().map(Tracking::wait));
        tokio::select! {
            received = self.subscriptions.receive(caller, self.version, out) => {
                self.closing |= received.is_err();
                received.ok().flatten()
            }
            Some(()) = invalidated => {
                self.write_invalidations(out);
                None
            }
        }
    }

    /// Confirms a change of the subscriptions. Shard channels are counted separately, as in Redis.
    fn confirmation(&self, command: &'static str, kind: SubscriptionKind, name: Option<Bytes>) -> Reply {
        let [channels, patterns, shards] = self.subscriptions.counts();
        let count = if kind == SubscriptionKind::Shard { shards } else { channels + patterns };
        Reply::Push(vec![Reply::bulk(command), Reply::optional(name), Reply::count(count)])
    }

    /// Stores the numbers of subscriptions for CLIENT LIST.
    fn record_subscriptions(&self) {
        self.registration.client.state.lock().subscriptions = self.subscriptions.counts();
    }
}

/// Parses patterns for channels. They need the right to read some keys of the table.
async fn parse_patterns(
    operations: &Operations,
    table: &str,
    sources: &[Bytes],
) -> Result<Vec<Pattern>, CommandError> {
    operations.node().access.check(operations.protocol(), operations.caller(), Action::ReadTable(table))?;
    let mut patterns = Vec::with_capacity(sources.len());
    for source in sources {
        StepCount(source.len()).charge().await;
        patterns.push(Pattern::parse(source.clone())?);
    }
    Ok(patterns)
}

async fn pubsub(operations: Operations, table: String, words: Vec<Bytes>) -> Result<Reply, CommandError> {
    let subcommand = word(&words, 1);
    let arguments = rest(&words, 2);
    let is_shard = is(subcommand, "SHARDCHANNELS") || is(subcommand, "SHARDNUMSUB");
    let kind = if is_shard { SubscriptionKind::Shard } else { SubscriptionKind::Channel };
    let mut request =
        ListSubscriptionsRequest { table, kind: kind.into(), ..ListSubscriptionsRequest::default() };
    if (is(subcommand, "CHANNELS") || is(subcommand, "SHARDCHANNELS")) && arguments.len() <= 1 {
        request.pattern = parse_patterns(&operations, &request.table, arguments)
            .await?
            .pop()
            .map(|pattern| pattern.source().clone());
        let counts = count_subscribers(&operations, arguments, request).await?;
        Ok(Reply::Array(counts.into_keys().map(Reply::Bulk).collect()))
    } else if is(subcommand, "NUMSUB") || is(subcommand, "SHARDNUMSUB") {
        check_count("channels", arguments.len(), MAX_COUNTED_CHANNELS)?;
        if arguments.is_empty() {
            return Ok(Reply::Array(Vec::new()));
        }
        request.names = arguments.to_vec();
        request.names.sort();
        request.names.dedup();
        let counts = count_subscribers(&operations, arguments, request).await?;
        let pair = |name: &Bytes| [Reply::Bulk(name.clone()), Reply::length(*counts.get(name).unwrap_or(&0))];
        Ok(Reply::Array(arguments.iter().flat_map(pair).collect()))
    } else if is(subcommand, "NUMPAT") && arguments.is_empty() {
        request.set_kind(SubscriptionKind::Pattern);
        Ok(Reply::count(count_subscribers(&operations, arguments, request).await?.len()))
    } else {
        let name = quoted(subcommand);
        let message = format!("unknown subcommand or wrong number of arguments for '{name:.128}'");
        Err(CommandError::new(format!("{message}. Try PUBSUB HELP.")))
    }
}

/// The subscribers on all nodes that respond, for each channel that the caller may read. A pattern is
/// listed if the caller may read all channels that it matches.
async fn count_subscribers(
    operations: &Operations,
    arguments: &[Bytes],
    mut request: ListSubscriptionsRequest,
) -> Result<BTreeMap<Bytes, u64>, CommandError> {
    let member = admit(operations, arguments).await?;
    request.readable =
        operations.node().access.policy().readable_prefixes(operations.caller(), &request.table);
    let mut counts = BTreeMap::<Bytes, u64>::new();
    let mut responses = member.ask_nodes(member.node_ids(), request).boxed();
    while let Some((_, response)) = responses.next().await {
        let response = response.unwrap_or_default();
        if response.is_truncated {
            return Err(CommandError::new("there are too many subscriptions to list them"));
        }
        for listed in response.subscriptions {
            *counts.entry(listed.name).or_default() += listed.subscribers;
        }
    }
    Ok(counts)
}

fn check_count(what: &str, count: usize, max: usize) -> Result<(), CommandError> {
    if count > max { Err(CommandError::new(format!("too many {what}: the limit is {max}"))) } else { Ok(()) }
}
