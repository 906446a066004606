//! Metrics, slow-operation log, sample and trace span of one request, from its arrival to its response.

use std::borrow::Cow;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use internal::{ExecuteResponse, PartitionRequest, PartitionResponse, TraceContext};
use placement::NodeId;
use prost::Message;
use proto::v1::{Failure, QueryResponse, Reason};
use proto::{Code, OperationKind, ResultKind};
use raft::Group;
use runtime::observability::Protocol;
use runtime::observability::metrics::{
    InFlight, Operation as OperationLabel, Outcome as OutcomeLabel, TableMetrics,
};
use runtime::observability::slow::SlowOperation;
use runtime::observability::traces::Span;
use runtime::seams::{clock, random};
use runtime::security::access::Caller;
use state_machine::partition::execution;
use tokio::time::Instant;

use super::ClientPresence;
use super::context::Context;
use super::local::reads::awaited_key;
use super::operation_properties::{command_label, operation_label, request_label};
use super::operations::{Parts, PreparedOperation, Router};
use super::pages::PagedRead;

mod sampling;

/// What is recorded about a request until it ends.
pub(super) struct RequestMetrics {
    router: Arc<Router>,
    protocol: Protocol,
    table: Arc<TableMetrics>,
    kind: OperationLabel,
    /// The operations of a non-atomic batch, which are counted one by one.
    parts: Vec<OperationLabel>,
    caller: Caller,
    client: Option<ClientPresence>,
    /// The first key and the size.
    key: Bytes,
    bytes: usize,
    /// The key of a random operation, if there are several.
    sampled_key: Option<Bytes>,
    is_sampled: bool,
    began: Instant,
    /// The request waits for a deletion, so its time is no latency.
    waits: bool,
    span: Option<Box<Span>>,
    /// Also None if the commands were rejected before routing.
    commands: Option<RedisCommands>,
    _in_flight: InFlight,
}

/// A request with Redis commands.
struct RedisCommands {
    prepared: Arc<PreparedOperation>,
    /// The index of the command that the slow log names.
    slowest: usize,
}

#[derive(Clone, Copy)]
struct RedisCommand<'a> {
    name: &'static str,
    key: &'a [u8],
    /// The digest of its script, if it has one.
    script: &'a str,
}

/// The attempts at an operation.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Attempts {
    /// The number of attempts.
    pub count: u32,
    /// The other node to which the last attempt was forwarded, if any.
    pub forwarded_to: Option<NodeId>,
    /// When the last attempt began. None if there was only one.
    pub last_began: Option<Instant>,
}

impl RequestMetrics {
    /// For an operation that has just arrived.
    pub(crate) fn of(router: &Arc<Router>, request: &PartitionRequest, context: &Context) -> Self {
        let mut metrics = Self::new(router, request.table(), request_label(request), context);
        match (request.operation(), request.execute()) {
            (Some(batch), _) if batch.may_span_partitions() => {
                metrics.parts = batch.inner().map(operation_label).collect();
                let sampled = batch.inner().nth(random_position(metrics.parts.len()));
                metrics.sampled_key = sampled.and_then(OperationKind::first_key).cloned();
            }
            (_, Some(execute)) if !execute.atomic && execute.commands.len() > 1 => {
                metrics.parts = execute.commands.iter().map(command_label).collect();
            }
            (operation, _) => metrics.waits = operation.and_then(awaited_key).is_some(),
        }
        metrics.key = request.first_key().cloned().unwrap_or_default();
        metrics.bytes = request.encoded_len();
        metrics
    }

    /// For one page of a scan or a query. Both are counted as scans.
    pub(crate) fn page(router: &Arc<Router>, read: &impl PagedRead, context: &Context) -> Self {
        let (table, key) = read.target();
        let mut metrics = Self::new(router, table, OperationLabel::Scan, context);
        metrics.key = Bytes::copy_from_slice(key);
        metrics.bytes = read.encoded_len();
        metrics
    }

