//! What a leader is asked to append to its log.

use bytes::Bytes;
use internal::command::Command;
use internal::{DiskLevel, OperationEnvironment, PartitionRequest};
use prost::Message as _;
use proto::v1::Failure;
use proto::{MAX_READ_BYTES, failure};

use super::redis::has_script;

#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "nearly all are writes")]
pub enum Proposal {
    /// The leader evaluates it, and logs its effects.
    Write(WriteRequest),
    /// It is logged as it is.
    Command(Command),
}

#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "nearly all are operations")]
pub enum WriteRequest {
    Operation {
        request: PartitionRequest,
        /// The id of the user, whose shares the write uses. It grants no right.
        user: u64,
        no_space: Option<Box<NoSpace>>,
    },
    /// Removes those of these keys that have expired, as far as they fit into one entry.
    Expire(Vec<Bytes>),
}

/// Why the data must not grow: a disk is nearly full, or the table has reached its quota.
#[derive(Debug, Clone, PartialEq)]
pub struct NoSpace {
    pub failure: Failure,
    /// The disk has no room for rewritten values either, whose old versions stay until a compaction.
    pub allows_only_deletes: bool,
}

impl NoSpace {
    /// The disk of a node with this name has reached a level.
    pub fn on_disk(level: DiskLevel, node: &str) -> Self {
        Self { failure: failure::disk_nearly_full(node), allows_only_deletes: level == DiskLevel::Critical }
    }
}

impl From<Failure> for NoSpace {
    fn from(failure: Failure) -> Self {
        Self { failure, allows_only_deletes: false }
    }
}

impl Proposal {
    /// Only advances the partition's clock.
    pub const TICK: Self = Self::Write(WriteRequest::Expire(Vec::new()));

    /// A request for a table that has space. Without an environment, it has the highest limits.
    pub fn operation(request: impl Into<PartitionRequest>) -> Self {
        let mut request = request.into();
        request.environment.get_or_insert(OperationEnvironment {
            max_value_bytes: MAX_READ_BYTES,
            max_read_bytes: MAX_READ_BYTES,
            ..OperationEnvironment::default()
        });
        Self::Write(WriteRequest::Operation { request, user: 0, no_space: None })
    }

    pub fn write(&self) -> Option<&WriteRequest> {
        if let Self::Write(request) = self { Some(request) } else { None }
    }

    pub fn command(&self) -> Option<&Command> {
        if let Self::Command(command) = self { Some(command) } else { None }
    }

    /// Its approximate size.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Write(WriteRequest::Operation { request, .. }) => request.encoded_len(),
            Self::Write(WriteRequest::Expire(keys)) => keys.iter().map(Bytes::len).sum(),
            Self::Command(command) => command.encoded_len(),
        }
    }
}

impl WriteRequest {
    /// None: the node itself has made the request.
    pub fn user(&self) -> Option<u64> {
        if let Self::Operation { user, .. } = self { Some(*user) } else { None }
    }

    pub fn has_script(&self) -> bool {
        matches!(self, Self::Operation { request, .. } if request.execute().is_some_and(has_script))
    }
}

impl From<Command> for Proposal {
    fn from(command: Command) -> Self {
        Self::Command(command)
    }
}

impl From<WriteRequest> for Proposal {
    fn from(request: WriteRequest) -> Self {
        Self::Write(request)
    }
}
