//! Results of commands.

use bytes::Bytes;
use internal::PartitionResponse;

/// The result of one command.
#[derive(Debug, Clone, PartialEq)]
pub enum CommandResult {
    /// Of a write whose effects were applied. Only the leader has it.
    Operation(PartitionResponse),
    /// Of effects that were applied, and the collections that they changed, with their lengths.
    EffectsApplied(Vec<(Bytes, u64)>),
    /// Of effects that changed nothing. Their requests must be evaluated again.
    EffectsRejected,
    /// Of a meta command: an encoded `MetaResult`.
    Meta(Bytes),
    /// Of a split, freeze, thaw or absorb: whether the partition is now as the command says.
    Reshaped(bool),
    /// Of a digest: its id. The replica must pin its state at the end of the entry.
    Digest(u64),
    /// Of a command that returns nothing.
    Done,
}
