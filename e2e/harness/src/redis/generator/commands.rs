//! Generates single commands with options, most of them valid.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::words::pick;
use super::{Command, Generator, ReplyComparison};

/// The arguments of a command.
#[derive(Debug, Clone, Copy)]
enum Arguments {
    Nothing,
    Key,
    Keys,
    KeyValue,
    KeyNumber,
    KeyFloat,
    KeysValues,
    TwoKeys,
    Set,
    GetEx,
    /// A TTL in seconds times this factor, then a value.
    TimeValue(u64),
    /// A TTL in seconds times this factor, then conditions.
    ExpireIn(u64),
    /// A Unix time in seconds times this factor, then conditions.
    ExpireAt(u64),
    Range,
    OffsetValue,
    Copy,
    Message,
    MaybeMessage,
    Database,
    Words(&'static [&'static str]),
}

/// Weight, name and arguments of each command, and how its reply is compared. Their keys may be in
/// several slots.
const COMMANDS: &[(u32, &str, Arguments, ReplyComparison)] = &[
    (40, "SET", Arguments::Set, ReplyComparison::Bytes),
    (20, "GET", Arguments::Key, ReplyComparison::Bytes),
    (6, "GETDEL", Arguments::Key, ReplyComparison::Bytes),
    (10, "GETEX", Arguments::GetEx, ReplyComparison::Bytes),
    (6, "GETSET", Arguments::KeyValue, ReplyComparison::Bytes),
    (6, "SETNX", Arguments::KeyValue, ReplyComparison::Bytes),
    (6, "SETEX", Arguments::TimeValue(1), ReplyComparison::Bytes),
    (6, "PSETEX", Arguments::TimeValue(1_000), ReplyComparison::Bytes),
    (8, "MGET", Arguments::Keys, ReplyComparison::Bytes),
    (8, "MSET", Arguments::KeysValues, ReplyComparison::Bytes),
    (8, "DEL", Arguments::Keys, ReplyComparison::Bytes),
    (4, "UNLINK", Arguments::Keys, ReplyComparison::Bytes),
    (6, "EXISTS", Arguments::Keys, ReplyComparison::Bytes),
    (4, "TOUCH", Arguments::Keys, ReplyComparison::Bytes),
    (8, "EXPIRE", Arguments::ExpireIn(1), ReplyComparison::Bytes),
    (8, "PEXPIRE", Arguments::ExpireIn(1_000), ReplyComparison::Bytes),
    (8, "EXPIREAT", Arguments::ExpireAt(1), ReplyComparison::Bytes),
    (8, "PEXPIREAT", Arguments::ExpireAt(1_000), ReplyComparison::Bytes),
    (8, "TTL", Arguments::Key, ReplyComparison::Seconds),
    (8, "PTTL", Arguments::Key, ReplyComparison::Milliseconds),
    (6, "EXPIRETIME", Arguments::Key, ReplyComparison::Seconds),
    (6, "PEXPIRETIME", Arguments::Key, ReplyComparison::Milliseconds),
    (6, "PERSIST", Arguments::Key, ReplyComparison::Bytes),
    (4, "TYPE", Arguments::Key, ReplyComparison::Bytes),
    (10, "INCR", Arguments::Key, ReplyComparison::Bytes),
    (8, "DECR", Arguments::Key, ReplyComparison::Bytes),
    (12, "INCRBY", Arguments::KeyNumber, ReplyComparison::Bytes),
    (10, "DECRBY", Arguments::KeyNumber, ReplyComparison::Bytes),
    (14, "INCRBYFLOAT", Arguments::KeyFloat, ReplyComparison::Bytes),
    (12, "APPEND", Arguments::KeyValue, ReplyComparison::Bytes),
    (6, "STRLEN", Arguments::Key, ReplyComparison::Bytes),
    (10, "GETRANGE", Arguments::Range, ReplyComparison::Bytes),
    (4, "SUBSTR", Arguments::Range, ReplyComparison::Bytes),
    (12, "SETRANGE", Arguments::OffsetValue, ReplyComparison::Bytes),
    (4, "ECHO", Arguments::Message, ReplyComparison::Bytes),
    (4, "PING", Arguments::MaybeMessage, ReplyComparison::Bytes),
    (2, "EXEC", Arguments::Nothing, ReplyComparison::Bytes),
    (2, "DISCARD", Arguments::Nothing, ReplyComparison::Bytes),
    (2, "UNWATCH", Arguments::Nothing, ReplyComparison::Bytes),
    (1, "RESET", Arguments::Nothing, ReplyComparison::Bytes),
    (1, "SELECT", Arguments::Database, ReplyComparison::Bytes),
    (1, "CLIENT", Arguments::Words(&["SETNAME", "client-1"]), ReplyComparison::Bytes),
    (1, "CLIENT", Arguments::Words(&["SETNAME", "client 1"]), ReplyComparison::Bytes),
    (1, "CLIENT", Arguments::Words(&["GETNAME"]), ReplyComparison::Bytes),
    (1, "CLIENT", Arguments::Words(&["NONSENSE"]), ReplyComparison::Bytes),
    (1, "FLUSHDB", Arguments::Nothing, ReplyComparison::Bytes),
];

