//! Compares an indexed table with a model. Each key has only one writer, which therefore knows its
//! value, the correct results of index queries, and the conflicts of the unique index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use parking_lot::Mutex;
use proto::v1::{IndexSettings, IndexType};
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::Instant;
use trilith_client::{Error, PutOptions, QueryFilter, QueryOptions, Table};

use crate::watchers::{self, WriteLog};

/// Keys with the same tag are in the same slot, and a unique index applies to each slot.
const TAGS: u64 = 12;
const KEYS_OF_TAG: u64 = 8;
const CITIES: u64 = 15;
const MAILS: u64 = 6;
/// The suffix of keys whose items have a TTL.
const EXPIRING_SUFFIX: &str = "-brief";

/// The indexes of the table.
pub fn indexes() -> Vec<IndexSettings> {
    vec![
        index("city", "$.c", IndexType::String),
        index("tags", "$.t[*]", IndexType::String),
        IndexSettings { unique: true, sparse: true, ..index("mail", "$.m", IndexType::String) },
    ]
}

/// A sparse index of the numbers.
pub fn number_index() -> IndexSettings {
    IndexSettings { sparse: true, ..index("number", "$.n", IndexType::Number) }
}

/// An index with default settings.
pub fn index(name: &str, path: &str, kind: IndexType) -> IndexSettings {
    let name = name.to_owned();
    let path = path.to_owned();
    IndexSettings { name, path, r#type: kind.into(), ..IndexSettings::default() }
}

#[derive(Debug, Clone, Copy)]
pub struct WriterOptions {
    /// The maximum clock skew between nodes. Items may expire this much later.
    pub max_clock_skew: Duration,
    /// The pause of a writer after each write.
    pub pause: Duration,
}

/// The only writer of some keys. It keeps a model of their values.
pub struct Writer {
    number: u64,
    table: Table,
    random: StdRng,
    model: BTreeMap<String, String>,
    /// Items with a TTL, and the latest time at which they must have expired.
    expiring: BTreeMap<String, Instant>,
    log: Arc<Mutex<WriteLog>>,
    options: WriterOptions,
}

impl Writer {
    /// A writer. Its acknowledged writes are also added to `log`, for the watchers.
    pub fn new(
        number: u64,
        table: Table,
        random: StdRng,
        log: &Arc<Mutex<WriteLog>>,
        options: WriterOptions,
    ) -> Self {
        let model = BTreeMap::new();
        let expiring = BTreeMap::new();
        Self { number, table, random, model, expiring, log: Arc::clone(log), options }
    }

    /// Writes and checks queries until it is stopped. Returns the expected items.
    pub async fn run(
        mut self,
        stop: Arc<AtomicBool>,
        write_count: Arc<AtomicU64>,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        while !stop.load(Ordering::Acquire) {
            for _ in 0..10 {
                self.write().await?;
                if !self.options.pause.is_zero() {
                    tokio::time::sleep(self.options.pause).await;
                }
                write_count.fetch_add(1, Ordering::AcqRel);
            }
            self.check_query().await?;
        }
        Ok(self.model)
    }

    async fn write(&mut self) -> anyhow::Result<()> {
        let tag = self.random.random_range(0..TAGS);
        let number = self.random.random_range(0..KEYS_OF_TAG);
        let key = format!("{{w{}-{tag}}}{number}", self.number);
        match self.random.random_range(0..10) {
            0 | 1 => match self.table.delete(key.clone(), None).await {
                Ok(_) => drop(self.model.remove(&key)),
                Err(Error::OutcomeUnknown(_)) => self.resolve_outcome(key, None).await?,
                Err(error) => return Err(error).context(format!("deleting {key}")),
            },
            2 => {
                let key = format!("{key}{EXPIRING_SUFFIX}");
                let ttl = Duration::from_millis(self.random.random_range(100..900));
                let value = json!({"c": "brief", "t": ["brief"], "n": -1}).to_string();
                self.expiring.remove(&key);
                if self.put(&key, &value, Some(ttl)).await?.is_some() {
                    // The TTL starts before the write is acknowledged.
                    self.expiring.insert(key, Instant::now() + ttl + self.options.max_clock_skew);
                }
            }
            3 => match self.put(&key, "no JSON", None).await? {
                Some(()) => drop(self.model.insert(key, "no JSON".to_owned())),
                None => self.resolve_outcome(key, Some("no JSON")).await?,
            },
            _ => {
                let value = self.person();
                let conflict = self.conflicting_key(&key, &value);
                match (self.put(&key, &value, None).await, conflict) {
                    (Ok(Some(())), None) => drop(self.model.insert(key, value)),
                    (Err(Error::UniqueViolation { key: other, .. }), Some(conflict)) => {
                        ensure!(other == conflict.as_bytes(), "{other:?} conflicts instead of {conflict}");
                    }
                    (Ok(None), _) => self.resolve_outcome(key, Some(&value)).await?,
                    (put, conflict) => bail!("{key} = {value}: {put:?}, and the model has {conflict:?}"),
                }
            }
        }
        Ok(())
    }

    /// Puts an item. Returns `None` if the outcome is unknown.
    async fn put(&self, key: &str, value: &str, ttl: Option<Duration>) -> Result<Option<()>, Error> {
        let options = PutOptions { ttl, ..PutOptions::default() };
        match self.table.put(key.to_owned(), value.to_owned(), options).await {
            Ok(put) => {
                self.log.lock().puts.insert((key.to_owned(), put.version), value.to_owned());
                Ok(Some(()))
            }
            Err(Error::OutcomeUnknown(_)) => {
                self.log.lock().unknown_puts.insert((key.to_owned(), value.to_owned()));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Reads a key after a write with unknown outcome. The key has no other writer, so the value
    /// shows whether the write was applied.
    async fn resolve_outcome(&mut self, key: String, written: Option<&str>) -> anyhow::Result<()> {
        let item = self.table.get(key.clone()).await?;
        let current = item.map(|item| String::from_utf8(item.value.to_vec())).transpose()?;
        let previous = self.model.remove(&key);
        ensure!(
            current.as_deref() == written || current == previous,
            "{key} is {current:?}, expected {previous:?} or {written:?}"
        );
        self.model.extend(current.map(|value| (key, value)));
        Ok(())
    }

    fn person(&mut self) -> String {
        let tags: Vec<_> = (0..self.random.random_range(0..4))
            .map(|_| format!("t{}", self.random.random_range(0..9)))
            .collect();
        let mail = self.random.random_bool(0.5).then(|| format!("m{}", self.random.random_range(0..MAILS)));
        let city = match self.random.random_range(0..12) {
            0 => Value::Null,
            // Values of this length are truncated in the index.
            1 => ("x".repeat(300) + &self.random.random_range(0..3).to_string()).into(),
            _ => format!("city {}", self.random.random_range(0..CITIES)).into(),
        };
        json!({"c": city, "t": tags, "m": mail, "n": self.random.random_range(-500..500)}).to_string()
    }

    /// Another key with the same tag and the same mail, which the unique index rejects.
    fn conflicting_key(&self, key: &str, value: &str) -> Option<String> {
        let mail = text_member(value, "m")?;
        let tag = key.split_inclusive('}').next()?;
        let others = self.model.range(tag.to_owned()..).take_while(|(other, _)| other.starts_with(tag));
        let mut conflicts =
            others.filter(|(other, value)| *other != key && text_member(value, "m").as_ref() == Some(&mail));
        conflicts.next().map(|(other, _)| other.clone())
    }

    /// Checks that an index query returns exactly the acknowledged items.
    async fn check_query(&mut self) -> anyhow::Result<()> {
        let city = format!("city {}", self.random.random_range(0..CITIES));
        let found = keys(&self.table, "city", QueryFilter::Equals(city.clone())).await?;
        let own = format!("{{w{}-", self.number);
        let found: Vec<_> = found.into_iter().filter(|key| key.starts_with(&own)).collect();
        let matches = |(key, value): (&String, &String)| {
            (text_member(value, "c").as_ref() == Some(&city)).then(|| key.clone())
        };
        let expected: Vec<_> = self.model.iter().filter_map(matches).collect();
        ensure!(
            found == expected,
            "writer {} queried {city}: {found:?} instead of {expected:?}",
            self.number
        );
        self.check_expired().await
    }

    /// Checks that expired items are not served.
    async fn check_expired(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        let Some(key) = self.expiring.iter().find(|(_, end)| **end <= now).map(|(key, _)| key.clone()) else {
            return Ok(());
        };
        self.expiring.remove(&key);
        let found = self.table.get(key.clone()).await?;
        ensure!(found.is_none(), "{key} has expired, but is still served: {found:?}");
        Ok(())
    }
}

/// Whether the item of a key has a TTL.
pub fn has_ttl(key: &str) -> bool {
    key.ends_with(EXPIRING_SUFFIX)
}

/// A text member of a JSON object.
pub fn text_member(value: &str, member: &str) -> Option<String> {
    serde_json::from_str::<Value>(value).ok()?.get(member)?.as_str().map(str::to_owned)
}

/// The keys that a query returns.
pub async fn keys(table: &Table, index: &str, wanted: QueryFilter) -> Result<Vec<String>, Error> {
    let mut query =
        table.query(index, &QueryOptions { filter: wanted, keys_only: true, ..QueryOptions::default() });
    let mut keys = Vec::new();
    while let Some(page) = query.next_page().await {
        keys.extend(page?.items.into_iter().map(|item| String::from_utf8_lossy(&item.key).into_owned()));
    }
    Ok(keys)
}

/// The items that a query returns, read in small pages, in either direction.
async fn items(
    table: &Table,
    index: &str,
    wanted: QueryFilter,
    reverse: bool,
) -> anyhow::Result<Vec<(String, String)>> {
    let mut cursor = bytes::Bytes::new();
    let mut items = Vec::new();
    loop {
        let wanted = wanted.clone();
        let limit = Some(7);
        let options = QueryOptions { filter: wanted, reverse, limit, cursor, ..QueryOptions::default() };
        let mut query = table.query(index, &options);
        let Some(page) = query.next_page().await else { break };
        let page = page?;
        for item in page.items {
            let value = String::from_utf8(item.value.to_vec())?;
            items.push((String::from_utf8(item.key.to_vec())?, value));
        }
        if page.cursor.is_empty() {
            break;
        }
        cursor = page.cursor;
    }
    if reverse {
        items.reverse();
    }
    Ok(items)
}

/// All items.
pub async fn contents(table: &Table) -> anyhow::Result<BTreeMap<String, String>> {
    let all = watchers::contents(table).await?;
    Ok(all.into_iter().map(|(key, (_, value))| (key, value)).collect())
}

/// Whether a query should return an item with this city.
type Matches = Box<dyn Fn(Option<&str>) -> bool>;

/// Compares the results of all kinds of queries with the model, in both directions.
pub async fn check_queries(table: &Table, model: &BTreeMap<String, String>) -> anyhow::Result<()> {
    let cities: BTreeMap<&String, Option<String>> = model
        .iter()
        .filter(|(_, value)| serde_json::from_str::<Value>(value).is_ok())
        .map(|(key, value)| (key, text_member(value, "c")))
        .collect();
    let ordered = |holds: &dyn Fn(Option<&str>) -> bool| {
        let mut found: Vec<_> = cities
            .iter()
            .filter(|(_, city)| holds(city.as_deref()))
            .map(|(key, city)| {
                // Long values are truncated in the index, so they are ordered by key.
                let shown = city.as_ref().map(|city| city.chars().take(256).collect::<String>());
                (shown, (*key).clone())
            })
            .collect();
        found.sort();
        found.into_iter().map(|(_, key)| (key.clone(), model[&key].clone())).collect::<Vec<_>>()
    };
    let long = "x".repeat(300);
    let some = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    let first = long.clone() + "1";
    let second = long.clone() + "2";
    let queries: Vec<(QueryFilter, Matches)> = vec![
        (QueryFilter::All, Box::new(|_| true)),
        (QueryFilter::Missing, Box::new(|city| city.is_none())),
        (QueryFilter::Equals("city 3".into()), Box::new(|city| city == Some("city 3"))),
        (QueryFilter::Equals("nowhere".into()), Box::new(|_| false)),
        (
            QueryFilter::In(some(&["city 9", "city 1", "nowhere"])),
            Box::new(|city| matches!(city, Some("city 9" | "city 1"))),
        ),
        (
            QueryFilter::Prefix("city 1".into()),
            Box::new(|city| city.is_some_and(|city| city.starts_with("city 1"))),
        ),
        (
            QueryFilter::Range(Some("city 2".into()), Some("city 7".into())),
            Box::new(|city| city.is_some_and(|city| ("city 2".."city 7").contains(&city))),
        ),
        (QueryFilter::Range(Some("x".into()), None), Box::new(|city| city.is_some_and(|city| city >= "x"))),
        (QueryFilter::Equals(first.clone()), {
            let first = first.clone();
            Box::new(move |city| city == Some(&*first))
        }),
        (
            QueryFilter::Range(Some(first.clone()), Some(second.clone())),
            Box::new(move |city| city.is_some_and(|city| (&*first..&*second).contains(&city))),
        ),
    ];
    for (wanted, holds) in queries {
        let expected = ordered(&*holds);
        for reverse in [false, true] {
            let found = items(table, "city", wanted.clone(), reverse).await?;
            ensure!(found == expected, "{wanted:?}, reverse {reverse}: {found:?} instead of {expected:?}");
        }
        let options = QueryOptions { filter: wanted.clone(), ..QueryOptions::default() };
        let (count, _) = table.query_count("city", &options).await?;
        ensure!(count == expected.len() as u64, "{wanted:?}: counted {count} instead of {}", expected.len());
    }
    let number = |value: &String| serde_json::from_str::<Value>(value).ok()?.get("n")?.as_i64();
    let mut expected: Vec<_> =
        model.iter().filter_map(|(key, value)| Some((number(value)?, key.clone()))).collect();
    expected.sort();
    let below: Vec<_> =
        expected.iter().filter(|(number, _)| *number < -100).map(|(_, key)| key.clone()).collect();
    let expected: Vec<_> = expected.into_iter().map(|(_, key)| key).collect();
    ensure!(keys(table, "number", QueryFilter::All).await? == expected, "the added index is incomplete");
    let found = keys(table, "number", QueryFilter::Range(None, Some("-1e2".to_owned()))).await?;
    ensure!(found == below, "below -100: {found:?} instead of {below:?}");
    let mails: BTreeSet<_> = model
        .iter()
        .filter(|(_, value)| text_member(value, "m").is_some())
        .map(|(key, _)| key.clone())
        .collect();
    let found = keys(table, "mail", QueryFilter::All).await?.into_iter().collect::<BTreeSet<_>>();
    ensure!(found == mails, "the sparse index is wrong: {found:?} instead of {mails:?}");
    Ok(())
}
