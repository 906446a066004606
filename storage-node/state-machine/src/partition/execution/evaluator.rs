//! Evaluates the writes of a leader, one entry at a time.
//!
//! A chain of entries begins on a pinned state. While they are in flight, later ones continue the chain, and name
//! the effects before them. So a write need not wait for the round trip of earlier ones.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use internal::effects::Base;
use internal::{ClearBuckets, Effects, PartitionResponse, PartitionSettings};
use placement::PartitionId;
use prost::Message;

use super::draft::{Draft, EffectSize};
use super::entry::{EntryBuilder, RequestProgress, RetryRecord};
use super::meter::{Cost, Tier};
use super::retry_shares::RetryShares;
use super::store::Writer;
use super::{Host, Interruption, ReadView, WriteRequest};
use crate::engine::{PinnedState, StateError, StateResult};
use crate::keys::{self, GroupRecord};
use crate::partition::descriptor::Descriptor;
use crate::partition::indexes::Indexes;
use crate::partition::progress::Progress;
use crate::partition::read::Clocks;
use crate::partition::request_ids::PendingRequestIds;
use crate::partition::sessions::{PendingSessions, SharedSessions};
use crate::partition::value_constraint::{Schemas, ValueConstraint};

/// A chain ends when its entries have this size. The next one waits until they are applied.
const MAX_CHAIN_BYTES: usize = 4 << 20;
/// An entry counts as at least this, so that entries without writes do not pin a state forever.
const MIN_ENTRY_BYTES: usize = 4 << 10;

/// Evaluates the writes of a partition.
#[derive(Debug)]
pub struct Evaluator {
    group: PartitionId,
    settings: DecodedSettings,
    schemas: Arc<Schemas>,
    /// The growth of the partition since it has no space.
    growth_bytes: Cell<usize>,
    /// The same, without the entry that is being evaluated.
    proposed_growth_bytes: usize,
    retry_shares: RetryShares,
    chain: Option<Chain>,
}

/// The last settings of the table.
#[derive(Debug, Default)]
struct DecodedSettings {
    encoded: Option<Bytes>,
    settings: Option<PartitionSettings>,
}

/// The state on which a chain begins.
#[derive(Debug)]
pub struct PinnedPartition {
    pub state: Arc<dyn PinnedState>,
    /// It is used if the state has none yet.
    pub descriptor: Descriptor,
    /// They must not be older than the state.
    pub sessions: SharedSessions,
}

/// The time and the limits of an entry.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub now_ms: u64,
    /// No further request begins once the effects and responses have this size.
    pub max_bytes: usize,
    pub tier: Tier,
}

/// An entry, and the responses to its requests.
#[derive(Debug)]
pub struct EvaluatedEntry {
    pub clock_ms: u64,
    pub effects: Effects,
    /// The responses of the first requests, which hold once the effects are applied. The other requests did not
    /// fit into the entry.
    pub responses: Vec<Result<PartitionResponse, Interruption>>,
    pub response_bytes: usize,
    /// What the leader has spent.
    pub cost: Cost,
    /// What each replica will spend.
    pub size: EffectSize,
}

#[derive(Debug)]
struct Chain {
    state: Arc<dyn PinnedState>,
    descriptor: Descriptor,
    clock_ms: u64,
    base: Base,
    draft: Draft,
    sessions: PendingSessions,
    request_ids: PendingRequestIds,
    bytes: usize,
    entry: OpenEntry,
}

/// The parts of the next entry that the draft does not have.
#[derive(Debug, Default)]
struct OpenEntry {
    responses: Vec<Result<PartitionResponse, Interruption>>,
    response_bytes: usize,
    cost: Cost,
    clear: Option<ClearBuckets>,
    /// Present while a request waits for a higher tier.
    interrupted: Option<RequestProgress>,
}

impl Evaluator {
    /// An evaluator that shares no schemas with others.
    pub fn new(group: PartitionId) -> Self {
        Self::with_schemas(group, Arc::default())
    }

    pub fn with_schemas(group: PartitionId, schemas: Arc<Schemas>) -> Self {
        Self {
            group,
            schemas,
            settings: DecodedSettings::default(),
            growth_bytes: Cell::new(0),
            proposed_growth_bytes: 0,
            retry_shares: RetryShares::default(),
            chain: None,
        }
    }

    /// Sets the memory that the new client sessions of a user may take in a second. None: there is no limit.
    pub fn limit_new_sessions(&mut self, bytes: Option<u64>) {
        self.retry_shares.sessions.share_bytes = bytes;
    }

    /// Whether another entry can follow those in flight.
    pub fn can_continue(&self) -> bool {
        self.chain.is_some()
    }

    /// Ends the chain. Its entries are applied, or something else has come between them.
    pub fn reset(&mut self) {
        self.chain = None;
        self.growth_bytes.set(self.proposed_growth_bytes);
    }

    /// The part of the allowance that the partition has used since it has no space.
    pub fn growth_bytes(&self) -> usize {
        self.growth_bytes.get()
    }

    /// After a panic, the number of requests before the one that has caused it.
    pub fn evaluated(&self) -> Option<usize> {
        self.chain.as_ref().map(|chain| chain.entry.responses.len())
    }

