//! The commands: one table for lookup, argument checks and COMMAND.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use proto::OperationKind;

use super::reply::Reply;
use super::shape::Shape;

pub mod glob;
#[expect(clippy::unnecessary_wraps, reason = "all parsers in the table have one signature")]
mod keys;
mod options;
#[expect(clippy::unnecessary_wraps, reason = "all parsers in the table have one signature")]
mod strings;
pub mod table;

/// A parsed command on keys: its operations and the form of its reply.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    /// The operations, without a table.
    pub operations: Vec<OperationKind>,
    /// The form of the reply.
    pub shape: Shape,
    /// The error for a queued command with invalid arguments. It has no operations.
    pub error: Option<Reply>,
}

impl Plan {
    fn new(operations: impl IntoIterator<Item: Into<OperationKind>>, shape: Shape) -> Self {
        Self { operations: operations.into_iter().map(Into::into).collect(), shape, error: None }
    }

    fn one(operation: impl Into<OperationKind>, shape: Shape) -> Self {
        Self { operations: vec![operation.into()], shape, error: None }
    }

    /// A queued command with invalid arguments. EXEC returns `reply` for it.
    pub fn invalid(reply: Reply) -> Self {
        Self { operations: Vec::new(), shape: Shape::AllOk, error: Some(reply) }
    }
}

/// A parsed command, or the error reply for invalid arguments.
pub type ParseResult = Result<Plan, Reply>;

/// The specification of a command.
#[derive(Debug)]
pub struct Spec {
    /// The name in lower case.
    pub name: &'static str,
    /// The number of words including the name. A negative number is a minimum.
    pub arity: i32,
    /// The command flags of Redis.
    pub flags: &'static [&'static str],
    /// The positions of the keys: first, last (negative: from the end) and step.
    pub keys: (i32, i32, i32),
    /// The group in the documentation of Redis.
    pub group: &'static str,
    /// The Redis version that introduced the command; `trilith` for our own.
    pub since: &'static str,
    /// A short description, for COMMAND DOCS.
    pub summary: &'static str,
    /// How the command is executed.
    pub handler: Handler,
}

/// How a command is executed.
#[derive(Debug, Clone, Copy)]
pub enum Handler {
    /// As operations on keys. They can be batched with other commands and be part of a transaction.
    Keys(fn(&[Bytes]) -> ParseResult),
    /// By the connection itself, after all previous commands.
    Connection(ConnectionCommand),
}

/// A command that the connection executes itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionCommand {
    Acl,
    Asking,
    Auth,
    Client,
    Cluster,
    Command,
    Config,
    DbSize,
    Debug,
    Discard,
    Echo,
    Exec,
    FlushAll,
    FlushDb,
    Hello,
    Info,
    Keys,
    Multi,
    PSubscribe,
    PUnsubscribe,
    Ping,
    Quit,
    RandomKey,
    ReadOnly,
    ReadWrite,
    Reset,
    Role,
    Scan,
    Select,
    Subscribe,
    Time,
    Unsubscribe,
    Unwatch,
    Wait,
    Watch,
}

static BY_NAME: LazyLock<HashMap<&'static [u8], &'static Spec>> =
    LazyLock::new(|| table::COMMANDS.iter().map(|spec| (spec.name.as_bytes(), spec)).collect());

/// An upper bound for the length of command names.
const MAX_NAME_LEN: usize = 32;

/// Finds a command by its name, ignoring case.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    let mut buffer = [0_u8; MAX_NAME_LEN];
    let lowercase = buffer.get_mut(..name.len())?;
    lowercase.copy_from_slice(name);
    lowercase.make_ascii_lowercase();
    BY_NAME.get(&*lowercase).copied()
}

impl Spec {
    /// Whether the command accepts this number of words.
    pub fn accepts(&self, words: usize) -> bool {
        matches_arity(self.arity, words)
    }

    /// The keys among the words of a request.
    pub fn keys_of<'a>(&self, words: &'a [Bytes]) -> Vec<&'a Bytes> {
        let (first, last, step) = self.keys;
        let (Ok(first), Ok(step)) = (usize::try_from(first), usize::try_from(step)) else {
            return Vec::new();
        };
        if first == 0 || step == 0 {
            return Vec::new();
        }
        let last = match usize::try_from(last) {
            Ok(last) => last,
            Err(_) => words.len().saturating_sub(last.unsigned_abs() as usize),
        };
        words.iter().enumerate().take(last + 1).skip(first).step_by(step).map(|(_, word)| word).collect()
    }

    /// The error for a wrong number of words.
    pub fn wrong_arity(&self) -> Reply {
        Reply::err(format!("wrong number of arguments for '{}' command", self.name))
    }
}

fn matches_arity(arity: i32, words: usize) -> bool {
    match usize::try_from(arity) {
        Ok(exactly) => words == exactly,
        Err(_) => words >= arity.unsigned_abs() as usize,
    }
}

