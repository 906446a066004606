//! Streams: their commands, and those on entries.
//!
//! [`stream`] has the encoding of entries, and [`group`] that of consumer groups. The other modules have commands.

use bytes::Bytes;

use self::id::{Id, RequestedId};
use self::stream::{Stream, entry_reply};
pub(crate) use self::transfer::{EXPORTED_TREES, export_element, export_ids, import};
use crate::arguments::{integer, is, quoted, rest, word};
use crate::spec::Access::{Read, Remove, Write};
use crate::spec::Keys;
use crate::{Command, Context, Error, Reply, Result};

mod group;
mod group_commands;
mod id;
mod info;
mod pending;
mod read;
mod stream;
mod transfer;

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Command] = &[
    Command::new("xadd", -5, Write, Keys::FIRST, xadd).blind().one_collection(),
    Command::new("xlen", 2, Read, Keys::FIRST, xlen),
    Command::new("xrange", -4, Read, Keys::FIRST, |context, words| range(context, words, false)),
    Command::new("xrevrange", -4, Read, Keys::FIRST, |context, words| range(context, words, true)),
    Command::new("xdel", -3, Remove, Keys::FIRST, xdel).blind(),
    Command::new("xtrim", -4, Remove, Keys::FIRST, xtrim).blind(),
    Command::new("xsetid", -3, Write, Keys::FIRST, xsetid).blind(),
    Command::new("xread", -4, Read, Keys::Streams(1), read::xread).blocking(read::xread_timeout),
    Command::new("xreadgroup", -7, Remove, Keys::Streams(4), read::xreadgroup).blocking(read::xreadgroup_timeout),
    Command::new("xgroup", -2, Remove, AFTER_SUBCOMMAND, group_commands::xgroup).subcommands(XGROUP).blind(),
    Command::new("xack", -4, Remove, Keys::FIRST, pending::xack).blind(),
    Command::new("xpending", -3, Read, Keys::FIRST, pending::xpending),
    Command::new("xclaim", -6, Remove, Keys::FIRST, pending::xclaim),
    Command::new("xautoclaim", -6, Remove, Keys::FIRST, pending::xautoclaim),
    Command::new("xinfo", -2, Read, AFTER_SUBCOMMAND, info::xinfo).subcommands(XINFO),
];

const AFTER_SUBCOMMAND: Keys = Keys::Range(2, 2, 1);
const XGROUP: &[(&str, i32)] =
    &[("create", -5), ("setid", -5), ("destroy", 4), ("createconsumer", 5), ("delconsumer", 5), ("help", 2)];
const XINFO: &[(&str, i32)] = &[("stream", -3), ("groups", 3), ("consumers", 4), ("help", 2)];

/// Trimming with `~` waits until it can remove this many entries or bytes: the size of a node in Redis. So most
/// calls of XADD change only one end of the stream.
const TRIM_BATCH_ENTRIES: u64 = 100;
const TRIM_BATCH_BYTES: u64 = 4096;
/// Trimming with `~` removes at most this many entries, unless it has a LIMIT.
const DEFAULT_TRIM_LIMIT: u64 = 100 * TRIM_BATCH_ENTRIES;

/// Which entries trimming keeps.
#[derive(Debug, Clone, Copy)]
enum Threshold {
    MaxLength(u64),
    MinId(Id),
}

/// The options of XADD and XTRIM.
#[derive(Debug, Default)]
struct TrimOptions {
    threshold: Option<Threshold>,
    is_approximate: bool,
    /// The most entries to remove; 0: all.
    limit: Option<u64>,
    needs_stream: bool,
}