    /// Evaluates the first requests. Without a chain to continue, it calls `pin`.
    ///
    /// After [`Interruption::NeedsTier`], the next call must have that tier, and the same requests and time.
    pub fn evaluate<'r>(
        &mut self,
        requests: impl Iterator<Item = &'r WriteRequest>,
        pin: impl FnOnce() -> PinnedPartition,
        bounds: Bounds,
        host: Host<'_>,
    ) -> Result<EvaluatedEntry, Interruption> {
        let chain = match &mut self.chain {
            Some(chain) => chain,
            None => {
                let chain = self.begin(pin()).map_err(Interruption::State)?;
                self.chain.insert(chain)
            }
        };
        chain.clock_ms = chain.clock_ms.max(bounds.now_ms);
        for request in requests.skip(chain.entry.responses.len()) {
            chain.add(request, &self.growth_bytes, &mut self.retry_shares, bounds.tier, host)?;
            let bytes = chain.draft.entry_size.total() + chain.entry.response_bytes;
            if bytes >= bounds.max_bytes || chain.entry.clear.is_some() || host.is_late() {
                break;
            }
        }
        let entry = chain.take_entry(host.random);
        self.proposed_growth_bytes = self.growth_bytes.get();
        // The draft does not know the effect of a clear.
        if chain.bytes >= MAX_CHAIN_BYTES || entry.effects.clear.is_some() {
            self.reset();
        }
        Ok(entry)
    }

    fn begin(&mut self, pinned: PinnedPartition) -> StateResult<Chain> {
        let group = self.group;
        let state = pinned.state;
        let damaged =
            |why: String| StateError::Damaged { what: format!("a record of partition {group}"), why };
        let record = |record| state.get(&keys::group_record(group, record));
        let mut progress = Progress::read(&*state, group)?;
        let descriptor = record(GroupRecord::Descriptor)?.map(|bytes| Descriptor::decode(&bytes));
        let descriptor = descriptor.transpose().map_err(damaged)?.unwrap_or(pinned.descriptor);
        let encoded = record(GroupRecord::Settings)?;
        if self.settings.encoded != encoded {
            let settings = encoded.clone().map(PartitionSettings::decode).transpose();
            let settings = settings.map_err(|why| damaged(why.to_string()))?;
            self.settings = DecodedSettings { encoded, settings };
        }
        let settings = &self.settings.settings;
        let of_table = settings.as_ref().map(PartitionSettings::table);
        let constraint = ValueConstraint::of(descriptor.table, of_table, &self.schemas);
        let indexes = Indexes::load(group, of_table, &*state)?;
        self.retry_shares.configure(of_table, &descriptor);
        progress.counter = progress.counter.max(descriptor.version_floor);
        Ok(Chain {
            state,
            descriptor,
            clock_ms: progress.clock_ms,
            base: Base::AfterIndex(progress.applied_index()),
            draft: Draft::new(&progress, settings.as_ref(), constraint, indexes),
            sessions: PendingSessions::new(pinned.sessions),
            request_ids: PendingRequestIds::default(),
            bytes: 0,
            entry: OpenEntry::default(),
        })
    }
}

impl Chain {
    /// Adds a request to the next entry, unless it needs a higher tier.
    fn add(
        &mut self,
        request: &WriteRequest,
        growth_bytes: &Cell<usize>,
        retry_shares: &mut RetryShares,
        tier: Tier,
        host: Host<'_>,
    ) -> Result<(), Interruption> {
        let no_space = match request {
            WriteRequest::Operation { no_space: None, .. } => {
                growth_bytes.set(0);
                None
            }
            WriteRequest::Operation { no_space, .. } => no_space.as_deref(),
            WriteRequest::Expire(_) => None,
        };
        let entry = &mut self.entry;
        let mut progress = entry.interrupted.take().unwrap_or_else(|| RequestProgress {
            earlier_size: self.draft.entry_size,
            earlier_work_bytes: entry.cost.work_bytes,
            ..RequestProgress::default()
        });
        let clocks = Clocks::at(self.clock_ms);
        let mut builder = EntryBuilder {
            view: ReadView {
                state: &*self.state,
                descriptor: &self.descriptor,
                clocks,
                revision: self.draft.counter,
                tier,
            },
            host,
            writer: Writer {
                draft: &mut self.draft,
                no_space,
                growth_bytes,
                stores_request_id: false,
                cost: &mut entry.cost,
            },
            user: request.user().unwrap_or_default(),
            sessions: &mut self.sessions,
            request_ids: &mut self.request_ids,
            retry_shares,
            retry_record: RetryRecord::None,
            request: &mut progress,
            clear: &mut entry.clear,
        };
        let response = builder.add(request);
        if let Err(Interruption::NeedsTier(higher)) = response {
            assert!(higher > tier, "an evaluation in {tier:?} asks for {higher:?}");
            entry.interrupted = Some(progress);
            return Err(Interruption::NeedsTier(higher));
        }
        entry.response_bytes += response.as_ref().map_or(0, Message::encoded_len);
        entry.responses.push(response);
        Ok(())
    }

    fn take_entry(&mut self, random: &dyn Fn() -> u64) -> EvaluatedEntry {
        let id = random().max(1);
        let OpenEntry { responses, response_bytes, cost, clear, .. } = std::mem::take(&mut self.entry);
        let size = self.draft.entry_size;
        self.bytes += (size.total() + response_bytes).max(MIN_ENTRY_BYTES);
        let effects = Effects {
            id,
            base: Some(std::mem::replace(&mut self.base, Base::AfterEffects(id))),
            responses: self.sessions.take_entry(),
            request_ids: self.request_ids.take_entry(),
            writes: self.draft.take_entry(random),
            counter: self.draft.counter,
            messages: std::mem::take(&mut self.draft.messages),
            clear,
        };
        EvaluatedEntry { clock_ms: self.clock_ms, effects, responses, response_bytes, cost, size }
    }
}