/// Subcommands with their number of words, as in [`Spec::arity`]. It is checked before a request is
/// executed or queued, so later code need not check it again.
const SUBCOMMANDS: &[(&str, &[(&str, i32)])] = &[
    ("acl", &[("whoami", 2)]),
    (
        "client",
        &[
            ("getname", 2),
            ("id", 2),
            ("info", 2),
            ("kill", -3),
            ("list", -2),
            ("no-evict", 3),
            ("no-touch", 3),
            ("reply", 3),
            ("setinfo", 4),
            ("setname", 3),
        ],
    ),
    (
        "cluster",
        &[
            ("countkeysinslot", 3),
            ("info", 2),
            ("keyslot", 3),
            ("myid", 2),
            ("nodes", 2),
            ("shards", 2),
            ("slots", 2),
        ],
    ),
    ("command", &[("count", 2), ("docs", -2), ("getkeys", -3), ("info", -2), ("list", -2)]),
    ("config", &[("get", -3), ("resetstat", 2), ("rewrite", 2), ("set", -4)]),
    ("memory", &[("usage", -3)]),
    ("object", &[("encoding", 3), ("freq", 3), ("idletime", 3), ("refcount", 3)]),
];

/// The error for an unknown subcommand, or one with a wrong number of words.
pub fn subcommand_error(spec: &Spec, words: &[Bytes]) -> Option<Reply> {
    let (_, subcommands) = SUBCOMMANDS.iter().find(|(name, _)| *name == spec.name)?;
    let requested = words.get(1)?;
    let Some((name, arity)) = subcommands.iter().find(|(name, _)| is(requested, name)) else {
        return Some(unknown_subcommand(spec.name, requested));
    };
    (!matches_arity(*arity, words.len()))
        .then(|| Reply::err(format!("wrong number of arguments for '{}|{name}' command", spec.name)))
}

/// The error for an unknown subcommand.
pub fn unknown_subcommand(command: &str, subcommand: &[u8]) -> Reply {
    let subcommand: String = String::from_utf8_lossy(subcommand).chars().take(128).collect();
    let command = command.to_uppercase();
    Reply::err(format!("unknown subcommand '{subcommand}'. Try {command} HELP."))
}

/// The error for an unknown command.
pub fn unknown_command(words: &[Bytes]) -> Reply {
    let truncated = |word: &Bytes, max: usize| {
        String::from_utf8_lossy(word.get(..word.len().min(max)).unwrap_or_default()).into_owned()
    };
    let name = words.first().map(|name| truncated(name, 128)).unwrap_or_default();
    let mut arguments = String::new();
    for word in words.iter().skip(1) {
        if arguments.len() >= 128 {
            break;
        }
        let rest = 128 - arguments.len();
        arguments.extend(["'", &truncated(word, rest), "' "]);
    }
    Reply::err(format!("unknown command '{name}', with args beginning with: {arguments}"))
}

/// The error for invalid options.
pub fn syntax_error() -> Reply {
    Reply::err("syntax error")
}

/// A word of a request; empty if it is missing.
pub fn word(words: &[Bytes], index: usize) -> Bytes {
    words.get(index).cloned().unwrap_or_default()
}

/// Whether a word equals a name, ignoring case.
pub fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

/// Parses a word as an integer.
pub fn integer(word: &[u8]) -> Result<i64, Reply> {
    state_machine::partition::modify::parse_integer(word)
        .ok_or_else(|| Reply::err("value is not an integer or out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_names_are_case_insensitive() {
        assert_eq!(find(b"GeT").map(|spec| spec.name), Some("get"));
        assert!(find(b"nothing").is_none() && find(&[b'a'; 100]).is_none());
    }

    #[test]
    fn the_table_is_sorted_and_complete() {
        let names: Vec<_> = table::COMMANDS.iter().map(|spec| spec.name).collect();
        let mut sorted = names.clone();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(names, sorted);
        for spec in table::COMMANDS {
            assert!(!spec.summary.is_empty() && spec.name.len() <= MAX_NAME_LEN, "{}", spec.name);
        }
    }

    #[test]
    fn keys_are_found_where_the_table_says() {
        let words = |line: &str| line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Vec<_>>();
        let keys = |line: &str| {
            let words = words(line);
            let spec = find(&words[0]).unwrap();
            spec.keys_of(&words)
                .into_iter()
                .map(|key| String::from_utf8_lossy(key).into_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(keys("mset a 1 b 2"), ["a", "b"]);
        assert_eq!(keys("del a b c"), ["a", "b", "c"]);
        assert_eq!(keys("copy a b REPLACE"), ["a", "b"]);
        assert!(keys("ping").is_empty());
    }

    #[test]
    fn an_unknown_command_has_the_error_of_redis() {
        let words: Vec<Bytes> = ["FOO", "a", "b"].map(Bytes::from).to_vec();
        assert_eq!(
            unknown_command(&words),
            Reply::Error("ERR unknown command 'FOO', with args beginning with: 'a' 'b' ".to_owned())
        );
    }
}
