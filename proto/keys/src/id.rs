//! Identifiers as types, so that they cannot be confused.

use std::fmt;
use std::str::FromStr;

use uuid::Uuid;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

macro_rules! uuid {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub Uuid);

        impl $name {
            /// Parses the 16 bytes that are used in messages.
            pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
                Uuid::from_slice(bytes).ok().map(Self)
            }

            /// The 16 bytes that are used in messages.
            pub fn to_bytes(self) -> [u8; 16] {
                self.0.into_bytes()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = uuid::Error;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                Uuid::parse_str(text).map(Self)
            }
        }
    };
}

uuid!(
    /// The id of a storage node: a UUID in its data directory, independent of address and ordinal.
    NodeId
);
uuid!(
    /// The id of a cluster. A node rejects messages with another cluster's id.
    ClusterId
);
number!(TableId(u32));
number!(
    /// The id of a partition and of its Raft group. Group 0 is the meta group.
    PartitionId(u64)
);
number!(
    /// The id of a replica: its node id in Raft. Ids are never reused.
    ReplicaId(u64)
);
number!(
    /// The epoch of a partition. It increases when the partition's buckets or replicas change.
    Epoch(u64)
);
number!(
    /// The revision of the partition map. It increases with each change.
    Revision(u64)
);
number!(
    /// The version of a key. It increases with each change.
    Version(u64)
);

impl PartitionId {
    /// The meta group, which stores the cluster's metadata.
    pub const META: Self = Self(0);
}

/// The name of a table: 1 to 128 characters of `a-z A-Z 0-9 . _ -`, not beginning with a
/// dot or a dash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableName(String);

/// The error for an invalid table name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name:?} is not a valid table name: use 1 to {max} characters of a-z, A-Z, 0-9, '.', '_' and '-', \
     not beginning with '.' or '-'",
    max = TableName::MAX_LENGTH
)]
pub struct BadTableName {
    name: String,
}

impl TableName {
    /// The maximum length of a name.
    pub const MAX_LENGTH: usize = 128;
    /// The table that is used if no name is given.
    pub const DEFAULT: &'static str = "default";
    /// The number of Redis databases, as in the default configuration of Redis.
    pub const DATABASES: u64 = 16;

    /// Validates a name. An empty name means `default`.
    pub fn parse(name: &str) -> Result<Self, BadTableName> {
        if name.is_empty() {
            return Ok(Self(Self::DEFAULT.to_owned()));
        }
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        let good = name.len() <= Self::MAX_LENGTH && name.chars().all(plain) && !name.starts_with(['.', '-']);
        if good {
            Ok(Self(name.to_owned()))
        } else {
            // An invalid name can have any length, so the message only contains its beginning.
            Err(BadTableName { name: name.chars().take(Self::MAX_LENGTH).collect() })
        }
    }

    /// The table of a Redis database.
    pub fn of_database(number: u64) -> Self {
        Self(if number == 0 { Self::DEFAULT.to_owned() } else { number.to_string() })
    }

    /// The number of the Redis database that this table is.
    pub fn database(&self) -> Option<u64> {
        match self.as_str() {
            Self::DEFAULT => Some(0),
            name if name.starts_with('0') => None,
            name => name.parse().ok(),
        }
    }

    /// Whether a table is one of the Redis databases that are created at their first use.
    pub fn is_created_on_demand(name: &str) -> bool {
        (1..Self::DATABASES).any(|number| number.to_string() == name)
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_names_are_validated() {
        assert_eq!(TableName::parse("").map(|n| n.to_string()), Ok("default".to_owned()));
        assert!(TableName::parse("orders-2026.v_1").is_ok());
        for bad in [".x", "-x", "a b", "ü", "a/b", &"x".repeat(129)] {
            assert!(TableName::parse(bad).is_err(), "{bad}");
        }
    }
}
