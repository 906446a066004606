//! Access control: what a caller may do.
//!
//! ```text
//!   connection ─▶ Caller ─┐
//!                         ├─▶ AccessPolicy::check ─▶ allowed, or a failure
//!   request ────▶ Action ─┘
//! ```
//!
//! This is the only place that decides. Every node has all users in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use internal::request::RequestKind;
use internal::{ExecuteEnvironment, PartitionRequest};
use placement::TableName;
use proto::admin::Permission;
use proto::v1::{Credential, Failure, Grant, User};
use proto::{Right, failure};
use serde::{Deserialize, Serialize};

use crate::partition::execution;

/// How a cluster treats plain connections and anonymous clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SecurityMode {
    /// Anonymous clients may do everything. Nodes with certificates try TLS first, and use plain
    /// connections if the handshake fails.
    #[default]
    Open,
    /// As `Open`, while clients change over to TLS and users. The status shows insecure clients.
    Offered,
    /// Other machines must use TLS, and every client must authenticate.
    Required,
}

/// A text that is no security mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is no security mode: use open, offered or required")]
pub struct BadSecurityMode(String);

impl FromStr for SecurityMode {
    type Err = BadSecurityMode;

    fn from_str(text: &str) -> Result<Self, BadSecurityMode> {
        match text.to_ascii_lowercase().as_str() {
            "open" => Ok(Self::Open),
            "offered" => Ok(Self::Offered),
            "required" => Ok(Self::Required),
            _ => Err(BadSecurityMode(text.to_owned())),
        }
    }
}

impl fmt::Display for SecurityMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Offered => "offered",
            Self::Required => "required",
        })
    }
}

/// Who makes a request.
#[derive(Debug, Clone, PartialEq)]
pub enum Caller {
    /// A client that has not authenticated.
    Anonymous,
    /// A user who has authenticated.
    User(Arc<Login>),
    /// Another node, this node itself, or its owner on the admin socket. It may do everything.
    System,
}

impl Caller {
    /// The name of the user. It is empty for other callers.
    pub fn user_name(&self) -> &str {
        match self {
            Self::User(login) => &login.name,
            Self::Anonymous | Self::System => "",
        }
    }
}

/// A successful authentication. It is valid as long as the user has the credential.
#[derive(Debug, PartialEq)]
pub struct Login {
    /// The name of the user.
    pub name: String,
    /// The credential that matched.
    pub credential: Credential,
    /// When the login ends, in milliseconds since 1970. None: it does not, as its secret does not expire.
    pub expires_ms: Option<u64>,
    /// The address of the client. None: it uses a Unix socket.
    pub client: Option<IpAddr>,
    /// Whether the connection uses TLS, or does not leave this machine.
    pub is_secure: bool,
}

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action<'a> {
    /// Reads the state of the cluster: nodes, tables, metrics and settings. All users may.
    Inspect,
    /// Changes nodes, moves, settings or users, or uses backups.
    Administer,
    /// Creates, changes or drops a table.
    AlterTable(&'a str),
    /// Reads or writes any key of a table. A grant for a prefix is enough.
    UseTable(&'a str),
    /// Reads any key of a table. A grant for a prefix is enough.
    ReadTable(&'a str),
    /// Reads or writes keys of a table that begin with a prefix. An empty one means all keys.
    Keys {
        /// The name of the table.
        table: &'a str,
        /// The common prefix of the keys.
        prefix: &'a [u8],
        /// `Read` or `Write`.
        right: Right,
    },
}

impl<'a> From<Permission<'a>> for Action<'a> {
    fn from(permission: Permission<'a>) -> Self {
        match permission {
            Permission::Inspect => Self::Inspect,
            Permission::AlterTable(table) => Self::AlterTable(table),
            Permission::Administer => Self::Administer,
        }
    }
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inspect => f.write_str("read the state of the cluster"),
            Self::Administer => f.write_str("administer the cluster"),
            Self::AlterTable(table) => write!(f, "create, change or drop table {:?}", name_of(table)),
            Self::ReadTable(table) => write!(f, "read table {:?}", name_of(table)),
            Self::UseTable(table) => write!(f, "read or write table {:?}", name_of(table)),
            Self::Keys { table, right: Right::Read, .. } => {
                write!(f, "read these keys of table {:?}", name_of(table))
            }
            Self::Keys { table, .. } => write!(f, "write these keys of table {:?}", name_of(table)),
        }
    }
}

