//! The store of a Redis command: only the keys that its caller may use, with the types and errors of Redis.

use bytes::Bytes;
use internal::{
    ChannelMessage, ExecuteResponse, KeyAccess, MessagePosition, PubSubChannel, SubscriptionKind, WatchedKey,
};
use placement::empty_key::{STORED_EMPTY_KEY, redis_key};
use placement::{Slot, TableName};
use proto::failure;
use proto::v1::error_detail::Detail;
use proto::v1::{ContentKind, Failure, Limit};
use redis_commands::{Error, Item, Kind, Reply, Result, Store, has_prefix};

use super::meter::{MeteredResult, Stop, Tier, check_limit};
use super::redis::Unit;
use super::store::PartitionStore;
use super::{Interruption, Subscribers};
use crate::item::StoredItem;
use crate::partition::removals::Removals;
use crate::sizes::MAX_WRITTEN_BYTES;

/// The most bytes of a channel in addition to a key: `__keyspace@TABLE__:`.
pub const CHANNEL_OVERHEAD_BYTES: usize = TableName::MAX_LENGTH + 16;
/// Filling memory is work too.
const HELD_BYTES_PER_WORK: usize = 4;
static ALL_KEYS: [Bytes; 1] = [Bytes::new()];

pub(super) struct RedisStore<'a> {
    pub partition: PartitionStore<'a>,
    unit: Unit<'a>,
    subscribers: Option<&'a dyn Subscribers>,
    /// The only slot that may be used.
    slot: Option<Slot>,
    /// The size of the replies of this unit.
    pub reply_bytes: usize,
    interruption: Option<Interruption>,
    is_reading: bool,
    /// The parts of the response that commands do not return.
    hits: u32,
    misses: u32,
    accesses: Vec<KeyAccess>,
    last_message: Option<MessagePosition>,
}

impl<'a> RedisStore<'a> {
    pub(crate) fn new(
        partition: PartitionStore<'a>,
        unit: Unit<'a>,
        subscribers: Option<&'a dyn Subscribers>,
        slot: Option<Slot>,
    ) -> Self {
        Self {
            partition,
            unit,
            subscribers,
            slot,
            reply_bytes: 0,
            interruption: None,
            is_reading: false,
            hits: 0,
            misses: 0,
            accesses: Vec::new(),
            last_message: None,
        }
    }

    /// Adds what a committed unit has read and published to its response.
    pub(crate) fn report_to(&mut self, response: &mut ExecuteResponse) {
        response.hits += self.hits;
        response.misses += self.misses;
        response.accesses.append(&mut self.accesses);
        response.last_message = self.last_message.or(response.last_message);
    }

