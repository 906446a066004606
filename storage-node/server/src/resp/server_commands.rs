//! Commands about the connection, the server and its commands.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use redis_commands::arguments::{integer, is, quoted, word};
use redis_commands::reply::Reply;
use redis_commands::spec::{Access, Keys, unknown_subcommand};
use redis_commands::{Error, Spec, sort_target};
use runtime::security::access::Action;

use super::clients::Client;
use super::command_batch::OPERATION_TIMEOUT;
use super::command_table::{self, CommandEntry};
use super::errors::CommandError;
use super::{REDIS_VERSION, RespServer};

/// The most names in COMMAND INFO. The reply to a name takes far more memory than the name.
const MAX_COMMAND_NAMES: usize = 1_000;

/// PING [message]
pub(crate) fn ping(words: &[Bytes]) -> Result<Reply, CommandError> {
    match words {
        [_] => Ok(Reply::Status("PONG")),
        [_, message] => Ok(Reply::Bulk(message.clone())),
        _ => Err(CommandError::new("wrong number of arguments for 'ping' command")),
    }
}

#[expect(clippy::disallowed_methods, reason = "TIME returns the wall clock of this machine")]
pub(crate) fn time() -> Reply {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let text = |number: u64| Reply::bulk(number.to_string());
    Reply::Array(vec![text(now.as_secs()), text(now.subsec_micros().into())])
}

pub(crate) fn hello(version: u8, id: u64, cluster: bool) -> Reply {
    let pair = |name: &'static str, value: Reply| (Reply::bulk(name), value);
    Reply::Map(vec![
        pair("server", Reply::bulk("redis")),
        pair("version", Reply::bulk(REDIS_VERSION)),
        pair("proto", Reply::Integer(version.into())),
        pair("id", Reply::Integer(i64::try_from(id).unwrap_or(i64::MAX))),
        pair("mode", Reply::bulk(if cluster { "cluster" } else { "standalone" })),
        pair("role", Reply::bulk("master")),
        pair("modules", Reply::Array(Vec::new())),
    ])
}

/// Checks the name that a client gives its connection.
pub(crate) fn client_name(name: &[u8]) -> Result<String, CommandError> {
    let plain = name.iter().all(|byte| (b'!'..=b'~').contains(byte));
    match std::str::from_utf8(name) {
        Ok(name) if plain && name.len() <= 256 => Ok(name.to_owned()),
        _ => Err(CommandError::new("Client names cannot contain spaces, newlines or special characters.")),
    }
}

/// CLIENT, except the subcommands that change the session.
pub(crate) async fn client(
    server: &RespServer,
    own: &Arc<Client>,
    words: &[Bytes],
) -> Result<Reply, CommandError> {
    let subcommand = word(words, 1);
    match () {
        () if is(subcommand, "ID") => Ok(Reply::Integer(i64::try_from(own.id).unwrap_or(i64::MAX))),
        () if is(subcommand, "GETNAME") => {
            let name = own.presence.name();
            Ok(if name.is_empty() { Reply::Null } else { Reply::bulk(name) })
        }
        () if is(subcommand, "SETNAME") => {
            own.presence.set_name(client_name(word(words, 2))?);
            Ok(Reply::OK)
        }
        () if is(subcommand, "SETINFO") => {
            let value = client_name(word(words, 3)).map_err(|_| {
                Reply::err("lib-name and lib-ver cannot contain spaces or special characters.")
            })?;
            let mut state = own.state.lock();
            match word(words, 2) {
                name if is(name, "LIB-NAME") => state.library = value,
                name if is(name, "LIB-VER") => state.library_version = value,
                other => {
                    let other = quoted(other);
                    return Err(CommandError::new(format!("Unrecognized option '{other}'")));
                }
            }
            Ok(Reply::OK)
        }
        () if is(subcommand, "INFO") => Ok(Reply::Text(own.line())),
        () if is(subcommand, "LIST") => super::clients::list(server, words).await,
        () if is(subcommand, "KILL") => kill(server, own, words),
        () if is(subcommand, "NO-EVICT") || is(subcommand, "NO-TOUCH") => Ok(Reply::OK),
        () => Err(unknown_subcommand("client", subcommand).into()),
    }
}