    fn new(router: &Arc<Router>, table: &str, kind: OperationLabel, context: &Context) -> Self {
        let Parts { metrics, traces, .. } = &router.parts;
        let protocol = context.protocol;
        let table = metrics.operations.table(table, || router.find_table(table).is_ok());
        Self {
            span: traces.begin(&context.trace, protocol.label(), kind, table.name()).map(Box::new),
            table,
            _in_flight: metrics.operations.begin(protocol),
            router: Arc::clone(router),
            protocol,
            kind,
            parts: Vec::new(),
            caller: context.caller.clone(),
            client: context.client.clone(),
            key: Bytes::new(),
            bytes: 0,
            sampled_key: None,
            is_sampled: false,
            began: clock::now(),
            waits: false,
            commands: None,
        }
    }

    /// The context for the work on this request: under its own span if it has one.
    pub(crate) fn child_context<'c>(&self, context: &'c Context) -> Cow<'c, Context> {
        match &self.span {
            Some(span) => Cow::Owned(context.clone().in_trace(span.trace())),
            None => Cow::Borrowed(context),
        }
    }

    /// Keeps a request until its end, if it has Redis commands.
    pub(crate) fn keep_commands(&mut self, prepared: &Arc<PreparedOperation>) {
        if prepared.request.execute().is_some() {
            let prepared = Arc::clone(prepared);
            self.commands = Some(RedisCommands { prepared, slowest: 0 });
        }
    }

    /// Records the result.
    pub(crate) fn end(mut self, outcome: &PartitionResponse, attempts: Attempts) {
        let took = self.began.elapsed();
        if let Some(response) = outcome.execute()
            && response.blocked.is_none()
        {
            self.record_commands(response, took);
        }
        self.sample(outcome, took);
        match (outcome.result(), outcome.execute()) {
            (Some(ResultKind::Batch(batch)), _) if !self.parts.is_empty() => {
                for (kind, result) in self.parts.iter().zip(&batch.results) {
                    let result = result.result.as_ref().map_or(OutcomeLabel::Failed, result_label);
                    self.table.count(self.protocol, *kind, result);
                }
                self.record_duration(OutcomeLabel::Done, attempts, took);
            }
            (Some(ResultKind::Exists(_)), _) if self.waits => {
                self.table.count(self.protocol, self.kind, OutcomeLabel::Done);
            }
            // The time of a blocked command is no latency.
            (_, Some(response)) if response.blocked.is_some() => {}
            (_, Some(response)) if !self.parts.is_empty() => {
                self.parts.truncate(response.replies.len());
                for (kind, reply) in self.parts.iter().zip(&response.replies) {
                    self.table.count(self.protocol, *kind, reply_label(reply));
                }
                self.record_duration(OutcomeLabel::Done, attempts, took);
            }
            _ => self.finish(outcome_label(outcome), attempts, took),
        }
    }

    /// Records the result of a page.
    pub(crate) fn end_page(mut self, page: &Result<QueryResponse, Failure>) {
        let took = self.began.elapsed();
        self.sample_operation(page.as_ref().map_or(0, Message::encoded_len), took, 0);
        self.finish(page.as_ref().err().map_or(OutcomeLabel::Done, failure_label), Attempts::default(), took);
    }

    fn record_commands(&mut self, response: &ExecuteResponse, took: Duration) {
        self.table.commands.count_lookups(response.hits, response.misses);
        let Some(commands) = &mut self.commands else { return };
        commands.slowest = response.slowest_command as usize;
        for (digest, reply) in commands.prepared.script_digests.iter().zip(&response.replies) {
            if let Some(digest) = digest.as_ref().filter(|_| !reply.starts_with(b"-NOSCRIPT")) {
                self.router.parts.metrics.operations.scripts.of(digest).add(1, took);
            }
        }
    }

    fn finish(self, outcome: OutcomeLabel, attempts: Attempts, took: Duration) {
        self.table.count(self.protocol, self.kind, outcome);
        self.record_duration(outcome, attempts, took);
    }

    fn record_duration(mut self, outcome: OutcomeLabel, attempts: Attempts, took: Duration) {
        let Parts { metrics, slow, .. } = &self.router.parts;
        metrics.operations.record_duration(self.protocol, self.kind, took);
        let operations = if self.parts.is_empty() { slice::from_ref(&self.kind) } else { &self.parts };
        self.table.record_duration(operations, took);
        slow.record(self.protocol, took, || {
            let slowest = self.commands.as_ref().and_then(|commands| commands.at(commands.slowest));
            SlowOperation {
                protocol: self.protocol,
                operation: self.kind,
                table: self.table.name(),
                key: slowest.map_or(&self.key, |command| command.key),
                command: slowest.map_or("", |command| command.name),
                script: slowest.map_or("", |command| command.script),
                user: self.caller.user_name(),
                client_address: self.client.as_ref().map_or("", ClientPresence::address),
                client_name: self.client.as_ref().map_or_default(ClientPresence::name),
                bytes: self.bytes,
                outcome,
                took,
                waited: attempts
                    .last_began
                    .map_or(Duration::ZERO, |last| last.saturating_duration_since(self.began)),
                attempts: attempts.count,
                forwarded_to: attempts.forwarded_to.map(|node| self.name_of(node)),
            }
        });
        if let Some(mut span) = self.span.take() {
            if let Some(node) = attempts.forwarded_to {
                span.set_attribute("trilith.forwarded_to", self.name_of(node));
            }
            span.end(outcome);
        }
    }

    fn name_of(&self, node: NodeId) -> String {
        self.router.map().name_of(node)
    }
}