/// The security mode and the users.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AccessPolicy {
    pub mode: SecurityMode,
    /// Whether clients may authenticate without TLS although security is required.
    pub plaintext_clients: bool,
    /// The users, by name.
    pub users: Arc<BTreeMap<String, User>>,
    /// Logins that ended until then are invalid, in milliseconds since 1970. It is part of the policy
    /// so that long requests notice that a login has ended.
    pub time_ms: u64,
}

impl AccessPolicy {
    /// Whether clients on other machines must use TLS.
    pub fn requires_client_tls(&self) -> bool {
        self.mode == SecurityMode::Required && !self.plaintext_clients
    }

    /// Checks whether the caller may do this.
    pub fn check(&self, caller: &Caller, action: Action<'_>) -> Result<(), Failure> {
        let Some(user) = self.user(caller)? else { return Ok(()) };
        if permits(user, action) {
            return Ok(());
        }
        Err(failure::permission_denied(user, &action.to_string()))
    }

    /// Checks whether the caller may run this operation.
    pub fn check_operation(&self, caller: &Caller, request: &PartitionRequest) -> Result<(), Failure> {
        let Some(user) = self.user(caller)? else { return Ok(()) };
        let table = request.table();
        let permits = |prefix: &[u8], right: Right| permits(user, Action::Keys { table, prefix, right });
        let is_permitted = match &request.content {
            Some(RequestKind::Execute(execute)) => {
                execute.watched.iter().all(|watched| permits(&watched.key, Right::Read))
                    && execute.commands.iter().all(|line| permits_command(user, table, &line.words))
            }
            Some(RequestKind::Clear(_)) => permits(&[], Right::Write),
            _ => request.operation().is_some_and(|operation| operation.is_permitted(&permits)),
        };
        if is_permitted {
            return Ok(());
        }
        let action = if request.is_write() { "run this write on" } else { "run this read on" };
        Err(failure::permission_denied(user, &format!("{action} table {:?}", name_of(table))))
    }

    /// Checks whether the caller may run a Redis command.
    pub fn check_command(&self, caller: &Caller, table: &str, words: &[Bytes]) -> Result<(), Failure> {
        match self.user(caller)? {
            Some(user) if !permits_command(user, table, words) => Err(failure::permission_denied(
                user,
                &format!("run this command on table {:?}", name_of(table)),
            )),
            _ => Ok(()),
        }
    }

    /// Records whose commands these are, and which keys their scripts may use.
    pub fn describe_caller(
        &self,
        caller: &Caller,
        table: &str,
        environment: &mut ExecuteEnvironment,
    ) -> Result<(), Failure> {
        if let Some(user) = self.user(caller)? {
            environment.user.clone_from(&user.name);
            environment.readable = prefixes(user, Some(name_of(table)), Right::Read).cloned().collect();
            environment.writable = prefixes(user, Some(name_of(table)), Right::Write).cloned().collect();
        }
        Ok(())
    }

    /// Whether the caller may read all keys of a table with this prefix, and so see them in messages.
    pub fn may_read(&self, caller: &Caller, table: &str, prefix: &[u8]) -> bool {
        let action = Action::Keys { table, prefix, right: Right::Read };
        self.user(caller).is_ok_and(|user| user.is_none_or(|user| permits(user, action)))
    }

    /// The prefixes of the keys of a table that the caller may read.
    pub fn readable_prefixes(&self, caller: &Caller, table: &str) -> Vec<Bytes> {
        match self.user(caller) {
            Ok(Some(user)) => prefixes(user, Some(name_of(table)), Right::Read).cloned().collect(),
            Ok(None) => vec![Bytes::new()],
            Err(_) => Vec::new(),
        }
    }

    /// Whether any caller with this [`Caller::user_name`] could read a key. It does not check a login.
    pub fn grants_read(&self, user_name: &str, table: &str, key: &[u8]) -> bool {
        let action = Action::Keys { table, prefix: key, right: Right::Read };
        user_name.is_empty() || self.users.get(user_name).is_some_and(|user| permits(user, action))
    }

