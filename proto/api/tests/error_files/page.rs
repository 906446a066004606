//! The reference page.

use trilith_proto::failure::{Outcome, Redis, Retry};
use trilith_proto::v1::Reason;

use crate::{NOTICE, each_limit, each_reason, upper_snake_case};

pub fn markdown() -> String {
    let meanings = each_reason(meaning);
    let codes = each_reason(codes);
    let limits = each_limit(|limit| format!("| `{}` | the {} |\n", limit.name(), limit.description()));
    format!(
        r#"# Errors

<!-- {NOTICE} -->

Each error of a node has a **reason**. It says whether anything was done, and whether to retry.
Programs must not read messages, which can change in any release.

| API | where the reason is |
|---|---|
| [the five clients](../developing/clients.md) | `reason` of the error |
| [gRPC](../developing/grpc.md#errors) | `reason` of the `google.rpc.ErrorInfo` in the status details, or of the `ErrorDetail` in a `Failure` |
| [REST](rest.md) | `type` of the problem, after `/problems/` |
| [Redis](redis.md), [text](text-lines.md) | only a [code](#codes), which several reasons share |

## Reasons

"Applied" is about one attempt. If an earlier attempt had no response, a rejection does not prove
that the write was not applied. The five clients then report `OUTCOME_UNKNOWN`. A failed condition and
a rolled back transaction hold for all attempts with the same sequence number or request id.

| retry | meaning |
|---|---|
| never | Every node rejects every attempt. |
| after a change | Someone must change the request, the data, the settings or the cluster. |
| a few times | Not all nodes learn of a change at once. |
| at once | Transient. The details name the leader, or have the new partition map. |
| soon | Transient. Wait for the delay in the error: `RetryInfo`, or `Retry-After`. |
| after the join | Transient, if the node is about to join a cluster. The five clients do not retry. |
| later | The cause usually needs a person. The five clients retry until their deadline. |
| if repeatable | Only reads, idempotent calls, and writes with a sequence number, a request id or an idempotency key. |
| if sequenced | Only a write with a sequence number, a request id or an idempotency key, to learn its outcome. |

| reason | meaning | applied | retry |
|---|---|---|---|
{meanings}
## Codes

On a Redis connection, "waits" means that the command waits or the connection is closed, and
"closes" that the connection is closed. Neither has an error reply.

| reason | error of the clients | gRPC | REST | Redis | text |
|---|---|---|---|---|---|
{codes}
A gRPC status without a known reason is from a proxy, a gRPC library or a newer release. Its outcome
is unknown if its code is `UNKNOWN`, `INTERNAL`, `DATA_LOSS`, `UNAVAILABLE`, `DEADLINE_EXCEEDED`,
`CANCELLED` or `ABORTED`.

REST, Redis and text have further errors for their own syntax. Redis commands and scripts reply with
the errors of Redis.

## Limits

`OVER_LIMIT` names its limit in the field `what`.

| limit | what it limits |
|---|---|
{limits}"#
    )
}

fn meaning(reason: Reason) -> String {
    let row = reason.row();
    let applied = match row.outcome {
        Outcome::NotApplied => "no",
        Outcome::Unknown => "**unknown**",
        Outcome::Applied => "**yes**",
    };
    let retry = match row.retry {
        Retry::Never => "never",
        Retry::AfterChange => "after a change",
        Retry::FewTimes => "a few times",
        Retry::Redirect => "at once",
        Retry::Soon(_) => "soon",
        Retry::AfterJoin(_) => "after the join",
        Retry::Later(_) => "later",
        Retry::IfRepeatable => "if repeatable",
        Retry::IfSequenced => "if sequenced",
    };
    format!("| `{}` | {}. | {applied} | {retry} |\n", reason.name(), row.summary)
}

fn codes(reason: Reason) -> String {
    let row = reason.row();
    let grpc = upper_snake_case(&format!("{:?}", row.grpc));
    let rest = format!("{} `{}`", row.http_status, row.problem_type);
    let redis = match row.redis {
        Redis::Error(code) => format!("`{code}`"),
        Redis::Wait => "waits".to_owned(),
        Redis::Close => "closes".to_owned(),
    };
    format!("| `{}` | `{:?}` | `{grpc}` | {rest} | {redis} | `{}` |\n", reason.name(), row.client, row.text)
}
