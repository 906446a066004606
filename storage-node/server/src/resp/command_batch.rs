//! Batching of pipelined commands. Consecutive commands on keys that arrived together are sent to their
//! partitions together. Replies are sent in request order.
//!
//! ```text
//!   commands ─▶ by partition ─▶ each leader runs the first ones ─▶ replies, as far as they are complete
//!                    └──────────────── the others ◀──┘
//! ```
//!
//! A round returns about a megabyte, and one larger reply. So a client that requests a thousand large values and
//! reads no reply makes the node hold only one of them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use internal::{CommandLine, ExecuteRequest, ExecuteResponse, WatchedKey};
use placement::PartitionId;
use proto::failure;
use proto::v1::Failure;
use redis_commands::arguments::parse_integer;
use redis_commands::reply::{Reply, Version};
use redis_commands::spec::{Access, Keys, Merge};
use redis_commands::{Command, Spec};
use router::Context;
use runtime::seams::clock;
use safety_rules::Rule;

use super::command_recorder::CommandRecorder;
use super::errors::CommandError;
use super::parse::Request;
use super::reply_writer::{ConnectionError, ReplyWriter};
use super::retry::{COMMAND_TIMEOUT, retry};
use super::tracking::Tracking;
use crate::Operations;
use crate::connection_memory::ConnectionMemory;
use crate::connections::ALLOWANCE_BYTES;
use crate::redis_calls::size_of_words;

/// Timeout of one attempt to look up or create a table.
pub(crate) const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);
/// A batch is executed when it has this many commands or about this many bytes. No round has more.
const MAX_BATCH_COMMANDS: usize = 1000;
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The replies of one round, from all partitions.
const MAX_ROUND_REPLY_BYTES: usize = 1 << 20;
/// The replies that one command may collect from several partitions.
const MAX_MERGED_REPLY_BYTES: usize = 80 << 20;

/// Commands that wait for their replies.
#[derive(Debug, Default)]
pub(crate) struct CommandBatch {
    /// The commands for partitions, in their order.
    lines: VecDeque<Line>,
    /// The position of the first one without a reply.
    answered: usize,
    request_bytes: usize,
    reply_bytes: usize,
    pending: VecDeque<PendingReply>,
    /// The duration of the last round. It is the latency of the commands that it has completed.
    round_time: Duration,
    /// The keys that WATCH has read.
    pub watched: Vec<WatchedKey>,
}

#[derive(Debug)]
struct Line {
    words: Request,
    /// The first key, which selects the partition.
    key: Bytes,
    reply: Option<Bytes>,
    /// Whether it was part of an earlier round, which may not have reached it.
    was_sent: bool,
}

/// A reply that is still to be written.
#[derive(Debug)]
enum PendingReply {
    /// The reply of the next line, and the name of its command.
    Next(&'static str),
    /// The reply of a command that was split into this many lines.
    Merged(&'static str, Split, usize),
    /// A reply that needs no partition.
    Known(Reply),
}

/// How the replies of a split command are merged, and whether it writes.
type Split = (Merge, bool);

/// Where commands run, and how their replies are encoded.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub operations: &'a Operations,
    pub table: &'a str,
    pub version: Version,
    pub tracking: Option<&'a Tracking>,
}

impl Target<'_> {
    /// Runs the first commands of a request on the partition of its first key. `request` creates it for each attempt.
    pub(crate) async fn execute(
        self,
        timeout: Duration,
        resent_commands: usize,
        request: impl Fn() -> ExecuteRequest,
    ) -> Result<ExecuteResponse, CommandError> {
        if let Some(tracking) = self.tracking.filter(|tracking| tracking.must_join(self.table)) {
            Box::pin(retry(self.operations, timeout, |_| tracking.join(self.table))).await?;
        }
        let reports_accesses = self.tracking.is_some_and(|tracking| tracking.needs_accesses(self.table));
        let reports_replaced_versions =
            reports_accesses && self.tracking.is_some_and(|tracking| tracking.options.skips_own_writes);
        let attempt = |deadline| {
            let resp3 = self.version == Version::Resp3;
            let request = ExecuteRequest { resp3, reports_accesses, reports_replaced_versions, ..request() };
            let context =
                Context { deadline, counted_operations: resent_commands, ..self.operations.context(timeout) };
            async move {
                self.operations.member()?.execute(&context, self.table, request, Default::default()).await
            }
        };
        let response = retry(self.operations, timeout, attempt).await?;
        if let Some(tracking) = self.tracking {
            tracking.record(self.table, &response.accesses);
        }
        Ok(response)
    }
}

