//! XGROUP: creates, changes and removes groups and consumers.

use bytes::Bytes;

use super::group::Group;
use super::id::Id;
use super::stream::Stream;
use super::{help_reply, subcommand_syntax_error, text};
use crate::arguments::{integer, is, rest, word};
use crate::{Context, Error, Reply, Result};

const HELP: &[&str] = &[
    "XGROUP <subcommand> [<arg> ...]. Subcommands are:",
    "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "DESTROY <key> <group>",
    "CREATECONSUMER <key> <group> <consumer>",
    "DELCONSUMER <key> <group> <consumer>",
];

pub(super) fn xgroup(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let [subcommand, key, name, argument] = [1, 2, 3, 4].map(|at| word(words, at));
    if is(subcommand, "HELP") {
        return Ok(help_reply(HELP));
    }
    let (creates_stream, entries_read) = parse_options(words)?;
    let mut stream = Stream::open(context, key)?;
    if !stream.exists() && !creates_stream {
        return Err(Error::new(
            "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
             MKSTREAM option to create an empty stream automatically.",
        ));
    }
    let last_id = is(argument, "$").then_some(stream.last_id);
    let reply = match (&subcommand.to_ascii_lowercase()[..], stream.group(context, name)?) {
        (b"create", _) if words.len() > 8 => return Err(subcommand_syntax_error(words)),
        (b"create", existing) => {
            let id = last_id.map_or_else(|| Id::parse(argument), Ok)?;
            if existing.is_some() {
                return Err(Error::with_code("BUSYGROUP Consumer Group name already exists"));
            }
            stream.set_group(context, &Group::new(name, id, entries_read))?;
            Reply::OK
        }
        (b"destroy", None) => Reply::Integer(0),
        (b"destroy", Some(group)) => {
            stream.remove_group(context, &group)?;
            Reply::Integer(1)
        }
        (_, None) => return Err(no_such_group(key, name)),
        (b"setid", _) if words.len() <= 7 => {
            let id = last_id.map_or_else(|| Id::parse_bound(argument, 0), Ok)?;
            stream.set_group(context, &Group::new(name, id, entries_read))?;
            Reply::OK
        }
        (b"createconsumer", Some(group)) => {
            let is_new = !stream.has_consumer(context, &group, argument)?;
            if is_new {
                let now_ms = context.store.now_ms();
                stream.set_consumer(context, &group, argument, now_ms)?;
            }
            Reply::Integer(is_new.into())
        }
        (b"delconsumer", Some(group)) => match stream.has_consumer(context, &group, argument)? {
            true => Reply::length(stream.remove_consumer(context, &group, argument)?),
            false => Reply::Integer(0),
        },
        _ => return Err(subcommand_syntax_error(words)),
    };
    stream.save_as(&format!("xgroup-{}", subcommand.to_ascii_lowercase().escape_ascii()), context)?;
    Ok(reply)
}

/// The error for a stream that exists, but lacks a group.
pub(super) fn no_such_group(key: &[u8], name: &[u8]) -> Error {
    Error::with_code(format!("NOGROUP No such consumer group '{}' for key name '{}'", text(name), text(key)))
}

/// Parses MKSTREAM and ENTRIESREAD.
fn parse_options(words: &[Bytes]) -> Result<(bool, Option<u64>)> {
    let mut creates_stream = false;
    let mut entries_read = None;
    let mut options = rest(words, 5);
    loop {
        options = match options {
            [] => return Ok((creates_stream, entries_read)),
            [name, others @ ..] if is(name, "MKSTREAM") && is(word(words, 1), "CREATE") => {
                creates_stream = true;
                others
            }
            [name, count, others @ ..] if is(name, "ENTRIESREAD") => {
                entries_read = match integer(count)? {
                    ..-1 => return Err(Error::new("value for ENTRIESREAD must be positive or -1")),
                    count => u64::try_from(count).ok(),
                };
                others
            }
            _ => return Err(subcommand_syntax_error(words)),
        };
    }
}
