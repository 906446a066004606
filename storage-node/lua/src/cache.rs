//! The compiled scripts of a node, by digest.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::program::{DIGEST_BYTES, Program};

/// At the limit, the less recently used half of the scripts is dropped. Clients load them again.
const MAX_CACHE_BYTES: usize = 32 << 20;
/// The memory of an entry, without source and bytecode.
const ENTRY_OVERHEAD_BYTES: usize = 512;

#[derive(Default)]
pub struct Cache {
    /// With the number of their last use.
    programs: HashMap<Bytes, (Arc<Program>, u64)>,
    uses: u64,
    bytes: usize,
}

impl Cache {
    /// The case of the digest is ignored.
    pub fn get(&mut self, digest: &[u8]) -> Option<Arc<Program>> {
        let mut digest = <[u8; DIGEST_BYTES]>::try_from(digest).ok()?;
        digest.make_ascii_lowercase();
        let (program, last_use) = self.programs.get_mut(digest.as_slice())?;
        self.uses += 1;
        *last_use = self.uses;
        Some(Arc::clone(program))
    }

    pub fn insert(&mut self, program: Arc<Program>) {
        let bytes = held_bytes(&program);
        self.uses += 1;
        if self.programs.insert(program.digest.clone(), (program, self.uses)).is_none() {
            self.bytes += bytes;
        }
        while self.bytes > MAX_CACHE_BYTES {
            let mut uses: Vec<u64> = self.programs.values().map(|(_, last_use)| *last_use).collect();
            let middle = uses.len() / 2;
            let median = *uses.select_nth_unstable(middle).1;
            self.programs.retain(|_, (_, last_use)| *last_use > median);
            self.bytes = self.programs.values().map(|(program, _)| held_bytes(program)).sum();
        }
    }
}

fn held_bytes(program: &Program) -> usize {
    program.source.len() + program.bytecode.len() + ENTRY_OVERHEAD_BYTES
}
