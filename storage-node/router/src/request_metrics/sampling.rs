//! Offers a request to the sample of its node. One random operation stands for all of a batch or a pipeline.

use std::time::Duration;

use bytes::Bytes;
use internal::PartitionResponse;
use prost::Message as _;
use proto::Right;
use proto::v1::{TopRow, TopUsage};
use runtime::observability::request_sample::MAX_KEY_BYTES;
use runtime::security::access::Action;

use super::{RedisCommand, RequestMetrics, random_position};

impl RequestMetrics {
    pub(super) fn sample(&mut self, outcome: &PartitionResponse, took: Duration) {
        self.is_sampled = true;
        let Some((commands, response)) = self.commands.as_ref().zip(outcome.execute()) else {
            return self.sample_operation(outcome.encoded_len(), took, outcome.execution_us);
        };
        if response.blocked.is_some() {
            return;
        }
        let requests = &self.router.parts.metrics.requests;
        let count = response.replies.len().max(1);
        let position = random_position(count);
        let words = commands.words_at(position).iter().chain(response.replies.get(position));
        let bytes = count * words.map(Bytes::len).sum::<usize>();
        let usage = TopUsage {
            calls: count as f64,
            bytes: bytes as f64,
            seconds: took.as_secs_f64() * count as f64,
            execution_seconds: 0.0,
        };
        requests.record(usage, || self.describe(commands.at(position)));
        if outcome.execution_us > 0 {
            let usage =
                TopUsage { execution_seconds: f64::from(outcome.execution_us) / 1e6, ..TopUsage::default() };
            requests.record(usage, || self.describe(commands.at(commands.slowest)));
        }
    }

    pub(super) fn sample_operation(&mut self, response_bytes: usize, took: Duration, execution_us: u32) {
        self.is_sampled = true;
        let calls = self.parts.len().max(1) as f64;
        let usage = TopUsage {
            calls,
            bytes: (self.bytes + response_bytes) as f64,
            seconds: if self.waits { 0.0 } else { took.as_secs_f64() * calls },
            execution_seconds: f64::from(execution_us) / 1e6,
        };
        // A Redis command gets here if it has failed.
        let command = || self.commands.as_ref()?.at(0);
        self.router.parts.metrics.requests.record(usage, || self.describe(command()));
    }

    fn describe(&self, command: Option<RedisCommand<'_>>) -> TopRow {
        let key = command.map_or(&**self.sampled_key.as_ref().unwrap_or(&self.key), |command| command.key);
        let table = self.table.name();
        // A denied request could forge a hot key, or probe whether a key is in the lists of others.
        let policy = self.router.access().policy();
        let may = |right| policy.check(&self.caller, Action::Keys { table, prefix: key, right }).is_ok();
        let has_key = !key.is_empty() && (may(Right::Read) || may(Right::Write));
        TopRow {
            table: table.to_owned(),
            // The key is a part of the request, which must not stay in memory.
            key: has_key.then(|| Bytes::copy_from_slice(&key[..key.len().min(MAX_KEY_BYTES)])),
            operation: command
                .map_or_else(|| self.kind.label().to_owned(), |command| command.name.to_uppercase()),
            script: command.map_or_default(|command| command.script.to_owned()),
            ..self.client.clone().unwrap_or_default().describe(self.protocol, &self.caller)
        }
    }
}

/// A client that gives up has caused load too.
impl Drop for RequestMetrics {
    fn drop(&mut self) {
        if !self.is_sampled {
            self.sample_operation(0, self.began.elapsed(), 0);
        }
    }
}
