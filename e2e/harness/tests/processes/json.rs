//! Tests JSON values: concurrent patches while a leader is killed, filters compared with a model,
//! tables with value constraints, reads that extend the TTL, and invalid requests.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::commands::trilith;
use e2e::curl::{HttpResponse, curl};
use e2e::{Cluster, ClusterOptions, Scenario, TIMEOUT, until};
use proto::v1::value_settings::Constraint;
use proto::v1::{AlterTableRequest, CreateTableRequest, TableOptions, ValueSettings};
use rand::RngExt as _;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use trilith_client::{Condition, Error, GetOptions, Operation, Patch, PutOptions, ScanOptions, Table};

const CLIENTS: u64 = 4;
const INCREMENTS_PER_CLIENT: u64 = 80;
const ITEMS: u64 = 3_000;
/// Enough for a page without a match: with four partitions, a page examines up to 40,000 items.
const ITEMS_TO_SCAN: u64 = 100_000;

#[tokio::test(flavor = "multi_thread")]
async fn json_is_read_and_changed_by_path() -> anyhow::Result<()> {
    let scenario = Scenario::start("json")?;
    let mut cluster = Cluster::form(ClusterOptions::default()).await?;

    a_patch_preserves_other_bytes(&cluster).await?;
    scenario.log("a patch preserves the bytes of other members, with every protocol");
    invalid_patches_are_rejected(&cluster).await?;
    scenario.log("invalid patches are rejected with the right error, and change nothing");
    concurrent_patches_lose_no_update(&scenario, &mut cluster).await?;
    scenario.log("concurrent patches lost no update, even when a leader was killed");
    filters_match_a_model(&scenario, &cluster).await?;
    scenario.log("filters and projections match the model");
    a_selective_filter_continues_after_empty_pages(&cluster).await?;
    scenario.log("a selective filter continues after empty pages");
    a_table_enforces_its_constraint(&cluster).await?;
    scenario.log("a table enforces its value constraint");
    reads_extend_the_ttl(&cluster).await?;
    scenario.log("reads extend the TTL of an item, but not every time");
    cluster.finish()
}

async fn table(cluster: &Cluster, name: &str) -> anyhow::Result<Table> {
    cluster.create_table(name, 4).await?;
    Ok(cluster.client()?.table(name).with_deadline(TIMEOUT))
}

async fn write(table: &Table, operations: Vec<Operation>) -> anyhow::Result<()> {
    for result in table.batch(operations).await {
        result?;
    }
    Ok(())
}

fn merge(patch: &str) -> Patch {
    Patch::Merge(patch.to_owned().into())
}

fn operations(patch: &str) -> Patch {
    Patch::Json(patch.to_owned().into())
}

async fn text(table: &Table, key: &str) -> anyhow::Result<String> {
    let item = table.get(key.to_owned()).await?.with_context(|| format!("{key} does not exist"))?;
    Ok(String::from_utf8(item.value.to_vec())?)
}

async fn patch_by_rest(
    cluster: &Cluster,
    key: &str,
    media_type: &str,
    patch: &str,
    arguments: &[&str],
) -> anyhow::Result<HttpResponse> {
    let address = format!("http://{}/api/v1/kv/{key}", cluster.http_address(1)?);
    let media_type = format!("Content-Type: {media_type}");
    curl(&[&["-X", "PATCH", &address, "-d", patch, "-H", &media_type], arguments].concat()).await
}

