//! The commands that a connection executes itself. All others are commands of the interpreter.

use std::sync::LazyLock;

use bytes::Bytes;
use redis_commands::spec::{Access, Index, Keys};
use redis_commands::{Command, Spec};

use self::ConnectionCommand as C;
use super::subscriptions::SubscriptionKind::{self, Channel, Pattern, Shard};

/// A command, by who executes it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CommandEntry {
    /// The leader of the partition of its keys. It can be batched with others, and be part of a transaction.
    Keys(&'static Command),
    /// The connection, after all previous commands.
    Connection(&'static Spec<ConnectionCommand>),
}

/// A command that the connection executes itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionCommand {
    Acl,
    Auth,
    Client,
    Cluster,
    Command,
    Config,
    DbSize,
    Discard,
    Echo,
    Exec,
    FlushAll,
    FlushDb,
    Hello,
    /// It is accepted for compatibility, and has no effect.
    Ignored,
    Info,
    Keys,
    Latency,
    Multi,
    Ping,
    Publish(SubscriptionKind),
    PubSub,
    Quit,
    RandomKey,
    Reset,
    Role,
    Scan,
    Script,
    Select,
    SlowLog,
    Subscribe(SubscriptionKind),
    Time,
    Unsubscribe(SubscriptionKind),
    Unwatch,
    Wait,
    Watch,
}

const fn command(name: &'static str, arity: i32, handler: ConnectionCommand) -> Spec<ConnectionCommand> {
    Spec::with_handler(name, arity, Access::Read, Keys::None, handler)
}

const COMMANDS: &[Spec<ConnectionCommand>] = &[
    command("acl", -2, C::Acl).subcommands(&[("whoami", 2)]),
    command("asking", 1, C::Ignored),
    command("auth", -2, C::Auth),
    command("client", -2, C::Client).subcommands(&[
        ("caching", 3),
        ("getname", 2),
        ("getredir", 2),
        ("id", 2),
        ("info", 2),
        ("kill", -3),
        ("list", -2),
        ("no-evict", 3),
        ("no-touch", 3),
        ("reply", 3),
        ("setinfo", 4),
        ("setname", 3),
        ("tracking", -3),
        ("trackinginfo", 2),
    ]),
    command("cluster", -2, C::Cluster).subcommands(&[
        ("countkeysinslot", 3),
        ("info", 2),
        ("keyslot", 3),
        ("myid", 2),
        ("nodes", 2),
        ("shards", 2),
        ("slots", 2),
    ]),
    command("command", -1, C::Command).subcommands(&[
        ("count", 2),
        ("getkeys", -3),
        ("info", -2),
        ("list", -2),
    ]),
    command("config", -2, C::Config).subcommands(&[
        ("get", -3),
        ("resetstat", 2),
        ("rewrite", 2),
        ("set", -4),
    ]),
    command("dbsize", 1, C::DbSize),
    command("discard", 1, C::Discard),
    command("echo", 2, C::Echo),
    command("exec", 1, C::Exec),
    Spec { access: Access::Remove, ..command("flushall", -1, C::FlushAll) },
    Spec { access: Access::Remove, ..command("flushdb", -1, C::FlushDb) },
    command("hello", -1, C::Hello),
    command("info", -1, C::Info),
    command("keys", 2, C::Keys),
    command("latency", -2, C::Latency).subcommands(&[("histogram", -2), ("latest", 2)]),
    command("multi", 1, C::Multi),
    command("ping", -1, C::Ping),
    command("psubscribe", -2, C::Subscribe(Pattern)),
    command("publish", 3, C::Publish(Channel)),
    command("pubsub", -2, C::PubSub),
    command("punsubscribe", -1, C::Unsubscribe(Pattern)),
    command("quit", -1, C::Quit),
    command("randomkey", 1, C::RandomKey),
    command("readonly", 1, C::Ignored),
    command("readwrite", 1, C::Ignored),
    command("reset", 1, C::Reset),
    command("role", 1, C::Role),
    command("scan", -2, C::Scan),
    command("script", -2, C::Script).subcommands(&[("exists", -3), ("flush", -2), ("kill", 2), ("load", 3)]),
    command("select", 2, C::Select),
    command("slowlog", -2, C::SlowLog).subcommands(&[("get", -2), ("len", 2), ("reset", 2)]),
    Spec { keys: Keys::FIRST, ..command("spublish", 3, C::Publish(Shard)) },
    Spec { keys: Keys::ALL, ..command("ssubscribe", -2, C::Subscribe(Shard)) },
    command("subscribe", -2, C::Subscribe(Channel)),
    Spec { keys: Keys::ALL, ..command("sunsubscribe", -1, C::Unsubscribe(Shard)) },
    command("time", 1, C::Time),
    command("unsubscribe", -1, C::Unsubscribe(Channel)),
    command("unwatch", 1, C::Unwatch),
    command("wait", 3, C::Wait),
    Spec { keys: Keys::ALL, ..command("watch", -2, C::Watch) },
];

