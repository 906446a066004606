//! The subscriptions to keyspace notifications: which keys they need, and which messages they get.
//!
//! ```text
//!   __keyspace@0__:KEY      the message is the event
//!   __keyevent@0__:EVENT    the message is the key
//! ```
//!
//! The table `default` has the number 0; other tables use their name instead.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use internal::SubscriptionKind;
use placement::TableName;
use placement::empty_key::stored_key;
use proto::v1::Interest;
use proto::v1::interest::Which;
use pub_sub::Message;
use redis_commands::events::EventFlags;
use redis_commands::glob::{self, literal_prefix};
use runtime::admission::pacer::StepCount;

use crate::resp::databases;

/// The subscriptions of a connection that get keyspace notifications.
#[derive(Debug, Clone, Default)]
pub(crate) struct Notifications {
    channels: BTreeSet<Bytes>,
    patterns: BTreeMap<Bytes, glob::Pattern>,
}

pub(crate) struct Notification {
    pub key: Bytes,
    pub event: Bytes,
}

/// What must be watched for a subscription.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Scope {
    /// None: a pattern matches any table.
    pub table: Option<String>,
    pub keys: WatchedKeys,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchedKeys {
    Key(Bytes),
    Prefix(Bytes),
}

/// Whether a subscription gets notifications. A pattern such as `*` does not, because a watch makes its table record
/// the change history.
pub(crate) fn gets_notifications(kind: SubscriptionKind, name: &Bytes) -> bool {
    Scope::of(kind, name).is_some()
}

impl Scope {
    fn of(kind: SubscriptionKind, name: &Bytes) -> Option<Self> {
        let rest = name.strip_prefix(b"__key")?;
        let parts = split_once(rest, b"@").and_then(|(space, rest)| Some((space, split_once(rest, b"__:")?)));
        let (space, (table, key)) = parts.unwrap_or_default();
        let table =
            str::from_utf8(table).ok().filter(|table| !table.is_empty() && TableName::parse(table).is_ok());
        let keys = match (kind, space, table) {
            (SubscriptionKind::Channel, b"space", Some(_)) => {
                WatchedKeys::Key(stored_key(name.slice_ref(key)))
            }
            (SubscriptionKind::Pattern, b"space", _) => {
                WatchedKeys::Prefix(name.slice_ref(literal_prefix(key)))
            }
            (SubscriptionKind::Channel, b"event", Some(_)) | (SubscriptionKind::Pattern, ..) => {
                WatchedKeys::Prefix(Bytes::new())
            }
            _ => return None,
        };
        Some(Self { table: table.map(|table| databases::table_of(table).to_owned()), keys })
    }
}

impl WatchedKeys {
    /// The prefix that the caller must be allowed to read.
    pub(crate) fn prefix(&self) -> &[u8] {
        let (Self::Key(prefix) | Self::Prefix(prefix)) = self;
        prefix
    }

    pub(crate) fn interest(&self, id: u64) -> Interest {
        let which = match self.clone() {
            Self::Key(key) => Which::Key(key),
            Self::Prefix(prefix) => Which::Prefix(prefix),
        };
        Interest { id, which: Some(which), without_values: true, before: false }
    }
}

impl Notifications {
    /// The number of subscriptions.
    pub(crate) fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    pub(crate) fn add_channel(&mut self, name: Bytes) {
        self.channels.insert(name);
    }

    pub(crate) fn add_pattern(&mut self, pattern: glob::Pattern) {
        self.patterns.insert(pattern.source().clone(), pattern);
    }

    /// Returns whether there was such a subscription.
    pub(crate) fn remove(&mut self, kind: SubscriptionKind, name: &Bytes) -> bool {
        match kind {
            SubscriptionKind::Channel => self.channels.remove(name),
            SubscriptionKind::Pattern => self.patterns.remove(name).is_some(),
            SubscriptionKind::Shard => false,
        }
    }

