//! The commands in `clients/contract/commands.json` on a real cluster, and the collections that they leave.

use anyhow::{Context as _, ensure};
use e2e::Cluster;
use serde_json::{Value, json};

use super::languages::Language;

/// Checks the replies that a client returns, and how its scans and watches show collections.
pub async fn check(cluster: &Cluster, language: &Language) -> anyhow::Result<()> {
    let name = &language.name;
    let table = format!("commands-{name}");
    cluster.create_table(&table, 2).await?;
    let driver = language.start(&cluster.endpoints(), &[])?;
    let mut watch =
        driver.begin(json!({ "op": "watch", "table": table, "prefix": "list", "events": 1 })).await?;
    watch.result().await??;

    let rows: Vec<Value> =
        serde_json::from_str(include_str!("../../../../../clients/contract/commands.json"))?;
    for row in rows {
        let call = json!({ "op": "command", "table": table, "arguments": row["arguments"] });
        match driver.call(call).await? {
            Ok(mut reply) => {
                normalise_numbers(&mut reply)?;
                ensure!(row.get("ok") == Some(&reply), "{name} returns {reply} for {row}");
            }
            Err(error) => {
                let code = row["code"].as_str().unwrap_or_default();
                let is_expected =
                    row["error"] == error.name && error.code == code && error.message.contains(code);
                ensure!(is_expected, "{name} returns {error:?} for {row}");
            }
        }
    }

    let watched = watch.result().await??;
    let event = ["kind", "key", "value", "content"].map(|field| &watched["events"][0][field]);
    ensure!(json!(event) == json!(["put", "list", "", "list"]), "{name} reports {watched}");
    let items = driver.call(json!({ "op": "scan", "table": table })).await??;
    let items = items.as_array().context("a scan returns a list")?;
    let contents: Value = items.iter().map(|item| json!([item["key"], item["content"]])).collect();
    let expected = json!([
        ["hash", "hash"],
        ["list", "list"],
        ["stream", "stream"],
        ["string", "bytes"],
        ["zset", "sorted_set"],
        [{ "hex": "ff" }, "set"],
    ]);
    ensure!(contents == expected, "{name} finds {contents}");
    driver.finish().await
}

/// Each language has its own notation of floating-point numbers.
fn normalise_numbers(reply: &mut Value) -> anyhow::Result<()> {
    if let Some(Value::String(number)) = reply.get_mut("number") {
        *number = number.parse::<f64>()?.to_string();
    }
    reply.as_array_mut().into_iter().flatten().try_for_each(normalise_numbers)
}