impl CommandBatch {
    /// Adds a command whose keys are in one partition.
    pub(crate) fn push(&mut self, command: &Command, words: Request) {
        let key = command.keys.of(&words).next().cloned().unwrap_or_default();
        self.push_line(key, words);
        self.pending.push_back(PendingReply::Next(command.name));
    }

    /// Adds a command as one for each of its keys.
    pub(crate) fn push_split(&mut self, spec: &Spec, merge: Merge, words: &[Bytes]) {
        let Some((name, arguments)) = words.split_first() else { return };
        let parts = arguments.chunks(if let Keys::Range(_, _, step) = spec.keys { step } else { 1 });
        self.pending.push_back(PendingReply::Merged(
            spec.name,
            (merge, spec.access != Access::Read),
            parts.len(),
        ));
        for part in parts {
            let key = part.first().cloned().unwrap_or_default();
            self.push_line(key, [name].into_iter().chain(part).cloned().collect());
        }
    }

    /// Adds a reply that needs no partition.
    pub(crate) fn push_reply(&mut self, reply: Reply) {
        self.pending.push_back(PendingReply::Known(reply));
    }

    /// Whether no reply is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether the batch has reached its size limit and must be executed.
    pub(crate) fn is_full(&self) -> bool {
        self.lines.len().max(self.pending.len()) >= MAX_BATCH_COMMANDS
            || self.request_bytes >= MAX_BATCH_BYTES
    }

    /// Sends the next commands to their partitions. At least the first command gets its reply. After a failure,
    /// the connection must close behind the replies that are complete.
    pub(crate) async fn run_round(
        &mut self,
        target: Target<'_>,
        memory: &ConnectionMemory,
    ) -> Result<(), Box<Failure>> {
        let began = clock::now();
        let first = [self.answered];
        // Most clients send one command at a time, which needs no grouping.
        let groups =
            if self.lines.len() > self.answered + 1 { self.next_by_partition(target) } else { Vec::new() };
        let done = if groups.len() > 1 {
            self.run_in_parallel(&groups, target, memory).await
        } else {
            let positions = groups.first().map_or(&first[..], Vec::as_slice);
            let resent = self.mark_sent(positions);
            let response = target.execute(round_timeout(), resent, || self.request(positions, 1)).await;
            self.receive(positions, response, target.version)
        };
        self.round_time = began.elapsed();
        self.give_up_large_reply(target.version);
        self.answered += self.lines.range(self.answered..).take_while(|line| line.reply.is_some()).count();
        done
    }

    /// All responses are awaited, also after an error, because they may complete earlier replies.
    async fn run_in_parallel(
        &mut self,
        groups: &[Vec<usize>],
        target: Target<'_>,
        memory: &ConnectionMemory,
    ) -> Result<(), Box<Failure>> {
        let execute = |group: usize| {
            let request = self.request(&groups[group], groups.len());
            let resent = self.mark_sent(&groups[group]);
            target
                .execute(round_timeout(), resent, move || request.clone())
                .map(move |response| (group, response))
        };
        let mut responses: FuturesUnordered<_> = (0..groups.len()).map(execute).collect();
        let mut waiting_replies = memory.empty_reservation();
        let mut done = Ok(());
        while let Some((group, response)) = responses.next().await {
            done = done.and(self.receive(&groups[group], response, target.version));
            let must_reserve = self.reply_bytes > ALLOWANCE_BYTES && !responses.is_empty();
            if must_reserve && waiting_replies.resize(self.reply_bytes).is_err() {
                *self = Self::default();
                done = Err(Box::new(failure::response_dropped()));
            }
        }
        done
    }

