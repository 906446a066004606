//! The tables in `clients/contract`.

use anyhow::ensure;
use e2e::driver::JsonBytes;
use serde_json::{Value, json};

use super::languages::{Language, NO_NODE};

/// Compares the decisions of a client with the tables. The Rust client's own tests compare those about
/// retries and errors.
pub async fn check(language: &Language) -> anyhow::Result<()> {
    let driver = language.start(NO_NODE, &[])?;
    let name = &language.name;
    for row in rows(include_str!("../../../../../clients/contract/slots.json"))? {
        let key: JsonBytes = serde_json::from_value(json!({ "hex": row["key"] }))?;
        let slot = driver.call(json!({ "op": "slot", "key": key })).await??;
        ensure!(slot == row["slot"], "{name} returns the slot {slot} for {row}");
    }
    if name == "rust" {
        return driver.finish().await;
    }
    let reasons = rows(include_str!("../../../../../clients/contract/reasons.json"))?;
    let mut decisions = rows(include_str!("../../../../../clients/contract/retry.json"))?;
    for reason in &reasons {
        for mut case in serde_json::from_value::<Vec<Value>>(reason["decisions"].clone())? {
            case["failure"] = reason["status"].clone();
            decisions.push(case);
        }
    }
    for row in decisions {
        let mut call = row.clone();
        call["op"] = "decide".into();
        let decision = driver.call(call).await??;
        ensure!(decision == row["decision"], "{name} decides {decision} for {row}");
    }
    for row in rows(include_str!("../../../../../clients/contract/errors.json"))?.into_iter().chain(reasons) {
        let error = driver.call(json!({ "op": "error", "status": row["status"] })).await??;
        let mut fields = row["fields"].as_object().into_iter().flatten();
        let has_fields = fields.all(|(field, value)| error[field] == *value);
        ensure!(has_fields && error["error"] == row["error"], "{name} returns {error} for {row}");
    }
    driver.finish().await
}

fn rows(json: &str) -> anyhow::Result<Vec<Value>> {
    Ok(serde_json::from_str(json)?)
}