static BY_NAME: LazyLock<Index<ConnectionCommand>> = LazyLock::new(|| Index::new(COMMANDS.iter()));

impl CommandEntry {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Keys(command) => command.name,
            Self::Connection(command) => command.name,
        }
    }

    pub(crate) fn spec(self) -> Spec {
        match self {
            Self::Keys(command) => command.declaration(),
            Self::Connection(command) => command.declaration(),
        }
    }

    /// The command, if the connection executes it.
    pub(crate) fn on_connection(self) -> Option<ConnectionCommand> {
        match self {
            Self::Keys(_) => None,
            Self::Connection(command) => Some(command.handler),
        }
    }
}

impl ConnectionCommand {
    /// Whether a few bytes of it can ask for a long description of the node or the cluster.
    pub(crate) fn is_report(self) -> bool {
        matches!(
            self,
            Self::Cluster | Self::Command | Self::Config | Self::Info | Self::Latency | Self::SlowLog
        )
    }

    /// Whether a client can use it before it has authenticated.
    pub(crate) fn is_allowed_without_access(self) -> bool {
        matches!(self, C::Auth | C::Hello | C::Quit | C::Reset)
    }

    /// Whether a RESP2 client can use it while it has subscriptions.
    pub(crate) fn is_allowed_with_subscriptions(self) -> bool {
        matches!(self, C::Subscribe(_) | C::Unsubscribe(_) | C::Ping | C::Quit | C::Reset)
    }

    /// Whether it is executed at once inside MULTI.
    pub(crate) fn is_never_queued(self) -> bool {
        matches!(self, C::Exec | C::Discard | C::Multi | C::Watch | C::Quit | C::Reset)
    }

    /// Whether a transaction may contain it. It then runs after the commands on keys.
    pub(crate) fn may_be_queued(self) -> bool {
        let is_on_table =
            matches!(self, C::DbSize | C::FlushAll | C::FlushDb | C::Keys | C::RandomKey | C::Scan);
        !is_on_table && !matches!(self, C::Auth | C::Hello | C::Select | C::Subscribe(_) | C::Unsubscribe(_))
    }
}

/// Finds a command by its name, ignoring case. The interpreter has some of the connection's commands too, for
/// scripts.
pub(crate) fn find(name: &Bytes) -> Option<CommandEntry> {
    match redis_commands::find(name) {
        Some(command) if command.keys != Keys::None => Some(CommandEntry::Keys(command)),
        keyless => BY_NAME.find(name).map(CommandEntry::Connection).or(keyless.map(CommandEntry::Keys)),
    }
}

/// All commands, sorted by name.
pub(crate) fn all() -> Vec<Spec> {
    let mut all: Vec<Spec> =
        COMMANDS.iter().map(Spec::declaration).chain(redis_commands::all().map(Spec::declaration)).collect();
    all.sort_by_key(|spec| spec.name);
    all.dedup_by_key(|spec| spec.name);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interpreter_hides_no_command_of_the_connection() {
        for command in COMMANDS {
            let found = find(&command.name.to_uppercase().into());
            assert_eq!(
                found.and_then(CommandEntry::on_connection),
                Some(command.handler),
                "{}",
                command.name
            );
        }
    }

    #[test]
    fn keys_are_found_where_the_declarations_say() {
        let keys = |line: &str| {
            let words: Vec<Bytes> = line.split(' ').map(|word| word.to_owned().into()).collect();
            let keys = find(&words[0]).unwrap().spec().keys.of(&words);
            keys.map(|key| String::from_utf8_lossy(key).into_owned()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(keys("mset a 1 b 2"), "a b");
        assert_eq!(keys("blpop a b 0"), "a b");
        assert_eq!(keys("eval return 2 a b c"), "a b");
        assert_eq!(keys("zunionstore a 2 b c WEIGHTS 1 2"), "a b c");
        assert_eq!(keys("xreadgroup GROUP streams c COUNT 1 STREAMS a b > >"), "a b");
        assert_eq!(keys("ping"), "");
    }
}