    /// The user whose grants decide. None: the caller may do everything.
    fn user(&self, caller: &Caller) -> Result<Option<&User>, Failure> {
        match caller {
            Caller::Anonymous if self.mode == SecurityMode::Required => Err(failure::unauthenticated()),
            Caller::Anonymous | Caller::System => Ok(None),
            Caller::User(login) if login.expires_ms.is_some_and(|at| at <= self.time_ms) => {
                Err(failure::token_expired())
            }
            // A stream may have begun before security was required.
            Caller::User(login) if self.requires_client_tls() && !login.is_secure => {
                Err(failure::tls_required())
            }
            Caller::User(login) => {
                let user = self.users.get(&login.name);
                let user = user.filter(|user| {
                    user.credentials.contains(&login.credential)
                        || user.identities.contains(&login.credential)
                });
                user.map(Some).ok_or_else(failure::wrong_credentials)
            }
        }
    }
}

/// The longest common prefix of all keys in a range whose end is excluded. An empty end means the
/// end of the table.
pub fn common_prefix<'a>(start: &'a [u8], end: &[u8]) -> &'a [u8] {
    let length = start.iter().zip(end).take_while(|(one, other)| one == other).count();
    &start[..length]
}

fn permits(user: &User, action: Action<'_>) -> bool {
    let (table, prefix, right) = match action {
        Action::Inspect => return true,
        Action::Administer => (None, &[][..], Right::Admin),
        Action::AlterTable(table) => (Some(name_of(table)), &[][..], Right::Alter),
        Action::ReadTable(table) => {
            return prefixes(user, Some(name_of(table)), Right::Read).next().is_some();
        }
        Action::UseTable(table) => {
            return user.grants.iter().any(|grant| {
                (grant.table.is_empty() || grant.table == name_of(table))
                    && grant.rights().any(|right| matches!(right, Right::Read | Right::Write | Right::Admin))
            });
        }
        Action::Keys { table, prefix, right } => (Some(name_of(table)), prefix, right),
    };
    prefixes(user, table, right).any(|granted| prefix.starts_with(granted))
}

/// The prefixes of the keys on which a user has a right.
fn prefixes<'a>(user: &'a User, table: Option<&'a str>, right: Right) -> impl Iterator<Item = &'a Bytes> {
    let applies = move |grant: &&Grant| {
        (grant.table.is_empty() || Some(grant.table.as_str()) == table)
            && grant.rights().any(|granted| granted == right || granted == Right::Admin)
    };
    user.grants.iter().filter(applies).map(|grant| &grant.prefix)
}

/// The leader checks the keys that a script uses. Here its caller needs only some right on the table.
fn permits_command(user: &User, table: &str, words: &[Bytes]) -> bool {
    let Some(command) = execution::find(words) else { return false };
    let (reads, writes) = command.rights(words);
    let has_any = |right| prefixes(user, Some(name_of(table)), right).next().is_some();
    let has = |key: &Bytes, right| permits(user, Action::Keys { table, prefix: key, right });
    (has_any(Right::Read) || has_any(Right::Write))
        && command
            .keys
            .of(words)
            .all(|key| (!reads || has(key, Right::Read)) && (!writes || has(key, Right::Write)))
}

/// Requests can leave out the name of the default table.
fn name_of(table: &str) -> &str {
    if table.is_empty() { TableName::DEFAULT } else { table }
}

#[cfg(test)]
mod tests {
    use proto::Code;
    use proto::v1::credential::Kind;

    use super::*;

    fn credential(byte: u8) -> Credential {
        Credential { kind: Some(Kind::TokenSha256(vec![byte; 32].into())) }
    }

    fn grant(table: &str, prefix: &'static str, right: Right) -> Grant {
        Grant { table: table.to_owned(), prefix: prefix.into(), rights: vec![right.into()] }
    }

    fn policy(mode: SecurityMode, grants: Vec<Grant>) -> AccessPolicy {
        let credentials = vec![credential(1)];
        let user = User { name: "ann".to_owned(), grants, credentials, ..User::default() };
        let users = Arc::new(BTreeMap::from([("ann".to_owned(), user)]));
        AccessPolicy { mode, plaintext_clients: false, users, time_ms: 5 }
    }

    fn ann(byte: u8) -> Caller {
        login(byte, None)
    }

    fn login(byte: u8, expires_ms: Option<u64>) -> Caller {
        let name = "ann".to_owned();
        let credential = credential(byte);
        Caller::User(Arc::new(Login { name, credential, expires_ms, client: None, is_secure: true }))
    }