    /// The prefixes of the keys that the caller may read. One without a name may use all keys.
    pub(crate) fn readable(&self) -> &'a [Bytes] {
        if self.unit.environment.user.is_empty() { &ALL_KEYS } else { &self.unit.environment.readable }
    }

    /// The same for writes.
    pub(crate) fn writable(&self) -> &'a [Bytes] {
        if self.unit.environment.user.is_empty() { &ALL_KEYS } else { &self.unit.environment.writable }
    }

    /// The reason for `Error::Interrupted`. If the store has none, a script needs more memory.
    pub(crate) fn take_interruption(&mut self) -> Interruption {
        self.interruption.take().unwrap_or(Interruption::NeedsTier(Tier::Large))
    }

    /// The present state of a key, for WATCH.
    pub(crate) fn watch(&mut self, key: &Bytes) -> Result<WatchedKey> {
        self.check_key(key)?;
        let version = self.version_of(key)?;
        Ok(WatchedKey { key: key.clone(), version, revision: self.partition.view.revision })
    }

    pub(crate) fn has_changed(&mut self, watched: &WatchedKey, removals: &Removals) -> Result<bool> {
        self.check_key(&watched.key)?;
        let watched = WatchedKey { key: stored(&watched.key).clone(), ..*watched };
        self.with(|store| store.has_changed(&watched, removals))
    }

    /// Uses the partition, and converts its error.
    pub(crate) fn with<T>(
        &mut self,
        action: impl FnOnce(&mut PartitionStore<'a>) -> MeteredResult<T>,
    ) -> Result<T> {
        action(&mut self.partition).map_err(|stop| self.error(stop))
    }

    /// The reply for a failure. It names no key that the caller may not read.
    pub(crate) fn reply(&self, failure: &Failure) -> Reply {
        match (failure.details(), &failure.row().redis) {
            (Some(Detail::UniqueViolation(violation)), _) if !has_prefix(&violation.key, self.readable()) => {
                Reply::err(failure::unique_violation(&violation.index, Bytes::new()).message)
            }
            (_, failure::Redis::Error(code)) => Reply::Error(format!("{code} {}", failure.message)),
            _ => Reply::err(&failure.message),
        }
    }

    #[cold]
    fn error(&mut self, stop: Stop) -> Error {
        match stop {
            Stop::Rejected(failure) => Error::Aborted(self.reply(&failure)),
            Stop::Interrupted(interruption) => {
                self.interruption = Some(interruption);
                Error::Interrupted
            }
        }
    }

    /// Checks that the unit may use a key. The node has checked the declared keys. A command that reveals no
    /// value, such as DEL, needs only the right to write.
    fn check_key(&self, key: &[u8]) -> Result<()> {
        let limit = self.unit.environment.max_key_bytes;
        if key.len() as u64 > limit {
            return Err(Error::over_limit(format!("a key has at most {limit} bytes")));
        }
        // A command would take the two names of one item for different keys.
        if key == STORED_EMPTY_KEY {
            return Err(Error::over_limit("this name is reserved for the empty key"));
        }
        if self.slot.is_some_and(|only| only != Slot::of_key(key)) {
            return Err(cross_slot());
        }
        if has_prefix(key, self.readable()) { Ok(()) } else { self.check_writable(key) }
    }

    /// 0: the key is absent.
    fn version_of(&mut self, key: &Bytes) -> Result<u64> {
        Ok(self.with(|store| store.item(stored(key)))?.map_or(0, |item| item.version))
    }

    fn record_access(&mut self, key: &Bytes, is_write: bool, version: u64) -> Result<()> {
        if !self.unit.request.reports_accesses {
            return Ok(());
        }
        self.add_output(size_of::<KeyAccess>() + key.len())?;
        self.accesses.push(KeyAccess {
            key: key.clone(),
            revision: self.partition.revision(),
            is_write,
            version,
        });
        Ok(())
    }

    fn check_writable(&self, key: &[u8]) -> Result<()> {
        if has_prefix(key, self.writable()) {
            return Ok(());
        }
        let message = "NOPERM this user has no permissions to access one of the keys of the command";
        Err(Error::Aborted(Reply::Error(message.to_owned())))
    }
}