fn xadd(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let (options, arguments) = TrimOptions::parse(rest(words, 2), true)?;
    let requested = arguments.first().map(|id| RequestedId::parse(id)).transpose()?;
    options.check()?;
    let fields = rest(arguments, 1);
    let Some(requested) = requested.filter(|_| !fields.is_empty() && fields.len().is_multiple_of(2)) else {
        return Err(Error::arity("xadd"));
    };
    if requested == RequestedId::Exact(Id::MIN) {
        return Err(Error::new("The ID specified in XADD must be greater than 0-0"));
    }
    let mut stream = Stream::open(context, word(words, 1))?;
    if options.needs_stream && !stream.exists() {
        return Ok(Reply::Null);
    }
    let id = requested.after(stream.last_id, context.store.now_ms())?;
    stream.append(context, id, fields)?;
    let trimmed = options.trim(context, &mut stream)?;
    stream.save_as(if trimmed > 0 { "xadd xtrim" } else { "xadd" }, context)?;
    Ok(id.reply())
}

fn xlen(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    Ok(Reply::length(Stream::open(context, word(words, 1))?.len()))
}

fn range(context: &mut Context<'_>, words: &[Bytes], reverse: bool) -> Result<Reply> {
    let (start, end) = if reverse { (3, 2) } else { (2, 3) };
    let ids = Id::parse_start(word(words, start))?..=Id::parse_end(word(words, end))?;
    let mut count = u64::MAX;
    for option in rest(words, 4).chunks(2) {
        match option {
            [name, number] if is(name, "COUNT") => count = zero_if_negative(integer(number)?),
            _ => return Err(Error::syntax()),
        }
    }
    let mut stream = Stream::open(context, word(words, 1))?;
    if count == 0 && stream.exists() {
        return Ok(Reply::NullArray);
    }
    let entries = stream.entries(context, ids, count, reverse)?;
    entries_reply(context, &entries)
}

fn xdel(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut stream = Stream::open(context, word(words, 1))?;
    let before = stream.len();
    if stream.exists() {
        for id in Id::parse_all(rest(words, 2))? {
            stream.delete(context, id)?;
        }
    }
    let deleted = before - stream.len();
    stream.save_as(context.name, context)?;
    Ok(Reply::length(deleted))
}

fn xtrim(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let (options, []) = TrimOptions::parse(rest(words, 2), false)? else { return Err(Error::syntax()) };
    if options.threshold.is_none() && options.limit.unwrap_or(0) == 0 {
        return Err(Error::new("syntax error, XTRIM must be called with a trimming strategy"));
    }
    options.check()?;
    let mut stream = Stream::open(context, word(words, 1))?;
    let removed = options.trim(context, &mut stream)?;
    stream.save_as(context.name, context)?;
    Ok(Reply::length(removed))
}

