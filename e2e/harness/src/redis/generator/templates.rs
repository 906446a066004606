//! Generates the commands of a data type from templates, such as `LPOS key member COUNT,count?`.
//!
//! ```text
//!   WORD  0  -1   a literal           a|b   one of them       a?   or nothing
//!   word          a placeholder       a,b   both of them      a+   a few times       a*   often
//! ```
//!
//! Spaces bind least, then a suffix, then `|`, then `,`.

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::words::pick;
use super::{Command, Generator, ReplyComparison, bits, hashes, lists, sets, sorted_sets, streams};

const DATA_TYPES: &[DataType] =
    &[bits::BITS, hashes::HASHES, lists::LISTS, sets::SETS, sorted_sets::SORTED_SETS, streams::STREAMS];
const KEYS_PER_TYPE: usize = 3;
/// Enough for a collection of several tree nodes.
const MAX_REPETITIONS: usize = 400;

/// The commands of a data type.
pub(super) struct DataType {
    /// Part of the names of its keys.
    pub name: &'static str,
    /// The weight and the template of each command, and how its reply is compared.
    pub commands: &'static [(u32, &'static str, ReplyComparison)],
    /// Fills in its own placeholders. They take precedence over the shared ones.
    pub placeholder: fn(&mut Generator, &str) -> Option<Vec<u8>>,
}

impl Generator {
    /// A command of any data type.
    pub(super) fn typed_command(&mut self, is_queued: bool) -> Option<Command> {
        let data_type = DATA_TYPES.choose(&mut self.random)?;
        let (_, template, comparison) =
            data_type.commands.choose_weighted(&mut self.random, |command| command.0).ok()?;
        // Outside a transaction, a blocking command may take a tenth of a second.
        if template.contains("timeout") && !is_queued && self.random.random_bool(0.97) {
            return None;
        }
        let mut words = Vec::new();
        for part in template.split(' ') {
            let (part, times) = match part.split_at_checked(part.len().saturating_sub(1)) {
                Some(("", literal)) => (literal, 1),
                Some((part, "?")) => (part, self.random.random_range(0..=1)),
                Some((part, "+")) => (part, self.random.random_range(1..=4)),
                Some((part, "*")) => (part, self.random.random_range(1..=MAX_REPETITIONS)),
                _ => (part, 1),
            };
            let choices: Vec<_> = part.split('|').collect();
            for _ in 0..times {
                for word in choices.choose(&mut self.random)?.split(',') {
                    self.fill_in(data_type, word, &mut words);
                }
            }
        }
        Some(Command { words, comparison: *comparison, inline: false })
    }

    /// A key of any data type.
    pub(super) fn typed_key(&mut self) -> Vec<u8> {
        let name = DATA_TYPES.choose(&mut self.random).map_or("", |data_type| data_type.name);
        self.key_named(name)
    }

    fn key_named(&mut self, name: &str) -> Vec<u8> {
        format!("{}{name}-{}", self.spread.tag(), self.random.random_range(0..KEYS_PER_TYPE)).into_bytes()
    }

    fn fill_in(&mut self, data_type: &DataType, word: &str, words: &mut Vec<Vec<u8>>) {
        if let Some(own) = (data_type.placeholder)(self, word) {
            return words.push(own);
        }
        let is_odd = self.random.random_bool(0.05);
        let word = match word {
            "key" if is_odd => self.key(),
            "key" => self.key_named(data_type.name),
            // The number of keys, and the keys.
            "keys" => {
                let count = self.random.random_range(1..=3);
                let odd = pick(&mut self.random, &["0", "-1", "9", "x"]);
                words.push(if is_odd { odd } else { count.to_string().into_bytes() });
                return (0..count).for_each(|_| self.fill_in(data_type, "key", words));
            }
            "member" if is_odd => self.value(),
            "member" => self.member(),
            "value" => self.value(),
            "number" => self.number(),
            "float" => self.float(),
            "index" | "count" if is_odd => self.number(),
            "index" if self.random.random_bool(0.3) => self.integer_in(-500..500),
            "index" => self.integer_in(-6..6),
            "count" if self.random.random_bool(0.1) => self.integer_in(0..300),
            "count" => self.integer_in(0..5),
            "pattern" => pick(&mut self.random, &["*", "member*", "*1*", "?", "[0-4]*", "nothing"]),
            "timeout" if is_odd => pick(&mut self.random, &["-1", "soon", "", "nan"]),
            "timeout" => b"0.01".to_vec(),
            literal => self.vary_case(literal),
        };
        words.push(word);
    }

    /// An element of a collection. Some are used more often, so that commands find them.
    pub(super) fn member(&mut self) -> Vec<u8> {
        let bound = if self.random.random_bool(0.5) { 8 } else { 2_000 };
        match self.random.random_range(0..bound) {
            number if number % 2 == 0 => format!("{}", number - 4),
            number => format!("member {number}"),
        }
        .into_bytes()
    }

    pub(super) fn integer_in(&mut self, range: std::ops::Range<i64>) -> Vec<u8> {
        self.random.random_range(range).to_string().into_bytes()
    }
}
