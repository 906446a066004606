//! Changes the indexes of the table under load, and uses them with the command line.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use e2e::commands::trilith;
use e2e::index_model::{keys, number_index, text_member};
use e2e::{Cluster, until};
use proto::v1::index_status::State;
use proto::v1::{AlterTableRequest, DescribeTableRequest, IndexSettings, IndexStatus};
use trilith_client::{Admin, Error, QueryFilter, Table};

use super::TABLE;

/// An index that is built under load. It must be equal to the index `number`.
const ADDED: &str = "added";
/// The index that is dropped under load.
const DROPPED: &str = "tags";

/// Starts to build an index.
pub async fn add(admin: &Admin) -> anyhow::Result<()> {
    let add_indexes = vec![IndexSettings { name: ADDED.to_owned(), ..number_index() }];
    let name = TABLE.to_owned();
    let request = AlterTableRequest { name, add_indexes, ..AlterTableRequest::default() };
    // It is rejected while the nodes have not reported that the first indexes are ready.
    until("an index can be added", async || {
        admin.alter_table(request.clone()).await?;
        Ok(())
    })
    .await
}

/// Drops an index.
pub async fn remove(admin: &Admin) -> anyhow::Result<()> {
    let name = TABLE.to_owned();
    let drop_indexes = vec![DROPPED.to_owned()];
    admin.alter_table(AlterTableRequest { name, drop_indexes, ..AlterTableRequest::default() }).await?;
    Ok(())
}

/// Checks the indexes that were added and dropped.
pub async fn check_changes(table: &Table, admin: &Admin) -> anyhow::Result<()> {
    until("the added index is ready", async || {
        let status = status_of(admin, ADDED).await?;
        ensure!(status.state() == State::Ready, "its state is {:?}, {} %", status.state(), status.percent);
        Ok(())
    })
    .await?;
    let expected = keys(table, "number", QueryFilter::All).await?;
    let found = keys(table, ADDED, QueryFilter::All).await?;
    ensure!(found == expected, "the added index has {found:?} instead of {expected:?}");
    match keys(table, DROPPED, QueryFilter::All).await {
        Err(Error::NotFound(_)) => Ok(()),
        other => bail!("the dropped index returns {other:?}"),
    }
}

/// Queries the table with the command line.
pub async fn check_command_line(cluster: &Cluster, model: &BTreeMap<String, String>) -> anyhow::Result<()> {
    let endpoints = cluster.endpoints();
    let query = async |arguments: &[&str]| {
        let all = [&["query", "city", "-t", TABLE], arguments].concat();
        trilith(&endpoints, &all).await?.success()
    };
    let expected: Vec<_> = model
        .iter()
        .filter(|(_, value)| text_member(value, "c").as_deref() == Some("city 3"))
        .map(|(key, _)| key)
        .collect();
    let found = query(&["--equals", "city 3", "--keys-only"]).await?;
    ensure!(found.lines().eq(expected.iter().map(|key| key.as_str())), "{found}");
    let count = query(&["--equals", "city 3", "--count"]).await?;
    ensure!(count.trim() == expected.len().to_string(), "{count}");
    let plan = query(&["--equals", "city 3", "--explain"]).await?;
    ensure!(plan.contains("city=$.c:string") && plan.contains("= \"city 3\""), "{plan}");
    let described = trilith(&endpoints, &["table", "describe", TABLE]).await?.success()?;
    ensure!(described.contains("number=$.n:number,sparse") && described.contains("ready"), "{described}");
    Ok(())
}

/// Checks invalid queries, and a unique index that cannot be built.
pub async fn invalid_requests_are_rejected(cluster: &Cluster, admin: &Admin) -> anyhow::Result<()> {
    let endpoints = cluster.endpoints();
    let run = async |arguments: &[&str]| trilith(&endpoints, arguments).await;
    run(&["query", "nope", "-t", TABLE]).await?.failed_with(3, "no index")?;
    run(&["query", "number", "-t", TABLE, "--equals", "ten"]).await?.failed_with(1, "not a number")?;
    run(&["query", "number", "-t", TABLE, "--prefix", "1"]).await?.failed_with(1, "only strings")?;
    run(&["table", "alter", TABLE, "--index", "bad=$..x:string"]).await?.failed_with(1, "character")?;
    run(&["table", "alter", TABLE, "--index", "city=$.town:string"])
        .await?
        .failed_with(1, "drop it first")?;
    run(&["table", "alter", TABLE, "--drop-index", "nope"]).await?.failed_with(1, "no index")?;
    // Two items with the same tag and the same value.
    for key in ["{same}1", "{same}2"] {
        run(&["put", key, r#"{"same":"x"}"#, "-t", TABLE]).await?.exited_with(0)?;
    }
    run(&["table", "alter", TABLE, "--index", "same=$.same:string,unique,sparse"]).await?.exited_with(0)?;
    until("the index build has failed", async || {
        let same = status_of(admin, "same").await?;
        ensure!(same.state() == State::Failed, "its state is {:?}", same.state());
        ensure!(same.failure.contains("{same}1") && same.failure.contains("{same}2"), "{}", same.failure);
        Ok(())
    })
    .await?;
    // Other partitions may still be building the index.
    until("a query reports the failed build", async || {
        run(&["query", "same", "-t", TABLE]).await?.failed_with(1, "could not be built")
    })
    .await?;
    run(&["put", "{same}3", r#"{"same":"x"}"#, "-t", TABLE]).await?.exited_with(0)
}

async fn status_of(admin: &Admin, name: &str) -> anyhow::Result<IndexStatus> {
    let request = DescribeTableRequest { name: TABLE.to_owned(), ..DescribeTableRequest::default() };
    let mut indexes = admin.describe_table(request).await?.indexes.into_iter();
    let is_wanted = |status: &IndexStatus| status.index.as_ref().is_some_and(|index| index.name == name);
    indexes.find(is_wanted).context("the index is missing")
}
