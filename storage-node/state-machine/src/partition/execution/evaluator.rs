//! Evaluates the writing requests of an entry on the leader.
//!
//! An evaluation begins on a pinned state. While its entries are in flight, later ones continue it, and name the
//! effects before them. So Redis commands need not wait for a round trip either.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use placement::PartitionId;
use prost::Message;
use proto::v1::effects::Base;
use proto::v1::{Effects, EffectsRequest, ExecuteRequest, Result as OperationResult, TableSettings};

use super::draft::Draft;
use super::store::PartitionStore;
use super::{Host, Interruption, ReadView, run_units};
use crate::engine::{PinnedState, StateError, StateResult};
use crate::keys::{self, GroupRecord};
use crate::partition::descriptor::Descriptor;
use crate::partition::indexes::Indexes;
use crate::partition::progress::Progress;
use crate::partition::read::Clocks;
use crate::partition::value_constraint::ValueConstraint;

/// An evaluation ends when it has this much pending data. The next one waits for its entries.
const MAX_BYTES_IN_FLIGHT: usize = 4 << 20;

/// The evaluations of a leader.
#[derive(Debug)]
pub struct Evaluator {
    group: PartitionId,
    /// The constraint and the settings that it is from. Parsing a schema takes long.
    constraint: (Option<Bytes>, Arc<ValueConstraint>),
    evaluation: Option<Evaluation>,
}

#[derive(Debug)]
struct Evaluation {
    state: Arc<dyn PinnedState>,
    descriptor: Descriptor,
    clock_ms: u64,
    base: Base,
    draft: Draft,
}

/// The time and the limits of an entry.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    pub now_ms: u64,
    /// No further request begins once the effects and responses have this size.
    pub max_bytes: usize,
    /// The entry ends before a request that needs much work. If that is the first, it fails with `WouldBlock`.
    pub must_not_block: bool,
}

/// The requests of an entry after their evaluation.
#[derive(Debug)]
pub struct Evaluated {
    /// The time of the entry.
    pub clock_ms: u64,
    /// They have a request for each response.
    pub effects: Effects,
    /// The responses of the first requests, which hold once the effects are applied. The other requests did not
    /// fit into the entry.
    pub responses: Vec<Result<OperationResult, Interruption>>,
}

impl Evaluator {
    pub fn new(group: PartitionId) -> Self {
        Self { group, constraint: (None, Arc::default()), evaluation: None }
    }

    /// Whether another entry can follow those in flight.
    pub fn can_continue(&self) -> bool {
        self.evaluation.is_some()
    }

    /// Ends the evaluation. Its entries are applied, or something else has come between them.
    pub fn reset(&mut self) {
        self.evaluation = None;
    }

    /// Evaluates the first requests. Without an evaluation to continue, it calls `pin` for the state, and for the
    /// descriptor in case that has none.
    pub fn evaluate<'r>(
        &mut self,
        requests: impl Iterator<Item = &'r ExecuteRequest>,
        pin: impl FnOnce() -> (Arc<dyn PinnedState>, Descriptor),
        Bounds { now_ms, max_bytes, must_not_block }: Bounds,
        host: Host<'_>,
    ) -> StateResult<Evaluated> {
        let evaluation = match self.evaluation.take() {
            Some(evaluation) => evaluation,
            None => self.begin(pin())?,
        };
        let Evaluation { state, descriptor, clock_ms, base, draft } = self.evaluation.insert(evaluation);
        *clock_ms = now_ms.max(*clock_ms);
        let clocks = Clocks { partition_ms: *clock_ms, leader_ms: *clock_ms };
        let (mut logged, mut responses, mut response_bytes) = (Vec::new(), Vec::new(), 0);
        let mut numbers = HashSet::new();
        for request in requests {
            // A second attempt at the same write waits for the next entry, where replicas recognise it.
            let is_repeated =
                request.retry.as_ref().is_some_and(|retry| !numbers.insert((&retry.client, retry.sequence)));
            let is_full = draft.entry_bytes() + response_bytes >= max_bytes || host.is_late();
            if is_repeated || is_full && !responses.is_empty() {
                break;
            }
            let counter = draft.counter;
            let response = run_units(request, host, |unit, response| {
                let view =
                    ReadView { state: &**state, descriptor, clocks, revision: draft.counter, must_not_block };
                unit.run(&mut PartitionStore::for_write(view, unit, draft)?, host, response)
            });
            let response = match response {
                Err(Interruption::State(error @ StateError::WouldBlock)) if responses.is_empty() => {
                    return Err(error);
                }
                Err(Interruption::State(StateError::WouldBlock)) => break,
                response => response.map(OperationResult::from),
            };
            if let Ok(response) = &response {
                response_bytes += response.encoded_len();
                // A request without effects may run again. But once a retry has its response, the first attempt
                // must not run, however late it arrives.
                let is_final =
                    request.retry.as_ref().is_some_and(|retry| retry.attempt > 0 || draft.counter > counter);
                logged.push(EffectsRequest {
                    retry: request.retry.clone(),
                    response: is_final.then(|| response.clone()),
                });
            }
            responses.push(response);
        }
        let id = (host.random)().max(1);
        let base = Some(std::mem::replace(base, Base::AfterEffects(id)));
        let effects =
            Effects { id, base, requests: logged, writes: draft.take_entry(), counter: draft.counter };
        let evaluated = Evaluated { clock_ms: *clock_ms, effects, responses };
        self.evaluation.take_if(|evaluation| evaluation.draft.bytes_in_flight() >= MAX_BYTES_IN_FLIGHT);
        Ok(evaluated)
    }

    fn begin(
        &mut self,
        (state, first_descriptor): (Arc<dyn PinnedState>, Descriptor),
    ) -> StateResult<Evaluation> {
        let group = self.group;
        let damaged =
            |why: String| StateError::Damaged { what: format!("a record of partition {group}"), why };
        let record = |record| state.get(&keys::group_record(group, record));
        let progress = Progress::read(&*state, group)?;
        let descriptor = record(GroupRecord::Descriptor)?.map(|bytes| Descriptor::decode(&bytes));
        let descriptor = descriptor.transpose().map_err(damaged)?.unwrap_or(first_descriptor);
        let encoded = record(GroupRecord::Settings)?;
        let settings =
            encoded.clone().map(TableSettings::decode).transpose().map_err(|why| damaged(why.to_string()))?;
        if self.constraint.0 != encoded {
            self.constraint = (encoded, Arc::new(ValueConstraint::of(settings.as_ref())));
        }
        let indexes = Indexes::load(group, settings.as_ref(), &*state)?;
        let counter = progress.counter.max(descriptor.version_floor);
        let draft = Draft::new(counter, settings.as_ref(), Arc::clone(&self.constraint.1), indexes);
        let base = Base::AfterIndex(progress.applied.map_or(u64::MAX, |last| last.index));
        Ok(Evaluation { state, descriptor, clock_ms: progress.clock_ms, base, draft })
    }
}
