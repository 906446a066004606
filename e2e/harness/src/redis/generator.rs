//! Generates sequences of commands, determined by a seed, and how to compare their replies.
//!
//! ```text
//!   generator    scenes: pipelines, transactions, watched keys with concurrent writes
//!   commands     single commands with options, valid or invalid
//!   templates    the same for data types, which have one file each
//!   scripts      sequences of those commands in Lua, and conversions of their replies
//!   words        keys, values, numbers and times
//! ```
//!
//! Replies do not depend on timing. A TTL is either already over, or so long, and so different from
//! all others of the sequence, that a few seconds between the servers do not change a comparison of
//! two TTLs.

use std::time::SystemTime;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

mod bits;
mod commands;
mod hashes;
mod lists;
mod scripts;
mod sets;
mod sorted_sets;
mod streams;
mod templates;
mod words;

pub use scripts::SCRIPT;
use words::Times;

/// The maximum number of commands in a pipeline.
const MAX_PIPELINE_LENGTH: usize = 48;
const CONNECTIONS: usize = 2;

/// Whether all keys of a sequence are in one slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spread {
    /// One slot, so that multi-key commands and transactions can use any keys.
    OneSlot,
    /// One slot per key, for multi-key commands that support several slots.
    ManySlots,
    /// One slot per key, in a table that allows transactions over any keys.
    AnyKeys,
}

impl Spread {
    /// Whether a command, transaction or script may use all keys of the sequence together.
    fn is_atomic(self) -> bool {
        self != Self::ManySlots
    }

    /// The prefix of all keys.
    fn tag(self) -> &'static str {
        if self == Self::OneSlot { "{tag}" } else { "" }
    }
}

/// How replies are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyComparison {
    /// Byte by byte.
    Bytes,
    /// A TTL in seconds, compared with a tolerance if it is positive.
    Seconds,
    /// A TTL in milliseconds, compared in the same way.
    Milliseconds,
    /// The elements may have any order.
    Unordered,
    /// Pairs of elements may have any order.
    UnorderedPairs,
    /// A random choice: strings and floating-point numbers may differ.
    Shape,
    /// A null string equals a null array. Redis has both for BLMOVE, depending on whether it has waited.
    AnyNull,
    /// Integers may differ, because they are times or describe internals.
    Strings,
}

/// A command, and how its reply is compared.
#[derive(Debug, Clone)]
pub struct Command {
    /// Its name and arguments.
    pub words: Vec<Vec<u8>>,
    /// How the reply is compared.
    pub comparison: ReplyComparison,
    /// Whether it is sent as an inline command.
    pub inline: bool,
}

impl Command {
    /// Whether it has an offset between the limit of Trilith and the default one of Redis. That aborts a
    /// transaction or script.
    fn exceeds_limit(&self) -> bool {
        let offsets = ["8388608", "16777216", "536870911", "536870912", "67108864", "#67108864"];
        self.words.iter().any(|word| offsets.iter().any(|offset| offset.as_bytes() == word))
    }
}

/// Commands that are sent together on one connection. The next pipeline is sent after all replies.
#[derive(Debug)]
pub struct Pipeline {
    /// The number of the connection, from 0.
    pub connection: usize,
    pub commands: Vec<Command>,
}

/// Generates a sequence. It is the same for the same seed, spread and start time.
#[derive(Debug)]
pub struct Generator {
    random: StdRng,
    spread: Spread,
    database: u8,
    script_digest: Vec<u8>,
    keys: Vec<Vec<u8>>,
    times: Times,
}

impl Generator {
    /// The number of connections that the pipelines use.
    pub const CONNECTIONS: usize = CONNECTIONS;

