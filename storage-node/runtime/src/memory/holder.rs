//! Who holds memory.

use placement::TableId;
use state_machine::access::Caller;

use crate::observability::Protocol;

/// A user, and what it needs memory for. A pool limits the share of each holder, and that of each user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    pub user: UserId,
    pub purpose: Purpose,
}

/// The same on all nodes. It grants no right: two users with the same id only have a common share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserId(pub u64);

/// Slow kinds of work have their own purposes, so that the other work of a table does not queue behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    Connections(Protocol),
    /// Messages between nodes.
    Peers,
    Logins,
    Compilations,
    Reads(TableId),
    Writes(TableId),
    Scripts(TableId),
    /// Scans, queries, and other reads of much data.
    Scans(TableId),
    Counts(TableId),
    /// Watches and blocking commands.
    Waits(TableId),
}

impl UserId {
    /// All clients without a user.
    pub const ANONYMOUS: Self = Self(0);
    /// The nodes and their owner.
    pub const SYSTEM: Self = Self(1);
    /// The watches of all users.
    pub const WATCHES: Self = Self(2);

    pub fn of(caller: &Caller) -> Self {
        match caller {
            Caller::Anonymous => Self::ANONYMOUS,
            Caller::System => Self::SYSTEM,
            Caller::User(login) => Self::named(login.name.as_bytes()),
        }
    }

    /// The empty name is that of anonymous clients.
    pub fn named(name: &[u8]) -> Self {
        Self((name.len() as u64) << 32 | u64::from(crc32c::crc32c(name)))
    }

    pub fn holder(self, purpose: Purpose) -> Holder {
        Holder { user: self, purpose }
    }
}