impl RedisCommands {
    fn words_at(&self, position: usize) -> &[Bytes] {
        let line = self.prepared.request.execute().and_then(|request| request.commands.get(position));
        line.map_or(&[], |line| &line.words)
    }

    fn at(&self, position: usize) -> Option<RedisCommand<'_>> {
        let words = self.words_at(position);
        Some(RedisCommand {
            name: execution::find(words)?.name,
            key: execution::keys_of(words).next().map_or(&[], |key| key),
            script: self.prepared.script_digests.get(position).and_then(Option::as_deref).unwrap_or_default(),
        })
    }
}

fn random_position(count: usize) -> usize {
    if count > 1 { random::between(0, count as u64 - 1) as usize } else { 0 }
}

/// Begins the span of an operation that another node forwarded, if that node records the trace.
pub(super) fn begin_forwarded(
    router: &Router,
    trace: Option<&TraceContext>,
    operation: OperationLabel,
    group: &Group,
) -> Option<Span> {
    let traces = &router.parts.traces;
    let table = || {
        let map = router.map();
        let table =
            group.applied().descriptor().and_then(|owned| map.map().tables.get(&owned.table).cloned());
        table.map_or_default(|table| table.name.to_string())
    };
    let mut span = traces.begin_forwarded(&traces.from_forwarded(trace), operation, table)?;
    span.set_attribute("trilith.partition", group.group.to_string());
    Some(span)
}

pub(super) fn outcome_label(outcome: &PartitionResponse) -> OutcomeLabel {
    match outcome.execute().map(|response| (&response.replies[..], &response.aborted)) {
        Some(([reply], _) | (_, reply)) => reply_label(reply),
        None => outcome.result().map_or(OutcomeLabel::Done, result_label),
    }
}

fn result_label(result: &ResultKind) -> OutcomeLabel {
    match result {
        ResultKind::Failure(failure) => failure_label(failure),
        _ => OutcomeLabel::Done,
    }
}

fn reply_label(reply: &[u8]) -> OutcomeLabel {
    if reply.starts_with(b"-") { OutcomeLabel::Rejected } else { OutcomeLabel::Done }
}

pub(super) fn failure_label(failure: &Failure) -> OutcomeLabel {
    match (failure.reason(), failure.row().grpc) {
        // A client that competes for a key expects this outcome.
        (Reason::ConditionNotMet, _) => OutcomeLabel::Done,
        (Reason::OutcomeUnknown, _) => OutcomeLabel::Unknown,
        (Reason::NotLeader | Reason::WrongEpoch, _) => OutcomeLabel::Redirected,
        (Reason::ForwardQueueFull, _) => OutcomeLabel::Rejected,
        (_, Code::Internal | Code::Unavailable | Code::DeadlineExceeded) => OutcomeLabel::Failed,
        _ => OutcomeLabel::Rejected,
    }
}