fn kill(server: &RespServer, own: &Client, words: &[Bytes]) -> Result<Reply, CommandError> {
    server.require(Action::Administer)?;
    let all = server.shared.clients.all();
    let old_form = words.len() == 3;
    let chosen: Vec<_> = if old_form {
        let from = word(words, 2);
        all.into_iter().filter(|client| client.presence.address().as_bytes() == from).collect()
    } else {
        let (options, rest) = words.get(2..).unwrap_or_default().as_chunks::<2>();
        if !rest.is_empty() {
            return Err(Error::syntax().into());
        }
        let mut chosen = all;
        let mut skip_own = true;
        for [option, value] in options {
            match () {
                () if is(option, "ID") => {
                    let id = integer(value)?;
                    chosen.retain(|client| i64::try_from(client.id) == Ok(id));
                }
                () if is(option, "ADDR") => {
                    chosen.retain(|client| client.presence.address().as_bytes() == &value[..]);
                }
                () if is(option, "LADDR") => {
                    chosen.retain(|client| client.local_address.as_bytes() == &value[..]);
                }
                () if is(option, "SKIPME") && (is(value, "YES") || is(value, "NO")) => {
                    skip_own = is(value, "YES");
                }
                () => return Err(Error::syntax().into()),
            }
        }
        chosen.retain(|client| !skip_own || client.id != own.id);
        chosen
    };
    chosen.iter().for_each(|client| client.kill.cancel());
    match (old_form, chosen.len()) {
        (true, 0) => Err(CommandError::new("No such client")),
        (true, _) => Ok(Reply::OK),
        (false, count) => Ok(Reply::count(count)),
    }
}

/// WAIT replicas timeout. Returns at once with the other replicas of a quorum: an acknowledged
/// write is already on them, and acknowledgements of further replicas are not counted.
pub(crate) async fn wait(server: &RespServer, table: &str, words: &[Bytes]) -> Result<Reply, CommandError> {
    integer(word(words, 1))?;
    if integer(word(words, 2))? < 0 {
        return Err(CommandError::new("timeout is negative"));
    }
    let member = server.operations.member()?;
    let context = server.operations.context(OPERATION_TIMEOUT);
    let table = member.router.find_table_or_refresh(&context, table).await?;
    Ok(Reply::Integer((table.replicas / 2).into()))
}

/// The reply to HELP, for a command whose subcommands are declared.
pub(crate) fn help(spec: &Spec, words: &[Bytes]) -> Option<Reply> {
    if spec.subcommands.is_empty() || words.len() != 2 || !is(word(words, 1), "HELP") {
        return None;
    }
    let title = format!("{} <subcommand> [<arg> ...]. Subcommands are:", spec.name.to_uppercase());
    let names = spec.subcommands.iter().map(|(name, _)| name.to_uppercase());
    Some(Reply::Array([title].into_iter().chain(names).map(Reply::bulk).collect()))
}

/// COMMAND and its subcommands. Without DOCS, redis-cli uses its own help.
pub(crate) fn command(words: &[Bytes]) -> Result<Reply, CommandError> {
    let subcommand = word(words, 1);
    let arguments = words.get(2..).unwrap_or_default();
    let find = |name| command_table::find(name).map(CommandEntry::spec);
    let all = command_table::all().into_iter();
    match () {
        () if is(subcommand, "COUNT") => Ok(Reply::count(all.len())),
        () if is(subcommand, "LIST") => Ok(Reply::Array(all.map(|spec| Reply::bulk(spec.name)).collect())),
        () if is(subcommand, "GETKEYS") => {
            let spec =
                arguments.first().and_then(find).ok_or_else(|| Reply::err("Invalid command specified"))?;
            if spec.check_arity(arguments).is_err() {
                return Err(CommandError::new("Invalid number of arguments specified for command"));
            }
            let keys: Vec<_> =
                spec.keys.of(arguments).chain(sort_target(arguments)).cloned().map(Reply::Bulk).collect();
            if keys.is_empty() && spec.access != Access::Script {
                return Err(CommandError::new("The command has no key arguments"));
            }
            Ok(Reply::Array(keys))
        }
        () if arguments.is_empty() => Ok(Reply::Array(all.map(command_info).collect())),
        () if arguments.len() > MAX_COMMAND_NAMES => {
            Err(CommandError::new(format!("COMMAND INFO accepts at most {MAX_COMMAND_NAMES} names")))
        }
        () => Ok(Reply::Array(
            arguments.iter().map(|name| find(name).map_or(Reply::NullArray, command_info)).collect(),
        )),
    }
}

fn command_info(spec: Spec) -> Reply {
    let (first, last, step) = match spec.keys {
        Keys::Range(first, last, step) => (first as i64, last as i64, step as i64),
        Keys::TargetAndCounted => (1, 1, 1),
        Keys::None | Keys::Counted(_) | Keys::Streams(_) => (0, 0, 0),
    };
    let flags = [
        ("readonly", spec.access == Access::Read && spec.keys != Keys::None),
        ("write", matches!(spec.access, Access::Write | Access::Remove)),
        ("denyoom", spec.access == Access::Write),
        ("blocking", spec.timeout.is_some()),
        ("movablekeys", !matches!(spec.keys, Keys::None | Keys::Range(..))),
    ];
    Reply::Array(vec![
        Reply::bulk(spec.name),
        Reply::Integer(spec.arity.into()),
        Reply::Set(
            flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| Reply::Status(flag)).collect(),
        ),
        Reply::Integer(first),
        Reply::Integer(last),
        Reply::Integer(step),
        Reply::Set(Vec::new()),
        Reply::Array(Vec::new()),
        Reply::Array(Vec::new()),
        Reply::Array(Vec::new()),
    ])
}