fn xsetid(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let too_small =
        |than: &str| Err(Error::new(format!("The ID specified in XSETID is smaller than {than}")));
    let id = Id::parse(word(words, 2))?;
    let mut entries_added = None;
    let mut max_deleted_id = Id::MIN;
    for option in rest(words, 3).chunks(2) {
        match option {
            [name, count] if is(name, "ENTRIESADDED") => {
                entries_added = Some(not_negative(count, "entries_added must be positive")?);
            }
            [name, deleted] if is(name, "MAXDELETEDID") => {
                max_deleted_id = Id::parse(deleted)?;
                if id < max_deleted_id {
                    return too_small("the provided max_deleted_entry_id");
                }
            }
            _ => return Err(Error::syntax()),
        }
    }
    let mut stream = Stream::open_existing(context, word(words, 1))?;
    if stream.entries(context, Id::MIN..=Id::MAX, 1, true)?.first().is_some_and(|(top, _)| id < *top) {
        return too_small("the target stream top item");
    }
    if entries_added.is_some_and(|added| added < stream.len()) {
        return Err(Error::new(
            "The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    stream.last_id = id;
    stream.entries_added = entries_added.unwrap_or(stream.entries_added);
    if max_deleted_id != Id::MIN {
        stream.max_deleted_id = max_deleted_id;
    }
    stream.save_as(context.name, context)?;
    Ok(Reply::OK)
}

impl TrimOptions {
    /// Parses the options at the start of these words. Returns the other words too.
    fn parse(mut words: &[Bytes], is_add: bool) -> Result<(Self, &[Bytes])> {
        let mut options = Self::default();
        loop {
            words = match words {
                [name, others @ ..] if !others.is_empty() && (is(name, "MAXLEN") || is(name, "MINID")) => {
                    if options.threshold.is_some() {
                        return Err(Error::new(
                            "syntax error, MAXLEN and MINID options at the same time are not compatible",
                        ));
                    }
                    let has_operator = others.len() > 1 && matches!(&word(others, 0)[..], b"~" | b"=");
                    options.is_approximate = has_operator && is(word(others, 0), "~");
                    let threshold = word(others, has_operator.into());
                    options.threshold = Some(if is(name, "MAXLEN") {
                        Threshold::MaxLength(not_negative(threshold, "The MAXLEN argument must be >= 0.")?)
                    } else {
                        Threshold::MinId(Id::parse(threshold)?)
                    });
                    rest(others, 1 + usize::from(has_operator))
                }
                [name, limit, others @ ..] if is(name, "LIMIT") => {
                    options.limit = Some(not_negative(limit, "The LIMIT argument must be >= 0.")?);
                    others
                }
                [name, others @ ..] if is_add && is(name, "NOMKSTREAM") => {
                    options.needs_stream = true;
                    others
                }
                _ => return Ok((options, words)),
            };
        }
    }

    fn check(&self) -> Result<()> {
        let missing = match self.limit {
            Some(1..) if self.threshold.is_none() => "specifying a trimming strategy",
            Some(_) if !self.is_approximate => "the special ~ option",
            _ => return Ok(()),
        };
        Err(Error::new(format!("syntax error, LIMIT cannot be used without {missing}")))
    }

    /// Removes the oldest entries. Returns their number.
    fn trim(&self, context: &mut Context<'_>, stream: &mut Stream) -> Result<u64> {
        let mut count = match self.threshold {
            None => 0,
            Some(Threshold::MaxLength(length)) => stream.len().saturating_sub(length),
            Some(Threshold::MinId(id)) => stream.rank(context, id)?,
        };
        if self.is_approximate {
            count = count.min(zero_as_unlimited(self.limit.unwrap_or(DEFAULT_TRIM_LIMIT)));
            if (1..TRIM_BATCH_ENTRIES.min(stream.len())).contains(&count) {
                let first = stream.entries(context, Id::MIN..=Id::MAX, 1, false)?;
                if first.iter().all(|(_, fields)| count * (fields.len() as u64) < TRIM_BATCH_BYTES) {
                    return Ok(0);
                }
            }
        }
        stream.remove_oldest(context, count)?;
        Ok(count)
    }
}

fn entries_reply(context: &mut Context<'_>, entries: &[(Id, Bytes)]) -> Result<Reply> {
    let replies = entries.iter().map(|(id, fields)| entry_reply(context, *id, fields));
    replies.collect::<Result<_>>().map(Reply::Array)
}

/// The reply to the subcommand HELP.
fn help_reply(lines: &[&'static str]) -> Reply {
    Reply::Array(lines.iter().copied().map(Reply::Status).collect())
}

/// The error for a known subcommand with invalid options.
fn subcommand_syntax_error(words: &[Bytes]) -> Error {
    let command = text(word(words, 0)).to_uppercase();
    let subcommand = text(word(words, 1));
    Error::new(format!(
        "unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP."
    ))
}

/// A word for an error message. As in Redis, it ends at a zero byte.
fn text(word: &[u8]) -> std::borrow::Cow<'_, str> {
    quoted(word.split(|byte| *byte == 0).next().unwrap_or_default())
}

/// Parses an integer, with a message for negative ones.
fn not_negative(word: &[u8], message: &str) -> Result<u64> {
    u64::try_from(integer(word)?).map_err(|_| Error::new(message))
}

fn zero_if_negative(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

fn zero_as_unlimited(count: u64) -> u64 {
    if count == 0 { u64::MAX } else { count }
}

#[cfg(test)]
mod tests;
