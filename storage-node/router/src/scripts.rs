//! The Lua scripts that this node has cached. Each user has its own; anonymous clients have the empty name.
//!
//! Scripts are only in memory. A pool of connections spans nodes, and a script runs on the leader of its
//! partition. So a node asks the others for a script before it replies `NOSCRIPT`.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use redis_commands::scripts::{ScriptEngine, digest_of, source_of};
use runtime::config::LiveConfig;
use runtime::memory::{Pools, Purpose, UserId};
use runtime::seams::{clock, random, threads};
use state_machine::partition::execution::MAX_SMALL_MEMORY_BYTES;

/// The script caches of the other nodes. Those that do not respond in time are skipped.
pub trait OtherCaches: Send + Sync {
    /// The source of a script.
    fn find(&self, user: &str, digest: Bytes) -> BoxFuture<'_, Option<Bytes>>;

    fn flush(&self, user: &str) -> BoxFuture<'_, ()>;
}

/// Caches and runs scripts.
pub struct Scripts {
    engine: Arc<lua::Engine>,
    config: LiveConfig,
    /// None: the node is alone.
    others: Option<Box<dyn OtherCaches>>,
    pools: Pools,
}

impl Scripts {
    /// `max_bytes` limits the cache and the idle interpreters together.
    pub fn new(
        config: LiveConfig,
        others: Option<Box<dyn OtherCaches>>,
        pools: Pools,
        max_bytes: usize,
    ) -> Arc<Self> {
        let start = clock::now();
        let engine =
            Arc::new(lua::Engine::new(move || clock::now() - start, random::next_u64() as u32, max_bytes));
        Arc::new(Self { engine, config, others, pools })
    }

    /// The memory of the cache and the idle interpreters.
    pub fn used_bytes(&self) -> usize {
        self.engine.used_bytes()
    }

    /// None: the setting `scripts` is off.
    pub(crate) fn engine(&self) -> Option<Arc<dyn ScriptEngine>> {
        self.config.get().scripts.then(|| Arc::clone(&self.engine) as _)
    }

    /// Whether this node has a script.
    pub(crate) fn contains(&self, user: &str, digest: &[u8]) -> bool {
        self.source(user, digest).is_some()
    }

    /// The source of a script that this node has.
    pub fn source(&self, user: &str, digest: &[u8]) -> Option<Bytes> {
        self.engine.source(user, digest)
    }

    /// Copies a script from another node, unless this one has it. Returns whether it has it now.
    pub async fn fetch(&self, user: &str, digest: &Bytes) -> bool {
        if self.contains(user, digest) {
            return true;
        }
        let Some(others) = self.others.as_ref().filter(|_| digest.len() == lua::DIGEST_BYTES) else {
            return false;
        };
        let Some(source) = others.find(user, digest.clone()).await else { return false };
        self.load(user, source).await.is_ok_and(|loaded| loaded.eq_ignore_ascii_case(digest))
    }

    /// Compiles a script on another thread, and caches it. Returns its digest.
    pub async fn load(&self, user: &str, source: Bytes) -> redis_commands::Result<Bytes> {
        if self.engine().is_none() {
            return Err(redis_commands::scripts::disabled());
        }
        let bytes = lua::compilation_bytes(&source);
        let holder = UserId::named(user.as_bytes()).holder(Purpose::Compilations);
        let memory =
            self.pools.for_evaluation(bytes).reserve(holder, bytes.max(MAX_SMALL_MEMORY_BYTES)).await;
        let engine = Arc::clone(&self.engine);
        let user = user.to_owned();
        threads::blocking(move || {
            // The thread continues if the caller is dropped.
            let _memory = memory;
            engine.load(&user, &source)
        })
        .await
    }

    /// Caches a script that a client of this node runs. The client may send only its digest from now on, also after
    /// the loss of the leader.
    pub(crate) async fn remember(&self, user: &str, digest: &str, source: &Bytes) {
        if !self.contains(user, digest.as_bytes()) {
            // The leader reports an invalid script.
            let _ = self.load(user, source.clone()).await;
        }
    }

    /// Forgets the scripts of a user on this node.
    pub fn flush_local(&self, user: &str) {
        self.engine.flush(user);
    }

    /// Forgets the scripts of a user on all nodes that respond.
    pub async fn flush(&self, user: &str) {
        if let Some(others) = &self.others {
            others.flush(user).await;
        }
        self.flush_local(user);
    }
}

/// The digest of the script that a command runs.
pub(crate) fn script_digest(words: &[Bytes]) -> Option<String> {
    if let Some(source) = source_of(words) {
        return Some(lua::digest(source));
    }
    let digest = digest_of(words)?;
    let is_valid = digest.len() == lua::DIGEST_BYTES && digest.iter().all(u8::is_ascii_hexdigit);
    is_valid.then(|| String::from_utf8_lossy(digest).to_ascii_lowercase())
}
