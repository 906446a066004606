//! Memory budgets and memory usage by component, and the chosen storage options.

use std::sync::{Arc, Weak};

use raft::Groups;
use raft_log::Log;
use router::scripts::Scripts;
use runtime::config::{Compression, Format as _, MemoryBudget, NodeConfig};
use runtime::memory::Pools;
use runtime::observability::metrics::{Gauge, Registry};
use state_machine::partition::value_constraint::Schemas;
use storage::{ReadCache, RocksState};
use units::ByteSize;

use super::maintenance::session_bytes;

const USED: &str = "trilith_memory_used_bytes";
const USED_HELP: &str = "Memory used by a component of the node.";

/// Exports the memory budgets and storage options. They do not change while the node runs.
pub(crate) fn export_budgets(registry: &Registry, config: &NodeConfig) {
    let parts = MemoryBudget::from(config);
    let set = |part, bytes| {
        let help = "Memory budget of a component of the node.";
        registry
            .register("trilith_memory_budget_bytes", help, &[("part", part)], Gauge::default())
            .set(bytes);
    };
    parts.max_sizes().into_iter().for_each(|(part, bytes)| set(part, bytes.0));
    if let Some(memory) = config.memory {
        set("other", ByteSize(memory as u64).0.saturating_sub(parts.total().0));
    }
    let help = "Replicas that this node can hold. 0: no limit.";
    let max_replicas = config.max_replicas().unwrap_or(0).into();
    registry.register("trilith_max_replicas", help, &[], Gauge::default()).set(max_replicas);
    let labels = [
        ("compression", &*Compression::show(&config.compression)),
        ("bloom_bits", &config.bloom_bits.to_string()),
        ("memory_mapped_reads", if config.memory_mapped_reads { "on" } else { "off" }),
        ("background_bytes_per_second", &config.background_bytes_per_second.to_string()),
    ];
    let help = "Always 1. The labels have the storage options of the state.";
    registry.register("trilith_storage_info", help, &labels, Gauge::default()).set(1);
}

pub(crate) fn export_scripts(registry: &Registry, scripts: &Arc<Scripts>) {
    let scripts = Arc::downgrade(scripts);
    let bytes = move || scripts.upgrade().map_or(0, |scripts| scripts.used_bytes());
    registry.gauge_fn(USED, USED_HELP, &[("part", "scripts")], bytes);
}

/// Exports the parts of `replicas` that depend on the use of their tables.
pub(crate) fn export_replicas(registry: &Registry, groups: &Arc<Groups>, schemas: &Arc<Schemas>) {
    let schemas = Arc::clone(schemas);
    registry.gauge_fn(USED, USED_HELP, &[("part", "schemas")], move || schemas.used_bytes());
    let groups = Arc::downgrade(groups);
    let bytes = move || groups.upgrade().map_or(0, |groups| session_bytes(&groups.all()));
    registry.gauge_fn(USED, USED_HELP, &[("part", "sessions")], bytes);
}

pub(crate) fn export_pools(registry: &Registry, pools: &Pools) {
    for (part, pool) in pools.named() {
        let pool = Arc::clone(pool);
        registry.gauge_fn(USED, USED_HELP, &[("part", part)], move || pool.used());
    }
}

/// Exports the memory usage of the databases until they are closed.
pub(crate) fn export_usage(registry: &Registry, log: &Arc<Log>, state: &Arc<RocksState>) {
    let of_state = |read: fn(&RocksState) -> u64| {
        let state = Arc::downgrade(state);
        move || state.upgrade().map_or(0, |state| read(&state))
    };
    let log: Weak<Log> = Arc::downgrade(log);
    let used = |part, read: Box<dyn Fn() -> u64 + Send + Sync>| {
        registry.gauge_fn(USED, USED_HELP, &[("part", part)], read);
    };
    used("block_cache", Box::new(of_state(RocksState::block_cache_bytes)));
    used("write_buffers", Box::new(of_state(RocksState::memtable_bytes)));
    used("raft_entry_cache", Box::new(move || log.upgrade().map_or(0, |log| log.cache_bytes() as u64)));
    registry.gauge_fn(
        "trilith_state_file_bytes",
        "Size of the state's files.",
        &[],
        of_state(RocksState::file_bytes),
    );
    let help = "Open snapshots of the state database, for any purpose.";
    registry.gauge_fn("trilith_state_snapshots", help, &[], of_state(RocksState::snapshots));
}

/// Exports the memory usage of the read cache and the order cache until the state is closed.
pub(crate) fn export_read_cache(registry: &Registry, cache: &Arc<ReadCache>) {
    let export = |part, read: fn(&ReadCache) -> usize| {
        let cache = Arc::downgrade(cache);
        let bytes = move || cache.upgrade().map_or(0, |cache| read(&cache));
        registry.gauge_fn(USED, USED_HELP, &[("part", part)], bytes);
    };
    export("read_cache", ReadCache::bytes);
    export("order_cache", ReadCache::order_bytes);
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use state_machine::engine::{Changes, StateEngine};
    use storage::RocksStateOptions;

    use super::*;

    #[test]
    fn memory_usage_is_exported_until_the_databases_are_closed() {
        let registry = Registry::default();
        let folder = tempfile::tempdir().unwrap();
        let log = Log::in_memory().unwrap();
        let state = RocksState::open(folder.path(), RocksStateOptions::default()).unwrap();
        let mut changes = Changes::default();
        let mut random = SmallRng::seed_from_u64(1);
        changes.put(b"key".as_slice().into(), (0..1 << 20).map(|_| random.random::<u8>()).collect());
        state.write(changes).unwrap();
        export_usage(&registry, &log, &state);
        let shown = |part: &str| -> u64 {
            let text = registry.text();
            let line = text.lines().find(|line| line.starts_with(part)).unwrap().to_owned();
            line.rsplit(' ').next().unwrap().parse().unwrap()
        };
        let buffers = "trilith_memory_used_bytes{part=\"write_buffers\"}";
        assert!(shown(buffers) >= 1 << 20);
        state.flush().unwrap();
        assert!(shown("trilith_state_file_bytes ") >= 1 << 20);
        drop(state);
        assert_eq!(shown(buffers), 0);
    }
}