/// Commands that cannot be split by key.
const ATOMIC: &[(u32, &str, Arguments, ReplyComparison)] = &[
    (8, "MSETNX", Arguments::KeysValues, ReplyComparison::Bytes),
    (8, "COPY", Arguments::Copy, ReplyComparison::Bytes),
    (8, "RENAME", Arguments::TwoKeys, ReplyComparison::Bytes),
    (8, "RENAMENX", Arguments::TwoKeys, ReplyComparison::Bytes),
];

/// Trilith rejects these in a transaction, because they concern more than one slot.
const NEVER_QUEUED: &[&str] = &["SELECT", "FLUSHDB"];
const UNKNOWN_NAMES: &[&str] = &["NONSENSE", "GETT", "set-", "lpish", "two\r\nlines", "", "%s"];
/// Commands that end a transaction.
const TRANSACTION_ENDS: &[&str] = &["EXEC", "DISCARD", "RESET"];

impl Generator {
    /// The next command or script.
    pub(super) fn command(&mut self, is_queued: bool) -> Command {
        if self.spread.is_atomic() && self.random.random_bool(0.05) {
            return self.script();
        }
        self.single_command(is_queued)
    }

    pub(super) fn single_command(&mut self, is_queued: bool) -> Command {
        if self.spread.is_atomic()
            && self.random.random_bool(0.6)
            && let Some(mut command) = self.typed_command(is_queued)
        {
            // Without its last word, SPOP would remove a random member.
            let is_spop = command.words.first().is_some_and(|name| name.eq_ignore_ascii_case(b"SPOP"));
            if !is_spop && self.random.random_bool(0.02) {
                self.make_invalid(&mut command.words);
            }
            return command;
        }
        if self.random.random_bool(0.01) {
            return self.unknown();
        }
        let atomic = if self.spread.is_atomic() { ATOMIC } else { &[] };
        let all: Vec<_> = COMMANDS.iter().chain(atomic).collect();
        let Ok((_, name, takes, answer)) = all.choose_weighted(&mut self.random, |command| command.0) else {
            return self.unknown();
        };
        let mut words = vec![self.vary_case(name)];
        words.extend(self.arguments(*takes));
        if self.random.random_bool(0.02) {
            self.make_invalid(&mut words);
        }
        let inline = self.random.random_bool(0.05);
        Command { words, comparison: *answer, inline }
    }

    /// A command inside a transaction. It rarely aborts or ends the transaction.
    pub(super) fn queued(&mut self) -> Command {
        loop {
            let command = self.command(true);
            let name = command.words.first().map_or_default(|name| name.to_ascii_uppercase());
            let is = |one: &&str| one.as_bytes() == name;
            let is_unknown =
                UNKNOWN_NAMES.iter().any(|unknown| unknown.as_bytes().eq_ignore_ascii_case(&name));
            let rare = is_unknown || TRANSACTION_ENDS.iter().any(is);
            if !NEVER_QUEUED.iter().any(is)
                && !command.exceeds_limit()
                && (!rare || self.random.random_bool(0.1))
            {
                return command;
            }
        }
    }

    /// An unknown command. It contains no zero byte, because Redis treats one as the end of the
    /// word.
    fn unknown(&mut self) -> Command {
        let long = "long".repeat(50);
        let mut words = vec![pick(&mut self.random, &[UNKNOWN_NAMES, &[&long]].concat())];
        for _ in 0..self.random.random_range(0..4) {
            words.push(pick(&mut self.random, &["a", "", "two words", "line\r\n", &"argument".repeat(20)]));
        }
        Command { words, comparison: ReplyComparison::Bytes, inline: false }
    }