async fn a_patch_preserves_other_bytes(cluster: &Cluster) -> anyhow::Result<()> {
    let table = cluster.client()?.table("default");
    let endpoints = cluster.endpoints();
    let value =
        r#"{ "price" : 1.10, "big":[ 12345678901234567890, 1e400 ], "u":"\u00e9", "home": {"city":"Bern"} }"#;
    table.put("doc", value, PutOptions::default()).await?;
    let done = table.patch("doc", merge(r#"{"home":{"zip":3000}}"#), None).await?;
    ensure!(done.applied, "{done:?}");
    let big = r#""big":[ 12345678901234567890, 1e400 ],"u":"\u00e9""#;
    let expected = format!(r#"{{"price":1.10,{big},"home":{{"city":"Bern","zip":3000}}}}"#);
    ensure!(text(&table, "doc").await? == expected, "{}", text(&table, "doc").await?);

    let patch = r#"[{"op":"test","path":"/home/zip","value":3000.0},{"op":"move","from":"/home/city","path":"/city"}]"#;
    let media = "application/json-patch+json";
    let version = format!("If-Match: \"{}\"", done.version);
    let answered = patch_by_rest(cluster, "doc", media, patch, &["-H", &version]).await?;
    ensure!(answered.header("etag").is_some(), "{:?}", answered.headers);
    answered.with_status(200)?;
    patch_by_rest(cluster, "doc", media, "[]", &["-H", &version]).await?.problem(412, "condition-not-met")?;
    trilith(&endpoints, &["patch", "doc", r#"{"price":null}"#]).await?.exited_with(0)?;
    let expected = format!(r#"{{{big},"home":{{"zip":3000}},"city":"Bern"}}"#);
    ensure!(text(&table, "doc").await? == expected, "{}", text(&table, "doc").await?);

    // A projection returns the same bytes through the client, the command line and REST.
    let paths = |paths: &[&str]| GetOptions {
        paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        ..GetOptions::default()
    };
    let part = table.get_with("doc", paths(&["$.big"])).await?.context("gone")?;
    ensure!(part.value == "[ 12345678901234567890, 1e400 ]", "{:?}", part.value);
    let several = table.get_with("doc", paths(&["$.home.zip", "$.no", "$.city"])).await?.context("gone")?;
    ensure!(several.value == r#"{"$.home.zip":3000,"$.city":"Bern"}"#, "{:?}", several.value);
    let printed = trilith(&endpoints, &["get", "doc", "--path", "$.u"]).await?.success()?;
    ensure!(printed == "\"\\u00e9\"\n", "{printed}");
    trilith(&endpoints, &["get", "doc", "--path", "$.no"])
        .await?
        .failed_with(3, "does not match anything")?;
    let address = format!("http://{}/api/v1/kv/doc?path=$.home&path=$.city", cluster.http_address(2)?);
    let shown = curl(&["--globoff", &address]).await?.json(200)?;
    ensure!(shown.get("value") == Some(&json!({"$.home": {"zip": 3000}, "$.city": "Bern"})), "{shown}");
    let address = format!("http://{}/api/v1/kv/doc?path=$.no", cluster.http_address(2)?);
    let shown = curl(&["--globoff", &address]).await?.json(200)?;
    ensure!(shown.get("value").is_none() && shown.get("version").is_some(), "{shown}");
    Ok(())
}

async fn invalid_patches_are_rejected(cluster: &Cluster) -> anyhow::Result<()> {
    let table = cluster.client()?.table("default");
    let endpoints = cluster.endpoints();
    table.put("text", "hello", PutOptions::default()).await?;
    table.put("json", r#"{"a":1}"#, PutOptions::default()).await?;
    let merging = "application/merge-patch+json";
    let listed = "application/json-patch+json";
    for (key, media, patch, status, kind) in [
        ("text", merging, "{}", 409, "value-not-json"),
        ("absent", listed, "[]", 404, "no-such-key"),
        ("json", listed, r#"[{"op":"test","path":"/a","value":2}]"#, 409, "patch-test-failed"),
        (
            "json",
            listed,
            r#"[{"op":"add","path":"/b","value":1},{"op":"remove","path":"/c"}]"#,
            409,
            "no-such-path",
        ),
        ("json", listed, r#"[{"op":"add","path":"a","value":1}]"#, 400, "invalid-request"),
        ("json", listed, "{}", 400, "invalid-request"),
        ("json", merging, "{", 400, "invalid-request"),
        ("json", "application/json", "{}", 415, "unsupported-media-type"),
    ] {
        patch_by_rest(cluster, key, media, patch, &[]).await?.problem(status, kind).context(patch)?;
    }
    ensure!(text(&table, "json").await? == r#"{"a":1}"#, "a rejected patch changed the value");
    ensure!(table.get("absent").await?.is_none(), "a rejected patch created an item");
    for (arguments, status, says) in [
        (vec!["patch", "json", "[{}]", "--json-patch"], 1, "operation 0 of the patch: missing field `op`"),
        (vec!["patch", "text", "{}"], 1, "the value is not JSON: expected a value at byte 0"),
        (vec!["patch", "json", "{}", "--if-version", "999999"], 3, "not patched"),
        (vec!["get", "json", "--path", "$.a["], 1, "at character 5 of the path"),
        (vec!["get", "text", "--path", "$"], 1, "not JSON"),
        (vec!["scan", "--filter", "$.a = 1"], 1, "at character 5 of the filter"),
        (vec!["scan", "--path", "a"], 1, "`$` at the start of the path"),
        (
            vec!["table", "create", "bad", "--values", "any", "--schema", "/dev/null"],
            2,
            "requires --values json",
        ),
    ] {
        trilith(&endpoints, &arguments).await?.failed_with(status, says)?;
    }
    let address = cluster.http_address(0)?;
    for query in ["filter=%24.a+%3D%3D", "path=%24..a"] {
        let address = format!("http://{address}/api/v1/kv/range?{query}");
        curl(&[&address]).await?.problem(400, "invalid-request").context(query)?;
    }
    Ok(())
}

/// Each client increments the same number with compare-and-set patches.
async fn concurrent_patches_lose_no_update(scenario: &Scenario, cluster: &mut Cluster) -> anyhow::Result<()> {
    let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
    let key = "counter";
    table.put(key, r#"{"n":0,"by":{}}"#, PutOptions::default()).await?;
    let counted = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        // Each worker has its own client id.
        let table = cluster.client()?.table("default").with_deadline(TIMEOUT);
        clients.spawn(count(table, key, client, Arc::clone(&counted)));
    }
    let half = CLIENTS * INCREMENTS_PER_CLIENT / 2;
    until("half of the increments are done", async || {
        ensure!(counted.load(Ordering::Acquire) >= half, "{} counted", counted.load(Ordering::Acquire));
        Ok(())
    })
    .await?;
    let leader = cluster.leader_of(cluster.partition_of("default", key.as_bytes()).await?).await?;
    cluster.kill9(leader)?;
    scenario.log(format_args!("the leader, node {leader}, was killed"));
    let mut unknown = BTreeMap::new();
    while let Some(client) = clients.join_next().await {
        let (client, unknown_count) = client??;
        unknown.insert(client, unknown_count);
    }
    cluster.start(leader).await?;
    cluster.await_healthy().await?;
    let found: Value = serde_json::from_str(&text(&table, key).await?)?;
    let number = |value: Option<&Value>| value.and_then(Value::as_u64).unwrap_or(0);
    let mut sum = 0;
    for client in 0..CLIENTS {
        let of_client = number(found.get("by").and_then(|by| by.get(client.to_string())));
        let max = INCREMENTS_PER_CLIENT + unknown.get(&client).copied().unwrap_or(0);
        ensure!(
            (INCREMENTS_PER_CLIENT..=max).contains(&of_client),
            "client {client} counted {INCREMENTS_PER_CLIENT} (at most {max}): {found}"
        );
        sum += of_client;
    }
    ensure!(number(found.get("n")) == sum, "the sum is not what was counted: {found}");
    scenario.log(format_args!(
        "{sum} increments by {CLIENTS} clients, {} with unknown outcome",
        unknown.values().sum::<u64>()
    ));
    Ok(())
}

/// Increments the counter. Returns the number of attempts with an unknown outcome.
async fn count(table: Table, key: &str, client: u64, counted: Arc<AtomicU64>) -> anyhow::Result<(u64, u64)> {
    let mut done = 0;
    let mut unknown = 0;
    while done < INCREMENTS_PER_CLIENT {
        let read: Value = match table.get(key.to_owned()).await {
            Ok(item) => serde_json::from_slice(&item.context("the counter is gone")?.value)?,
            Err(Error::Unavailable(_) | Error::DeadlineExceeded(_)) => continue,
            Err(error) => return Err(error.into()),
        };
        let number = read.get("n").and_then(Value::as_u64).context("no number")?;
        let mine =
            read.get("by").and_then(|by| by.get(client.to_string())).and_then(Value::as_u64).unwrap_or(0);
        let next = number + 1;
        let mine = mine + 1;
        let patch = json!([
            {"op": "test", "path": "/n", "value": number},
            {"op": "replace", "path": "/n", "value": next},
            {"op": "add", "path": format!("/by/{client}"), "value": mine},
        ]);
        match table.patch(key.to_owned(), operations(&patch.to_string()), None).await {
            Ok(_) => {
                done += 1;
                counted.fetch_add(1, Ordering::AcqRel);
            }
            // Another client has changed the number in between.
            Err(Error::Unsuitable(why)) if why.message.contains("the value is different") => {}
            Err(Error::Unavailable(_)) => {}
            Err(Error::OutcomeUnknown(_) | Error::DeadlineExceeded(_)) => unknown += 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok((client, unknown))
}

/// A filter as a function.
type Holds = fn(&Person) -> bool;

#[derive(Debug, Clone)]
struct Person {
    age: i64,
    city: &'static str,
    tags: Vec<&'static str>,
    left: bool,
}

async fn filters_match_a_model(scenario: &Scenario, cluster: &Cluster) -> anyhow::Result<()> {
    let table = table(cluster, "people").await?;
    let mut random = scenario.random(1);
    let cities = ["Bern", "Genf", "Basel"];
    let tags = ["a", "b", "c", "d"];
    let mut model = BTreeMap::new();
    let mut puts = Vec::new();
    for n in 0..ITEMS {
        let key = format!("p{n:05}");
        if n % 10 == 9 {
            puts.push(Operation::put(key, "no JSON", PutOptions::default()));
            continue;
        }
        let person = Person {
            age: random.random_range(-5..90),
            city: cities[random.random_range(0..cities.len())],
            tags: tags.into_iter().filter(|_| random.random_bool(0.4)).collect(),
            left: random.random_bool(0.2),
        };
        let mut value = json!({"age": person.age, "home": {"city": person.city}, "tags": person.tags});
        if person.left {
            value["left"] = Value::Null;
        }
        puts.push(Operation::put(key.clone(), value.to_string(), PutOptions::default()));
        model.insert(key, person);
    }
    write(&table, puts).await?;
    let filters: [(&str, Holds); 8] = [
        ("$.age >= 18", |person| person.age >= 18),
        ("$.age < 1.85e1 and $.home.city == 'Bern'", |person| person.age < 19 && person.city == "Bern"),
        ("not exists($.left)", |person| !person.left),
        ("$.left == null or $.tags[*] == 'd'", |person| person.left || person.tags.contains(&"d")),
        ("$.home.city in ['Genf', \"Basel\"]", |person| person.city != "Bern"),
        ("starts_with($.home.city, 'B') and not contains($.tags, 'a')", |person| {
            person.city.starts_with('B') && !person.tags.contains(&"a")
        }),
        ("$.tags[*] != 'a'", |person| !person.tags.contains(&"a")),
        ("$.age == 1000", |_| false),
    ];
    for (filter, holds) in filters {
        for reverse in [false, true] {
            let limit = random.random_bool(0.5).then(|| random.random_range(1..500));
            let options = ScanOptions {
                filter: filter.to_owned(),
                paths: vec!["$.age".to_owned()],
                reverse,
                limit,
                ..ScanOptions::default()
            };
            let mut expected: Vec<_> = model
                .iter()
                .filter(|(_, person)| holds(person))
                .map(|(key, person)| format!("{key} {}", person.age))
                .collect();
            if reverse {
                expected.reverse();
            }
            expected.truncate(limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX)));
            let mut found = Vec::new();
            let mut scan = table.scan(options);
            while let Some(page) = scan.next_page().await {
                for item in page?.items {
                    let key = String::from_utf8_lossy(&item.key);
                    let value = String::from_utf8_lossy(&item.value);
                    found.push(format!("{key} {value}"));
                }
            }
            ensure!(
                found == expected,
                "{filter}, reverse {reverse}, limit {limit:?}: {found:?}, not {expected:?}"
            );
        }
    }
    Ok(())
}

/// A scan of many items with two matches. The number of items examined per page is limited, so
/// there are empty pages.
async fn a_selective_filter_continues_after_empty_pages(cluster: &Cluster) -> anyhow::Result<()> {
    let table = table(cluster, "many").await?;
    let low = ITEMS_TO_SCAN / 3;
    let high = ITEMS_TO_SCAN - 1;
    for from in (0..ITEMS_TO_SCAN).step_by(10_000) {
        let put = |n: u64| {
            let wanted = n == low || n == high;
            Operation::put(format!("k{n:07}"), format!(r#"{{"wanted":{wanted}}}"#), PutOptions::default())
        };
        write(&table, (from..from + 10_000).map(put).collect()).await?;
    }
    let keys = [format!("k{low:07}"), format!("k{high:07}")];
    let scan = ["scan", "-t", "many", "--keys-only", "--filter", "$.wanted == true"];
    let printed = trilith(&cluster.endpoints(), &scan).await?.success()?;
    ensure!(printed == format!("{}\n{}\n", keys[0], keys[1]), "expected both items");
    let mut cursor = String::new();
    let mut found = Vec::new();
    let mut pages = 0;
    let mut empty = 0;
    loop {
        let query = "filter=%24.wanted+%3D%3D+true&keysOnly=true";
        let address = format!(
            "http://{}/api/v1/tables/many/kv/range?{query}{cursor}",
            cluster.http_address(pages % 3)?
        );
        let page = curl(&[&address]).await?.json(200)?;
        let items = page.get("items").and_then(Value::as_array).context("no items")?.clone();
        empty += usize::from(items.is_empty());
        found.extend(items.iter().filter_map(|item| item.get("key")?.as_str().map(str::to_owned)));
        pages += 1;
        match page.get("cursor").and_then(Value::as_str) {
            Some(next) => {
                cursor.clear();
                write!(cursor, "&cursor={next}")?;
            }
            None => break,
        }
        ensure!(pages < 1_000, "the scan does not finish");
    }
    ensure!(found == keys, "{found:?}");
    ensure!(pages >= 2, "a page examines too many items: {pages} pages, {empty} empty");
    Ok(())
}

async fn a_table_enforces_its_constraint(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.client()?.admin();
    let endpoints = cluster.endpoints();
    let folder = tempfile::tempdir()?;
    let schema = folder.path().join("person.json");
    let file = schema.display().to_string();
    for (bad, says) in [
        ("{", "the schema is not JSON"),
        (r#"{"type":"strin"}"#, "the schema is invalid"),
        (r#"{"$ref":"https://example.com/person"}"#, "a part of the same schema"),
        (r##"{"items":{"$ref":"#"}}"##, "is recursive"),
        (r#"{"pattern":"(?<=a)b"}"#, "the schema is invalid"),
    ] {
        fs::write(&schema, bad)?;
        let create = ["table", "create", "persons", "--values", "json", "--schema", &file];
        trilith(&endpoints, &create).await?.failed_with(1, says)?;
    }
    let person =
        r#"{"type":"object","required":["name"],"properties":{"age":{"type":"integer","minimum":0}}}"#;
    fs::write(&schema, person)?;
    trilith(&endpoints, &["table", "create", "persons", "--values", "json", "--schema", &file])
        .await?
        .exited_with(0)?;
    let table = cluster.client()?.table("persons").with_deadline(TIMEOUT);
    // The partitions receive the constraint through their logs, with a short delay.
    until("the table rejects values that are not JSON", async || {
        match table.put("probe", "text", PutOptions::default()).await {
            Err(Error::Unsuitable(why)) if why.message.contains("the value is not JSON") => Ok(()),
            other => anyhow::bail!("{other:?}"),
        }
    })
    .await?;
    let put = async |value: &str| table.put("ann", value.to_owned(), PutOptions::default()).await;
    put(r#"{"name":"Ann","age":42}"#).await?;
    for (value, says) in [
        ("[]", "is not of type"),
        ("{}", "\"name\" is a required property"),
        (r#"{"name":"Ann","age":-1}"#, "at /age"),
    ] {
        match put(value).await {
            Err(Error::Unsuitable(why)) if why.message.contains(says) => {}
            other => anyhow::bail!("{value}: {other:?}, not {says}"),
        }
    }
    match table.patch("ann", merge(r#"{"name":null}"#), Some(Condition::Exists)).await {
        Err(Error::Unsuitable(why)) if why.message.contains("required") => {}
        other => anyhow::bail!("{other:?}"),
    }
    ensure!(text(&table, "ann").await? == r#"{"name":"Ann","age":42}"#, "a rejected patch changed the value");
    let address = format!("http://{}/api/v1/tables/persons/kv/bob", cluster.http_address(2)?);
    let json = ["-H", "Content-Type: application/json"];
    curl(&[&["-X", "PUT", &address, "-d", r#"{"value":{}}"#], &json[..]].concat())
        .await?
        .problem(422, "value-violates-constraint")?;

    // Existing items stay when a constraint is added.
    let old = self::table(cluster, "older").await?;
    old.put("old", "text", PutOptions::default()).await?;
    let values = ValueSettings { constraint: Constraint::JsonOnly.into(), ..ValueSettings::default() };
    let alter = AlterTableRequest {
        name: "older".to_owned(),
        options: Some(TableOptions { values: Some(values), ..TableOptions::default() }),
        ..AlterTableRequest::default()
    };
    admin.alter_table(alter).await?;
    until("the altered table rejects text", async || {
        ensure!(old.put("new", "text", PutOptions::default()).await.is_err(), "text is still accepted");
        Ok(())
    })
    .await?;
    ensure!(text(&old, "old").await? == "text", "an existing item has changed");
    let shown = trilith(&endpoints, &["table", "list"]).await?.success()?;
    ensure!(shown.contains("json, schema"), "{shown}");
    Ok(())
}

async fn reads_extend_the_ttl(cluster: &Cluster) -> anyhow::Result<()> {
    const TOUCH: Duration = Duration::from_secs(600);
    let request = CreateTableRequest {
        name: "sessions".to_owned(),
        partitions: 2,
        wait: true,
        options: Some(TableOptions {
            touch_on_read_ms: Some(u64::try_from(TOUCH.as_millis())?),
            ..TableOptions::default()
        }),
        ..CreateTableRequest::default()
    };
    cluster.client()?.admin().create_table(request).await?;
    let table = cluster.client()?.table("sessions").with_deadline(TIMEOUT);
    let options = PutOptions { ttl: Some(Duration::from_secs(60)), ..PutOptions::default() };
    let put = table.put("session", "abc", options).await?;
    until("a read extends the TTL", async || {
        let item = table.get("session").await?.context("the item is missing")?;
        ensure!(item.ttl_ms > Some(500_000), "{:?} ms are left", item.ttl_ms);
        ensure!(item.version == put.version, "the version has changed");
        Ok(())
    })
    .await?;
    let deadline =
        async || anyhow::Ok(table.get("session").await?.context("the item is missing")?.expires_at_ms);
    let first = deadline().await?;
    for _ in 0..50 {
        ensure!(deadline().await? == first, "the expiry was moved before a tenth of the TTL had passed");
    }
    table.put("endless", "abc", PutOptions::default()).await?;
    ensure!(
        table.get("endless").await?.context("the item is missing")?.expires_at_ms.is_none(),
        "the item has a TTL"
    );
    // A single read can extend the TTL, without the table's setting.
    let plain = cluster.client()?.table("default").with_deadline(TIMEOUT);
    plain.put("brief", "abc", options).await?;
    let options = GetOptions { touch: Some(TOUCH), ..GetOptions::default() };
    let item = plain.get_with("brief", options).await?.context("the item is missing")?;
    ensure!(item.ttl_ms > Some(500_000), "{:?} ms are left", item.ttl_ms);
    ensure!(
        plain.get("brief").await?.context("the item is missing")?.ttl_ms > Some(500_000),
        "the new TTL was not stored"
    );
    Ok(())
}
