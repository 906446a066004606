//! How much watchers of a table slow down writes, and how late they receive events.
//!
//! The watchers run in this process, together with the writers, so their CPU time is included.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, ensure};
use bench::{
    load::{Latencies, LatencySummary, Load, LoadModel},
    report::{Goal, Metric, Unit, metric::Sample},
    target::channel,
};
use bytes::Bytes;
use proto::v1::{
    BeginWatch, CreateTableRequest, HistorySettings, Interest, PutRequest, TableOptions, WatchRequest,
    WatchResponse, history_settings::Keep, interest::Which, kv_client::KvClient, watch_request::Request,
};
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tonic::{Streaming, transport::Channel};

use super::{KEY_SIZE, KEYS, PARTITIONS, Rig, workload};

const WITH_HISTORY: &str = "kept";
const WITHOUT_HISTORY: &str = "off";
const PREFIXES: u64 = 1_000;
/// Goal for the p99 latency of events at half load.
const EVENT_LAG_GOAL: Duration = Duration::from_millis(20);

pub(super) async fn measure(rig: &mut Rig<'_>) -> anyhow::Result<Vec<Metric>> {
    for (name, keep) in [(WITH_HISTORY, Keep::Default), (WITHOUT_HISTORY, Keep::Off)] {
        let request = CreateTableRequest {
            name: name.to_owned(),
            partitions: PARTITIONS,
            replicas: 3,
            wait: true,
            options: Some(TableOptions {
                history: Some(HistorySettings { keep: keep.into(), ..HistorySettings::default() }),
                ..TableOptions::default()
            }),
            ..CreateTableRequest::default()
        };
        rig.cluster.create(request).await?;
        if name == WITH_HISTORY {
            // The history starts with the first watch.
            start_watch(&connect_nodes(rig).await?[0], name, all_keys()).await?;
        }
        rig.put(name).await?;
    }
    let mut history = Metric::new("put, history enabled", Unit::PerSecond);
    let mut one = Metric::new("put, one watcher", Unit::PerSecond).with_goal(Goal::AtLeast(0.95));
    let name = format!("put, {PREFIXES} watchers with one prefix each");
    let mut many = Metric::new(name, Unit::PerSecond).with_goal(Goal::AtLeast(0.85));
    let name =
        format!("event lag at half load, p99 (goal {} ms; baseline: puts)", EVENT_LAG_GOAL.as_millis());
    let mut lag = Metric::new(name, Unit::Milliseconds);
    for round in 0..rig.rounds {
        let plain = match round % 2 {
            0 => {
                history.baseline.push(put(rig, WITHOUT_HISTORY, None).await?);
                put(rig, WITH_HISTORY, None).await?
            }
            _ => {
                let plain = put(rig, WITH_HISTORY, None).await?;
                history.baseline.push(put(rig, WITHOUT_HISTORY, None).await?);
                plain
            }
        };
        history.trilith.push(plain);
        rig.report_progress(round, &history);
        one.baseline.push(plain);
        one.trilith.push(put(rig, WITH_HISTORY, Some(vec![all_keys()])).await?);
        rig.report_progress(round, &one);
        many.baseline.push(plain);
        let prefixes = (0..PREFIXES).map(prefix).collect();
        many.trilith.push(put(rig, WITH_HISTORY, Some(prefixes)).await?);
        rig.report_progress(round, &many);
        let (event_lag, put) = measure_event_lag(rig, plain.value / 2.0).await?;
        lag.trilith.push(event_lag);
        lag.baseline.push(put);
        rig.report_progress(round, &lag);
    }
    Ok(vec![history, one, many, lag])
}

fn all_keys() -> Interest {
    Interest::default()
}

/// One of `PREFIXES` prefixes that together cover all keys.
fn prefix(number: u64) -> Interest {
    let digits = (KEYS / PREFIXES).ilog10() as usize;
    let width = KEY_SIZE - digits;
    Interest { which: Some(Which::Prefix(Bytes::from(format!("{number:0width$}")))), ..Interest::default() }
}

async fn put(rig: &mut Rig<'_>, table: &str, watched: Option<Vec<Interest>>) -> anyhow::Result<Sample> {
    let (received, mut watchers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    let watched = watched.unwrap_or_default();
    let any = !watched.is_empty();
    let nodes = connect_nodes(rig).await?;
    for (node, interest) in nodes.iter().cycle().zip(watched) {
        let mut watch = start_watch(node, table, interest).await?;
        let received = Arc::clone(&received);
        watchers.spawn(async move {
            while let Some(Ok(response)) = watch.next().await {
                received.fetch_add(response.events.len() as u64, Ordering::Relaxed);
            }
        });
    }
    let measured = rig.put(table).await?;
    if any {
        let received = received.load(Ordering::Relaxed);
        // Events of the warm-up count too, and the last events may still be in flight.
        let min = measured.operations / 10 * 9;
        ensure!(received >= min, "watchers received {received} of {} changes", measured.operations);
        ensure!(watchers.try_join_next().is_none(), "a watch ended early");
    }
    Ok(Sample { value: measured.per_second, latency: Some(measured.corrected) })
}

/// Measures the event lag at a rate of puts per second: the time from the clock of a change to its
/// event at a watcher of the first node. The leader reads the clock before it commits the change.
/// Also returns the latency of the puts.
async fn measure_event_lag(rig: &mut Rig<'_>, per_second: f64) -> anyhow::Result<(Sample, Sample)> {
    let mut node = connect_nodes(rig).await?.into_iter().next().context("the cluster has no nodes")?;
    let mut watch = start_watch(&node, WITH_HISTORY, all_keys()).await?;
    let watcher = tokio::spawn(async move {
        let mut lag = Latencies::new()?;
        while let Some(response) = watch.next().await {
            let response: WatchResponse = response?;
            let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
            for event in &response.events {
                lag.record(now.saturating_sub(Duration::from_millis(event.clock_ms)));
            }
            if response.events.iter().any(|event| event.key == END_KEY) {
                break;
            }
        }
        anyhow::Ok(lag)
    });
    let load = Load {
        model: LoadModel::Open { per_second },
        ..Load::closed(super::CLIENTS, rig.duration, workload()).with_warm_up(Duration::from_millis(500))
    };
    let put = rig.load(WITH_HISTORY, &load).await?.latency;
    node.put(PutRequest { table: WITH_HISTORY.into(), key: END_KEY.into(), ..PutRequest::default() }).await?;
    let lag = watcher.await??;
    let sample =
        |summary: LatencySummary| Sample { value: summary.p99_us as f64 / 1_000.0, latency: Some(summary) };
    Ok((sample(lag.summary()), sample(put)))
}

/// The key of the last put. It is not a key of the load.
const END_KEY: &str = "the end";

/// Connects to each node.
async fn connect_nodes(rig: &Rig<'_>) -> anyhow::Result<Vec<KvClient<Channel>>> {
    let mut nodes = Vec::new();
    for endpoint in rig.cluster.endpoints() {
        nodes.push(KvClient::new(channel::connect(&endpoint).await?));
    }
    Ok(nodes)
}

/// Starts a watch, and waits for its first response.
async fn start_watch(
    node: &KvClient<Channel>,
    table: &str,
    interest: Interest,
) -> anyhow::Result<Streaming<WatchResponse>> {
    let begin = BeginWatch { table: table.to_owned(), interests: vec![interest], ..BeginWatch::default() };
    let request = WatchRequest { request: Some(Request::Begin(begin)) };
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut watch = node.clone().watch(requests).await?.into_inner();
    watch.next().await.context("the watch ended before its first response")??;
    Ok(watch)
}
