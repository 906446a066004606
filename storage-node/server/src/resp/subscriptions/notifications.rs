//! Keyspace notifications. They come from a watch, not from publishers.
//!
//! ```text
//!   __keyspace@0__:KEY      the message is the event: set, del, expired
//!   __keyevent@0__:EVENT    the message is the key
//! ```
//!
//! The table `default` has the number 0; other tables use their name instead.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use commands::glob::{self, literal_prefix};
use proto::v1::event::Kind;
use proto::v1::interest::Which;
use proto::v1::{Event, Interest, SubscriptionKind};
use storage_node::admission::pattern_pacer::StepCount;
use storage_node::pub_sub::Message;

use crate::resp::DEFAULT_TABLE;

/// The subscriptions of a connection that get keyspace notifications.
#[derive(Debug, Clone, Default)]
pub struct Notifications {
    channels: BTreeSet<Bytes>,
    patterns: BTreeMap<Bytes, glob::Pattern>,
}

/// Whether a subscription gets the notifications of a table. A pattern such as `*` does not, because a watch
/// makes the table record its change history.
pub fn gets_notifications(kind: SubscriptionKind, name: &[u8], table: &str) -> bool {
    name.starts_with(b"__key")
        && match kind {
            SubscriptionKind::Channel => {
                ["keyspace", "keyevent"].iter().any(|space| name.starts_with(&prefix(space, table)))
            }
            SubscriptionKind::Pattern => true,
            SubscriptionKind::Shard => false,
        }
}

impl Notifications {
    /// The number of subscriptions.
    pub fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    pub fn add_channel(&mut self, name: Bytes) {
        self.channels.insert(name);
    }

    pub fn add_pattern(&mut self, pattern: glob::Pattern) {
        self.patterns.insert(pattern.source().clone(), pattern);
    }

    /// Returns whether there was such a subscription.
    pub fn remove(&mut self, kind: SubscriptionKind, name: &Bytes) -> bool {
        match kind {
            SubscriptionKind::Channel => self.channels.remove(name),
            SubscriptionKind::Pattern => self.patterns.remove(name).is_some(),
            SubscriptionKind::Shard => false,
        }
    }

    /// The parts of a table that must be watched for these subscriptions.
    pub fn interests(&self, table: &str) -> Vec<Interest> {
        let space = prefix("keyspace", table);
        let of_channel = |channel: &Bytes| {
            channel.strip_prefix(&space[..]).map(|key| Which::Key(Bytes::copy_from_slice(key)))
        };
        let of_pattern = |pattern: &Bytes| {
            let rest = pattern.strip_prefix(&space[..])?;
            Some(Which::Prefix(Bytes::copy_from_slice(literal_prefix(rest))))
        };
        let all = || Which::Prefix(Bytes::new());
        let channels = self.channels.iter().map(|channel| of_channel(channel).unwrap_or_else(all));
        let patterns = self.patterns.keys().map(|pattern| of_pattern(pattern).unwrap_or_else(all));
        let which: BTreeSet<(u8, Bytes)> = channels.chain(patterns).map(sort_key).collect();
        let interest = |(id, (kind, bytes)): (usize, (u8, Bytes))| Interest {
            id: id as u64,
            which: Some(if kind == 0 { Which::Key(bytes) } else { Which::Prefix(bytes) }),
            without_values: true,
            before: false,
        };
        which.into_iter().enumerate().map(interest).collect()
    }

    /// The approximate steps of [`Self::messages`].
    pub fn steps(&self, event: &Event) -> usize {
        self.patterns.values().map(|pattern| pattern.steps(event.key.len())).sum()
    }

    /// The messages that an event of a table causes.
    pub fn messages(&self, table: &str, event: &Event, steps: &mut StepCount) -> Vec<Message> {
        let name = match event.kind() {
            Kind::Put => "set",
            Kind::Delete => "del",
            Kind::Expire => "expired",
            // Redis sends no notification for FLUSHDB.
            Kind::Clear | Kind::Item => return Vec::new(),
        };
        let name = Bytes::from_static(name.as_bytes());
        let channel = |kind, suffix: &[u8]| Bytes::from([&prefix(kind, table)[..], suffix].concat());
        let both = [
            (channel("keyspace", &event.key), name.clone()),
            (channel("keyevent", &name), event.key.clone()),
        ];
        let mut messages = Vec::new();
        for (channel, payload) in both {
            let exact = self.channels.get(&channel).map(|name| (SubscriptionKind::Channel, name));
            let patterns = self.patterns.iter().filter(|(_, pattern)| steps.matches(pattern, &channel));
            for (kind, name) in
                exact.into_iter().chain(patterns.map(|(name, _)| (SubscriptionKind::Pattern, name)))
            {
                let (channel, payload) = (channel.clone(), payload.clone());
                messages.push(Message { kind, subscription: name.clone(), channel, payload });
            }
        }
        messages
    }
}