    /// The next reply, if it is complete.
    pub(crate) fn next_reply(&mut self, recorder: Option<&mut CommandRecorder>) -> Option<Reply> {
        let answered = self.answered;
        let (command, merge, count) =
            match self.pending.pop_front_if(|pending| pending.lines() <= answered)? {
                PendingReply::Known(reply) => return Some(reply),
                PendingReply::Next(command) => (command, None, 1),
                PendingReply::Merged(command, merge, count) => (command, Some(merge), count),
            };
        self.answered -= count;
        self.request_bytes = 0;
        let replies = self.lines.drain(..count).filter_map(|line| line.reply);
        let mut replies = replies.inspect(|reply| self.reply_bytes -= reply.len());
        let reply = match merge {
            Some(merge) => merged(merge, replies.collect()),
            None => Reply::Encoded(replies.next()?),
        };
        if let Some(recorder) = recorder {
            recorder.record(command, self.round_time, &reply);
        }
        Some(reply)
    }

    /// Sends the replies that are complete.
    pub(crate) async fn write_replies(
        &mut self,
        version: Version,
        recorder: &mut CommandRecorder,
        out: &mut ReplyWriter<'_>,
    ) -> Result<(), ConnectionError> {
        // Before the replies are copied.
        if self.reply_bytes > ALLOWANCE_BYTES {
            out.hold(self.reply_bytes)?;
        }
        while let Some(reply) = self.next_reply(Some(recorder)) {
            reply.write(version, out.bytes);
            drop(reply);
            out.flush_if_large(self.reply_bytes).await?;
        }
        Ok(())
    }

    fn push_line(&mut self, key: Bytes, words: Request) {
        self.request_bytes += size_of_words(&words);
        self.lines.push_back(Line { words, key, reply: None, was_sent: false });
    }

    /// Returns how many of the commands were sent before.
    fn mark_sent(&mut self, positions: &[usize]) -> usize {
        let mut resent = 0;
        for position in positions {
            if let Some(line) = self.lines.get_mut(*position) {
                resent += usize::from(std::mem::replace(&mut line.was_sent, true));
            }
        }
        resent
    }

    /// The request for the commands of one of several partitions.
    fn request(&self, positions: &[usize], partitions: usize) -> ExecuteRequest {
        let lines = positions.iter().filter_map(|position| self.lines.get(*position));
        let mut commands = Vec::with_capacity(positions.len());
        commands.extend(lines.map(|line| CommandLine { words: line.words.clone() }));
        ExecuteRequest {
            commands,
            reply_bytes: (MAX_ROUND_REPLY_BYTES / partitions) as u64,
            must_advance: positions.first() == Some(&self.answered),
            ..ExecuteRequest::default()
        }
    }

    fn receive(
        &mut self,
        positions: &[usize],
        response: Result<ExecuteResponse, CommandError>,
        version: Version,
    ) -> Result<(), Box<Failure>> {
        let mut response = match response {
            Ok(response) => response,
            Err(error) => {
                let reply = error.into_reply()?.encode(version);
                ExecuteResponse { replies: vec![reply; positions.len()], ..ExecuteResponse::default() }
            }
        };
        self.watched.append(&mut response.watched);
        positions.iter().zip(response.replies).for_each(|(position, reply)| self.answer(*position, reply));
        Ok(())
    }

    fn answer(&mut self, position: usize, reply: Bytes) {
        if let Some(line) = self.lines.get_mut(position) {
            self.reply_bytes += reply.len();
            self.reply_bytes -= line.reply.replace(reply).map_or(0, |replaced| replaced.len());
        }
    }