    /// Starts a sequence for connections that have selected `database`. The digest is that of [`SCRIPT`].
    pub fn new(seed: u64, spread: Spread, database: u8, script_digest: Vec<u8>) -> anyhow::Result<Self> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.context("the clock is before 1970")?.as_secs();
        let tag = spread.tag();
        let mut keys: Vec<_> = (0..12).map(|number| format!("{tag}key-{number}").into_bytes()).collect();
        // Bytes with a special meaning in patterns, lines or text.
        keys.extend(["[a]*?\\", "ü \r\n", "{}"].map(|odd| format!("{tag}{odd}").into_bytes()));
        keys.push([tag.as_bytes(), &[0, 0xff, 0x80]].concat());
        keys.push(format!("{tag}{}", "long".repeat(60)).into_bytes());
        // Without a tag, this is the empty key.
        keys.push(tag.as_bytes().to_vec());
        Ok(Self {
            random: StdRng::seed_from_u64(seed),
            spread,
            database,
            script_digest,
            keys,
            times: Times::new(now),
        })
    }

    /// The next pipelines. They belong together.
    pub fn scene(&mut self) -> Vec<Pipeline> {
        let connection = self.random.random_range(0..CONNECTIONS);
        let mut scene = match self.random.random_range(0..100) {
            0..12 if self.spread.is_atomic() => self.watched(connection),
            12..24 if self.spread.is_atomic() => {
                let commands = self.transaction();
                self.split(connection, commands)
            }
            // RESET selects RESP2 again.
            24..26 => {
                vec![Pipeline { connection, commands: vec![plain([b"HELLO".to_vec(), b"3".to_vec()])] }]
            }
            _ => {
                let many = self.random.random_range(1..=MAX_PIPELINE_LENGTH);
                vec![Pipeline { connection, commands: self.commands(many) }]
            }
        };
        for pipeline in &mut scene {
            pipeline.commands = self.stay_in_database(std::mem::take(&mut pipeline.commands));
        }
        scene
    }

    /// RESET selects the database 0, which may belong to another sequence.
    fn stay_in_database(&self, commands: Vec<Command>) -> Vec<Command> {
        let with_select = |command: Command| {
            let is_reset = matches!(command.words.as_slice(), [name] if name.eq_ignore_ascii_case(b"RESET"));
            let select =
                is_reset.then(|| plain([b"SELECT".to_vec(), self.database.to_string().into_bytes()]));
            std::iter::once(command).chain(select)
        };
        commands.into_iter().flat_map(with_select).collect()
    }

    /// A watched key, possibly a write from the other connection, and a transaction that the write
    /// may abort.
    ///
    /// An absent key is written at most once in between. Trilith and Redis differ in whether a key
    /// that is created and deleted again aborts the transaction.
    fn watched(&mut self, connection: usize) -> Vec<Pipeline> {
        let other = CONNECTIONS - 1 - connection;
        let key = self.key();
        let second = self.key();
        let mut watch = Vec::new();
        let present = self.random.random_bool(0.7);
        if present {
            let value = self.value();
            watch.push(plain([b"MSET".to_vec(), key.clone(), value, second.clone(), b"1".to_vec()]));
        } else {
            watch.push(plain([b"DEL".to_vec(), key.clone(), second.clone()]));
        }
        watch.push(plain([b"WATCH".to_vec(), key.clone(), second.clone()]));
        let mut scene = vec![Pipeline { connection, commands: watch }];
        let interferes = self.random.random_range(0..4);
        if present && interferes > 0 {
            let by = if self.random.random_bool(0.7) { other } else { connection };
            let many = self.random.random_range(1..=3);
            scene.push(Pipeline { connection: by, commands: self.commands(many) });
        } else if interferes == 3 {
            let value = self.value();
            let set = plain([b"SET".to_vec(), key, value]);
            scene.push(Pipeline { connection: other, commands: vec![set] });
        }
        let mut rest = match self.random.random_range(0..8) {
            0 => vec![plain([b"UNWATCH".to_vec()])],
            1 => vec![plain([b"MULTI".to_vec()]), plain([b"DISCARD".to_vec()])],
            _ => Vec::new(),
        };
        rest.extend(self.transaction());
        scene.extend(self.split(connection, rest));
        scene
    }

    fn transaction(&mut self) -> Vec<Command> {
        let mut commands = vec![plain([b"MULTI".to_vec()])];
        for _ in 0..self.random.random_range(0..8) {
            commands.push(self.queued());
            if self.random.random_bool(0.02) {
                let odd: &[&str] =
                    [&["MULTI"][..], &["WATCH", "{tag}key-1"], &["EXEC", "1"], &["UNWATCH"], &["RESET"]]
                        .choose(&mut self.random)
                        .copied()
                        .unwrap_or_default();
                let words: Vec<_> = odd.iter().map(|word| word.as_bytes().to_vec()).collect();
                let command = plain(words);
                commands.push(command);
            }
        }
        let end = if self.random.random_bool(0.9) { "EXEC" } else { "DISCARD" };
        commands.push(plain([end.as_bytes().to_vec()]));
        commands
    }

    fn commands(&mut self, many: usize) -> Vec<Command> {
        (0..many).map(|_| self.command(false)).collect()
    }

    /// Sometimes splits the commands into two pipelines.
    fn split(&mut self, connection: usize, mut commands: Vec<Command>) -> Vec<Pipeline> {
        if self.random.random_bool(0.3) {
            let rest = commands.split_off(self.random.random_range(0..commands.len()));
            return [commands, rest]
                .into_iter()
                .filter(|commands| !commands.is_empty())
                .map(|commands| Pipeline { connection, commands })
                .collect();
        }
        vec![Pipeline { connection, commands }]
    }
}

fn plain(words: impl Into<Vec<Vec<u8>>>) -> Command {
    Command { words: words.into(), comparison: ReplyComparison::Bytes, inline: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(seed: u64, scenes: usize) -> Vec<String> {
        let mut generator = Generator::new(seed, Spread::OneSlot, 0, Vec::new()).unwrap();
        let commands = (0..scenes).flat_map(|_| generator.scene()).flat_map(|pipeline| pipeline.commands);
        commands.map(|command| String::from_utf8_lossy(&command.words[0]).to_uppercase()).collect()
    }

    #[test]
    fn a_seed_decides() {
        assert_eq!(names(7, 50), names(7, 50));
        assert_ne!(names(7, 50), names(8, 50));
    }
}
