//! Calls every request of every protocol as several users, and compares the answers with one table
//! of rights for each protocol. A request that is missing in its table fails the test.

pub mod grpc;
pub mod redis;
mod rest;
pub mod text;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::Scenario;
use e2e::cluster::security::User;
use prost::Message as _;
use proto::v1::{
    Item, ListTablesRequest, ListUsersRequest, ScanRequest, ScanResponse, SettingsHistoryRequest,
};

/// What a request needs. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    /// No user.
    Nothing,
    /// Any user.
    Inspect,
    /// The right to read the table.
    Read,
    /// The rights to read and write the table.
    Write,
    /// The right to change the table.
    Alter,
    /// The right to administer the cluster.
    Admin,
}

/// The answer to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// It was executed, or failed for another reason than access control.
    Served,
    Unauthenticated,
    PermissionDenied,
}

/// A request, its name in the table of its protocol, and what it needs.
struct Expectation<R> {
    name: String,
    needs: Level,
    request: R,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_needs_its_right() -> anyhow::Result<()> {
    let scenario = Scenario::start("rights")?;
    let (mut cluster, _certificates) = super::single_node_with_tls().await?;
    let other = cluster.create_user("other", &["--grant", "other=read,write,alter"]).await?;
    let reader = cluster.create_user("reader", &["--role", "reader"]).await?;
    let writer = cluster.create_user("writer", &["--role", "writer"]).await?;
    let tables = ["--grant", "default=read,write,alter", "--grant", "spare=read,write,alter"];
    let owner = cluster.create_user("owner", &tables).await?;
    let admin = cluster.create_user("admin", &["--role", "admin"]).await?;
    cluster.trilith_as_owner(&["put", "k", r#"{"x":1}"#]).await?.exited_with(0)?;
    // A missing index could be reported before the missing right to drop it.
    let spare = ["table", "create", "spare", "--index", "missing=$.x:number"];
    cluster.trilith_as_owner(&spare).await?.exited_with(0)?;
    cluster.set_security("required").await?;
    // In this order, so that data is only changed after those who may not change it were refused.
    let callers = [
        (None, Level::Nothing),
        (Some(&other), Level::Inspect),
        (Some(&reader), Level::Read),
        (Some(&writer), Level::Write),
        (Some(&owner), Level::Alter),
        (Some(&admin), Level::Admin),
    ];
    let grpc = grpc::Connection::open(&cluster.endpoint(0)?)?;
    let contents = async || contents(&grpc, &admin).await;

    for (caller, level) in callers {
        let redis = cluster.redis_address(0)?;
        let expected = redis::expectations(redis, &admin).await?;
        check(caller, level, &expected, &contents, async |request| redis::send(redis, caller, request).await)
            .await?;
        let text = cluster.text_address(0)?;
        let expected = text::expectations(text, &admin).await?;
        check(caller, level, &expected, &contents, async |request| text::send(text, caller, request).await)
            .await?;
        let http = cluster.http_address(0)?;
        let expected = rest::expectations(http, &admin).await?;
        check(caller, level, &expected, &contents, async |request| rest::send(http, caller, request).await)
            .await?;
        let expected = grpc::expectations()?;
        check(caller, level, &expected, &contents, async |request| grpc.send(caller, request).await).await?;
        scenario.log(format_args!("{} may do what needs {level:?}, and no more", name_of(caller)));
    }
    cluster.finish()
}

/// Sends all requests of a protocol as one caller. Refused ones must not change anything.
async fn check<R>(
    caller: Option<&User>,
    level: Level,
    expectations: &[Expectation<R>],
    contents: impl AsyncFn() -> anyhow::Result<Bytes>,
    send: impl AsyncFn(&R) -> anyhow::Result<Answer>,
) -> anyhow::Result<()> {
    let refusal = if caller.is_some() { Answer::PermissionDenied } else { Answer::Unauthenticated };
    for Expectation { name, needs, request } in expectations {
        let expected = if level >= *needs { Answer::Served } else { refusal };
        let before = if expected == Answer::Served { None } else { Some(contents().await?) };
        let answer = send(request).await.with_context(|| format!("{name} as {}", name_of(caller)))?;
        ensure!(answer == expected, "{name} as {}: {answer:?}, expected {expected:?}", name_of(caller));
        if let Some(before) = before {
            ensure!(contents().await? == before, "{name} as {} changed something", name_of(caller));
        }
    }
    Ok(())
}

/// The items, tables, users and changed settings.
async fn contents(grpc: &grpc::Connection, admin: &User) -> anyhow::Result<Bytes> {
    let mut contents: Vec<u8> = Vec::new();
    let scan = ScanRequest::default().encode_to_vec().into();
    let mut pages = grpc.call(Some(admin), "/trilith.v1.KV/Scan", scan).await?;
    while let Some(page) = pages.message().await? {
        for item in ScanResponse::decode(page)?.items {
            // The remaining TTL changes by itself.
            contents.extend(Item { ttl_ms: None, ..item }.encode_to_vec());
        }
    }
    let requests = [
        ("/trilith.v1.Admin/ListTables", ListTablesRequest::default().encode_to_vec()),
        ("/trilith.v1.Admin/ListUsers", ListUsersRequest::default().encode_to_vec()),
        ("/trilith.v1.Admin/SettingsHistory", SettingsHistoryRequest::default().encode_to_vec()),
    ];
    for (method, request) in requests {
        let mut responses = grpc.call(Some(admin), method, request.into()).await?;
        while let Some(response) = responses.message().await? {
            contents.extend_from_slice(&response);
        }
    }
    Ok(contents.into())
}

/// The expectations for everything that a node serves in a protocol. Each needs an entry in the table
/// of rights.
fn covering<R>(
    served: impl IntoIterator<Item = String>,
    table: impl Fn(&str) -> Option<(Level, R)>,
) -> anyhow::Result<Vec<Expectation<R>>> {
    let expectation = |name: String| {
        let (needs, request) =
            table(&name).with_context(|| format!("add {name} and the right that it needs to the table"))?;
        Ok(Expectation { name, needs, request })
    };
    let expectations: Vec<_> = served.into_iter().map(expectation).collect::<anyhow::Result<_>>()?;
    ensure!(!expectations.is_empty(), "the node serves nothing");
    Ok(expectations)
}

fn name_of(caller: Option<&User>) -> &str {
    caller.map_or("an anonymous client", |user| &user.name)
}
