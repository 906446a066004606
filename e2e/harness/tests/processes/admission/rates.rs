//! No form of a request escapes a rate limit.
//!
//! The rate is one operation per second. A batch is accepted as a whole, and further operations are then
//! rejected until the rate has made up for it. So their retry delay tells what was counted.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::cluster::security::User;
use e2e::redis::Reply;
use proto::v1::{BatchRequest, DeleteRequest, Failure, GetRequest, Operation, Reason, TxnRequest, result};
use serde_json::json;

use super::Node;

/// The rate needs longer than [`e2e::TIMEOUT`] to make up for these.
const GETS: usize = 300;
/// A request that counts as a few operations causes a shorter delay.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(5);
const FORMS: [Form; 8] = [
    Form::GrpcBatch,
    Form::GrpcAtomicBatch,
    Form::GrpcTransactionInBatch,
    Form::RestBatch,
    Form::RestAtomicBatch,
    Form::RedisPipeline,
    Form::RedisTransaction,
    Form::TextPipeline,
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Form {
    GrpcBatch,
    GrpcAtomicBatch,
    GrpcTransactionInBatch,
    RestBatch,
    RestAtomicBatch,
    RedisPipeline,
    RedisTransaction,
    TextPipeline,
}

#[derive(Debug, Clone, Copy)]
struct Request {
    form: Form,
    gets: usize,
    deletes: usize,
}

#[derive(PartialEq)]
enum Outcome {
    Accepted,
    Rejected,
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_of_a_table_counts_all_gets_and_lets_deletes_pass() -> anyhow::Result<()> {
    let mut node = Node::start(&[]).await?;
    node.trilith(&["table", "alter", "default", "--max-rate=1"]).await?;
    let user = node.writer("ann").await?;
    for (number, request) in requests().enumerate() {
        // The text protocol has only one table.
        let table = if request.form == Form::TextPipeline { "default" } else { &format!("table-{number}") };
        node.trilith(&["table", "create", table, "--max-rate=1", "--if-missing"]).await?;
        node.record(request, check_counted(&node, &user, table, request).await);
        let deletes = Request { gets: 0, deletes: 10, ..request };
        let outcome = send(&node, &user, table, deletes).await;
        let result = outcome
            .and_then(|outcome| (outcome == Outcome::Accepted).then_some(()).context("it is rejected"));
        node.record(deletes, result);
    }
    node.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rate_limit_of_a_user_counts_all_gets() -> anyhow::Result<()> {
    let mut node = Node::start(&[]).await?;
    for (number, request) in requests().enumerate() {
        let user = limited_user(&node, &format!("user-{number}")).await?;
        node.record(request, check_counted(&node, &user, "default", request).await);
    }
    node.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_over_the_rate_limit_is_not_cached() -> anyhow::Result<()> {
    const EVAL: &str = r#"{"command":["EVAL","return 1","1","k"]}"#;
    const EXISTS: [&str; 3] = ["SCRIPT", "EXISTS", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"];
    let node = Node::start(&[]).await?;
    let limited = limited_user(&node, "eve").await?;
    let unlimited = node.writer("ann").await?;
    send(&node, &limited, "default", Request { form: Form::GrpcBatch, gets: GETS, deletes: 0 }).await?;
    for (user, status, exists) in [(limited, 429, 0), (unlimited, 200, 1)] {
        node.rest(&user, "POST", "command", EVAL).await?.with_status(status)?;
        node.cluster
            .trilith_as_owner(&["user", "grant", &user.name, "--role=writer", "--max-rate=0"])
            .await?
            .success()?;
        let reply = node.redis(&user, "default").await?.run(&EXISTS).await?;
        let expected = Reply::Array(Some(vec![Reply::Integer(exists)]));
        ensure!(reply == expected, "SCRIPT EXISTS returned {reply} after the status {status}");
    }
    node.finish()
}

fn requests() -> impl Iterator<Item = Request> {
    let requests =
        FORMS.into_iter().flat_map(|form| [0, 1].map(|deletes| Request { form, gets: GETS, deletes }));
    // Each request needs a new table.
    requests.filter(|request| request.form != Form::TextPipeline || request.deletes > 0)
}

async fn limited_user(node: &Node, name: &str) -> anyhow::Result<User> {
    node.cluster.create_user(name, &["--role=writer", "--max-rate=1"]).await
}

async fn check_counted(node: &Node, user: &User, table: &str, request: Request) -> anyhow::Result<()> {
    if send(node, user, table, request).await? == Outcome::Rejected {
        return Ok(());
    }
    let get = GetRequest { table: table.to_owned(), key: "k".into(), ..Default::default() };
    let status = node.cluster.kv_at(0)?.get(user.request(get)?).await.err().context("the next get passes")?;
    let delay = Failure::from_status(&status).retry_delay();
    ensure!(
        delay >= Some(MIN_RETRY_DELAY),
        "the next get has the retry delay {delay:?}: {}",
        status.message()
    );
    Ok(())
}

async fn send(node: &Node, user: &User, table: &str, request: Request) -> anyhow::Result<Outcome> {
    let Request { form, gets, deletes } = request;
    let is_rejected = match form {
        Form::GrpcBatch | Form::GrpcAtomicBatch | Form::GrpcTransactionInBatch => {
            let failure = send_grpc(node, user, table, request).await?;
            let reason = failure.as_ref().map(Failure::reason);
            ensure!(matches!(reason, None | Some(Reason::RateLimit | Reason::RateQuota)), "{failure:?}");
            failure.is_some()
        }
        Form::RestBatch | Form::RestAtomicBatch => {
            let operations = |name, count| vec![json!({ "op": name, "key": "k" }); count];
            let body =
                serde_json::to_string(&[operations("get", gets), operations("delete", deletes)].concat())?;
            let path = format!("tables/{table}/kv/batch?atomic={}", form == Form::RestAtomicBatch);
            let response = node.rest(user, "POST", &path, &body).await?;
            ensure!(matches!(response.status, 200 | 207 | 429), "{}", response.text());
            response.text().contains("/problems/rate-")
        }
        Form::RedisPipeline | Form::RedisTransaction => {
            let commands = "GET k\r\n".repeat(gets) + &"DEL k\r\n".repeat(deletes);
            let mut redis = node.redis(user, table).await?;
            let replies = match form {
                // A command over the limit waits, so the later gets may have no reply for minutes.
                Form::RedisPipeline => redis.pipeline(commands.as_bytes(), deletes.max(1)).await?,
                _ => {
                    redis
                        .pipeline(format!("MULTI\r\n{commands}EXEC\r\n").as_bytes(), gets + deletes + 2)
                        .await?
                }
            };
            let error = replies.iter().find(|reply| reply.starts_with(b"-"));
            ensure!(error.is_none(), "{:?}", error.map(|reply| String::from_utf8_lossy(reply)));
            false
        }
        Form::TextPipeline => {
            let responses =
                node.text(user, &("GET|k\n".repeat(gets) + &"DELETE|k\n".repeat(deletes))).await?;
            responses.contains("TRY_AGAIN")
        }
    };
    Ok(if is_rejected { Outcome::Rejected } else { Outcome::Accepted })
}

/// Returns the failure of the batch, or the first one of its operations.
async fn send_grpc(
    node: &Node,
    user: &User,
    table: &str,
    request: Request,
) -> anyhow::Result<Option<Failure>> {
    let get = Operation::from(GetRequest { key: "k".into(), ..Default::default() });
    let delete = Operation::from(DeleteRequest { key: "k".into(), ..Default::default() });
    let mut operations = [vec![get; request.gets], vec![delete; request.deletes]].concat();
    if request.form == Form::GrpcTransactionInBatch {
        operations = vec![TxnRequest { then: operations, ..Default::default() }.into()];
    }
    let atomic = request.form == Form::GrpcAtomicBatch;
    let batch = BatchRequest { table: table.to_owned(), operations, atomic, ..Default::default() };
    Ok(match node.cluster.kv_at(0)?.batch(user.request(batch)?).await {
        Ok(response) => response.into_inner().results.into_iter().find_map(|result| match result.result {
            Some(result::Result::Failure(failure)) => Some(failure),
            _ => None,
        }),
        Err(status) => Some(Failure::from_status(&status)),
    })
}
