//! Converts the storage engine settings of the spec to node settings.
//!
//! Only values that differ from the schema's defaults are converted. The defaults are those of the
//! node, so unused fields change no pod.

use std::collections::BTreeMap;

use crds::ByteQuantity;
use crds::cluster::{Compression, Engine, Pool};

use super::{Problems, Setting};

/// The minimum memory budget of a node.
const MIN_MEMORY_BYTES: u64 = 256 << 20;
/// The minimum rate limit. A lower one would block writes.
const MIN_BACKGROUND_BYTES_PER_SECOND: u64 = 1 << 20;
/// The maximum that nodes accept. More bits only use more memory.
const MAX_BLOOM_BITS: i32 = 24;

impl Problems {
    /// Adds the settings from `engine` to those from `config`.
    pub(super) fn engine(
        &mut self,
        given: &Engine,
        pools: &[Pool],
        mut settings: BTreeMap<String, Setting>,
    ) -> BTreeMap<String, Setting> {
        for (field, name, value) in self.declared(given, pools) {
            if settings.insert(name.to_owned(), value).is_some() {
                self.add(
                    format!("spec.config[{name}]"),
                    format!("is also set by spec.engine.{field}: remove one of them"),
                );
            }
        }
        settings
    }

    fn declared(&mut self, given: &Engine, pools: &[Pool]) -> Vec<(&'static str, &'static str, Setting)> {
        let defaults = Engine::default();
        let mut declared = Vec::new();
        if let Some(memory) = &given.memory
            && let Some(bytes) = self.memory(memory, pools)
        {
            declared.push(("memory", "memory", number(bytes)));
        }
        if let Some(cache) = &given.block_cache
            && let Some(bytes) = self.bytes("spec.engine.blockCache".to_owned(), cache)
        {
            declared.push(("blockCache", "block_cache_bytes", number(bytes)));
        }
        if given.compression != defaults.compression {
            let how = match given.compression {
                Compression::None => "none",
                Compression::Lz4 => "lz4",
                Compression::Zstd => "zstd",
            };
            declared.push(("compression", "compression", Setting::Text(how.to_owned())));
        }
        if !(0..=MAX_BLOOM_BITS).contains(&given.bloom_bits) {
            self.add(
                "spec.engine.bloomBits",
                format!("{} is not between 0 and {MAX_BLOOM_BITS}", given.bloom_bits),
            );
        } else if given.bloom_bits != defaults.bloom_bits {
            declared.push(("bloomBits", "bloom_bits", Setting::Number(given.bloom_bits.into())));
        }
        if given.memory_mapped_reads.is_enabled() {
            let on = Setting::Text("on".to_owned());
            declared.push(("memoryMappedReads", "memory_mapped_reads", on));
        }
        if let Some(bytes) = self.background(&given.background_bytes_per_second) {
            declared.push(("backgroundBytesPerSecond", "background_bytes_per_second", number(bytes)));
        }
        declared
    }

    fn memory(&mut self, given: &ByteQuantity, pools: &[Pool]) -> Option<u64> {
        let field = "spec.engine.memory";
        let bytes = self.bytes(field.to_owned(), given)?;
        if bytes < MIN_MEMORY_BYTES {
            self.add(field, format!("{} is less than 256Mi, the minimum for a node", given.0));
        }
        for pool in pools {
            let resources = pool.effective_resources();
            let limit = resources.limits.as_ref().and_then(|limits| limits.get("memory"));
            // Limits in other notations, such as 1.5Gi or 1e9, are checked by the node, which logs
            // a warning.
            let limit = limit.map(|limit| ByteQuantity::new(&limit.0));
            if let Some(limit) = limit
                && limit.bytes().is_ok_and(|limit| limit < bytes)
            {
                let message = format!(
                    "{} is more than the memory limit of pool {:?}, {}: its nodes would be killed for using \
                     too much memory",
                    given.0, pool.name, limit.0
                );
                self.add(field, message);
            }
        }
        Some(bytes)
    }

    /// The rate limit in bytes per second. None if it is unlimited.
    fn background(&mut self, given: &ByteQuantity) -> Option<u64> {
        let field = "spec.engine.backgroundBytesPerSecond";
        let bytes = self.bytes(field.to_owned(), given).filter(|bytes| *bytes > 0)?;
        if bytes < MIN_BACKGROUND_BYTES_PER_SECOND {
            self.add(
                field,
                format!("{} is less than 1Mi, which would block writes; use 0 for no limit", given.0),
            );
        }
        Some(bytes)
    }
}

fn number(bytes: u64) -> Setting {
    Setting::Number(i64::try_from(bytes).unwrap_or(i64::MAX))
}
