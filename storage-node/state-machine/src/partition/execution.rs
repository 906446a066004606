//! Evaluates all writes, and the reads of Redis, on the leader of a partition.
//!
//! ```text
//!               ┌─ native operation ──────────────┐
//!   Evaluator ──┼─ Redis command ──▶ RedisStore ──┼─▶ PartitionStore ─▶ Draft ─▶ Effects ─▶ log
//!               └─ expiry ────────────────────────┘         └─ Meter
//! ```
//!
//! Nothing here is part of the log format: followers see only the effects. `docs/internals/writes.md` describes the
//! design. Start reading in `evaluator.rs`.

use std::time::Duration;

use internal::PubSubChannel;
use placement::Bucket;
use redis_commands::scripts::ScriptEngine;

pub use self::draft::EffectSize;
pub(crate) use self::draft::JSON_WORK_PER_BYTE;
pub use self::evaluator::{Bounds, EvaluatedEntry, Evaluator, PinnedPartition};
pub use self::meter::{
    Cost, MAX_REHEARSAL_BYTES, MAX_SMALL_MEMORY_BYTES, MAX_WORK_BYTES, METER_REJECTIONS, Tier,
};
pub use self::proposal::{NoSpace, Proposal, WriteRequest};
pub(super) use self::redis::rehearse;
pub use self::redis::{WATCH, describe, find, has_script, keys_of, read};
pub use self::redis_store::{CHANNEL_OVERHEAD_BYTES, kind_of};
pub use self::store::GROWTH_ALLOWANCE_BYTES;
use super::descriptor::Descriptor;
use super::read::Clocks;
use super::removals::Removals;
use crate::engine::{StateError, StateView};

mod draft;
mod entry;
mod evaluator;
mod meter;
mod modify;
mod native;
mod proposal;
mod redis;
mod redis_store;
mod retry_shares;
mod store;
mod transaction;

/// What the node provides for commands.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    /// None: scripts are disabled.
    pub scripts: Option<&'a dyn ScriptEngine>,
    /// None: there are no subscribers.
    pub subscribers: Option<&'a dyn Subscribers>,
    pub removals: &'a Removals,
    pub random: &'a dyn Fn() -> u64,
    /// For how long the thread has worked.
    pub elapsed: &'a dyn Fn() -> Duration,
    /// After this time it begins no further command or transaction.
    pub max_time: Duration,
}

/// Knows the subscribers on all nodes.
pub trait Subscribers: Send + Sync {
    /// The number of subscriptions that match a channel. Adds the steps of their patterns to `steps`.
    fn count(&self, channel: &PubSubChannel, steps: &mut usize) -> u64;
}

impl Host<'_> {
    fn is_late(&self) -> bool {
        (self.elapsed)() > self.max_time
    }
}

/// A partition as a read sees it.
#[derive(Clone, Copy)]
pub struct ReadView<'a> {
    /// A command that needs several records must get them from one snapshot.
    pub state: &'a dyn StateView,
    pub descriptor: &'a Descriptor,
    pub clocks: Clocks,
    /// No change that is missing in the state has this revision or a lower one.
    pub revision: u64,
    pub tier: Tier,
}

impl ReadView<'_> {
    fn bucket_of(&self, key: &[u8]) -> Bucket {
        self.descriptor.bucket_of(key).expect("the ownership of a key is checked before it is used")
    }
}

/// Why a command did not run.
#[derive(Debug)]
pub enum Interruption {
    /// The partition does not own its keys.
    NotOwned,
    /// A read has met an item that has expired by the leader's clock, but not yet by the partition's.
    Expiring,
    /// A read has met a command that changes something.
    NeedsWrite,
    /// Its reply does not fit into the response.
    NoRoom,
    /// It must run again in this tier.
    NeedsTier(Tier),
    State(StateError),
}

#[cfg(test)]
mod tests;
