//! Collections and their tree nodes in [`Item`] messages, and published messages in [`Event`] messages.

use bytes::Bytes;

use crate::internal::ChannelMessage;
use crate::v1::event::Kind;
use crate::v1::{ContentKind, Event, Item};

const SHARD_PUBLISH: &str = "spublish";

impl ContentKind {
    /// Whether items of this kind have elements in place of a value.
    pub fn is_collection(self) -> bool {
        !matches!(self, Self::Bytes | Self::Text | Self::Json)
    }

    /// The name that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Text => "text",
            Self::Json => "json",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted_set",
            Self::Stream => "stream",
        }
    }
}

impl Item {
    /// The value for a line of text. That of a collection is its type and length: `(hash, length 3)`.
    pub fn display_value(&self) -> Bytes {
        match self.content().is_collection() {
            true => format!("({}, length {})", self.content().name(), self.size).into(),
            false => self.value.clone(),
        }
    }

    /// A tree node of the collection under a key, as it is in the data file of a backup.
    pub fn backup_tree_node(key: Bytes, number: u64, content: Bytes) -> Self {
        Self { key, value: content, size: number, ..Self::default() }
    }

    /// In the data file of a backup: the number of the tree node. None: this is an item.
    pub fn backup_tree_node_number(&self) -> Option<u64> {
        (self.size > 0).then_some(self.size)
    }

    /// The order of the items and tree nodes in a bucket of a backup: the key and the tree node number, 0 for
    /// an item.
    pub fn backup_position(&self) -> (&[u8], u64) {
        (&self.key, self.size)
    }
}

impl ChannelMessage {
    /// The event for a node that watches messages: the channel is its key, and the payload is its value.
    pub fn into_event(self, position: Event) -> Event {
        Event {
            key: self.channel,
            item: Some(Item { value: self.payload, ..Item::default() }),
            redis_events: self.is_shard.then(|| SHARD_PUBLISH.to_owned()),
            ..position
        }
    }

    /// The reverse of [`Self::into_event`]. None: the event is a change.
    pub fn from_event(event: Event) -> Option<Self> {
        let is_message = event.kind() == Kind::Unspecified;
        let is_shard = event.redis_events.is_some();
        is_message.then_some(Self { channel: event.key, payload: event.item?.value, is_shard })
    }
}
