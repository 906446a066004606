//! The two databases of a node.

use std::io;
use std::path::Path;
use std::sync::Arc;

use control::identity::Identity;
use raft::groups::{GroupsError, has_damaged_state, mark_all_damaged};
use raft_log::error::LogError;
use raft_log::{Log, LogOptions};
use repair::quarantine::{Quarantine, keep_checkpoint, move_folder};
use runtime::config::NodeConfig;
use runtime::config::processor_limit::usable_processors;
use runtime::seams::threads;
use state_machine::engine::{PinnedState, StateEngine, StateResult};
use storage::damage::LogDamage;
use storage::{ReadCache, RocksState, RocksStateOptions, StateFiles};

use super::{MemberError, Node};
use crate::{compaction_metrics, memory_metrics};

/// The block cache and the memtable size for reading a state that was set aside.
const QUARANTINE_MEMORY_BYTES: usize = 4 << 20;

/// The two databases of a node.
pub struct Databases {
    /// The log of all Raft groups.
    pub log: Arc<Log>,
    /// The applied state of all Raft groups.
    pub state: Arc<dyn StateEngine>,
    pub files: Arc<dyn StateFiles>,
}

impl Databases {
    /// Opens the existing databases, or creates new ones. A state that is too damaged to be opened is set
    /// aside, and all replicas wait for a copy.
    pub(super) async fn open(node: &Arc<Node>, identity: &Identity) -> Result<Self, MemberError> {
        let must_exist = node.folder.must_have_log(identity);
        let log = blocking(node, move |node| node.storage.open_log(node, must_exist)).await;
        let log = log.inspect_err(|error| error.record_in(&node.damage, LogDamage::AtStart))?;
        node.damage.resolve_log();
        let open_state = || {
            let log = Arc::clone(&log);
            blocking(node, move |node| node.storage.open_state(node, log))
        };
        if !node.damage.is_state_unusable() {
            match open_state().await {
                Err(error) if error.is_damage() => node.damage.record_unusable_state(&error.to_string()),
                opened => {
                    let databases = opened?;
                    databases.keep_damaged_state(node).await.map_err(GroupsError::from)?;
                    return Ok(databases);
                }
            }
        }
        mark_all_damaged(&log).await?;
        let quarantined = Quarantine::next_state(&node.folder).path(&node.folder);
        tracing::warn!(quarantined = %quarantined.display(), "the state is damaged, and is set aside: all replicas keep their log, and need a copy");
        blocking(node, move |node| node.storage.set_state_aside(node, &quarantined))
            .await
            .map_err(MemberError::SetAside)?;
        node.damage.resolve_state();
        Ok(open_state().await?)
    }

    /// A person may have put back a state that was set aside, and it may be the only copy. The replicas are still
    /// marked as damaged, and are repaired from the checkpoint.
    async fn keep_damaged_state(&self, node: &Arc<Node>) -> StateResult<()> {
        if !has_damaged_state(&self.log, &*self.state)? {
            return Ok(());
        }
        let files = Arc::clone(&self.files);
        let folder = blocking(node, move |node| keep_checkpoint(&node.folder, &*files)).await?;
        tracing::warn!(checkpoint = %folder.display(), "damaged replicas have a state, which is kept until they are repaired");
        Ok(())
    }
}

/// Runs work on a node's data that blocks the thread.
pub(super) fn blocking<T: Send + 'static, W: FnOnce(&Node) -> T + Send + 'static>(
    node: &Arc<Node>,
    work: W,
) -> impl Future<Output = T> + use<T, W> {
    let node = Arc::clone(node);
    threads::blocking(move || work(&node))
}

/// The size of the read cache for single items, and also of the order cache. Each is one eighth of the block cache
/// setting.
fn read_cache_bytes(config: &NodeConfig) -> usize {
    config.block_cache_bytes / 8
}

/// Adds a read cache for single items to a state engine.
pub(crate) fn with_read_cache(state: Arc<dyn StateEngine>, node: &Node) -> Arc<dyn StateEngine> {
    let items = ReadCache::of(state, read_cache_bytes(&node.config));
    memory_metrics::export_read_cache(node.metrics.registry(), &items);
    items
}

/// Where the databases of a node are. All methods block the thread.
pub trait Storage: Send + Sync {
    /// Opens the existing log, or creates a new one.
    fn open_log(&self, node: &Node, must_exist: bool) -> Result<Arc<Log>, LogError>;

    /// The same for the state.
    fn open_state(&self, node: &Node, log: Arc<Log>) -> StateResult<Databases>;

    /// Moves the log to another folder, if it exists. It must be closed.
    fn set_log_aside(&self, node: &Node, to: &Path) -> io::Result<()>;

    /// The same for the state.
    fn set_state_aside(&self, node: &Node, to: &Path) -> io::Result<()>;

    /// Opens a state that was set aside, or a checkpoint, for reading.
    fn open_quarantined_state(&self, node: &Node, folder: &Path) -> StateResult<Arc<dyn PinnedState>>;
}

/// RocksDB databases in the node's data folder.
#[derive(Debug, Clone, Copy, Default)]
pub struct RocksDatabases;

impl Storage for RocksDatabases {
    fn open_log(&self, node: &Node, must_exist: bool) -> Result<Arc<Log>, LogError> {
        let config = &node.config;
        let buffer_bytes = node.disk.log_buffer_bytes(config.raft_log_buffer_bytes);
        let options = LogOptions {
            cipher: node.cipher.clone(),
            damage: Arc::clone(&node.damage),
            must_exist,
            ..LogOptions::of(buffer_bytes, config.raft_entry_cache_bytes)
        };
        Log::open(&node.folder.log(), &options)
    }

    fn open_state(&self, node: &Node, log: Arc<Log>) -> StateResult<Databases> {
        let state = RocksState::open(&node.folder.state(), state_options(node))?;
        memory_metrics::export_usage(node.metrics.registry(), &log, &state);
        compaction_metrics::export(node.metrics.registry(), &state);
        Ok(Databases { log, files: Arc::clone(&state) as _, state })
    }

    fn set_log_aside(&self, node: &Node, to: &Path) -> io::Result<()> {
        move_folder(&node.folder.log(), to)
    }

    fn set_state_aside(&self, node: &Node, to: &Path) -> io::Result<()> {
        move_folder(&node.folder.state(), to)
    }

    fn open_quarantined_state(&self, node: &Node, folder: &Path) -> StateResult<Arc<dyn PinnedState>> {
        let bytes = QUARANTINE_MEMORY_BYTES;
        let options =
            RocksStateOptions { block_cache_bytes: bytes, write_buffer_bytes: bytes, ..state_options(node) };
        RocksState::open_read_only(folder, &options)
    }
}

fn state_options(node: &Node) -> RocksStateOptions {
    let config = &node.config;
    RocksStateOptions {
        block_cache_bytes: config.block_cache_bytes - 2 * read_cache_bytes(config),
        write_buffer_bytes: config.write_buffer_bytes,
        // Memtables and block cache can share memory only if there is a total limit.
        shares_write_buffers: config.memory.is_some(),
        compression: config.compression,
        bloom_bits: config.bloom_bits,
        memory_mapped_reads: config.memory_mapped_reads && node.cipher.is_none(),
        background_bytes_per_second: config.background_bytes_per_second,
        disk_bytes: Some(node.disk.total_bytes()),
        cores: usable_processors().ceil() as usize,
        cipher: node.cipher.clone(),
        damage: Arc::clone(&node.damage),
        ..RocksStateOptions::default()
    }
}
