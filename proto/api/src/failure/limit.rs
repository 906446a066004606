//! The limits that a request can exceed.

use crate::v1::Limit;

impl Limit {
    /// The name for programs, such as `KEY_BYTES`.
    pub fn name(self) -> &'static str {
        self.as_str_name().trim_start_matches("LIMIT_")
    }

    /// What is limited, for messages.
    pub const fn description(self) -> &'static str {
        match self {
            Self::Unspecified => "size or number",
            Self::KeyBytes => "length of the key in bytes",
            Self::ValueBytes => "length of the value in bytes",
            Self::BatchOperations => "number of operations",
            Self::BatchBytes => "size of the batch in bytes",
            Self::ReadBytes => "size of the values that a batch or transaction reads in bytes",
            Self::WrittenBytes => "size of the written data and the replies in bytes",
            Self::DerivedBytes => "size of the changed index entries and the replaced data in bytes",
            Self::WorkBytes => "work of the command or transaction in bytes",
            Self::MemoryBytes => "memory of the command in bytes",
            Self::RequestBytes => "size of the request in bytes",
            Self::DecodedRequestBytes => "memory of the decoded request in bytes",
            Self::CommandBytes => "size of the command in bytes",
            Self::MessageBytes => "length of the message in bytes",
            Self::ChannelBytes => "length of the channel or pattern in bytes",
            Self::SnapshotTtl => "snapshot TTL in milliseconds",
            Self::WatchInterests => "number of interests of a watch",
            Self::IndexValues => "number of values of an item in an index",
            Self::Indexes => "number of indexes of a table",
            Self::Tables => "number of tables",
            Self::Partitions => "number of partitions",
            Self::ActiveMoves => "number of active moves",
            Self::AllocatedIds => "number of ids in one command",
            Self::Settings => "number of settings",
            Self::SettingNameBytes => "number of bytes of a setting's name",
            Self::SettingValueBytes => "number of bytes of a setting's value",
            Self::AuthorBytes => "number of bytes of the author",
            Self::Users => "number of users",
            Self::OwnerBytes => "number of bytes of an owner",
            Self::Grants => "number of grants of a user",
            Self::GrantBytes => "number of bytes of a grant",
            Self::Identities => "number of identities of a user",
            Self::IdentityBytes => "number of bytes of an identity",
            Self::TokenIssuerBytes => "number of bytes of a token issuer",
        }
    }
}
