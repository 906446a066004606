//! Redis commands. The client does not know them: it numbers each one like a write, and guesses its key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::Reply;
use proto::reply::error_code;
use proto::v1::CommandRequest;

use crate::attempts::{Attempts, Target, unary};
use crate::client::Client;
use crate::core::kv_client;
use crate::error::Error;
use crate::retry::Effect;

pub(crate) async fn run(
    client: &Client,
    table: &Arc<str>,
    arguments: Vec<Bytes>,
    deadline: Duration,
) -> Result<Reply, Error> {
    let target = match likely_key(&arguments) {
        Some(key) => Target::Key { table: Arc::clone(table), key: key.clone() },
        None => Target::Any,
    };
    let response = unary(Attempts::new(client, target, Effect::Sequenced, deadline), |attempt| {
        let sequence = attempt.sequence.clone();
        let message = CommandRequest {
            table: table.to_string(),
            arguments: arguments.clone(),
            sequence,
            ..CommandRequest::default()
        };
        async move { kv_client(attempt.channel.clone()).command(attempt.request(message)).await }
    })
    .await?;
    match response.reply.map_or(Reply::Null, Reply::from) {
        Reply::Error(message) => Err(Error::Command { code: error_code(&message).to_owned(), message }),
        reply => Ok(reply),
    }
}

/// The first key of most commands. After a wrong guess, the node forwards the command to the leader.
fn likely_key(arguments: &[Bytes]) -> Option<&Bytes> {
    let is_script = arguments.first()?.get(..4).is_some_and(|start| start.eq_ignore_ascii_case(b"eval"));
    arguments.get(if is_script { 3 } else { 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_script_follows_the_number_of_keys() {
        let key =
            |line: &'static str| likely_key(&line.split(' ').map(Bytes::from).collect::<Vec<_>>()).cloned();
        assert_eq!(key("GET k"), Some(Bytes::from("k")));
        assert_eq!(key("EvalSha digest 1 k argument"), Some(Bytes::from("k")));
        assert_eq!(key("EVAL return 0"), None);
    }
}
