//! The interface to the data that commands read and change.

use bytes::Bytes;

use crate::{Error, Result};

/// Copying this many bytes counts as one byte of work. It is faster than decoding a tree node.
pub const COPIED_BYTES_PER_WORK: usize = 8;

/// The memory of an element in a list or reply, without its contents.
pub(crate) const ELEMENT_OVERHEAD_BYTES: usize = 64;

/// The type of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    String,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
}

impl Kind {
    /// The name in the reply to TYPE.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }
}

/// The record under a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub kind: Kind,
    /// The expiry time in milliseconds since 1970; 0: none.
    pub expires_at_ms: u64,
    /// A string, or the root of a [collection](crate::collection).
    pub value: Bytes,
    /// How other APIs display a string. Commands that keep the value or extend it keep this too; others use 0.
    pub content: u8,
}

/// The keys of a partition at one moment. Each call sees the changes of earlier ones.
pub trait Store {
    /// The time in milliseconds since 1970. It does not change during a transaction or script.
    fn now_ms(&self) -> u64;

    /// The item of a key, unless it has expired.
    fn get(&mut self, key: &Bytes) -> Result<Option<Item>>;

    /// Sets the item of a key. `None`, or an item that has expired, removes the key. Tree nodes of the key
    /// are dropped if their number is above the [tree node count](crate::collection::Header) of the new item.
    fn set(&mut self, key: &Bytes, item: Option<Item>) -> Result<()>;

    /// Adds keyspace events to the next change of a key, separated by spaces. Without a call, the event is `set`
    /// or `del`.
    fn notify(&mut self, _key: &Bytes, _events: &str) {}

    /// Publishes a message with the commit. Returns the number of subscribers.
    fn publish(&mut self, channel: &Bytes, payload: &Bytes, _is_shard: bool) -> Result<u64> {
        self.add_output(channel.len() + payload.len()).map(|()| 0)
    }

    /// Sets whether items are read for the client. Those count as hits or misses, and it may cache them.
    fn set_reading(&mut self, _is_reading: bool) {}

    /// Extends the TTL of a key whose value is read, if its table does that.
    fn touch(&mut self, key: &Bytes) -> Result<()>;

    /// A tree node of a collection. It must exist.
    fn tree_node(&mut self, key: &Bytes, number: u64) -> Result<Bytes>;

    /// Writes or removes a tree node. The item of the key must be set afterwards. With the present content as
    /// `before`, the store may write only the difference.
    fn set_tree_node(
        &mut self,
        key: &Bytes,
        number: u64,
        content: Option<Bytes>,
        before: Option<Bytes>,
    ) -> Result<()>;

    /// All keys with a prefix that the caller may read, in any order.
    fn keys(&mut self, prefix: &[u8]) -> Result<Vec<Bytes>>;

    /// Counts work that takes about as long as reading this many bytes. Fails at the limit of a transaction or
    /// script. The other methods count their own work.
    fn charge(&mut self, bytes: usize) -> Result<()>;

    /// Counts memory until [`Store::release`]. Fails at the limit of a command. Items and tree nodes are
    /// counted by the methods that return them.
    fn hold(&mut self, bytes: usize) -> Result<()>;

    /// The memory that [`Store::release`] would release.
    fn held_bytes(&self) -> usize;

    fn release(&mut self);

    /// Records the memory of the running script. Its commands have that much less.
    fn set_script_bytes(&mut self, bytes: usize);

    /// Counts a reply or a message. It shares a limit with the effects.
    fn add_output(&mut self, bytes: usize) -> Result<()>;

    /// The error for an item or tree node of this key that cannot be decoded.
    fn damaged(&mut self, key: &Bytes) -> Error;
}
