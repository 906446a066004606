//! Redis commands on keys, for all protocols: their checks, and the call that runs one for gRPC and REST.
//!
//! ```text
//!   arguments ─▶ checks ─▶ router ─▶ the leader runs it ─▶ RESP3 ─▶ reply_parser ─▶ Reply
//! ```
//!
//! An error of the command is a reply, and a `Failure` is about the call. So the rules of clients for retries and
//! unknown outcomes are those of a put.

use bytes::Bytes;
use internal::{CommandLine, ExecuteRequest};
use placement::{Slot, TableName};
use proto::v1::{CommandRequest, Failure, Limit};
use proto::{Reply, failure};
use redis_commands::Spec;
use redis_commands::spec::{Access, Keys};
use router::Context;
use runtime::security::access::Caller;

use self::reply_parser::ReplyParser;
use crate::Operations;
use crate::connection_memory::OPERATION_BYTES;
use crate::connections::MemoryLimitReached;

mod reply_parser;

/// The most bytes in a command or transaction that runs as one. It must fit into a message between nodes.
pub(crate) const MAX_REQUEST_BYTES: usize = state_machine::sizes::MAX_WRITTEN_BYTES;
/// The most keys of a command. Each takes a few hundred bytes until the command is executed.
const MAX_COMMAND_KEYS: usize = 100_000;

/// Runs one command atomically. `reserve` gets the memory that a large reply needs, before it is parsed.
pub(crate) async fn run(
    operations: &Operations,
    context: &Context,
    CommandRequest { table, arguments: words, request_id, sequence }: CommandRequest,
    reserve: impl FnOnce(usize) -> Result<(), MemoryLimitReached>,
) -> Result<Reply, Failure> {
    let table = TableName::parse(&table).map_err(|error| failure::invalid(error.to_string()))?;
    let table = table.as_str();
    let spec = find(&words)?;
    check(operations, table, &spec, &words)?;
    check_pairs(&spec, &words).map_err(invalid)?;
    let size = size_of_words(&words);
    if size > MAX_REQUEST_BYTES {
        return Err(failure::over_limit(Limit::CommandBytes, MAX_REQUEST_BYTES as u64, size as u64));
    }
    if Slot::are_several(spec.keys.of(&words)) {
        require_any_keys(operations, context, table).await?;
    }
    let writes = spec.access != Access::Read;
    let request = ExecuteRequest {
        commands: vec![CommandLine { words }],
        resp3: true,
        must_advance: true,
        ..ExecuteRequest::default()
    };
    let mut response = operations.member()?.execute(context, table, request, (request_id, sequence)).await?;
    let reply = response.replies.pop().unwrap_or_default();
    let metrics = operations.node().metrics.operations.table(table, || true).commands.of(spec.name);
    metrics.latencies.record(context.received_at.elapsed());
    metrics.failed.inc_by(reply.starts_with(b"-").into());
    let mut parser = ReplyParser::new(reply);
    let memory = parser.needed_bytes();
    if memory > OPERATION_BYTES && reserve(memory).is_err() {
        return Err(if writes { failure::response_dropped() } else { failure::memory_limit_reached() });
    }
    parser.parse().ok_or_else(|| failure::outcome_unknown("the reply of the leader cannot be decoded"))
}

/// Checks the rights of the caller and the keys of a command, before any part of it is executed.
pub(crate) fn check(
    operations: &Operations,
    table: &str,
    spec: &Spec,
    words: &[Bytes],
) -> Result<(), Failure> {
    let keys = spec.keys.of(words);
    if matches!(operations.caller(), Caller::User(_)) {
        operations.node().access.check_command(operations.protocol(), operations.caller(), table, words)?;
    }
    if words.len() > MAX_COMMAND_KEYS && keys.clone().count() > MAX_COMMAND_KEYS {
        return Err(failure::invalid(format!("a command has at most {MAX_COMMAND_KEYS} keys")));
    }
    let member = operations.member()?;
    // Unlike the other APIs, Redis has an empty key.
    for key in keys.filter(|key| !key.is_empty()) {
        member.router.limits().check_key(key)?;
    }
    Ok(())
}

/// Fails if a key lacks its value, as in MSET. In a transaction of Redis, only this command fails.
pub(crate) fn check_pairs(spec: &Spec, words: &[Bytes]) -> redis_commands::Result<()> {
    let lacks_value = matches!(spec.keys, Keys::Range(_, _, 2)) && words.len().is_multiple_of(2);
    if lacks_value { Err(redis_commands::Error::arity(spec.name)) } else { Ok(()) }
}

/// The size of a command in a request.
pub(crate) fn size_of_words(words: &[Bytes]) -> usize {
    words.iter().map(|word| word.len() + 5).sum()
}

/// Fails unless the table allows transactions over any keys.
async fn require_any_keys(operations: &Operations, context: &Context, table: &str) -> Result<(), Failure> {
    let table = operations.member()?.router.find_table_or_refresh(context, table).await?;
    if table.allows_any_keys() { Ok(()) } else { Err(failure::cross_slot()) }
}

/// Finds the command of a call, and rejects those that need a connection.
fn find(words: &[Bytes]) -> Result<Spec, Failure> {
    let name = words.first().ok_or_else(|| failure::invalid("a command needs a name"))?;
    let Some(command) = redis_commands::find(name).filter(|command| command.keys != Keys::None) else {
        let name = String::from_utf8_lossy(name.get(..32).unwrap_or(&name[..]));
        return Err(failure::invalid(format!(
            "{name:?} is not a command on keys: commands on a connection, a channel or a whole table need the \
             Redis protocol"
        )));
    };
    command.check_arity(words).map_err(invalid)?;
    // While a client waits, it acknowledges none of its later writes. Its session would overflow.
    if command.timeout.is_some_and(|parse| matches!(parse(words), Ok(Some(_)))) {
        return Err(failure::invalid(format!(
            "{} would block: use a command that does not wait, or the Redis protocol",
            command.name.to_uppercase()
        )));
    }
    Ok(command.declaration())
}

fn invalid(error: redis_commands::Error) -> Failure {
    match error.into_reply() {
        redis_commands::Reply::Error(message) => failure::invalid(message.trim_start_matches("ERR ")),
        _ => failure::invalid("the command is invalid"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(line: &'static str) -> Result<&'static str, String> {
        let words: Vec<Bytes> = line.split_whitespace().map(Bytes::from).collect();
        find(&words).map(|spec| spec.name).map_err(|failure| failure.message)
    }

    #[test]
    fn only_commands_on_keys_that_do_not_wait_are_accepted() {
        assert_eq!(found("HSet h a 1"), Ok("hset"));
        assert_eq!(found("EVAL return 0"), Ok("eval"));
        assert_eq!(found("XREAD STREAMS s 0"), Ok("xread"));
        for (line, reason) in [
            ("", "needs a name"),
            ("MULTI", "not a command on keys"),
            ("KEYS *", "not a command on keys"),
            ("PUBLISH c m", "not a command on keys"),
            ("HSET h", "wrong number of arguments for 'hset'"),
            ("BLPOP l 0", "BLPOP would block"),
            ("XREAD BLOCK 5 STREAMS s 0", "XREAD would block"),
        ] {
            assert!(found(line).is_err_and(|message| message.contains(reason)), "{line}: {:?}", found(line));
        }
    }
}
