//! Chooses the next change of a key, and computes its elements afterwards.
//!
//! Each change writes a new number or removes an element, so it always has a visible effect. New elements
//! sort after the others.

use rand::RngExt as _;
use rand::rngs::StdRng;

/// The indexed values of documents.
pub const CITIES: [&str; 3] = ["Lima", "Oslo", "Pune"];
/// The maximum number of elements that one command adds.
const MAX_ADDED: usize = 10;
/// Strings are written again long before they expire.
const TTL_SECONDS: &str = "3600";
/// A second execution would leave the element twice.
const SCRIPT: &str = "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('LTRIM', KEYS[1], ARGV[2], -1)";

/// A data type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A string with a TTL.
    String,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
    /// A list that a Lua script changes.
    Script,
    /// A JSON value with an index.
    Document,
}

/// The size of a key.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    max_elements: usize,
    element_bytes: usize,
}

/// The words of an element, as the command that reads its key returns them.
pub type Element = Vec<String>;

/// A write, and the elements after it.
#[derive(Debug)]
pub struct Change {
    /// The Redis command. A document has none.
    pub command: Vec<String>,
    pub elements: Vec<Element>,
}

impl Kind {
    pub const OF_REDIS: [Self; 7] =
        [Self::String, Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream, Self::Script];

    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::Stream => "stream",
            Self::Script => "script",
            Self::Document => "document",
        }
    }

    /// The command that reads all elements of a key.
    pub fn read_command(self, key: &str) -> Vec<String> {
        match self {
            Self::String | Self::Document => words(&["GET", key]),
            Self::Hash => words(&["HGETALL", key]),
            Self::List | Self::Script => words(&["LRANGE", key, "0", "-1"]),
            Self::Set => words(&["SMEMBERS", key]),
            Self::SortedSet => words(&["ZRANGE", key, "0", "-1", "WITHSCORES"]),
            Self::Stream => words(&["XRANGE", key, "-", "+"]),
        }
    }

    /// The elements in the words of a reply to [`Kind::read_command`].
    pub fn elements_of(self, reply: &[String]) -> Vec<Element> {
        let width = match self {
            Self::Stream => 3,
            Self::Hash | Self::SortedSet => 2,
            _ => 1,
        };
        let mut elements: Vec<Element> = reply.chunks(width).map(<[String]>::to_vec).collect();
        if matches!(self, Self::Hash | Self::Set) {
            elements.sort();
        }
        elements
    }
}

impl Size {
    /// A collection that fits into its item, and one with about ten tree nodes of 2 KiB.
    pub const ALL: [Self; 2] =
        [Self { max_elements: 8, element_bytes: 16 }, Self { max_elements: 50, element_bytes: 400 }];

    fn text(self, number: u64) -> String {
        format!("{:-<width$}", format!("{number:012}"), width = self.element_bytes)
    }
}

/// The next change of a key with these elements. `step` must be higher in each call, and above 0.
pub fn next_change(
    (kind, size): (Kind, Size),
    key: &str,
    mut elements: Vec<Element>,
    step: u64,
    random: &mut StdRng,
) -> Change {
    let number = step * MAX_ADDED as u64;
    let text = size.text(number);
    let command = match kind {
        Kind::String => {
            elements = vec![vec![text.clone()]];
            words(&["SET", key, &text, "EX", TTL_SECONDS])
        }
        Kind::Document => {
            let city = CITIES[random.random_range(0..CITIES.len())];
            elements = vec![vec![format!(r#"{{"city":"{city}","text":"{text}"}}"#)]];
            Vec::new()
        }
        Kind::Script => {
            elements.push(vec![text.clone()]);
            elements = elements.split_off(elements.len().saturating_sub(size.max_elements));
            words(&["EVAL", SCRIPT, "1", key, &text, &format!("-{}", size.max_elements)])
        }
        _ if elements.len() < size.max_elements / 2 => {
            let count = if kind == Kind::Stream { 1 } else { MAX_ADDED.min(size.max_elements / 2) };
            add((kind, size), key, &mut elements, number..number + count as u64)
        }
        _ => {
            let index = random.random_range(0..elements.len());
            match (random.random_range(0..3), kind) {
                (0, Kind::Hash) => {
                    elements[index][1].clone_from(&text);
                    words(&["HSET", key, &elements[index][0], &text])
                }
                (0, Kind::List) => {
                    elements[index][0].clone_from(&text);
                    words(&["LSET", key, &index.to_string(), &text])
                }
                (1, _) if elements.len() < size.max_elements => {
                    add((kind, size), key, &mut elements, number..number + 1)
                }
                _ => remove(kind, key, &elements.remove(index)[0]),
            }
        }
    };
    Change { command, elements }
}

fn add(
    (kind, size): (Kind, Size),
    key: &str,
    elements: &mut Vec<Element>,
    numbers: std::ops::Range<u64>,
) -> Vec<String> {
    let name = match kind {
        Kind::Hash => "HSET",
        Kind::Set => "SADD",
        Kind::SortedSet => "ZADD",
        Kind::Stream => "XADD",
        _ => "RPUSH",
    };
    let mut command = words(&[name, key]);
    for number in numbers {
        let text = size.text(number);
        let mut element = match kind {
            Kind::Hash => vec![format!("{number:012}"), text],
            Kind::SortedSet => vec![number.to_string(), text],
            Kind::Stream => vec![format!("{number}-0"), "text".to_owned(), text],
            _ => vec![text],
        };
        command.extend_from_slice(&element);
        // A reply has the score after its member.
        if kind == Kind::SortedSet {
            element.reverse();
        }
        elements.push(element);
    }
    command
}

fn remove(kind: Kind, key: &str, name: &str) -> Vec<String> {
    match kind {
        Kind::Hash => words(&["HDEL", key, name]),
        Kind::Set => words(&["SREM", key, name]),
        Kind::SortedSet => words(&["ZREM", key, name]),
        Kind::Stream => words(&["XDEL", key, name]),
        _ => words(&["LREM", key, "1", name]),
    }
}

pub fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn each_change_is_visible_and_a_key_stays_bounded() {
        let mut random = StdRng::seed_from_u64(1);
        for kind in Kind::OF_REDIS.into_iter().chain([Kind::Document]) {
            for size in Size::ALL {
                let mut before = Vec::new();
                for step in 1..500 {
                    let after = next_change((kind, size), "key", before.clone(), step, &mut random).elements;
                    assert_ne!(after, before, "{kind:?}");
                    assert!(after.len() <= size.max_elements, "{kind:?} has {} elements", after.len());
                    assert_eq!(kind.elements_of(&after.concat()), after, "{kind:?}");
                    before = after;
                }
            }
        }
    }
}
