//! The data of a table, and arguments that suit it.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The user may use only keys with this prefix.
pub const OWN_PREFIX: &str = "own:";
pub const OTHER_PREFIX: &str = "other:";
const LONG_KEY_BYTES: usize = 4_000;
const LARGE_ELEMENT_BYTES: usize = 200_000;
const REPETITIONS: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Shape {
    Small,
    /// The same, with a history for watchers and backups.
    Watched,
    ManyElements,
    /// One element that stays in the root of its collection.
    LargeElements,
    /// With a tree node for each element.
    LongKeys,
    /// Long keys with many index entries, and a history for watchers and backups.
    Indexed,
}

pub struct Arguments {
    pub shape: Shape,
    pub repetitions: usize,
    /// Whether new elements, names and patterns are long.
    are_long: bool,
    /// Selects the extreme numbers. None: all numbers are 1.
    extreme: Option<usize>,
    /// The number of new names so far.
    names: usize,
}

impl Shape {
    pub fn elements(self) -> usize {
        match self {
            Self::Small | Self::Watched | Self::Indexed => 3,
            Self::ManyElements => 4_000,
            Self::LargeElements => 1,
            Self::LongKeys => 250,
        }
    }

    pub fn element(self, number: usize) -> String {
        let length = match self {
            Self::Small | Self::Watched | Self::ManyElements | Self::Indexed => 0,
            Self::LargeElements => LARGE_ELEMENT_BYTES,
            Self::LongKeys => 1_100,
        };
        format!("{number}{}", "a".repeat(length))
    }

    pub fn key(self, name: &str) -> String {
        let padding = if matches!(self, Self::LongKeys | Self::Indexed) { LONG_KEY_BYTES } else { 0 };
        format!("{OWN_PREFIX}{name}{}", "k".repeat(padding))
    }

    /// The value of the string.
    pub fn document(self) -> String {
        let count = if self == Self::Indexed { 60 } else { self.elements() };
        format!(r#"{{"a":{:?}}}"#, (0..count).map(|number| self.element(number)).collect::<Vec<_>>())
    }
}

impl Arguments {
    pub fn plain(shape: Shape) -> Self {
        Self { shape, repetitions: 1, are_long: false, extreme: None, names: 0 }
    }

    /// Each extreme number alone, and a random one with each combination of repeated and long arguments.
    pub fn variants(shape: Shape, syntax: &str) -> Vec<Self> {
        let seed = std::env::var("E2E_SEED").unwrap_or_else(|_| "1".to_owned());
        let mut all = vec![Self::plain(shape)];
        all.extend((0..4).map(|extreme| Self { extreme: Some(extreme), ..Self::plain(shape) }));
        for (repetitions, are_long) in [(1, true), (REPETITIONS, false), (REPETITIONS, true)] {
            let mut hasher = DefaultHasher::new();
            (&seed, shape, syntax, all.len()).hash(&mut hasher);
            all.push(Self {
                repetitions,
                are_long,
                extreme: Some(hasher.finish() as usize % 4),
                ..Self::plain(shape)
            });
        }
        all
    }

    pub fn new_element(&mut self) -> String {
        self.new_name(LARGE_ELEMENT_BYTES)
    }

    pub fn new_key(&mut self) -> String {
        format!("{OWN_PREFIX}{}", self.new_name(LONG_KEY_BYTES))
    }

    pub fn count(&self) -> i64 {
        self.number([0, 5_000, 1 << 40, i64::MAX])
    }

    pub fn index(&self) -> i64 {
        self.number([-1, -20_000, -(1 << 40), i64::MAX])
    }

    pub fn offset(&self) -> i64 {
        self.number([0, 4_000_000, 60_000_000, i64::MAX])
    }

    pub fn pattern(&self) -> String {
        if self.are_long { format!("o*[{}]", "Z".repeat(20_000)) } else { "*".to_owned() }
    }

    fn new_name(&mut self, long_bytes: usize) -> String {
        self.names += 1;
        format!("{}n{}", "b".repeat(if self.are_long { long_bytes } else { 0 }), self.names)
    }

    fn number(&self, extremes: [i64; 4]) -> i64 {
        self.extreme.map_or(1, |index| extremes[index])
    }
}

impl fmt::Display for Arguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let length = if self.are_long { "long" } else { "short" };
        write!(f, "{:?}, {} × {length}, numbers {:?}", self.shape, self.repetitions, self.extreme)
    }
}
