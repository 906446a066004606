//! A store in memory, for tests, fuzz targets and instruction counts.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::collection::Header;
use crate::scripts::ScriptEngine;
use crate::spec::unknown_command;
use crate::{Context, Environment, Error, Item, Kind, Reply, Result, Store};

const MAX_WORK_BYTES: usize = 256 << 20;
const MAX_MEMORY_BYTES: usize = 64 << 20;
static ALL_KEYS: [Bytes; 1] = [Bytes::new()];

/// Items and tree nodes in memory.
#[derive(Debug, Clone, Default)]
pub struct MemoryStore {
    pub(crate) now_ms: u64,
    pub items: BTreeMap<Bytes, Item>,
    /// By key and number.
    pub tree_nodes: BTreeMap<(Bytes, u64), Bytes>,
    /// The bytes that the last command has read or written, and its other work.
    pub(crate) work_bytes: usize,
    /// Its memory, without items and tree nodes.
    pub(crate) held_bytes: usize,
    pub(crate) script_bytes: usize,
    /// The number of commands that have run. It is the seed of the next one.
    pub(crate) commands: u64,
}

impl MemoryStore {
    /// An environment with all rights and the default limits.
    pub fn environment(scripts: Option<&dyn ScriptEngine>) -> Environment<'_> {
        let readable = &ALL_KEYS[..];
        let writable = &ALL_KEYS[..];
        Environment {
            database: Some(0),
            max_value_bytes: 8 << 20,
            default_ttl_ms: 0,
            no_space: None,
            user: "",
            readable,
            writable,
            scripts,
            script_memory_bytes: None,
        }
    }

    /// Runs a command, which does not block. Nothing is rolled back.
    pub fn run(&mut self, environment: Environment<'_>, words: &[Bytes]) -> Result<Reply> {
        let command =
            words.first().and_then(|name| crate::find(name)).ok_or_else(|| unknown_command(words))?;
        self.work_bytes = 0;
        self.commands += 1;
        let seed = self.commands;
        Context::new(self, environment, seed).run(command, words)
    }

    /// Runs a command whose words are separated by spaces.
    pub fn run_line(&mut self, line: &str) -> Reply {
        let words: Vec<Bytes> = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
        self.run(Self::environment(None), &words).unwrap_or_else(Error::into_reply)
    }

    fn is_live(&self, item: &Item) -> bool {
        item.expires_at_ms == 0 || item.expires_at_ms > self.now_ms
    }
}

impl Store for MemoryStore {
    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Item>> {
        let item = self.items.get(key).filter(|item| self.is_live(item)).cloned();
        self.charge(item.as_ref().map_or(0, |item| item.value.len()))?;
        Ok(item)
    }

    fn set(&mut self, key: &Bytes, item: Option<Item>) -> Result<()> {
        let item = item.filter(|item| self.is_live(item));
        self.charge(item.as_ref().map_or(0, |item| item.value.len()))?;
        let header =
            item.as_ref().filter(|item| item.kind != Kind::String).and_then(|item| Header::of(&item.value));
        let dropped = (key.clone(), header.unwrap_or_default().tree_node_count + 1)..=(key.clone(), u64::MAX);
        self.tree_nodes.extract_if(dropped, |_, _| true).for_each(drop);
        match item {
            Some(item) => self.items.insert(key.clone(), item),
            None => self.items.remove(key),
        };
        Ok(())
    }

    fn touch(&mut self, _key: &Bytes) -> Result<()> {
        Ok(())
    }

    fn tree_node(&mut self, key: &Bytes, number: u64) -> Result<Bytes> {
        let tree_node =
            self.tree_nodes.get(&(key.clone(), number)).cloned().ok_or_else(|| self.damaged(key))?;
        self.charge(tree_node.len())?;
        Ok(tree_node)
    }

    fn set_tree_node(
        &mut self,
        key: &Bytes,
        number: u64,
        content: Option<Bytes>,
        before: Option<Bytes>,
    ) -> Result<()> {
        self.charge(content.as_ref().map_or(0, Bytes::len))?;
        let present = self.tree_nodes.get(&(key.clone(), number));
        assert!(
            before.is_none() || before.as_ref() == present,
            "tree node {number} has changed since it was read"
        );
        match content {
            Some(content) => self.tree_nodes.insert((key.clone(), number), content),
            None => self.tree_nodes.remove(&(key.clone(), number)),
        };
        Ok(())
    }

    fn keys(&mut self, prefix: &[u8]) -> Result<Vec<Bytes>> {
        let found = self.items.iter().filter(|(key, item)| key.starts_with(prefix) && self.is_live(item));
        Ok(found.map(|(key, _)| key.clone()).collect())
    }

    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.work_bytes = self.work_bytes.saturating_add(bytes);
        if self.work_bytes > MAX_WORK_BYTES {
            Err(Error::over_limit("the command takes too long"))
        } else {
            Ok(())
        }
    }

    fn hold(&mut self, bytes: usize) -> Result<()> {
        self.held_bytes = self.held_bytes.saturating_add(bytes);
        if self.held_bytes.saturating_add(self.script_bytes) > MAX_MEMORY_BYTES {
            Err(Error::over_limit("the command needs more than 64 MiB"))
        } else {
            Ok(())
        }
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn set_script_bytes(&mut self, bytes: usize) {
        self.script_bytes = bytes;
    }

    fn release(&mut self) {
        self.held_bytes = 0;
    }

    fn add_output(&mut self, _bytes: usize) -> Result<()> {
        Ok(())
    }

    fn damaged(&mut self, _key: &Bytes) -> Error {
        Error::Interrupted
    }
}
