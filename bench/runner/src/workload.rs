//! Generates the operations of a load. The seed is fixed, and the same for all systems.

pub mod zipf;

use std::collections::BTreeSet;

use bytes::Bytes;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use zipf::{Zipf, scatter};

/// Values are slices of this many random bytes, so that no server gains much from compression.
const VALUE_POOL_BYTES: usize = 16 << 20;
/// The number of different values in each indexed field.
const INDEX_VALUES: u64 = 20;

#[derive(Debug, Clone, Copy)]
pub struct Workload {
    pub description: &'static str,
    pub read_percent: u32,
    pub read: Read,
    pub write: Write,
    pub distribution: Distribution,
}

/// The data that is written before a load. In a collection, the keys are its elements.
#[derive(Debug, Clone, Copy)]
pub struct Data {
    pub keys: u64,
    pub value_bytes: usize,
}

#[derive(Debug, Clone, Copy)]
pub enum Read {
    Get,
    /// A range of `min` to `max` items.
    Scan {
        min: u64,
        max: u64,
    },
    /// Items with one value in the index `city`.
    Query {
        limit: u64,
    },
    Commands(&'static [Template]),
}

#[derive(Debug, Clone, Copy)]
pub enum Write {
    Update,
    /// A put of a new key after the last one.
    Insert,
    /// The read-modify-write of YCSB. The put has no condition.
    GetAndPut,
    /// An update with an object that has the numbers `city` and `age`.
    Json,
    /// Redis commands that count as one operation. The first one also writes the initial data.
    Commands(&'static [Template]),
}

/// The words of a Redis command. `$key`, `$value` and `$random`, a number, are replaced.
pub type Template = &'static [&'static str];

#[derive(Debug, Clone, Copy)]
pub enum Distribution {
    Uniform,
    /// A few scattered keys receive most requests.
    Zipf,
    /// The newest keys receive most requests.
    Latest,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    Get {
        key: Key,
    },
    Put {
        key: Key,
        value: Bytes,
    },
    GetAndPut {
        key: Key,
        value: Bytes,
    },
    /// All keys from `start` to before `end`. They exist.
    Scan {
        start: Key,
        end: Key,
    },
    Query {
        city: u64,
        limit: u64,
    },
    Commands {
        templates: &'static [Template],
        key: Key,
        value: Bytes,
        random: u32,
        writes: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key(pub u64);

/// The source of operations for all clients of one cluster. It reads only keys that exist.
pub struct Generator {
    workload: Workload,
    data: Data,
    random: SmallRng,
    zipf: Zipf,
    pool: Bytes,
    next_insert: u64,
    pending_inserts: BTreeSet<u64>,
}

impl Workload {
    pub fn has_values(&self) -> bool {
        match self.write {
            Write::Commands(templates) => templates.iter().any(|words| words.contains(&"$value")),
            _ => true,
        }
    }
}

impl Key {
    /// 16 digits, which sort like the number.
    pub fn text(self) -> String {
        format!("{:016}", self.0)
    }
}

impl Generator {
    pub fn new(workload: Workload, data: Data) -> Self {
        let mut random = SmallRng::seed_from_u64(1);
        let mut pool = vec![0; VALUE_POOL_BYTES + data.value_bytes];
        random.fill(pool.as_mut_slice());
        Self {
            workload,
            data,
            random,
            zipf: Zipf::new(data.keys),
            pool: pool.into(),
            next_insert: data.keys,
            pending_inserts: BTreeSet::new(),
        }
    }

    /// The operation that creates a key before the load.
    pub fn initial_write(&mut self, key: Key) -> Operation {
        match self.workload.write {
            Write::Commands([first, ..]) => self.commands(std::slice::from_ref(first), key, true),
            _ => Operation::Put { key, value: self.value() },
        }
    }

    pub fn operation(&mut self) -> Operation {
        let key = self.key();
        if self.random.random_ratio(self.workload.read_percent, 100) {
            self.read(key)
        } else {
            self.write(key)
        }
    }

    /// Notes that an operation has succeeded, so that an inserted key may be read.
    pub fn acknowledge(&mut self, operation: &Operation) {
        if let Operation::Put { key, .. } = operation {
            self.pending_inserts.remove(&key.0);
        }
    }

    fn read(&mut self, key: Key) -> Operation {
        match self.workload.read {
            Read::Get => Operation::Get { key },
            Read::Scan { min, max } => {
                let items = self.random.random_range(min..=max);
                let end = (key.0 + items).min(self.data.keys);
                Operation::Scan { start: Key(end.saturating_sub(items)), end: Key(end) }
            }
            Read::Query { limit } => Operation::Query { city: key.0 % INDEX_VALUES, limit },
            Read::Commands(templates) => self.commands(templates, key, false),
        }
    }

    fn write(&mut self, key: Key) -> Operation {
        match self.workload.write {
            Write::Update | Write::Json => Operation::Put { key, value: self.value() },
            Write::Insert => {
                let key = Key(self.next_insert);
                self.next_insert += 1;
                self.pending_inserts.insert(key.0);
                Operation::Put { key, value: self.value() }
            }
            Write::GetAndPut => Operation::GetAndPut { key, value: self.value() },
            Write::Commands(templates) => self.commands(templates, key, true),
        }
    }

    fn commands(&mut self, templates: &'static [Template], key: Key, writes: bool) -> Operation {
        Operation::Commands { templates, key, value: self.value(), random: self.random.random(), writes }
    }

    fn key(&mut self) -> Key {
        Key(match self.workload.distribution {
            Distribution::Uniform => self.random.random_range(0..self.data.keys),
            Distribution::Zipf => scatter(self.zipf.rank(self.random.random())) % self.data.keys,
            Distribution::Latest => {
                let existing = self.pending_inserts.first().unwrap_or(&self.next_insert);
                existing - 1 - self.zipf.rank(self.random.random())
            }
        })
    }

    fn value(&mut self) -> Bytes {
        if let Write::Json = self.workload.write {
            return self.json().into();
        }
        let start = self.random.random_range(0..VALUE_POOL_BYTES);
        self.pool.slice(start..start + self.data.value_bytes)
    }

    fn json(&mut self) -> String {
        const END: &str = "\"}";
        let city = self.random.random_range(0..INDEX_VALUES);
        let age = self.random.random_range(0..INDEX_VALUES);
        let mut text = format!(r#"{{"city":{city},"age":{age},"note":""#);
        let padding = self.data.value_bytes.saturating_sub(text.len() + END.len());
        Alphanumeric.append_string(&mut self.random, &mut text, padding);
        text + END
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::ROWS;

    fn generator(name: &str) -> Generator {
        let row = ROWS.iter().find(|row| row.name == name).unwrap();
        Generator::new(row.workload, Data { keys: 1_200, value_bytes: 100 })
    }

    #[test]
    fn an_inserted_key_is_read_only_after_its_acknowledgement() {
        let is_new = |read: &Operation| matches!(read, Operation::Get { key: Key(1_200..) });
        let mut generator = generator("ycsb-d");
        let operations: Vec<_> = (0..2_000).map(|_| generator.operation()).collect();
        let inserts = generator.pending_inserts.len();
        assert!((70..130).contains(&inserts), "{inserts}");
        assert!(!operations.iter().any(is_new));

        operations.iter().for_each(|operation| generator.acknowledge(operation));
        assert!((0..100).any(|_| is_new(&generator.operation())));
    }

    #[test]
    fn a_scan_near_the_last_key_keeps_its_length() {
        let mut generator = generator("scan-1000");
        assert_eq!(generator.read(Key(1_199)), Operation::Scan { start: Key(200), end: Key(1_200) });
    }
}