    /// Makes a command invalid: an argument is missing, added or wrong.
    fn make_invalid(&mut self, words: &mut Vec<Vec<u8>>) {
        match self.random.random_range(0..3) {
            0 if words.len() > 1 => drop(words.pop()),
            1 => words.truncate(1),
            _ => {
                // Otherwise the timeout would become a key, in another slot.
                let name = words.first().map_or_default(|name| name.to_ascii_uppercase());
                if ["BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX"].iter().any(|one| one.as_bytes() == name) {
                    words.pop();
                }
                // Redis cuts words at zero bytes when it repeats them in an error.
                let word = self.key();
                words.push(if word.contains(&0) { b"{tag}too much".to_vec() } else { word });
            }
        }
    }

    fn arguments(&mut self, takes: Arguments) -> Vec<Vec<u8>> {
        match takes {
            Arguments::Nothing => Vec::new(),
            Arguments::Key => vec![self.key()],
            Arguments::Keys => self.keys(5),
            Arguments::KeyValue => vec![self.key(), self.value()],
            Arguments::KeyNumber => vec![self.key(), self.number()],
            Arguments::KeyFloat => vec![self.key(), self.float()],
            Arguments::KeysValues => {
                let keys = self.keys(4);
                keys.into_iter().flat_map(|key| [key, self.value()]).collect()
            }
            Arguments::TwoKeys => vec![self.key(), self.key()],
            Arguments::Set => {
                let mut words = vec![self.key(), self.value()];
                words.extend(self.options(&["NX", "XX", "GET", "KEEPTTL", "PERSIST"]));
                words
            }
            Arguments::GetEx => {
                let mut words = vec![self.key()];
                words.extend(self.options(&["PERSIST", "PERSIST", "KEEPTTL"]));
                words
            }
            Arguments::TimeValue(scale) => vec![self.key(), self.ttl(scale), self.value()],
            Arguments::ExpireIn(scale) => {
                let mut words = vec![self.key(), self.ttl(scale)];
                words.extend(self.conditions());
                words
            }
            Arguments::ExpireAt(scale) => {
                let mut words = vec![self.key(), self.unix_time(scale)];
                words.extend(self.conditions());
                words
            }
            Arguments::Range => vec![self.key(), self.offset(), self.offset()],
            Arguments::OffsetValue => vec![self.key(), self.offset(), self.value()],
            Arguments::Copy => {
                let mut words = vec![self.key(), self.key()];
                if self.random.random_bool(0.5) {
                    words.push(self.vary_case("REPLACE"));
                }
                words
            }
            Arguments::Message => vec![self.value()],
            Arguments::MaybeMessage => {
                if self.random.random_bool(0.5) {
                    vec![self.value()]
                } else {
                    Vec::new()
                }
            }
            Arguments::Database => vec![self.database.to_string().into_bytes()],
            Arguments::Words(words) => words.iter().map(|word| word.as_bytes().to_vec()).collect(),
        }
    }

    /// Options of SET and GETEX: mostly none or one, sometimes incompatible or unknown ones.
    fn options(&mut self, flags: &[&str]) -> Vec<Vec<u8>> {
        let many = match self.random.random_range(0..10) {
            0..4 => 0,
            4..8 => 1,
            8 => 2,
            _ => self.random.random_range(2..5),
        };
        let mut words = Vec::new();
        for _ in 0..many {
            match self.random.random_range(0..11) {
                0 => words.extend([self.vary_case("EX"), self.ttl(1)]),
                1 => words.extend([self.vary_case("PX"), self.ttl(1_000)]),
                2 => words.extend([self.vary_case("EXAT"), self.unix_time(1)]),
                3 => words.extend([self.vary_case("PXAT"), self.unix_time(1_000)]),
                4 if self.random.random_bool(0.3) => {
                    words.push(pick(&mut self.random, &["EX", "PXAT", "nonsense", "", "REPLACE", "100"]));
                }
                _ => {
                    let flag = flags.choose(&mut self.random).copied().unwrap_or_default();
                    words.push(self.vary_case(flag));
                }
            }
        }
        words
    }

    /// Conditions of EXPIRE and similar commands.
    fn conditions(&mut self) -> Vec<Vec<u8>> {
        let many = match self.random.random_range(0..10) {
            0..4 => 0,
            4..9 => 1,
            _ => 2,
        };
        let mut words = Vec::new();
        for _ in 0..many {
            let odd = self.random.random_bool(0.05);
            let condition = if odd { &["nonsense", "", "EX"][..] } else { &["NX", "XX", "GT", "LT"] };
            let condition = condition.choose(&mut self.random).copied().unwrap_or_default();
            words.push(self.vary_case(condition));
        }
        words
    }
}
