//! The compiled scripts of a node, by user and digest.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use crate::program::{DIGEST_BYTES, Program};

/// The memory of an entry, without source and bytecode.
const ENTRY_OVERHEAD_BYTES: usize = 512;

pub(crate) struct Cache {
    /// At the limit, the user that holds the most loses the less recently used half of its scripts. Clients load
    /// them again.
    max_bytes: usize,
    users: BTreeMap<String, UserCache>,
    uses: u64,
}

#[derive(Default)]
struct UserCache {
    /// With the number of their last use.
    programs: HashMap<Bytes, (Arc<Program>, u64)>,
    bytes: usize,
}

impl Cache {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, users: BTreeMap::new(), uses: 0 }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.users.values().map(|cache| cache.bytes).sum()
    }

    /// The case of the digest is ignored.
    pub(crate) fn get(&mut self, user: &str, digest: &[u8]) -> Option<Arc<Program>> {
        let mut digest = <[u8; DIGEST_BYTES]>::try_from(digest).ok()?;
        digest.make_ascii_lowercase();
        let (program, last_use) = self.users.get_mut(user)?.programs.get_mut(digest.as_slice())?;
        self.uses += 1;
        *last_use = self.uses;
        Some(Arc::clone(program))
    }

    pub(crate) fn insert(&mut self, user: &str, program: Arc<Program>) {
        let bytes = held_bytes(&program);
        self.uses += 1;
        let cache = self.users.entry(user.to_owned()).or_default();
        if cache.programs.insert(program.digest.clone(), (program, self.uses)).is_none() {
            cache.bytes += bytes;
        }
        while self.used_bytes() > self.max_bytes
            && let Some(largest) = self.users.values_mut().max_by_key(|cache| cache.bytes)
        {
            largest.evict_half();
            self.users.retain(|_, cache| !cache.programs.is_empty());
        }
    }

    pub(crate) fn flush(&mut self, user: &str) {
        self.users.remove(user);
    }
}

impl UserCache {
    /// There must be a script. At least one is evicted.
    fn evict_half(&mut self) {
        let mut uses: Vec<u64> = self.programs.values().map(|(_, last_use)| *last_use).collect();
        let middle = (uses.len() - 1) / 2;
        let median = *uses.select_nth_unstable(middle).1;
        self.programs.retain(|_, (_, last_use)| *last_use > median);
        self.programs.shrink_to_fit();
        self.bytes = self.programs.values().map(|(program, _)| held_bytes(program)).sum();
    }
}

fn held_bytes(program: &Program) -> usize {
    program.source.len() + program.bytecode.len() + ENTRY_OVERHEAD_BYTES
}