    /// The positions of the commands for the next round.
    fn next_by_partition(&self, target: Target<'_>) -> Vec<Vec<usize>> {
        let member = target.operations.member().ok();
        let routing = member
            .and_then(|member| Some((member.router.map(), member.router.find_table(target.table).ok()?)));
        let mut groups = BTreeMap::<Option<PartitionId>, Vec<usize>>::new();
        let mut bytes = 0;
        let open = self.lines.iter().enumerate().skip(self.answered).filter(|(_, line)| line.reply.is_none());
        for (position, line) in open.take(MAX_BATCH_COMMANDS) {
            bytes += size_of_words(&line.words);
            if bytes > MAX_BATCH_BYTES && position > self.answered {
                break;
            }
            let partition = routing.as_ref().and_then(|(map, table)| map.route(table, &line.key));
            groups.entry(partition.map(|partition| partition.id)).or_default().push(position);
        }
        // Replies must not pile up behind a partition that returns few at a time.
        let waiting = self
            .lines
            .range(self.answered..)
            .take(2 * MAX_BATCH_COMMANDS)
            .filter_map(|line| line.reply.as_ref());
        let is_behind = groups.len() > 1 && waiting.map(Bytes::len).sum::<usize>() > MAX_ROUND_REPLY_BYTES;
        groups
            .into_values()
            .filter(|positions| !is_behind || positions.first() == Some(&self.answered))
            .collect()
    }

    /// Ends a split command whose reply is too large. Only reads have large replies.
    fn give_up_large_reply(&mut self, version: Version) {
        let Some(PendingReply::Merged(_, (Merge::Concatenate, _), count)) = self.pending.front() else {
            return;
        };
        if self.reply_bytes > MAX_MERGED_REPLY_BYTES {
            let message =
                format!("the reply exceeds {} MiB: use fewer keys at once", MAX_MERGED_REPLY_BYTES >> 20);
            let error = Reply::err(message).encode(version);
            (0..*count).for_each(|position| self.answer(position, error.clone()));
        }
    }
}

impl PendingReply {
    fn lines(&self) -> usize {
        match self {
            Self::Next(_) => 1,
            Self::Merged(.., count) => *count,
            Self::Known(_) => 0,
        }
    }
}

/// With the injected bug of the simulation, a round fails before a node that is cut off closes its connections.
fn round_timeout() -> Duration {
    if safety_rules::is_enabled(Rule::PipelinesEndAtFailure) { COMMAND_TIMEOUT } else { OPERATION_TIMEOUT }
}

/// The reply of a split command. If some parts were applied, the error says that first. A client must not take such
/// a command for one that had no effect.
fn merged((merge, writes): Split, parts: Vec<Bytes>) -> Reply {
    let number = |part: &Bytes| parse_integer(part.strip_prefix(b":")?.strip_suffix(b"\r\n")?);
    let Some(error) = parts.iter().find(|part| part.starts_with(b"-")) else {
        // Each array has one element.
        let element = |part: Bytes| Reply::Encoded(part.slice(part.len().min(b"*1\r\n".len())..));
        return match merge {
            Merge::Sum => Reply::Integer(parts.iter().filter_map(number).sum()),
            Merge::Concatenate => Reply::Array(parts.into_iter().map(element).collect()),
            Merge::AllOk => Reply::OK,
        };
    };
    let is_applied = |part: &&Bytes| writes && (part.starts_with(b"+") || number(part) > Some(0));
    match parts.iter().filter(is_applied).count() {
        0 => Reply::Encoded(error.clone()),
        applied => {
            let cause = String::from_utf8_lossy(error);
            let cause = cause.trim_start_matches('-').trim_end();
            Reply::err(format!("only {applied} of {} keys were changed: {cause}", parts.len()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_command_that_was_partly_applied_says_so() {
        let reply = |merge, parts: &[&'static str]| {
            merged((merge, true), parts.iter().copied().map(Bytes::from).collect()).encode(Version::Resp2)
        };
        assert_eq!(reply(Merge::Sum, &[":1\r\n", ":0\r\n", ":1\r\n"]), ":2\r\n");
        assert_eq!(
            reply(Merge::Concatenate, &["*1\r\n$1\r\na\r\n", "*1\r\n$-1\r\n"]),
            "*2\r\n$1\r\na\r\n$-1\r\n"
        );
        assert_eq!(reply(Merge::Sum, &[":0\r\n", "-OOM x\r\n"]), "-OOM x\r\n");
        let partly_applied = "-ERR only 1 of 2 keys were changed: OOM x\r\n";
        assert_eq!(reply(Merge::Sum, &[":1\r\n", "-OOM x\r\n"]), partly_applied);
        assert_eq!(reply(Merge::AllOk, &["-OOM x\r\n", "+OK\r\n"]), partly_applied);
    }
}
