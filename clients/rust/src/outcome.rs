//! The results of writes. For a node, a condition that does not hold is an error. Here it is a result.

use proto::v1::{DeleteResponse, ModifyResponse};

use crate::error::Error;

/// The result of a put or a patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteOutcome {
    /// The condition held, and the value was written.
    pub applied: bool,
    /// The new version. If the condition did not hold: the current one, or 0 if the key does not exist.
    pub version: u64,
}

/// The result of an add.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddOutcome {
    /// The condition held, and the number was added.
    pub applied: bool,
    /// The new number, if it was added.
    pub number: i64,
    /// As in [`WriteOutcome`].
    pub version: u64,
}

/// The result of a delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteOutcome {
    /// The key existed, the condition held, and the key was deleted.
    pub deleted: bool,
    /// If the condition did not hold: the current version, or 0 if the key does not exist.
    pub version: u64,
}

/// The result of a write that can have a condition.
pub(crate) trait Outcome: Sized {
    /// The result if the condition does not hold.
    fn unmet(version: u64) -> Self;

    fn or_unmet(result: Result<Self, Error>) -> Result<Self, Error> {
        match result {
            Err(Error::ConditionNotMet { current_version }) => Ok(Self::unmet(current_version)),
            result => result,
        }
    }
}

impl Outcome for WriteOutcome {
    fn unmet(version: u64) -> Self {
        Self { applied: false, version }
    }
}

impl Outcome for AddOutcome {
    fn unmet(version: u64) -> Self {
        Self { applied: false, number: 0, version }
    }
}

impl Outcome for DeleteOutcome {
    fn unmet(version: u64) -> Self {
        Self { deleted: false, version }
    }
}

impl WriteOutcome {
    pub(crate) fn written(version: u64) -> Self {
        Self { applied: true, version }
    }
}

impl From<ModifyResponse> for AddOutcome {
    fn from(ModifyResponse { number, version, .. }: ModifyResponse) -> Self {
        Self { applied: true, number, version }
    }
}

impl From<DeleteResponse> for DeleteOutcome {
    fn from(DeleteResponse { deleted }: DeleteResponse) -> Self {
        Self { deleted, version: 0 }
    }
}
