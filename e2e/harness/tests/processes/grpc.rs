//! Uses the gRPC API as programs with generated stubs do.
//!
//! ```text
//!   fields     each field of each request is obeyed or rejected
//!   stubs      the examples of the page on gRPC, in Python, Go, Java and grpcurl
//! ```

mod fields;
mod stubs;

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::cluster::ask::channel;
use e2e::{Cluster, ClusterOptions, Scenario, until};
use futures::{TryStreamExt as _, stream};
use prost::Message as _;
use prost_reflect::{Kind, MessageDescriptor};
use proto::ResultKind;
use proto::v1::kv_client::KvClient;
use proto::v1::modify_request::Change;
use proto::v1::{
    BatchRequest, BeginWatch, Failure, GetRequest, ModifyRequest, ModifyResponse, PutRequest, Reason,
    ScanRequest, Take, WatchRequest, watch_request,
};
use tonic::transport::Channel;
use trilith_client::{Interest, Keys, PutOptions, WatchOptions};

fn add_reachable(message: &MessageDescriptor, found: &mut BTreeSet<String>) {
    if found.insert(message.full_name().to_owned()) {
        for field in message.fields() {
            if let Kind::Message(inner) = field.kind() {
                add_reachable(&inner, found);
            }
        }
    }
}

/// Reflection serves these descriptors.
#[test]
fn the_public_files_have_only_what_clients_send_and_receive() -> anyhow::Result<()> {
    let pool = fields::descriptors()?;
    let services: Vec<_> = pool.services().map(|service| service.full_name().to_owned()).collect();
    ensure!(services == ["trilith.v1.KV", "trilith.v1.Admin"], "{services:?}");
    let mut used = BTreeSet::new();
    for service in pool.services() {
        for message in service.methods().flat_map(|method| [method.input(), method.output()]) {
            add_reachable(&message, &mut used);
        }
    }
    let unused: Vec<_> = pool.all_messages().filter(|message| !used.contains(message.full_name())).collect();
    ensure!(
        unused.is_empty(),
        "no call uses {:?}",
        unused.iter().map(MessageDescriptor::name).collect::<Vec<_>>()
    );
    for file in pool.file_descriptor_protos() {
        let locations = &file.source_code_info.as_ref().context("the comments are missing")?.location;
        for comment in locations.iter().map(|location| location.leading_comments().to_lowercase()) {
            let phrases = ["set by node", "set by the node", "nodes set", "only for nodes"];
            ensure!(!phrases.iter().any(|phrase| comment.contains(phrase)), "{}: {comment}", file.name());
        }
    }
    Ok(())
}

fn reason(result: proto::v1::Result) -> Option<Reason> {
    match result.result {
        Some(ResultKind::Failure(failure)) => Some(failure.reason()),
        _ => None,
    }
}

fn modify(key: impl Into<Bytes>, change: Change) -> ModifyRequest {
    ModifyRequest { key: key.into(), change: Some(change), ..ModifyRequest::default() }
}

