//! SCRIPT, which manages the cache of scripts. EVAL is a command of the interpreter.

use bytes::Bytes;
use futures::future::join_all;
use redis_commands::Reply;
use redis_commands::arguments::{is, rest, word};
use redis_commands::spec::unknown_subcommand;
use runtime::security::access::Action;

use super::RespServer;
use super::errors::CommandError;

/// The number of digests in SCRIPT EXISTS. Each unknown one is a request to all nodes.
const MAX_DIGESTS: usize = 1000;
/// The number of digests that are looked up at the same time.
const MAX_PARALLEL_LOOKUPS: usize = 32;

/// SCRIPT LOAD, EXISTS, FLUSH and KILL
pub(crate) async fn script(server: &RespServer, table: &str, words: &[Bytes]) -> Result<Reply, CommandError> {
    let operations = &server.operations;
    let member = operations.member()?;
    let scripts = member.router.scripts();
    let subcommand = word(words, 1);
    let arguments = rest(words, 2);
    operations.admit(Action::UseTable(table))?;
    let user = operations.caller().user_name();
    if is(subcommand, "LOAD") {
        scripts.load(user, word(words, 2).clone()).await.map(Reply::Bulk).map_err(CommandError::from)
    } else if is(subcommand, "EXISTS") {
        if arguments.len() > MAX_DIGESTS {
            return Err(CommandError::new(format!("SCRIPT EXISTS accepts at most {MAX_DIGESTS} digests")));
        }
        let mut found = Vec::new();
        for digests in arguments.chunks(MAX_PARALLEL_LOOKUPS) {
            let lookups: Vec<_> = digests.iter().map(|digest| scripts.fetch(user, digest)).collect();
            found.extend(join_all(lookups).await);
        }
        Ok(Reply::Array(found.into_iter().map(|exists| Reply::Integer(exists.into())).collect()))
    } else if is(subcommand, "FLUSH") {
        if arguments.len() > 1 || !arguments.iter().all(|mode| is(mode, "SYNC") || is(mode, "ASYNC")) {
            return Err(CommandError::new("SCRIPT FLUSH only support SYNC|ASYNC option"));
        }
        scripts.flush(user).await;
        Ok(Reply::OK)
    } else if is(subcommand, "KILL") {
        // A script ends at its own time limit.
        Err(CommandError::with_code("NOTBUSY No scripts in execution right now.".to_owned()))
    } else {
        Err(unknown_subcommand("script", subcommand).into())
    }
}