    fn read<'a>(table: &'a str, prefix: &'a str) -> Action<'a> {
        Action::Keys { table, prefix: prefix.as_bytes(), right: Right::Read }
    }

    #[test]
    fn grants_apply_to_their_table_prefix_and_rights() {
        let all = [
            Action::Inspect,
            Action::Administer,
            Action::AlterTable("orders"),
            read("orders", "a:1"),
            read("orders", "a"),
            read("", ""),
        ];
        for (grants, expected) in [
            (vec![], [true, false, false, false, false, false]),
            (vec![grant("orders", "a:", Right::Read)], [true, false, false, true, false, false]),
            (vec![grant("default", "", Right::Read)], [true, false, false, false, false, true]),
            (vec![grant("", "", Right::Write)], [true, false, false, false, false, false]),
            (vec![grant("orders", "", Right::Admin)], [true, false, true, true, true, false]),
            (vec![grant("", "", Right::Admin)], [true; 6]),
        ] {
            let policy = policy(SecurityMode::Open, grants.clone());
            assert_eq!(all.map(|action| policy.check(&ann(1), action).is_ok()), expected, "{grants:?}");
        }
    }

    #[test]
    fn any_grant_to_read_or_write_a_table_permits_its_use() {
        let permits = |table, prefix, right| {
            let policy = policy(SecurityMode::Open, vec![grant(table, prefix, right)]);
            policy.check(&ann(1), Action::UseTable("1")).is_ok()
        };
        assert!(permits("1", "a:", Right::Read) && permits("", "", Right::Write));
        assert!(!permits("2", "", Right::Admin) && !permits("1", "", Right::Alter));
    }

    #[test]
    fn callers_need_a_valid_credential_once_security_is_required() {
        let code = |mode, caller| {
            let checked = policy(mode, vec![]).check(&caller, Action::Inspect);
            checked.map_err(|failure| failure.status_code())
        };
        assert_eq!(code(SecurityMode::Offered, Caller::Anonymous), Ok(()));
        assert_eq!(code(SecurityMode::Required, Caller::Anonymous), Err(Code::Unauthenticated));
        assert_eq!(code(SecurityMode::Required, Caller::System), Ok(()));
        assert_eq!(code(SecurityMode::Required, ann(1)), Ok(()));
        assert_eq!(code(SecurityMode::Open, ann(2)), Err(Code::Unauthenticated), "it was revoked");
        assert_eq!(code(SecurityMode::Open, login(1, Some(6))), Ok(()));
        assert_eq!(code(SecurityMode::Open, login(1, Some(5))), Err(Code::Unauthenticated), "it has expired");
        let plain = || {
            let name = "ann".to_owned();
            let credential = credential(1);
            let login = Login { name, credential, expires_ms: None, client: None, is_secure: false };
            Caller::User(Arc::new(login))
        };
        assert_eq!(code(SecurityMode::Offered, plain()), Ok(()));
        assert_eq!(code(SecurityMode::Required, plain()), Err(Code::Unauthenticated), "it has no TLS");

        let mut plaintext = policy(SecurityMode::Required, vec![grant("t", "", Right::Read)]);
        plaintext.plaintext_clients = true;
        assert_eq!(plaintext.check(&plain(), Action::Inspect), Ok(()));
        assert_eq!(plaintext.check(&Caller::Anonymous, Action::Inspect), Err(failure::unauthenticated()));
    }

    #[test]
    fn a_denial_says_where_the_right_is_granted() {
        for (owner, advice) in [("", "with `trilith user`"), ("uid-1", "in the KVUser")] {
            let mut policy = policy(SecurityMode::Required, Vec::new());
            Arc::make_mut(&mut policy.users).get_mut("ann").unwrap().owner = owner.to_owned();
            let read = Action::Keys { table: "t", prefix: b"", right: Right::Read };
            let message = policy.check(&ann(1), read).unwrap_err().message;
            assert!(message.ends_with(advice), "{message}");
        }
    }

    #[test]
    fn a_range_has_the_common_prefix_of_its_ends() {
        assert_eq!(common_prefix(b"a:1", b"a:5"), b"a:");
        assert_eq!(common_prefix(b"a", b""), b"");
    }
}
