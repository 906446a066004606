//! The calls in `clients/contract/calls.json` on a real cluster, and those that need more than a client.

use std::collections::HashMap;

use anyhow::{Context as _, ensure};
use e2e::redis::connection::Connection;
use e2e::{Cluster, TIMEOUT, until};
use futures::future::try_join_all;
use proto::v1::history_settings::Keep;
use proto::v1::{CreateTableRequest, HistorySettings, TableOptions};
use serde_json::{Value, json};

use super::apis::Api;

/// More keys than fit into a page or a batch.
const MANY_KEYS: usize = 2500;
/// A table that Redis clients can select.
const DATABASE: u8 = 7;

/// The values that results have given to names such as `@token`.
type Variables = HashMap<String, Value>;

/// Runs all rows on a new table.
pub async fn check(cluster: &Cluster, api: &Api) -> anyhow::Result<()> {
    let table = format!("calls-{}", api.name);
    create_table(cluster, &table, HistorySettings { before: true, ..HistorySettings::default() }).await?;
    let rows = include_str!("../../../../../clients/contract/calls.json").replace("CLIENT", &api.name);
    let mut variables = Variables::new();
    for row in serde_json::from_str::<Vec<Value>>(&rows)?.iter().filter(|row| row.is_object()) {
        let attempt = async || check_row(api, &table, row, &variables).await;
        variables =
            if row["until"] == true { until("a row holds", attempt).await? } else { attempt().await? };
    }
    deletes_many_keys(api, &table).await?;
    lists_and_deletes_table(cluster, api, &format!("own-{}", api.name)).await
}

/// Checks the events of watches whose history is compacted, and whose table is cleared.
pub async fn check_rare_events(cluster: &Cluster, apis: &[Api]) -> anyhow::Result<()> {
    let table = DATABASE.to_string();
    let first = apis.first().context("there is no client")?;
    let shortest = HistorySettings {
        keep: Keep::Bounded.into(),
        keep_ms: 1000,
        keep_bytes: 1 << 20,
        ..HistorySettings::default()
    };
    create_table(cluster, &table, shortest).await?;
    let mut resume = json!({ "op": "watch", "table": table, "prefix": "k", "events": 1 });
    let mut initial = resume.clone();
    initial["with_items"] = true.into();
    resume["token"] = first.call(initial).await?["token"].take();
    first.call(json!({ "op": "put", "table": table, "key": "k", "value": "v" })).await?;
    let filler = json!({ "op": "put", "table": table, "key": "filler", "value": "f".repeat(256 << 10) });
    until("all replicas have compacted the history", async || {
        first.call(filler.clone()).await?;
        try_join_all(apis.iter().map(|api| is_compacted(api, &resume))).await
    })
    .await?;
    let mut restart = resume.clone();
    restart["restart_if_compacted"] = true.into();
    restart["events"] = 3.into();
    let expected = json!([{ "kind": "restart" }, { "kind": "item", "key": "k" }, { "kind": "synced" }]);
    for api in apis {
        expect_events(api, &api.call(restart.clone()).await?, &expected)?;
    }

    // Each bucket has its own event.
    let watch = json!({ "op": "watch", "table": table, "events": 2 });
    let mut watches = try_join_all(apis.iter().map(|api| api.watch(watch.clone()))).await?;
    Connection::open_database(cluster.redis_address(0)?, DATABASE).await?.command(&["FLUSHDB"]).await?;
    let expected = json!([{ "kind": "clear" }, { "kind": "clear", "first_slot": 256, "last_slot": 511 }]);
    for (api, watch) in apis.iter().zip(&mut watches) {
        expect_events(api, &watch.result().await??, &expected)?;
    }
    Ok(())
}

async fn is_compacted(api: &Api, watch: &Value) -> anyhow::Result<()> {
    let result = api.outcome(watch.clone()).await?;
    ensure!(result.as_ref().is_err_and(|error| error.name == "Compacted"), "{}: {result:?}", api.name);
    Ok(())
}

fn expect_events(api: &Api, result: &Value, expected: &Value) -> anyhow::Result<()> {
    ensure!(fits(&result["events"], expected, &mut Variables::new()), "{} reports {result}", api.name);
    Ok(())
}

