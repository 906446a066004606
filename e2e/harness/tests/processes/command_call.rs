//! Tests the call that runs a Redis command, over gRPC, REST and the command line.

use anyhow::ensure;
use bytes::Bytes;
use e2e::commands::trilith;
use e2e::curl::curl;
use e2e::{Cluster, ClusterOptions, Scenario};
use proto::v1::{CommandRequest, Sequence};
use serde_json::json;
use trilith_client::{Credentials, Error, Options, Reply};

#[tokio::test(flavor = "multi_thread")]
async fn all_apis_run_commands_once_and_with_the_rights_of_their_user() -> anyhow::Result<()> {
    let scenario = Scenario::start("command call")?;
    let cluster = Cluster::form(ClusterOptions { partitions: 2, ..ClusterOptions::default() }).await?;
    let table = cluster.client()?.table("default");

    ensure!(table.command(["HSET", "h", "a", "1"]).await? == Reply::Integer(1));
    let hash = table.command(["HGETALL", "h"]).await?;
    ensure!(hash == Reply::Map(vec![(Reply::Data("a".into()), Reply::Data("1".into()))]), "{hash:?}");
    let wrong = table.command(["LPOP", "h"]).await;
    ensure!(matches!(&wrong, Err(Error::Command { code, .. }) if code == "WRONGTYPE"), "{wrong:?}");
    ensure!(table.command(["MSET", "a", "1", "b", "2"]).await == Err(Error::CrossSlot));
    ensure!(matches!(table.command(["BLPOP", "l", "0"]).await, Err(Error::InvalidArgument(_))));

    let push = async |node: usize, element: &'static str, attempt: u32| {
        let sequence =
            Some(Sequence { client_id: vec![7; 16].into(), number: 1, attempt, ..Sequence::default() });
        let arguments = ["RPUSH", "l", element].map(Bytes::from).to_vec();
        let request = CommandRequest { arguments, sequence, ..CommandRequest::default() };
        let mut kv = cluster.kv_at(node)?;
        anyhow::Ok(kv.command(request).await?.into_inner().reply.map(Reply::from))
    };
    for attempt in 0..3 {
        let reply = push(attempt as usize, "first", attempt).await?;
        ensure!(reply == Some(Reply::Integer(1)), "attempt {attempt}: {reply:?}");
    }
    ensure!(push(0, "other", 0).await.is_err(), "another command got the stored reply");
    scenario.log("gRPC applies a retried command once, on any node");

    let url = format!("http://{}/api/v1/tables/default/command", cluster.http_address(1)?);
    let binary = r#"{"command":["RPUSH","bA==","/wA="],"encoding":"base64"}"#;
    for _ in 0..2 {
        let pushed = curl(&["-H", "Idempotency-Key: push", "-d", binary, &url]).await?.json(200)?;
        ensure!(pushed == json!({"reply": 2}), "{pushed}");
    }
    let list = curl(&["-d", r#"{"command":["LRANGE","l",0,-1]}"#, &url]).await?.json(200)?;
    ensure!(list == json!({"reply": ["Zmlyc3Q=", "/wA="], "encoding": "base64"}), "{list}");
    let wrong = curl(&["-d", r#"{"command":["LPOP","h"]}"#, &url]).await?.problem(409, "command-failed")?;
    ensure!(wrong["code"] == "WRONGTYPE", "{wrong}");

    let endpoint = cluster.endpoint(2)?;
    ensure!(trilith(&endpoint, &["command", "HGETALL", "h"]).await?.success()?.trim_end() == "a\t1");
    let as_json =
        trilith(&endpoint, &["command", "HINCRBY", "h", "a", "-3", "-o", "json"]).await?.success()?;
    ensure!(as_json.trim_end() == r#"{"reply":-2}"#, "{as_json}");
    trilith(&endpoint, &["command", "LPOP", "h"]).await?.failed_with(1, "WRONGTYPE")?;
    trilith(&endpoint, &["get", "h"]).await?.failed_with(1, "trilith command")?;
    scenario.log("REST and the command line show replies and errors");

    let user = cluster.create_user("ann", &["--grant", "default:{h}=read,write"]).await?;
    let credentials = Some(Credentials::new(&user.name, &user.secret));
    let own = cluster.client_with(Options { credentials, ..Options::default() })?.table("default");
    ensure!(own.command(["SADD", "{h}own", "a"]).await? == Reply::Integer(1));
    ensure!(matches!(own.command(["HGETALL", "h"]).await, Err(Error::PermissionDenied(_))));
    // The undeclared key is in the slot of the declared one.
    let script = "return redis.call('hgetall', 'h')";
    let refused = own.command(["EVAL", script, "1", "{h}own"]).await;
    ensure!(matches!(&refused, Err(Error::Command { code, .. }) if code == "NOPERM"), "{refused:?}");
    let header = format!("authorization: {}", user.authorization());
    let body = json!({"command": ["EVAL", script, 1, "{h}own"]}).to_string();
    let refused = curl(&["-H", &header, "-d", &body, &url]).await?.problem(409, "command-failed")?;
    ensure!(refused["code"] == "NOPERM", "{refused}");
    cluster.finish()
}
