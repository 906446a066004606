//! Random calls on a real cluster. Each client has its own table, and all must get the same results.

use std::collections::HashMap;

use anyhow::{Context as _, ensure};
use e2e::driver::{Call, Driver};
use e2e::{Cluster, Scenario, TIMEOUT, index_model, until};
use futures::future::try_join_all;
use proto::v1::CreateTableRequest;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use trilith_client::QueryOptions;

use super::languages::Language;

const CALLS: usize = 2000;
/// The changes that a watch must report while the calls run. There are more.
const EVENTS: usize = 100;
/// The largest value that a node accepts by default. It exceeds the default limits of gRPC libraries.
const LARGE_VALUE: usize = 8 << 20;

/// Runs the same calls with all clients, and compares their results with those of the first one.
pub async fn run(scenario: &Scenario, cluster: &Cluster, languages: &[Language]) -> anyhow::Result<()> {
    let mut clients = try_join_all(languages.iter().map(|language| Client::start(cluster, language))).await?;
    let watch = json!({ "op": "watch", "prefix": "{a}", "events": EVENTS });
    let mut watches = try_join_all(clients.iter().map(|client| client.watch(&watch))).await?;
    let mut random = scenario.random(1);
    let calls: Vec<_> = (0..CALLS).map(|_| random_call(&mut random)).collect();
    let results = try_join_all(clients.iter_mut().map(|client| client.call_all(&calls))).await?;
    for (number, call) in calls.iter().enumerate() {
        let results: Vec<_> = results.iter().map(|results| results[number].clone()).collect();
        compare(&clients, &results, &format!("call {number}, {call}"))?;
    }
    compare(&clients, &events(&mut watches).await?, "the watch")?;

    let scan = json!({ "op": "scan", "prefix": "{a}" });
    let items = clients.first_mut().context("there is no client")?.call(&scan).await?;
    let count = items.as_array().context("a scan returns a list")?.len();
    let watch = json!({ "op": "watch", "prefix": "{a}", "with_items": true, "events": count });
    let mut watches = try_join_all(clients.iter().map(|client| client.watch(&watch))).await?;
    compare(&clients, &events(&mut watches).await?, "the watch with items")?;
    scenario.log(format_args!("{CALLS} calls and two watches have the same results in all languages"));

    try_join_all(clients.iter().map(Client::fail_transactions)).await?;
    try_join_all(clients.iter().map(Client::transfer_large_value)).await?;
    try_join_all(clients.iter().map(|client| client.driver.finish())).await?;
    Ok(())
}

async fn events(watches: &mut [Call]) -> anyhow::Result<Vec<Value>> {
    let mut all = Vec::new();
    for watch in watches {
        let mut events = watch.result().await??["events"].take();
        // Revisions differ between tables.
        for event in events.as_array_mut().context("a watch returns its events")? {
            event["revision"].take();
        }
        all.push(events);
    }
    Ok(all)
}

fn compare(clients: &[Client<'_>], results: &[Value], what: &str) -> anyhow::Result<()> {
    let expected = results.first().context("there is no client")?;
    for (client, result) in clients.iter().zip(results) {
        ensure!(result == expected, "{what}: {} returns {result} instead of {expected}", client.name);
    }
    Ok(())
}

/// A client with its own table.
struct Client<'a> {
    name: &'a str,
    table: String,
    driver: Driver,
    /// The versions of each key in the order in which they were returned. They differ between tables, so
    /// their positions in these lists are compared instead.
    versions: HashMap<String, Vec<u64>>,
}

impl<'a> Client<'a> {
    async fn start(cluster: &Cluster, language: &'a Language) -> anyhow::Result<Self> {
        let table = format!("same-{}", language.name);
        let mut indexes = index_model::indexes();
        indexes.push(index_model::number_index());
        let request = CreateTableRequest {
            name: table.clone(),
            partitions: 4,
            wait: true,
            indexes,
            ..CreateTableRequest::default()
        };
        let client = cluster.client()?;
        client.admin().with_deadline(TIMEOUT).create_table(request).await?;
        until("the indexes are ready", async || {
            for index in ["city", "number"] {
                client.table(&table).query_count(index, &QueryOptions::default()).await?;
            }
            Ok(())
        })
        .await?;
        let driver = language.start(&cluster.endpoints(), &[])?;
        Ok(Self { name: &language.name, table, driver, versions: HashMap::new() })
    }

