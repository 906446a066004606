//! What a command runs in: the store, the limits, and the rights of the caller.

use std::time::Duration;

use bytes::Bytes;

use crate::scripts::ScriptEngine;
use crate::spec::{Access, KeyUse, Keys};
use crate::store::ELEMENT_OVERHEAD_BYTES;
use crate::unsaved::OpenCollections;
use crate::{Command, Error, Item, Kind, Reply, Result, Store};

/// All open collections are saved once the commands hold this much memory.
const MAX_OPEN_BYTES: usize = 24 << 20;

/// What the node and the table determine for a request.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// The number with which SELECT chooses the table, if it has one.
    pub database: Option<u64>,
    /// The maximum length of a string or an element.
    pub max_value_bytes: usize,
    /// The TTL of keys that are created without one; 0: none.
    pub default_ttl_ms: u64,
    /// The error for commands that may add data, if the disk is full or the quota is reached.
    pub no_space: Option<&'a Reply>,
    /// The name of the caller; empty if it is anonymous.
    pub user: &'a str,
    /// The prefixes of the keys and channels that the caller may read. Only the commands of scripts are checked
    /// here: the node has checked the others.
    pub readable: &'a [Bytes],
    /// The same for writes.
    pub writable: &'a [Bytes],
    /// Runs scripts. None: they are disabled.
    pub scripts: Option<&'a dyn ScriptEngine>,
    /// See [`crate::scripts::Invocation::memory_bytes`].
    pub script_memory_bytes: Option<usize>,
}

impl Environment<'_> {
    pub(crate) fn may_read(&self, name: &[u8]) -> bool {
        has_prefix(name, self.readable)
    }

    pub(crate) fn may_write(&self, name: &[u8]) -> bool {
        has_prefix(name, self.writable)
    }
}

/// Whether a key or a channel begins with one of the prefixes.
pub fn has_prefix(name: &[u8], prefixes: &[Bytes]) -> bool {
    // Most grants have the empty prefix, which needs no call of `memcmp`.
    prefixes.iter().any(|prefix| prefix.is_empty() || name.starts_with(prefix))
}

/// The state of a command, a transaction or a script that runs.
pub struct Context<'a> {
    pub store: &'a mut dyn Store,
    pub environment: Environment<'a>,
    /// Whether a blocking command may block. It does not in a transaction or script, or after its timeout.
    pub may_block: bool,
    /// Whether it has waited before.
    pub has_blocked: bool,
    /// Whether changed collections may stay open until [`Context::save_open_collections`].
    pub keeps_collections_open: bool,
    /// The properties of the current command.
    pub(crate) name: &'static str,
    pub(crate) access: Access,
    key_use: KeyUse,
    pub(crate) open_collections: Option<OpenCollections>,
    /// The keys of a script's last SCAN. Otherwise each page would read all of them again.
    pub(crate) scanned_keys: Option<ScannedKeys>,
    random_state: u64,
}

/// The keys that match a pattern, with their hashes and in that order.
pub(crate) struct ScannedKeys {
    pub pattern: Bytes,
    pub by_hash: Vec<(u64, Bytes)>,
}

impl<'a> Context<'a> {
    pub fn new(store: &'a mut dyn Store, environment: Environment<'a>, seed: u64) -> Self {
        Self {
            store,
            environment,
            may_block: false,
            has_blocked: false,
            name: "",
            access: Access::Write,
            scanned_keys: None,
            random_state: seed,
            keeps_collections_open: false,
            key_use: KeyUse::Declared,
            open_collections: None,
        }
    }

    /// Runs a command.
    pub fn run(&mut self, command: &Command, words: &[Bytes]) -> Result<Reply> {
        command.check_arity(words)?;
        if let Some(error) = self.environment.no_space.filter(|_| command.access == Access::Write) {
            return Err(Error::Aborted(error.clone()));
        }
        if !self.save_before(command, words)? {
            self.store.release();
        }
        self.name = command.name;
        self.access = command.access;
        self.store.set_reading(command.access == Access::Read);
        self.key_use = command.key_use;
        self.store.charge(words.len() * ELEMENT_OVERHEAD_BYTES)?;
        // A command may copy each word, and have a part of its reply for it.
        self.store.hold(words.iter().map(Bytes::len).sum::<usize>() + size_of_val(words))?;
        (command.handler)(self, words)
    }

