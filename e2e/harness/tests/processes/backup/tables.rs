//! A dropped table returns with everything that belongs to it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::index_model::index;
use e2e::{Scenario, TIMEOUT, key_count};
use proto::v1::value_settings::Constraint;
use proto::v1::{
    CreateTableRequest, DescribeTableRequest, DropTableRequest, IndexType, RestoreTableRequest, TableOptions,
    ValueSettings,
};
use trilith_client::{ContentKind, Error, Item, PutOptions, QueryFilter, QueryOptions, ScanOptions, Table};

use super::{BackupStore, admin, await_table, back_up, restore};

const PEOPLE: &str = "people";
const MIXED: &str = "mixed";
const TTL: Duration = Duration::from_secs(3_600);
/// The TTL that an item may lose between the backup and the comparison.
const TOLERANCE_MS: u64 = 60_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_table_returns_completely() -> anyhow::Result<()> {
    let scenario = Scenario::start("backup-tables")?;
    let store = BackupStore::start().await?;
    let cluster = store.cluster(0).await?;
    let client = cluster.client()?;
    let admin = admin(&cluster)?;
    let values = ValueSettings {
        constraint: Constraint::JsonOnly.into(),
        schema: Bytes::from_static(br#"{"type":"object","required":["city"]}"#),
    };
    let request = CreateTableRequest {
        name: PEOPLE.to_owned(),
        partitions: 3,
        buckets: 16,
        indexes: vec![index("city", "$.city", IndexType::String)],
        wait: true,
        options: Some(TableOptions {
            default_ttl_ms: Some(7_200_000),
            values: Some(values),
            ..TableOptions::default()
        }),
        ..CreateTableRequest::default()
    };
    admin.create_table(request).await?;
    cluster.create_table(MIXED, 4).await?;
    let people = client.table(PEOPLE).with_deadline(TIMEOUT);
    for number in 0..100 {
        let value = format!(r#"{{"city":"city-{}"}}"#, number % 10);
        people.put(format!("person-{number}"), value, PutOptions::default()).await?;
    }
    let mixed = client.table(MIXED).with_deadline(TIMEOUT);
    for number in 0..90_u8 {
        let content = [ContentKind::Bytes, ContentKind::Text, ContentKind::Json][usize::from(number) % 3];
        let ttl = number.is_multiple_of(2).then_some(TTL);
        let options = PutOptions { ttl, content, ..PutOptions::default() };
        mixed.put(vec![number, 0xff], number.to_string(), options).await?;
    }
    let settings = async |name: &str| {
        let described = admin
            .describe_table(DescribeTableRequest { name: name.to_owned(), ..DescribeTableRequest::default() })
            .await?;
        let table = described.table.context("the table is not described")?;
        anyhow::Ok((table.buckets, table.partitions, table.replicas, table.default_ttl_ms, table.settings))
    };
    let settings_before = settings(PEOPLE).await?;
    let people_before = items(&people).await?;
    let mixed_before = items(&mixed).await?;
    back_up(&admin).await?;
    for name in [PEOPLE, MIXED] {
        admin.drop_table(DropTableRequest { name: name.to_owned() }).await?;
        restore(&admin, name, name).await?;
    }
    scenario.log("both tables were dropped and restored");

    let settings_after = settings(PEOPLE).await?;
    ensure!(settings_after == settings_before, "{settings_after:?}, expected {settings_before:?}");
    check_items(&people_before, &items(&people).await?)?;
    check_items(&mixed_before, &items(&mixed).await?)?;
    key_count::check(&admin, PEOPLE, people_before.len()).await?;
    key_count::check(&admin, MIXED, mixed_before.len()).await?;
    let options =
        QueryOptions { filter: QueryFilter::Equals("city-7".to_owned()), ..QueryOptions::default() };
    let page = people.query("city", &options).next_page().await.context("the query has no page")??;
    ensure!(page.items.len() == 10, "the index finds {} items", page.items.len());
    let invalid = people.put("person-x", "{}", PutOptions::default()).await;
    ensure!(matches!(invalid, Err(Error::Unsuitable(_))), "the schema is not enforced: {invalid:?}");
    let written = people.put("person-1", r#"{"city":"x"}"#, PutOptions::default()).await?;
    let newest = people_before.values().map(|item| item.version).max().unwrap_or_default();
    ensure!(written.version > newest, "version {} was given out again", written.version);

    // A part of a table.
    let request = RestoreTableRequest {
        name: "part".to_owned(),
        table: PEOPLE.to_owned(),
        start: Bytes::from_static(b"person-1"),
        end: Bytes::from_static(b"person-2"),
        ..RestoreTableRequest::default()
    };
    admin.restore_table(request).await?;
    await_table(&admin, "part").await?;
    let part = items(&client.table("part").with_deadline(TIMEOUT)).await?;
    ensure!(part.len() == 11 && part.keys().all(|key| key.starts_with(b"person-1")), "{:?}", part.keys());
    cluster.finish()
}

async fn items(table: &Table) -> anyhow::Result<BTreeMap<Bytes, Item>> {
    let mut scan = table.scan(ScanOptions::default());
    let mut all = BTreeMap::new();
    while let Some(page) = scan.next_page().await {
        all.extend(page?.items.into_iter().map(|item| (item.key.clone(), item)));
    }
    Ok(all)
}

fn check_items(before: &BTreeMap<Bytes, Item>, after: &BTreeMap<Bytes, Item>) -> anyhow::Result<()> {
    ensure!(before.keys().eq(after.keys()), "{} items instead of {}", after.len(), before.len());
    for (old, new) in before.values().zip(after.values()) {
        let is_same = (&old.value, old.content) == (&new.value, new.content);
        let has_same_ttl = match (old.ttl_ms, new.ttl_ms) {
            (None, None) => true,
            (Some(old), Some(new)) => old.abs_diff(new) < TOLERANCE_MS,
            _ => false,
        };
        ensure!(is_same && has_same_ttl, "{old:?} was restored as {new:?}");
    }
    Ok(())
}