impl Store for RedisStore<'_> {
    fn now_ms(&self) -> u64 {
        self.partition.now_ms()
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Item>> {
        self.check_key(key)?;
        let item = self.with(|store| store.item(stored(key)))?;
        if self.is_reading {
            self.hits += u32::from(item.is_some());
            self.misses += u32::from(item.is_none());
            self.record_access(key, false, item.as_ref().map_or(0, |item| item.version))?;
        }
        Ok(item.map(item_of))
    }

    fn set(&mut self, key: &Bytes, item: Option<Item>) -> Result<()> {
        self.check_key(key)?;
        self.check_writable(key)?;
        let replaced = if self.unit.request.reports_replaced_versions { self.version_of(key)? } else { 0 };
        self.with(|store| match item {
            Some(item) => store.put(stored(key), stored_item_of(item)).map(drop),
            None => store.delete(stored(key)),
        })?;
        self.record_access(key, true, replaced)
    }

    fn notify(&mut self, key: &Bytes, events: &str) {
        self.partition.notify(stored(key), events);
    }

    fn publish(&mut self, channel: &Bytes, payload: &Bytes, is_shard: bool) -> Result<u64> {
        let unit = self.unit;
        let message = ChannelMessage { channel: channel.clone(), payload: payload.clone(), is_shard };
        self.last_message = Some(self.with(|store| {
            let max_channel_bytes = unit.environment.max_key_bytes as usize + CHANNEL_OVERHEAD_BYTES;
            check_limit(Limit::ChannelBytes, max_channel_bytes, channel.len())?;
            check_limit(Limit::MessageBytes, unit.environment.max_value_bytes as usize, payload.len())?;
            store.publish(unit.first_key(), message)
        })?);
        let Some(subscribers) = self.subscribers else { return Ok(0) };
        let kind = if is_shard { SubscriptionKind::Shard } else { SubscriptionKind::Channel };
        let channel =
            PubSubChannel { table: unit.request.table.clone(), kind: kind.into(), name: channel.clone() };
        let mut steps = 0;
        let count = subscribers.count(&channel, &mut steps);
        self.charge(steps).map(|()| count)
    }

    fn set_reading(&mut self, is_reading: bool) {
        self.is_reading = is_reading;
    }

    fn touch(&mut self, key: &Bytes) -> Result<()> {
        let touch_ms = self.unit.environment.touch_ms;
        if touch_ms == 0 {
            return Ok(());
        }
        self.check_key(key)?;
        self.with(|store| {
            store.item(stored(key))?.map_or(Ok(()), |item| store.touch(stored(key), item, touch_ms).map(drop))
        })
    }

    /// A command finds tree nodes only through their item, whose key was checked.
    fn tree_node(&mut self, key: &Bytes, number: u64) -> Result<Bytes> {
        self.with(|store| store.tree_node(stored(key), number))
    }

    fn set_tree_node(
        &mut self,
        key: &Bytes,
        number: u64,
        content: Option<Bytes>,
        before: Option<Bytes>,
    ) -> Result<()> {
        self.check_key(key)?;
        self.with(|store| store.set_tree_node(stored(key), number, content, before))
    }

    /// Only the granted prefixes are read. Otherwise the limit on work would reveal other keys.
    fn keys(&mut self, prefix: &[u8]) -> Result<Vec<Bytes>> {
        if self.slot.is_some() {
            return Err(cross_slot());
        }
        let narrower = self.readable().iter().filter_map(|granted| match granted.starts_with(prefix) {
            true => Some(&granted[..]),
            false => prefix.starts_with(granted).then_some(prefix),
        });
        let mut prefixes: Vec<&[u8]> = narrower.collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(shorter));
        let mut found = Vec::new();
        for prefix in prefixes {
            found.extend(self.with(|store| store.keys(prefix))?.into_iter().map(redis_key));
        }
        Ok(found)
    }

    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.with(|store| store.meter.charge(bytes))
    }

    fn hold(&mut self, bytes: usize) -> Result<()> {
        self.with(|store| store.meter.hold(bytes))?;
        self.charge(bytes / HELD_BYTES_PER_WORK)
    }

    fn held_bytes(&self) -> usize {
        self.partition.meter.held_bytes()
    }

    fn set_script_bytes(&mut self, bytes: usize) {
        self.partition.meter.set_script_bytes(bytes);
    }

    fn release(&mut self) {
        self.partition.meter.release();
    }

    fn add_output(&mut self, bytes: usize) -> Result<()> {
        self.reply_bytes += bytes;
        let total = self.reply_bytes + self.partition.effect_size().logged;
        self.with(|store| {
            check_limit(Limit::WrittenBytes, MAX_WRITTEN_BYTES, total)?;
            store.add_reply(bytes)
        })
    }

    fn damaged(&mut self, key: &Bytes) -> Error {
        self.error(self.partition.damaged(key))
    }
}

const COLLECTIONS: [(Kind, ContentKind); 5] = [
    (Kind::Hash, ContentKind::Hash),
    (Kind::List, ContentKind::List),
    (Kind::Set, ContentKind::Set),
    (Kind::SortedSet, ContentKind::SortedSet),
    (Kind::Stream, ContentKind::Stream),
];

/// The Redis type of an item.
pub fn kind_of(content: ContentKind) -> Kind {
    COLLECTIONS.iter().find(|(_, other)| *other == content).map_or(Kind::String, |(kind, _)| *kind)
}

fn stored(key: &Bytes) -> &Bytes {
    static EMPTY_KEY: Bytes = Bytes::from_static(STORED_EMPTY_KEY);
    if key.is_empty() { &EMPTY_KEY } else { key }
}

fn item_of(stored: StoredItem) -> Item {
    let kind = kind_of(stored.content);
    let content = if kind == Kind::String { stored.content as u8 } else { 0 };
    Item { kind, expires_at_ms: stored.expires_at_ms, value: stored.value, content }
}

/// The item without a version.
fn stored_item_of(item: Item) -> StoredItem {
    let content = match COLLECTIONS.iter().find(|(kind, _)| *kind == item.kind) {
        Some((_, content)) => *content,
        None => ContentKind::try_from(i32::from(item.content)).unwrap_or_default(),
    };
    StoredItem { version: 0, expires_at_ms: item.expires_at_ms, content, value: item.value }
}

fn cross_slot() -> Error {
    let remedies = failure::cross_slot().message;
    Error::Aborted(Reply::Error(format!(
        "CROSSSLOT a key is not in the slot of the declared keys: {remedies}"
    )))
}