    /// Runs calls, one after the other.
    async fn call_all(&mut self, calls: &[Value]) -> anyhow::Result<Vec<Value>> {
        let mut results = Vec::with_capacity(calls.len());
        for call in calls {
            results.push(self.call(call).await?);
        }
        Ok(results)
    }

    /// Runs a call, and returns its result in a form that does not depend on the table.
    async fn call(&mut self, call: &Value) -> anyhow::Result<Value> {
        let mut own = call.clone();
        own["table"] = self.table.as_str().into();
        self.insert_versions(&mut own);
        match self.driver.call(own).await? {
            Ok(mut result) => {
                self.normalise(call, &mut result);
                Ok(result)
            }
            Err(error) => Ok(json!({ "error": error.name })),
        }
    }

    /// Starts a watch, and returns when its position is certain.
    async fn watch(&self, watch: &Value) -> anyhow::Result<Call> {
        let mut watch = watch.clone();
        watch["table"] = self.table.as_str().into();
        let mut call = self.driver.begin(watch).await?;
        ensure!(call.result().await?? == true, "{}: the watch has not begun", self.name);
        Ok(call)
    }

    /// Replaces the versions in conditions, which are positions from the end of the list of versions.
    fn insert_versions(&self, call: &mut Value) {
        let versions = self.versions.get(&call["key"].to_string());
        let version = |back: &Value| {
            let versions = versions?;
            let back = usize::try_from(back.as_u64()?).ok()?;
            versions.iter().rev().nth(back).copied()
        };
        for place in ["/version", "/if/version"] {
            if let Some(back) = call.pointer_mut(place) {
                *back = version(back).unwrap_or_default().into();
            }
        }
        for list in ["if", "then", "else", "operations"] {
            for inner in call.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
                self.insert_versions(inner);
            }
        }
    }

    /// Replaces each version by its position, and the remaining TTL by whether there is one.
    fn normalise(&mut self, call: &Value, result: &mut Value) {
        let inner = match result.get("succeeded") {
            Some(Value::Bool(true)) => &call["then"],
            Some(_) => &call["else"],
            None => &call["operations"],
        };
        let results = result.get_mut("results").and_then(Value::as_array_mut);
        for (call, result) in inner.as_array().into_iter().flatten().zip(results.into_iter().flatten()) {
            match result.get_mut("ok") {
                Some(result) => self.normalise(call, result),
                None => *result = result["error"].take(),
            }
        }
        // The items of a scan or a query have their own keys.
        for item in result.as_array_mut().into_iter().flatten() {
            let key = item.clone();
            self.normalise(&key, item);
            if call["keys_only"] == true {
                item["value"] = Value::Null;
            }
        }
        if let Some(version) = result.get_mut("version").filter(|version| **version != 0) {
            let versions = self.versions.entry(call["key"].to_string()).or_default();
            let found = version.as_u64().unwrap_or_default();
            let position = versions.iter().position(|known| *known == found).unwrap_or_else(|| {
                versions.push(found);
                versions.len() - 1
            });
            *version = format!("version {position}").into();
        }
        if let Some(ttl) = result.get_mut("ttl_ms") {
            *ttl = true.into();
        }
    }

    /// A transaction whose second operation fails must name it, and must not apply the first one.
    async fn fail_transactions(&self) -> anyhow::Result<()> {
        let name = self.name;
        let table = &self.table;
        let value = r#"{"m":"same"}"#;
        let first = json!({ "op": "put", "key": "{t}1", "value": value });
        for (second, expected) in [
            (
                json!({ "op": "put", "key": "{t}2", "value": "1", "if": { "exists": true } }),
                "ConditionNotMet",
            ),
            (json!({ "op": "put", "key": "{t}2", "value": value }), "UniqueViolation"),
        ] {
            let txn = json!({ "op": "txn", "table": table, "if": [], "then": [first, second] });
            let result = self.driver.call(txn).await?;
            let is_named = result
                .as_ref()
                .is_err_and(|error| error.name == expected && error.message.contains("then[1]"));
            ensure!(is_named, "{name}: {result:?}");
            let exists = self.driver.call(json!({ "op": "exists", "table": table, "key": "{t}1" })).await??;
            ensure!(exists == false, "{name}: a part of the transaction was applied");
        }
        Ok(())
    }

    async fn transfer_large_value(&self) -> anyhow::Result<()> {
        let table = &self.table;
        let value = "v".repeat(LARGE_VALUE);
        let put = json!({ "op": "put", "table": table, "key": "large", "value": value });
        self.driver.call(put).await??;
        let item = self.driver.call(json!({ "op": "get", "table": table, "key": "large" })).await??;
        ensure!(item["value"] == value, "{}: the large value has changed", self.name);
        Ok(())
    }
}

