//! Evaluates and applies proposals without Raft, for tests, fuzz targets and instruction counts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use internal::{Command, CommandBatch, command};
use prost::Message;
use redis_commands::scripts::ScriptEngine;

use super::execution::{
    Bounds, EvaluatedEntry, Evaluator, Host, Interruption, PinnedPartition, Proposal, Tier, WriteRequest,
};
use super::operations::wrong_epoch;
use super::state::ApplyError;
use super::{CommandResult, PartitionState};
use crate::LogPosition;
use crate::engine::StateEngine;

const MAX_ENTRY_BYTES: usize = 1 << 20;

impl PartitionState {
    /// Evaluates one entry on the written state. Like a leader, it begins in the lowest tier. The time is also
    /// the id of the effects.
    pub fn evaluate(
        &self,
        evaluator: &mut Evaluator,
        requests: &[WriteRequest],
        now_ms: u64,
        engine: &dyn StateEngine,
        scripts: Option<&dyn ScriptEngine>,
    ) -> EvaluatedEntry {
        let host = Host {
            subscribers: None,
            scripts,
            removals: &self.removals,
            random: &|| now_ms,
            elapsed: &|| Duration::ZERO,
            max_time: Duration::MAX,
        };
        let pin = || PinnedPartition {
            state: engine.pin(),
            descriptor: self.descriptor,
            sessions: Arc::clone(&self.sessions),
        };
        let mut bounds = Bounds { now_ms, max_bytes: MAX_ENTRY_BYTES, tier: Tier::Inline };
        loop {
            match evaluator.evaluate(requests.iter(), pin, bounds, host) {
                Err(Interruption::NeedsTier(tier)) => bounds.tier = tier,
                entry => return entry.expect("the state can be read"),
            }
        }
    }

    /// Applies proposals as the next entries, and writes their changes. `log` receives these entries.
    pub fn propose(
        &mut self,
        proposals: &[Proposal],
        clock_ms: u64,
        engine: &dyn StateEngine,
        log: &mut Vec<Bytes>,
    ) -> Result<Vec<CommandResult>, ApplyError> {
        let mut results = Vec::new();
        while let Some(rest @ [_, ..]) = proposals.get(results.len()..) {
            let requests: Vec<_> = rest.iter().map_while(Proposal::write).cloned().collect();
            if requests.is_empty() {
                let commands = rest.iter().map_while(Proposal::command).cloned();
                results.extend(self.append(encode_entry(clock_ms, commands), engine, log)?);
                continue;
            }
            let entry = self.evaluate(&mut Evaluator::new(self.group), &requests, clock_ms, engine, None);
            self.append(
                encode_entry(entry.clock_ms, [command::Command::Effects(entry.effects)]),
                engine,
                log,
            )?;
            for response in entry.responses {
                results.push(CommandResult::Operation(match response {
                    Err(Interruption::State(error)) => return Err(error.into()),
                    response => response.unwrap_or_else(|_| wrong_epoch()),
                }));
            }
        }
        Ok(results)
    }

    /// The proposal that removes all items which have expired by this time.
    #[cfg(test)]
    pub(crate) fn expiry(&self, now_ms: u64, engine: &dyn StateEngine) -> Proposal {
        let keys = super::expiry::Sweep::new(0..=now_ms).next_keys(engine, &self.descriptor, usize::MAX);
        WriteRequest::Expire(keys.expect("the state can be read")).into()
    }

    /// Applies the next entry, without writing its changes.
    pub fn apply_next(
        &mut self,
        entry: Bytes,
        engine: &dyn StateEngine,
    ) -> Result<Vec<CommandResult>, ApplyError> {
        let index = self.progress.applied.map_or(1, |last| last.index + 1);
        self.apply_commands(LogPosition::new(1, index), entry, engine)
    }

    fn append(
        &mut self,
        entry: Bytes,
        engine: &dyn StateEngine,
        log: &mut Vec<Bytes>,
    ) -> Result<Vec<CommandResult>, ApplyError> {
        log.push(entry.clone());
        let results = self.apply_next(entry, engine)?;
        engine.write(self.take_changes())?;
        Ok(results)
    }
}

/// The data of a log entry.
pub fn encode_entry(clock_ms: u64, commands: impl IntoIterator<Item = command::Command>) -> Bytes {
    let commands = commands.into_iter().map(|command| Command { command: Some(command) }).collect();
    CommandBatch { clock_ms, commands }.encode_to_vec().into()
}