    /// Saves the collections that have stayed open. A transaction must end with this.
    pub fn save_open_collections(&mut self) -> Result<()> {
        let Some(open) = self.open_collections.take() else { return Ok(()) };
        open.take().into_values().try_for_each(|collection| collection.save(self.store))
    }

    /// Saves those that a command may read from the store. Returns whether others stay open.
    fn save_before(&mut self, command: &Command, words: &[Bytes]) -> Result<bool> {
        let Some(open) = self.open_collections.clone() else { return Ok(false) };
        if command.key_use == KeyUse::Any
            || command.keys == Keys::None
            || self.store.held_bytes() > MAX_OPEN_BYTES
        {
            self.save_open_collections()?;
        } else if command.key_use == KeyUse::Declared {
            let mut used = command.keys.of(words).filter_map(|key| open.borrow_mut().remove(key));
            used.try_for_each(|collection| collection.save(self.store))?;
        }
        Ok(!open.borrow().is_empty())
    }

    /// Whether the current command only reads.
    pub(crate) fn only_reads(&self) -> bool {
        self.access == Access::Read
    }

    /// Whether the collection of the current command may stay open.
    pub(crate) fn may_keep_open(&self) -> bool {
        self.keeps_collections_open && self.key_use == KeyUse::OneCollection
    }

    /// The item of a key, which must have this type.
    pub(crate) fn item_of(&mut self, key: &Bytes, kind: Kind) -> Result<Option<Item>> {
        match self.store.get(key)? {
            Some(item) if item.kind != kind => Err(Error::wrong_type()),
            found => Ok(found),
        }
    }

    /// The expiry time of a key that is created without a TTL.
    pub(crate) fn default_expiry_ms(&self) -> u64 {
        match self.environment.default_ttl_ms {
            0 => 0,
            ttl_ms => self.store.now_ms().saturating_add(ttl_ms),
        }
    }

    /// The result of a blocking command that has found nothing: it waits, or has this reply. `timeout` is the
    /// result of its timeout parser, and `words` are those for its next attempt.
    pub(crate) fn block(
        &self,
        timeout: Option<Duration>,
        words: &[Bytes],
        otherwise: Reply,
    ) -> Result<Reply> {
        if self.may_block && timeout.is_some() { Err(Error::Blocked(words.to_vec())) } else { Ok(otherwise) }
    }

    /// Counts an element of this size that the command keeps in memory.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<()> {
        self.store.hold(bytes.saturating_add(ELEMENT_OVERHEAD_BYTES))
    }

    /// Whether a blocked command must treat a key as absent, because it has got another type meanwhile.
    pub(crate) fn keeps_waiting_for(&mut self, key: &Bytes, kind: Kind) -> Result<bool> {
        Ok(self.has_blocked && self.store.get(key)?.is_some_and(|item| item.kind != kind))
    }

    /// Sets the item of a key, with these keyspace events.
    pub(crate) fn set_as(&mut self, events: &str, key: &Bytes, item: Option<Item>) -> Result<()> {
        self.store.notify(key, events);
        self.store.set(key, item)
    }

    /// Changes the expiry time of an item. One in the past deletes it.
    pub(crate) fn set_expiry(&mut self, key: &Bytes, item: Item, expires_at_ms: u64) -> Result<()> {
        if (1..=self.store.now_ms()).contains(&expires_at_ms) {
            return self.store.set(key, None);
        }
        let event = if expires_at_ms == 0 { "persist" } else { "expire" };
        self.set_as(event, key, Some(Item { expires_at_ms, ..item }))
    }

    /// A random number below `bound`, which must not be 0. The generator is `SplitMix64`.
    pub(crate) fn random_below(&mut self, bound: u64) -> u64 {
        self.random_state = self.random_state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mix = |bits: u64, shift: u32, factor: u64| (bits ^ (bits >> shift)).wrapping_mul(factor);
        let bits = mix(mix(self.random_state, 30, 0xBF58_476D_1CE4_E5B9), 27, 0x94D0_49BB_1331_11EB);
        ((u128::from(bits ^ (bits >> 31)) * u128::from(bound)) >> 64) as u64
    }
}
