//! The operations of a load.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use super::keys::{Distribution, Keys};
use crate::target::Operation;

/// Size of the random data that values are slices of.
const VALUE_POOL_BYTES: usize = 1 << 20;

/// The kind of the reads of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read {
    Get,
    /// A range with both ends, whose number of keys is between these two.
    Range(u64, u64),
    /// This number of keys from a start on, without an end.
    From(u64),
}

/// The kind of the writes of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Write {
    /// A put of one of the keys.
    Update,
    /// A put of a new key after the last one.
    Insert,
    ReadModifyWrite,
    Delete,
}

/// A description of the operations. Each client derives its own operations from it.
#[derive(Debug, Clone)]
pub struct Workload {
    /// The keys and how requests spread over them.
    pub keys: Keys,
    /// The smallest and the largest value, both included.
    pub value_size: (usize, usize),
    /// The share of reads, from 0 to 1.
    pub read_share: f64,
    pub read: Read,
    pub write: Write,
    /// The seed of all random choices.
    pub seed: u64,
    pool: Arc<Bytes>,
}

impl Workload {
    /// Operations on `keys`. Values are random bytes, so that no server benefits from compression.
    pub fn new(keys: Keys, value_size: (usize, usize), read_share: f64, seed: u64) -> Self {
        let (smallest, largest) = value_size;
        let largest = largest.max(smallest);
        let mut pool = vec![0; VALUE_POOL_BYTES.max(largest * 2)];
        SmallRng::seed_from_u64(seed).fill(pool.as_mut_slice());
        Self {
            keys,
            value_size: (smallest, largest),
            read_share: read_share.clamp(0.0, 1.0),
            read: Read::Get,
            write: Write::Update,
            seed,
            pool: Arc::new(pool.into()),
        }
    }

    /// The same operations with another share of reads.
    #[must_use]
    pub fn with_read_share(&self, read_share: f64) -> Self {
        Self { read_share: read_share.clamp(0.0, 1.0), ..self.clone() }
    }

    /// The same workload with other kinds of operations.
    #[must_use]
    pub fn with_operations(self, read: Read, write: Write) -> Self {
        Self { read, write, ..self }
    }

    /// The operations of one client.
    pub fn for_client(&self, client: usize) -> Operations {
        let seed = self.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(client as u64);
        Operations { workload: self.clone(), random: SmallRng::seed_from_u64(seed) }
    }
}

/// Generates the operations of one client.
#[derive(Debug)]
pub struct Operations {
    workload: Workload,
    random: SmallRng,
}

impl Operations {
    /// Generates the operation with this number in the load.
    pub fn next(&mut self, operation_number: u64) -> Operation {
        let Workload { keys, value_size: (smallest, largest), read_share, read, write, pool, .. } =
            &self.workload;
        let mut number = keys.pick(operation_number, &mut self.random);
        let mut is_read = *read_share > 0.0 && self.random.random_bool(*read_share);
        if *write == Write::Insert {
            // Inserts are evenly spaced, so all clients know the last key without sharing a counter.
            let inserts = |operations: u64| (operations as f64 * (1.0 - read_share)) as u64;
            is_read = inserts(operation_number + 1) == inserts(operation_number);
            if !is_read {
                number = keys.count() + inserts(operation_number);
            } else if keys.distribution() == Distribution::Latest {
                number += inserts(operation_number);
            }
        }
        let key = keys.bytes(number);
        if is_read {
            return match *read {
                Read::Get => Operation::Get { key },
                Read::Range(shortest, longest) => {
                    let limit = self.random.random_range(shortest..=longest);
                    Operation::Range { key, end: keys.bytes(number + limit), limit }
                }
                Read::From(limit) => Operation::Range { key, end: Bytes::new(), limit },
            };
        }
        let size = self.random.random_range(*smallest..=*largest);
        // A slice of the pool shares its memory, so a value costs no copy until it is encoded.
        let start = self.random.random_range(0..=pool.len() - size);
        let value = pool.slice(start..start + size);
        match write {
            Write::Update | Write::Insert => Operation::Put { key, value },
            Write::ReadModifyWrite => Operation::ReadModifyWrite { key, value },
            Write::Delete => Operation::Delete { key },
        }
    }

    /// A random time between zero and twice the mean.
    pub fn pause(&mut self, mean: Duration) -> Duration {
        mean.mul_f64(self.random.random_range(0.0..2.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload(read_share: f64) -> Workload {
        Workload::new(Keys::new(1_000, 16, Distribution::Uniform), (10, 20), read_share, 1)
    }

    fn first(workload: &Workload, client: usize, count: u64) -> Vec<Operation> {
        let mut operations = workload.for_client(client);
        (0..count).map(|number| operations.next(number)).collect()
    }

    #[test]
    fn the_same_seed_gives_the_same_operations() {
        assert_eq!(first(&workload(0.5), 3, 100), first(&workload(0.5), 3, 100));
        assert_ne!(first(&workload(0.5), 3, 100), first(&workload(0.5), 4, 100));
    }

    #[test]
    fn inserts_append_keys_and_reads_of_the_latest_follow_them() {
        let keys = Keys::new(1_000, 16, Distribution::Latest);
        let latest = Workload::new(keys.clone(), (1, 1), 0.75, 1).with_operations(Read::Get, Write::Insert);
        let (mut count, mut reads_of_the_last) = (1_000, 0);
        for operation in first(&latest, 0, 4_000) {
            if let Operation::Get { key } = operation {
                assert!(key < keys.bytes(count));
                reads_of_the_last += usize::from(key == keys.bytes(count - 1));
            } else {
                assert_eq!(*operation.key(), keys.bytes(count));
                count += 1;
            }
        }
        assert!(count == 2_000 && reads_of_the_last > 300, "{count} keys, {reads_of_the_last} reads");
    }

    #[test]
    fn the_read_share_is_respected() {
        let reads = first(&workload(0.9), 0, 10_000)
            .iter()
            .filter(|operation| matches!(operation, Operation::Get { .. }))
            .count();
        assert!((8_800..9_200).contains(&reads), "{reads}");
    }

    #[test]
    fn values_stay_within_their_sizes_and_reach_both_ends() {
        let sizes: Vec<usize> = first(&workload(0.0), 0, 10_000)
            .iter()
            .map(|operation| match operation {
                Operation::Put { value, .. } => value.len(),
                _ => panic!("the workload has only puts"),
            })
            .collect();
        assert_eq!(sizes.iter().min(), Some(&10));
        assert_eq!(sizes.iter().max(), Some(&20));
    }
}
