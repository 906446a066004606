//! Tests that read like a session: each line is a command, an arrow, and its reply.

use bytes::Bytes;

use crate::memory::MemoryStore;
use crate::{Context, Environment, Error, Item, Reply, Result, Store};

/// A store whose calls are recorded.
struct RecordingStore<'s> {
    store: &'s mut MemoryStore,
    calls: Vec<&'static str>,
}

/// Runs the lines, and checks their replies. Of an error, the beginning is enough.
#[track_caller]
pub(crate) fn check(store: &mut MemoryStore, transcript: &str) {
    check_in(store, MemoryStore::environment(None), transcript);
}

#[track_caller]
pub(crate) fn check_in(store: &mut MemoryStore, environment: Environment<'_>, transcript: &str) {
    for line in transcript.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (command, expected) = line.split_once(" -> ").unwrap();
        match store.run(environment, &words_of(command)).unwrap_or_else(Error::into_reply) {
            Reply::Error(error) if expected.starts_with('-') => {
                assert!(format!("-{error}").starts_with(expected), "{command}: {error}");
            }
            reply => assert_eq!(text_of(&reply), expected, "{command}"),
        }
    }
}

/// Runs a command. Returns the names of its reads, writes and touches of items.
pub(crate) fn calls_of(store: &mut MemoryStore, command: &str) -> String {
    let mut store = RecordingStore { store, calls: Vec::new() };
    let words = words_of(command);
    let mut context = Context::new(&mut store, MemoryStore::environment(None), 0);
    drop(context.run(crate::find(&words[0]).unwrap(), &words));
    store.calls.join(" ")
}

pub(crate) fn words_of(command: &str) -> Vec<Bytes> {
    command.split(' ').map(|word| Bytes::from(word.to_owned())).collect()
}

/// A reply as in RESP2, with arrays in brackets.
pub(crate) fn text_of(reply: &Reply) -> String {
    let list = |replies: Vec<&Reply>| {
        format!("[{}]", replies.into_iter().map(text_of).collect::<Vec<_>>().join(" "))
    };
    match reply {
        Reply::Status(text) => (*text).to_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        Reply::Entries(pairs) => text_of(&Reply::Map(pairs.clone())),
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Reply::Null | Reply::NullArray => "nil".to_owned(),
        Reply::Array(all) | Reply::Set(all) => list(all.iter().collect()),
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            list(pairs.iter().flat_map(|(one, other)| [one, other]).collect())
        }
        other => format!("{other:?}"),
    }
}

impl Store for RecordingStore<'_> {
    fn now_ms(&self) -> u64 {
        self.store.now_ms
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<Item>> {
        self.calls.push("get");
        self.store.get(key)
    }

    fn set(&mut self, key: &Bytes, item: Option<Item>) -> Result<()> {
        self.calls.push("set");
        self.store.set(key, item)
    }

    fn touch(&mut self, key: &Bytes) -> Result<()> {
        self.calls.push("touch");
        self.store.touch(key)
    }

    fn tree_node(&mut self, key: &Bytes, number: u64) -> Result<Bytes> {
        self.store.tree_node(key, number)
    }

    fn set_tree_node(
        &mut self,
        key: &Bytes,
        number: u64,
        content: Option<Bytes>,
        before: Option<Bytes>,
    ) -> Result<()> {
        self.store.set_tree_node(key, number, content, before)
    }

    fn keys(&mut self, prefix: &[u8]) -> Result<Vec<Bytes>> {
        self.store.keys(prefix)
    }

    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.store.charge(bytes)
    }

    fn hold(&mut self, bytes: usize) -> Result<()> {
        self.store.hold(bytes)
    }

    fn held_bytes(&self) -> usize {
        self.store.held_bytes
    }

    fn set_script_bytes(&mut self, bytes: usize) {
        self.store.set_script_bytes(bytes);
    }

    fn release(&mut self) {
        self.store.release();
    }

    fn add_output(&mut self, bytes: usize) -> Result<()> {
        self.store.add_output(bytes)
    }

    fn damaged(&mut self, key: &Bytes) -> Error {
        self.store.damaged(key)
    }
}
