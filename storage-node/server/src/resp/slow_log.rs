//! SLOWLOG: the Redis commands among the slow operations of all nodes.

use bytes::Bytes;
use futures::StreamExt as _;
use internal::ResetSlowLogRequest;
use proto::v1::{ListSlowOperationsRequest, SlowOperation};
use redis_commands::Reply;
use redis_commands::arguments::{is, parse_integer, rest, word};
use runtime::security::access::Action;

use super::RespServer;
use super::command_batch::OPERATION_TIMEOUT;
use super::errors::CommandError;

const DEFAULT_ENTRIES: usize = 10;

/// SLOWLOG GET [count], LEN and RESET
pub(crate) async fn execute(server: &RespServer, words: &[Bytes]) -> Result<Reply, CommandError> {
    if is(word(words, 1), "RESET") {
        server.operations.admit(Action::Administer)?;
        let member = server.operations.member()?;
        member.ask_nodes(member.node_ids(), ResetSlowLogRequest {}).boxed().count().await;
        return Ok(Reply::OK);
    }
    let count = match rest(words, 2) {
        [] => DEFAULT_ENTRIES,
        [count] => match parse_integer(count) {
            Some(count @ -1..) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => return Err(CommandError::new("count should be greater than or equal to -1")),
        },
        _ => return Err(redis_commands::Error::arity("slowlog|get").into()),
    };
    let context = server.operations.context(OPERATION_TIMEOUT);
    let listed = server.operations.admin(&context, ListSlowOperationsRequest::default()).await?;
    let is_visible =
        |slow: &SlowOperation| !slow.command.is_empty() && server.permits(Action::UseTable(&slow.table));
    let visible = listed.operations.into_iter().filter(is_visible);
    if is(word(words, 1), "LEN") {
        return Ok(Reply::count(visible.count()));
    }
    Ok(Reply::Array(visible.take(count).map(entry).collect()))
}

/// Values are not recorded. So the words are the command, the digest of its script, and its first key.
fn entry(slow: SlowOperation) -> Reply {
    // Nodes have no common counter. This id grows with the time, and rarely repeats.
    let id = slow.ended_ms * 1_000 + slow.took_us % 1_000;
    let words = [slow.command.into(), slow.script.into(), slow.key.unwrap_or_default()];
    Reply::Array(vec![
        Reply::length(id),
        Reply::length(slow.ended_ms / 1_000),
        Reply::length(slow.took_us),
        Reply::Array(words.into_iter().filter(|word| !word.is_empty()).map(Reply::Bulk).collect()),
        Reply::bulk(slow.client_address),
        Reply::bulk(slow.client_name),
    ])
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use internal::{CommandLine, ExecuteRequest};
    use proto::v1::Reason;
    use runtime::observability::Protocol;

    use crate::Operations;
    use crate::node_for_tests::{self, TIMEOUT};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_slow_command_that_is_rejected_before_routing_has_its_key() {
        let folder = tempfile::tempdir().unwrap();
        let node = node_for_tests::start_cluster(&folder, "other", 1).await;
        node.slow.set_threshold(Some(Duration::ZERO));
        let context = Operations::new(Arc::clone(&node), Protocol::Redis).context(TIMEOUT);
        let commands = vec![CommandLine { words: vec!["GET".into(), "k".into()] }];
        let request = ExecuteRequest { commands, ..ExecuteRequest::default() };
        let failure = node
            .member()
            .unwrap()
            .execute(&context, "missing", request, Default::default())
            .await
            .unwrap_err();
        assert_eq!(failure.reason(), Reason::UnknownTable);
        assert_eq!(node.slow.recent().pop().unwrap().key.unwrap(), "k");
        node.stop().await;
    }
}