/// The common prefix of a table's channels, for "keyspace" or "keyevent".
fn prefix(kind: &str, table: &str) -> Bytes {
    let table = if table == DEFAULT_TABLE { "0" } else { table };
    let mut prefix = BytesMut::with_capacity(table.len() + 16);
    prefix.put_slice(b"__");
    prefix.put_slice(kind.as_bytes());
    prefix.put_u8(b'@');
    prefix.put_slice(table.as_bytes());
    prefix.put_slice(b"__:");
    prefix.freeze()
}

fn sort_key(which: Which) -> (u8, Bytes) {
    match which {
        Which::Key(key) => (0, key),
        Which::Prefix(prefix) => (1, prefix),
        Which::Range(range) => (1, range.start),
    }
}

#[cfg(test)]
mod tests {
    use proto::v1::SubscriptionKind::{Channel, Pattern, Shard};

    use super::*;

    fn event(kind: Kind, key: &'static str) -> Event {
        Event { kind: kind.into(), key: key.into(), ..Event::default() }
    }

    fn messages(subscriptions: &Notifications, kind: Kind, key: &'static str) -> Vec<String> {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let messages = subscriptions.messages(DEFAULT_TABLE, &event(kind, key), &mut StepCount::default());
        messages
            .iter()
            .map(|message| {
                let pattern =
                    if message.kind == Pattern { text(&message.subscription) } else { String::new() };
                format!("{pattern} {} {}", text(&message.channel), text(&message.payload))
            })
            .collect()
    }

    #[test]
    fn events_match_channels_and_patterns() {
        let mut all = Notifications::default();
        all.add_channel("__keyspace@0__:a".into());
        all.add_channel("__keyevent@0__:expired".into());
        all.add_pattern(glob::Pattern::parse("__key*__:a*".into()).unwrap());
        assert_eq!(
            messages(&all, Kind::Put, "a"),
            [" __keyspace@0__:a set", "__key*__:a* __keyspace@0__:a set"]
        );
        assert_eq!(messages(&all, Kind::Expire, "b"), [" __keyevent@0__:expired b"]);
        assert_eq!(messages(&all, Kind::Delete, "b"), [""; 0]);
        all.remove(Pattern, &"__key*__:a*".into());
        assert_eq!((messages(&all, Kind::Delete, "a").len(), all.count()), (1, 2));
    }

    #[test]
    fn only_matching_keys_are_watched() {
        let mut some = Notifications::default();
        some.add_channel("__keyspace@0__:a".into());
        some.add_pattern(glob::Pattern::parse("__keyspace@0__:user:*".into()).unwrap());
        let which = |subscriptions: &Notifications, table| -> Vec<Which> {
            subscriptions.interests(table).into_iter().filter_map(|interest| interest.which).collect()
        };
        assert_eq!(which(&some, DEFAULT_TABLE), [Which::Key("a".into()), Which::Prefix("user:".into())]);
        some.add_channel("__keyevent@0__:del".into());
        assert!(which(&some, DEFAULT_TABLE).contains(&Which::Prefix(Bytes::new())));
        let mut other = Notifications::default();
        other.add_channel("__keyspace@orders__:a".into());
        assert_eq!(which(&other, "orders"), [Which::Key("a".into())]);
    }

    #[test]
    fn only_names_that_begin_with_the_prefix_need_a_watch() {
        let is_watched = |kind, name: &str| gets_notifications(kind, name.as_bytes(), DEFAULT_TABLE);
        assert!(is_watched(Pattern, "__key*") && is_watched(Channel, "__keyevent@0__:del"));
        for pattern in ["*", "_*", "/0.celery.pidbox", "socket.io#/#*"] {
            assert!(!is_watched(Pattern, pattern), "{pattern}");
        }
        assert!(!is_watched(Channel, "__keyspace@orders__:a") && !is_watched(Shard, "__keyspace@0__:a"));
    }
}