async fn create_table(cluster: &Cluster, name: &str, history: HistorySettings) -> anyhow::Result<()> {
    let options = Some(TableOptions { history: Some(history), ..TableOptions::default() });
    let request = CreateTableRequest { name: name.to_owned(), options, wait: true, ..Default::default() };
    cluster.client()?.admin().with_deadline(TIMEOUT).create_table(request).await?;
    cluster.await_table(name).await
}

/// Returns the variables with those that the row adds.
async fn check_row(api: &Api, table: &str, row: &Value, variables: &Variables) -> anyhow::Result<Variables> {
    let mut call = row.clone();
    let mut variables = variables.clone();
    let fields = call.as_object_mut().context("a row must be an object")?;
    fields.retain(|name, _| !["ok", "error", "until"].contains(&name.as_str()));
    fields.entry("table").or_insert_with(|| table.into());
    substitute(&mut call, &variables);
    let result = api.outcome(call).await?;
    let is_expected = match &result {
        Ok(found) => row.get("ok").is_some_and(|pattern| fits(found, pattern, &mut variables)),
        Err(error) => row["error"] == error.name,
    };
    ensure!(is_expected, "{} returns {result:?} for {row}", api.name);
    Ok(variables)
}

fn substitute(value: &mut Value, variables: &Variables) {
    if let Some(known) = value.as_str().and_then(|name| variables.get(name)) {
        value.clone_from(known);
    }
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(|each| substitute(each, variables)),
        Value::Object(members) => members.values_mut().for_each(|each| substitute(each, variables)),
        _ => {}
    }
}

/// Whether a result matches a pattern. `clients/contract/README.md` describes patterns.
fn fits(found: &Value, pattern: &Value, variables: &mut Variables) -> bool {
    if let Some(bounds) = pattern.get("between") {
        return (bounds[0].as_u64()..=bounds[1].as_u64()).contains(&found.as_u64());
    }
    match (found, pattern) {
        (_, Value::String(name)) if name.starts_with('@') => {
            let is_set = !found.is_null() && found.as_str() != Some("");
            is_set && *variables.entry(name.clone()).or_insert_with(|| found.clone()) == *found
        }
        (Value::Object(_), Value::String(_)) => found["key"] == *pattern,
        (Value::Object(_), Value::Object(members)) => {
            members.iter().all(|(name, pattern)| fits(&found[name], pattern, variables))
        }
        (Value::Array(elements), Value::Array(patterns)) => {
            elements.len() == patterns.len()
                && elements.iter().zip(patterns).all(|(found, pattern)| fits(found, pattern, variables))
        }
        _ => found == pattern,
    }
}

async fn deletes_many_keys(api: &Api, table: &str) -> anyhow::Result<()> {
    let put = |number: usize| json!({ "op": "put", "key": format!("many/{number}"), "value": "" });
    let operations: Vec<_> = (0..MANY_KEYS).map(put).collect();
    api.call(json!({ "op": "batch", "table": table, "operations": operations })).await?;
    let deleted = api.call(json!({ "op": "delete_prefix", "table": table, "prefix": "many/" })).await?;
    ensure!(deleted == MANY_KEYS, "{} has deleted {deleted} keys", api.name);
    let left = api.call(json!({ "op": "scan", "table": table, "prefix": "many/" })).await?;
    ensure!(left == json!([]), "{} has left {left}", api.name);
    Ok(())
}

/// The rows have created this table.
async fn lists_and_deletes_table(cluster: &Cluster, api: &Api, table: &str) -> anyhow::Result<()> {
    cluster.await_table(table).await?;
    let partitions = cluster.partitions(table).await?.len();
    ensure!(partitions == 2, "{} has created {partitions} partitions", api.name);
    let is_listed = async |expected: bool| {
        let names: Vec<String> = serde_json::from_value(api.call(json!({ "op": "list_tables" })).await?)?;
        let is_listed = names.iter().any(|name| name == table);
        ensure!(names.is_sorted() && is_listed == expected, "{} lists {names:?}", api.name);
        Ok(())
    };
    is_listed(true).await?;
    api.call(json!({ "op": "delete_table", "table": table })).await?;
    until("the table is deleted", async || is_listed(false).await).await
}