    pub(crate) fn scopes(&self) -> impl Iterator<Item = Scope> {
        let channels = self.channels.iter().filter_map(|name| Scope::of(SubscriptionKind::Channel, name));
        channels.chain(self.patterns.keys().filter_map(|name| Scope::of(SubscriptionKind::Pattern, name)))
    }

    /// The approximate steps of [`Self::messages`].
    pub(crate) fn steps(&self, key: &[u8]) -> usize {
        self.patterns.values().map(|pattern| pattern.steps(key.len())).sum()
    }

    /// The messages that an event of a table causes.
    pub(crate) fn messages(
        &self,
        table: &str,
        Notification { key, event }: &Notification,
        flags: EventFlags,
        steps: &mut StepCount,
    ) -> Vec<Message> {
        let mut messages = Vec::new();
        steps.0 += key.len() + event.len();
        for (flag, space, suffix, payload) in
            [('K', "__keyspace@", key, event), ('E', "__keyevent@", event, key)]
        {
            if !flags.has(flag) || !flags.includes(&String::from_utf8_lossy(event)) {
                continue;
            }
            let channel = Bytes::from(
                [space.as_bytes(), databases::name_of(table).as_bytes(), b"__:", suffix].concat(),
            );
            let exact = self.channels.get(&channel).map(|name| (SubscriptionKind::Channel, name));
            let patterns = self.patterns.iter().filter(|(_, pattern)| steps.matches(pattern, &channel));
            for (kind, name) in
                exact.into_iter().chain(patterns.map(|(name, _)| (SubscriptionKind::Pattern, name)))
            {
                messages.push(Message {
                    kind,
                    subscription: name.clone(),
                    channel: channel.clone(),
                    payload: payload.clone(),
                });
            }
        }
        messages
    }
}

fn split_once<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (before, rest) = text.split_at(text.windows(separator.len()).position(|window| window == separator)?);
    Some((before, rest.strip_prefix(separator)?))
}

#[cfg(test)]
mod tests {
    use internal::SubscriptionKind::{Channel, Pattern, Shard};

    use super::WatchedKeys::{Key, Prefix};
    use super::*;

    #[test]
    fn enabled_events_match_channels_and_patterns() {
        let mut all = Notifications::default();
        all.add_channel("__keyspace@0__:a".into());
        all.add_channel("__keyevent@0__:expired".into());
        all.add_pattern(glob::Pattern::parse("__key*__:a*".into()).unwrap());
        for (flags, event, key, expected) in [
            ("AKE", "hset", "a", &["__keyspace@0__:a hset", "__key*__:a* hset"][..]),
            ("xE", "expired", "a", &["__keyevent@0__:expired a"]),
            ("xKE", "hset", "a", &[]),
            ("AKE", "del", "b", &[]),
        ] {
            let notification = Notification { key: key.into(), event: event.into() };
            let messages = all.messages("default", &notification, flags.parse().unwrap(), &mut StepCount(0));
            let text = |message: &Message| {
                format!("{} {}", message.subscription.escape_ascii(), message.payload.escape_ascii())
            };
            assert_eq!(messages.iter().map(text).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn only_matching_tables_and_keys_are_watched() {
        for (kind, name, table, keys) in [
            (Channel, "__keyspace@0__:a", Some("default"), Key("a".into())),
            (Channel, "__keyevent@orders__:del", Some("orders"), Prefix("".into())),
            (Pattern, "__keyspace@1__:user:*", Some("1"), Prefix("user:".into())),
            (Pattern, "__keyspace@*__:user:*", None, Prefix("user:".into())),
            (Pattern, "__key*@2__:user:*", Some("2"), Prefix("".into())),
            (Pattern, "__key*", None, Prefix("".into())),
        ] {
            assert_eq!(Scope::of(kind, &name.into()), Some(Scope { table: table.map(str::to_owned), keys }));
        }
        for (kind, name) in
            [(Pattern, "*"), (Pattern, "_*"), (Channel, "__keyspace@*__:a"), (Shard, "__keyspace@0__:a")]
        {
            assert!(!gets_notifications(kind, &name.into()), "{name}");
        }
    }
}