/// A stub with the default limit of 4 MiB.
fn stub(cluster: &Cluster, node: usize) -> anyhow::Result<KvClient<Channel>> {
    Ok(KvClient::new(channel(&format!("http://{}", cluster.endpoint(node)?))?))
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_fit_the_default_limit_of_stubs() -> anyhow::Result<()> {
    const ITEMS: usize = 120;
    let _scenario = Scenario::start("default limit")?;
    let cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 2, ..ClusterOptions::default() }).await?;
    let mut kv = stub(&cluster, 0)?;
    let keys = || (0..ITEMS).map(|number| Bytes::from(number.to_string()));
    let begin = |begin| stream::iter([WatchRequest { request: Some(watch_request::Request::Begin(begin)) }]);
    let token =
        kv.watch(begin(BeginWatch::default())).await?.get_mut().message().await?.context("no start")?.token;
    for key in keys() {
        kv.put(PutRequest { key, value: vec![7; 100_000].into(), ..PutRequest::default() }).await?;
    }

    let pages: Vec<_> = kv.scan(ScanRequest::default()).await?.into_inner().try_collect().await?;
    ensure!(pages.iter().map(|page| page.items.len()).sum::<usize>() == ITEMS, "the scan is incomplete");
    let with_items = BeginWatch { with_items: true, ..BeginWatch::default() };
    for watch in [BeginWatch { token, ..BeginWatch::default() }, with_items] {
        let mut responses = kv.watch(begin(watch)).await?.into_inner();
        let mut events = 0;
        while events < ITEMS {
            events += responses.message().await?.context("the watch has ended")?.events.len();
        }
    }

    let operations = keys().map(|key| GetRequest { key, ..GetRequest::default() }.into()).collect();
    let batch = BatchRequest { operations, ..BatchRequest::default() };
    let reasons: BTreeSet<_> =
        kv.batch(batch.clone()).await?.into_inner().results.into_iter().map(reason).collect();
    ensure!(reasons == [None, Some(Reason::OverLimit)].into(), "{reasons:?}");
    let larger = BatchRequest { max_read_bytes: 16 << 20, ..batch };
    let results = kv.clone().max_decoding_message_size(16 << 20).batch(larger).await?.into_inner().results;
    ensure!(results.into_iter().map(reason).eq([None; ITEMS]), "a client cannot ask for more");

    let mut remaining: Vec<_> = keys().collect();
    for round in 0..ITEMS {
        let take = |key: &Bytes| modify(key.clone(), Change::Take(Take {})).into();
        let operations = remaining.iter().map(take).collect();
        let batch = BatchRequest { operations, request_id: round.to_string(), ..BatchRequest::default() };
        let response = kv.batch(batch.clone()).await?.into_inner();
        let repeated = kv.batch(batch).await?.into_inner();
        for (result, repeated) in response.results.into_iter().zip(repeated.results) {
            let has_failed_again = reason(result.clone()).is_some() && reason(repeated.clone()).is_some();
            ensure!(repeated == result || has_failed_again, "the repetition has another result");
            match result.result {
                Some(ResultKind::Modify(ModifyResponse { before: Some(item), .. })) => {
                    remaining.retain(|key| *key != item.key);
                }
                _ => ensure!(reason(result) == Some(Reason::OverLimit), "a take has lost its value"),
            }
        }
        if remaining.is_empty() {
            break;
        }
    }
    ensure!(remaining.is_empty(), "{remaining:?} were not taken");

    let value = Bytes::from("x".repeat(100_000));
    kv.put(PutRequest { key: "text".into(), value, ..PutRequest::default() }).await?;
    let path = format!("$.{}..", "x".repeat(10_000));
    let invalid = GetRequest { key: "text".into(), paths: vec![path], ..GetRequest::default() };
    let batch = BatchRequest { operations: vec![invalid.into(); 600], ..BatchRequest::default() };
    let response = kv.batch(batch).await?.into_inner();
    ensure!(response.encoded_len() < 1 << 20, "the failures have {} bytes", response.encoded_len());
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_with_a_request_id_is_applied_once_on_any_node() -> anyhow::Result<()> {
    let _scenario = Scenario::start("request ids")?;
    let mut cluster = Cluster::form(ClusterOptions { partitions: 1, ..ClusterOptions::default() }).await?;
    let add =
        |id: &str, amount| ModifyRequest { request_id: id.to_owned(), ..modify("sum", Change::Add(amount)) };
    let leader = cluster.leader_of(cluster.partition_of("default", b"sum").await?).await?;
    let first = stub(&cluster, leader)?.modify(add("first", 1)).await?.into_inner();
    // A repetition that ran the read or the failed addition again would see the last put.
    let put =
        |value: &'static str| PutRequest { key: "k".into(), value: value.into(), ..PutRequest::default() };
    let get = GetRequest { key: "k".into(), ..GetRequest::default() };
    let operations =
        vec![put("text").into(), get.into(), modify("k", Change::Add(1)).into(), put("5").into()];
    let batch = BatchRequest { operations, request_id: "batch".to_owned(), ..BatchRequest::default() };
    let results = stub(&cluster, leader)?.batch(batch.clone()).await?.into_inner().results;
    ensure!(
        results.iter().cloned().map(reason).eq([None, None, Some(Reason::NotAnInteger), None]),
        "{results:?}"
    );
    cluster.kill9(leader)?;
    for node in cluster.running() {
        let mut kv = stub(&cluster, node)?;
        let repeated = until("a new leader responds", async || Ok(kv.modify(add("first", 1)).await?)).await?;
        ensure!(*repeated.get_ref() == first, "{repeated:?} is not {first:?}");
        let second = until("the second addition", async || Ok(kv.modify(add("second", 1)).await?)).await?;
        ensure!(second.get_ref().number == 2, "{second:?}");
        let repeated = kv.batch(batch.clone()).await?.into_inner().results;
        ensure!(repeated.first() == results.first() && repeated.last() == results.last(), "{repeated:?}");
        let unknown = Some(Reason::OutcomeUnknown);
        ensure!(repeated.iter().cloned().map(reason).eq([None, unknown, unknown, None]), "{repeated:?}");
        let reused = kv.modify(add("first", 5)).await.err().context("another write has used the id")?;
        ensure!(Failure::from_status(&reused).reason() == Reason::SequenceReused, "{reused:?}");
    }
    cluster.finish()
}

/// A stream that begins without interests has all keys, which this watch must not get.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_of_the_client_reconnects_after_its_last_interest_was_removed() -> anyhow::Result<()> {
    let _scenario = Scenario::start("watch without interests")?;
    let mut cluster =
        Cluster::form(ClusterOptions { nodes: 1, partitions: 1, ..ClusterOptions::default() }).await?;
    let table = cluster.client()?.table("default");
    let interest = |id, key: &'static str| Interest::new(id, Keys::Key(key.into()));
    let mut watch = table.watch(WatchOptions { interests: vec![interest(1, "old")], ..Default::default() });
    watch.begin().await?;
    watch.remove(1).await;
    cluster.kill9(0)?;
    cluster.start(0).await?;
    until("the watch has reconnected", async || Ok(watch.next().await?)).await?;

    watch.add(interest(2, "new")).await;
    let mut write_and_receive = async |keys: &[&'static str]| {
        for key in keys {
            table.put(*key, "value", PutOptions::default()).await?;
        }
        anyhow::Ok(watch.next().await?.events)
    };
    until("the new interest applies", async || {
        ensure!(!write_and_receive(&["new"]).await?.is_empty(), "there is no event");
        Ok(())
    })
    .await?;
    let last = table.put("old", "value", PutOptions::default()).await?.version;
    let mut events = write_and_receive(&["other", "new"]).await?;
    while events.last().is_none_or(|event| event.revision <= last) {
        events.extend(write_and_receive(&[]).await?);
    }
    ensure!(events.iter().all(|event| event.interests == [2]), "{events:?}");
    cluster.finish()
}
