//! Subscriptions of a Redis client to keyspace notifications. There are no other channels.
//!
//! ```text
//!   __keyspace@0__:KEY      the message is the event: set, del, expired
//!   __keyevent@0__:EVENT    the message is the key
//! ```
//!
//! The table `default` has the number 0; other tables use their name instead. A connection gets the
//! notifications of the table that was selected at its first subscription.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use proto::v1::event::Kind;
use proto::v1::interest::Which;
use proto::v1::{Event, Interest};

use super::DEFAULT_TABLE;
use super::commands::glob;
use super::reply::Reply;

/// The most subscriptions per connection.
pub const MAX_SUBSCRIPTIONS: usize = 1_000;

/// The subscriptions of a connection.
#[derive(Debug, Clone, Default)]
pub struct Subscriptions {
    channels: BTreeSet<Bytes>,
    patterns: BTreeSet<Bytes>,
}

/// A notification for a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The matching pattern; `None` for a subscription to the channel itself.
    pub pattern: Option<Bytes>,
    pub channel: Bytes,
    /// The message: the event or the key.
    pub payload: Bytes,
}

impl Message {
    /// The message in the form that is sent.
    pub fn reply(self) -> Reply {
        let (channel, payload) = (Reply::Bulk(self.channel), Reply::Bulk(self.payload));
        Reply::Push(match self.pattern {
            Some(pattern) => vec![Reply::bulk("pmessage"), Reply::Bulk(pattern), channel, payload],
            None => vec![Reply::bulk("message"), channel, payload],
        })
    }
}

/// Whether a channel belongs to the notifications of a table.
pub fn is_notification_channel(channel: &[u8], table: &str) -> bool {
    ["keyspace", "keyevent"].iter().any(|kind| channel.starts_with(&prefix(kind, table)))
}

impl Subscriptions {
    /// The number of subscriptions.
    pub fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    /// The memory of the names.
    pub fn held_bytes(&self) -> usize {
        self.channels.iter().chain(&self.patterns).map(|name| name.len() + size_of::<Bytes>()).sum()
    }

    /// The numbers of subscribed channels and patterns.
    pub fn counts(&self) -> (usize, usize) {
        (self.channels.len(), self.patterns.len())
    }

    /// Subscribes to a channel or to a pattern.
    pub fn add(&mut self, channel: Bytes, pattern: bool) {
        if pattern {
            self.patterns.insert(channel)
        } else {
            self.channels.insert(channel)
        };
    }

    pub fn remove(&mut self, channel: &Bytes, pattern: bool) {
        if pattern {
            self.patterns.remove(channel)
        } else {
            self.channels.remove(channel)
        };
    }

    /// All subscribed patterns, or all subscribed channels.
    pub fn all(&self, pattern: bool) -> Vec<Bytes> {
        let all = if pattern { &self.patterns } else { &self.channels };
        all.iter().cloned().collect()
    }

    /// The parts of a table that must be watched for these subscriptions.
    pub fn interests(&self, table: &str) -> Vec<Interest> {
        let space = prefix("keyspace", table);
        let of_channel = |channel: &Bytes| {
            channel.strip_prefix(&space[..]).map(|key| Which::Key(Bytes::copy_from_slice(key)))
        };
        let of_pattern = |pattern: &Bytes| {
            let rest = pattern.strip_prefix(&space[..])?;
            let plain = rest.iter().position(|byte| b"*?[\\".contains(byte)).unwrap_or(rest.len());
            Some(Which::Prefix(Bytes::copy_from_slice(rest.get(..plain)?)))
        };
        let all = || Which::Prefix(Bytes::new());
        let channels = self.channels.iter().map(|channel| of_channel(channel).unwrap_or_else(all));
        let patterns = self.patterns.iter().map(|pattern| of_pattern(pattern).unwrap_or_else(all));
        let which: BTreeSet<(u8, Bytes)> = channels.chain(patterns).map(sort_key).collect();
        let interest = |(id, (kind, bytes)): (usize, (u8, Bytes))| Interest {
            id: id as u64,
            which: Some(if kind == 0 { Which::Key(bytes) } else { Which::Prefix(bytes) }),
            without_values: true,
            before: false,
        };
        which.into_iter().enumerate().map(interest).collect()
    }

    /// The messages that an event of a table causes.
    pub fn messages(&self, table: &str, event: &Event) -> Vec<Message> {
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
            if self.channels.contains(&channel) {
                messages.push(Message { pattern: None, channel: channel.clone(), payload: payload.clone() });
            }
            for pattern in self.patterns.iter().filter(|pattern| glob::matches(pattern, &channel)) {
                let pattern = Some(pattern.clone());
                messages.push(Message { pattern, channel: channel.clone(), payload: payload.clone() });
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
    use super::*;

    fn event(kind: Kind, key: &'static str) -> Event {
        Event { kind: kind.into(), key: key.into(), ..Event::default() }
    }

    fn messages(subscriptions: &Subscriptions, kind: Kind, key: &'static str) -> Vec<String> {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let messages = subscriptions.messages(DEFAULT_TABLE, &event(kind, key));
        messages
            .iter()
            .map(|message| {
                let pattern = message.pattern.as_ref().map(text).unwrap_or_default();
                format!("{pattern} {} {}", text(&message.channel), text(&message.payload))
            })
            .collect()
    }

    #[test]
    fn events_match_channels_and_patterns() {
        let mut all = Subscriptions::default();
        all.add("__keyspace@0__:a".into(), false);
        all.add("__keyevent@0__:expired".into(), false);
        all.add("__key*__:a*".into(), true);
        assert_eq!(
            messages(&all, Kind::Put, "a"),
            [" __keyspace@0__:a set", "__key*__:a* __keyspace@0__:a set"]
        );
        assert_eq!(messages(&all, Kind::Expire, "b"), [" __keyevent@0__:expired b"]);
        assert_eq!(messages(&all, Kind::Delete, "b"), [""; 0]);
        all.remove(&"__key*__:a*".into(), true);
        assert_eq!((messages(&all, Kind::Delete, "a").len(), all.count()), (1, 2));
    }

    #[test]
    fn only_matching_keys_are_watched() {
        let mut some = Subscriptions::default();
        some.add("__keyspace@0__:a".into(), false);
        some.add("__keyspace@0__:user:*".into(), true);
        let which = |subscriptions: &Subscriptions, table| -> Vec<Which> {
            subscriptions.interests(table).into_iter().filter_map(|interest| interest.which).collect()
        };
        assert_eq!(which(&some, DEFAULT_TABLE), [Which::Key("a".into()), Which::Prefix("user:".into())]);
        some.add("__keyevent@0__:del".into(), false);
        assert!(which(&some, DEFAULT_TABLE).contains(&Which::Prefix(Bytes::new())));
        let mut other = Subscriptions::default();
        other.add("__keyspace@orders__:a".into(), false);
        assert_eq!(which(&other, "orders"), [Which::Key("a".into())]);
    }
}
