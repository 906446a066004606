//! The statistics of commands for INFO and LATENCY: those of this node, on the tables that the caller may use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use internal::latencies;
use redis_commands::Reply;
use redis_commands::arguments::{is, rest, word};
use runtime::observability::metrics::commands::TableCommands;
use runtime::security::access::Action;

use super::{RespServer, command_table};

/// The calls of a command on several tables.
#[derive(Default)]
pub(crate) struct CommandTotals {
    latencies: Vec<u64>,
    time: Duration,
    failed: u64,
    rejected: u64,
}

/// The hits and the misses.
pub(crate) fn lookups(server: &RespServer) -> [u64; 2] {
    let add = |[hits, misses]: [u64; 2], table: Arc<TableCommands>| {
        [hits + table.hits.get(), misses + table.misses.get()]
    };
    visible_tables(server).fold([0; 2], add)
}

pub(crate) fn by_command(server: &RespServer) -> BTreeMap<&'static str, CommandTotals> {
    let mut all = BTreeMap::<_, CommandTotals>::new();
    for (command, metrics) in visible_tables(server).flat_map(|table| table.all()) {
        let totals = all.entry(command).or_default();
        latencies::add(&mut totals.latencies, &metrics.latencies.counts());
        totals.time += metrics.latencies.sum();
        totals.failed += metrics.failed.get();
        totals.rejected += metrics.rejected.get();
    }
    all
}

/// LATENCY HISTOGRAM [command ...], and LATENCY LATEST. As by default in Redis, there is no latency monitor.
pub(crate) fn latency(server: &RespServer, words: &[Bytes]) -> Reply {
    if is(word(words, 1), "LATEST") {
        return Reply::Array(Vec::new());
    }
    let mut commands = by_command(server);
    if words.len() > 2 {
        let requested = rest(words, 2).iter().filter_map(command_table::find);
        commands = requested.filter_map(|found| commands.remove_entry(found.name())).collect();
    }
    let called = commands.into_iter().filter(|(_, totals)| totals.calls() > 0);
    Reply::Map(called.map(|(command, totals)| (Reply::bulk(command), totals.histogram())).collect())
}

fn visible_tables(server: &RespServer) -> impl Iterator<Item = Arc<TableCommands>> {
    let tables = server.operations.node().metrics.operations.tables().into_iter();
    // Tables that share their records count once, for users with a right on all tables.
    let owners = tables.filter(|table| table.commands.table == table.name());
    owners
        .filter(|table| server.permits(Action::UseTable(table.name())))
        .map(|table| Arc::clone(&table.commands))
}

impl CommandTotals {
    pub(crate) fn calls(&self) -> u64 {
        self.latencies.iter().sum()
    }

    /// The line of `INFO commandstats`.
    pub(crate) fn summary(&self) -> String {
        let Self { failed, rejected, .. } = self;
        let calls = self.calls();
        let micros = self.time.as_micros();
        let mean = micros as f64 / calls.max(1) as f64;
        format!(
            "calls={calls},usec={micros},usec_per_call={mean:.2},rejected_calls={rejected},failed_calls={failed}"
        )
    }

    /// The line of `INFO latencystats`. None: there was no call.
    pub(crate) fn percentiles(&self) -> Option<String> {
        let micros = |quantile| Some(latencies::quantile(&self.latencies, quantile)?.as_secs_f64() * 1e6);
        Some(format!("p50={:.3},p99={:.3},p99.9={:.3}", micros(0.5)?, micros(0.99)?, micros(0.999)?))
    }

    /// The calls up to each bound in microseconds. Empty buckets are left out.
    fn histogram(&self) -> Reply {
        let mut calls = 0;
        let mut buckets = Vec::new();
        for (bucket, count) in self.latencies.iter().enumerate().filter(|(_, count)| **count > 0) {
            calls += count;
            let bound = latencies::lower_bound_nanos(bucket + 1).div_ceil(1_000);
            buckets.push((Reply::length(bound), Reply::length(calls)));
        }
        Reply::Map(vec![
            (Reply::bulk("calls"), Reply::length(calls)),
            (Reply::bulk("histogram_usec"), Reply::Map(buckets)),
        ])
    }
}