/// A random call on a few keys. Versions in conditions are positions: see `Client::insert_versions`.
fn random_call(random: &mut StdRng) -> Value {
    let key = match random.random_range(0..8) {
        0 => json!({ "hex": format!("ff0{}", random.random_range(0..3)) }),
        1..=3 => format!("b{}", random.random_range(0..5)).into(),
        _ => tagged_key(random),
    };
    let mut call = match random.random_range(0..20) {
        0..=5 => random_operation(random, &key),
        6 => json!({ "op": "get", "key": key, "stale": false, "paths": ["$.n"] }),
        7 => {
            let key = format!("n{}", random.random_range(0..3));
            let by = random.random_range(-9..9);
            json!({ "op": "add", "key": key, "by": by })
        }
        8 => json!({ "op": "add", "key": key, "by": 1 }),
        9 => json!({ "op": "patch", "key": key, "merge": document(random) }),
        10 => json!({
            "op": "patch", "key": key, "json_patch": r#"[{"op":"replace","path":"/c","value":"oslo"}]"#,
        }),
        11..=13 => {
            let mut operations = operations(random);
            let atomic = random.random_bool(0.5);
            if !atomic {
                operations.push(random_operation(random, &key));
            }
            json!({ "op": "batch", "operations": operations, "atomic": atomic })
        }
        14..=15 => {
            let mut compare = condition(random);
            compare["key"] = tagged_key(random);
            json!({ "op": "txn", "if": [compare], "then": operations(random), "else": operations(random) })
        }
        16..=17 => {
            let prefix = ["", "{a}", "b"][random.random_range(0..3)];
            let filter = ["", "", "$.n >= 4"][random.random_range(0..3)];
            let limit = random.random_range(1..20);
            let reverse = random.random_bool(0.5);
            let keys_only = random.random_bool(0.2);
            json!({
                "op": "scan", "prefix": prefix, "filter": filter, "limit": limit, "reverse": reverse,
                "keys_only": keys_only,
            })
        }
        18 => json!({ "op": "query", "index": "city", "equals": "rome", "limit": random.random_range(1..9) }),
        _ => {
            let reverse = random.random_bool(0.5);
            json!({ "op": "query", "index": "number", "from": "2", "to": "7", "reverse": reverse })
        }
    };
    if call["op"] == "patch" && random.random_bool(0.3) {
        call["if"] = condition(random);
    }
    call
}

/// Operations on keys of one slot.
fn operations(random: &mut StdRng) -> Vec<Value> {
    let count = random.random_range(1..5);
    let operation = |_| {
        let key = tagged_key(random);
        random_operation(random, &key)
    };
    (0..count).map(operation).collect()
}

fn random_operation(random: &mut StdRng, key: &Value) -> Value {
    let mut call = match random.random_range(0..10) {
        0..=1 => return json!({ "op": "get", "key": key }),
        2 => return json!({ "op": "exists", "key": key }),
        3..=4 => json!({ "op": "put", "key": key, "value": format!("v{}", random.random_range(0..100)) }),
        5..=6 => json!({
            "op": "put", "key": key, "value": document(random), "content": "json", "ttl_ms": 3_600_000,
        }),
        7 => json!({ "op": "add", "key": key, "by": random.random_range(-9..9) }),
        8 => json!({ "op": "patch", "key": key, "merge": document(random) }),
        _ => json!({ "op": "delete", "key": key }),
    };
    if random.random_bool(0.3) {
        call["if"] = condition(random);
    }
    call
}

/// A JSON value with members for the indexes of `index_model`. One of them is unique.
fn document(random: &mut StdRng) -> String {
    let city = ["rome", "oslo", "lima"][random.random_range(0..3)];
    let number = random.random_range(0..10);
    let mail = random.random_range(0..12);
    json!({ "c": city, "n": number, "m": format!("m{mail}") }).to_string()
}

fn condition(random: &mut StdRng) -> Value {
    match random.random_range(0..4) {
        0 => json!({ "absent": true }),
        1 => json!({ "exists": true }),
        _ => json!({ "version": random.random_range(0..2) }),
    }
}

fn tagged_key(random: &mut StdRng) -> Value {
    format!("{{a}}{}", random.random_range(0..6)).into()
}
