//! Runs Redis commands.
//!
//! A request runs its first commands, as far as its limits allow and the partition owns their keys. The node of the
//! client sends the others again.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use internal::{CommandLine, ExecuteEnvironment, ExecuteRequest, ExecuteResponse, WatchedKey};
use placement::Slot;
use redis_commands::reply::Version;
use redis_commands::spec::{Access, Keys, Merge, unknown_command};
use redis_commands::{Command, Context, Environment, Error, Reply, Store};

use super::meter::{MAX_SMALL_MEMORY_BYTES, Meter, Tier};
use super::redis_store::RedisStore;
use super::store::{PartitionStore, Writer};
use super::{Host, Interruption, ReadView};
use crate::engine::StateView;
use crate::partition::descriptor::Descriptor;
use crate::partition::read::Clocks;
use crate::partition::read_set::ReadProgress;
use crate::partition::removals::Removals;
use crate::sizes::MAX_WRITTEN_BYTES;

/// The size of a reply in a response, without its contents.
const REPLY_OVERHEAD_BYTES: usize = 8;
/// A longer pipeline would not end within the time of an inline evaluation.
const MAX_INLINE_COMMANDS: usize = 256;
/// A transaction is aborted if it begins a script after this time. Each script has its own limit.
const MAX_TRANSACTION_TIME: Duration = Duration::from_secs(1);

/// WATCH, for the keys of one slot or partition. The response has their state.
pub static WATCH: Command =
    Command::new("watch", -2, Access::Read, Keys::ALL, |_, _| Ok(Reply::OK)).split(Merge::AllOk);

/// The commands that run as one: a transaction, or a single command.
#[derive(Clone, Copy)]
pub(super) struct Unit<'a> {
    pub request: &'a ExecuteRequest,
    pub environment: &'a ExecuteEnvironment,
    lines: &'a [CommandLine],
}

/// Finds a command that a partition runs.
pub fn find(words: &[Bytes]) -> Option<&'static Command> {
    let name = words.first()?;
    redis_commands::find(name).or_else(|| name.eq_ignore_ascii_case(b"watch").then_some(&WATCH))
}

/// The declared keys of a command.
pub fn keys_of(words: &[Bytes]) -> impl Iterator<Item = &Bytes> {
    find(words).map_or(Keys::None, |command| command.keys).of(words)
}

/// The properties of a request that follow from its commands.
pub fn describe(request: &ExecuteRequest) -> ExecuteEnvironment {
    let mut environment = ExecuteEnvironment { writes: !request.watched.is_empty(), ..Default::default() };
    for access in request.commands.iter().filter_map(|line| find(&line.words)).map(|command| command.access) {
        environment.writes |= access != Access::Read;
        environment.may_grow |= matches!(access, Access::Write | Access::Script);
    }
    let first = units(request, &environment).next().and_then(|unit| unit.keys().next().cloned());
    ExecuteEnvironment { key: first.unwrap_or_default(), ..environment }
}

/// Runs the first commands of a request that need no write. `with_view` runs one of them on the state, and may do
/// so again on another state after an interruption.
pub fn read(
    request: &ExecuteRequest,
    host: Host<'_>,
    mut with_view: impl FnMut(
        &mut dyn FnMut(ReadView<'_>) -> Result<(), Interruption>,
    ) -> Result<(), Interruption>,
) -> Result<ExecuteResponse, Interruption> {
    run_units(request, host, |unit, response| {
        with_view(&mut |view| unit.run(PartitionStore::for_read(view), host, response))
    })
}

/// Runs one command of a request up to its first write, and discards the result. It reads the tree nodes that it
/// will need later. It is incomplete if the disk or its limit has stopped it.
pub(in crate::partition) fn rehearse(
    request: &ExecuteRequest,
    position: usize,
    state: &dyn StateView,
    descriptor: &Descriptor,
) -> ReadProgress {
    let lines = request.commands.get(position..=position);
    let Some((environment, lines)) = request.environment.as_ref().zip(lines) else {
        return ReadProgress::complete(0);
    };
    let host = Host {
        scripts: None,
        subscribers: None,
        removals: &Removals::new(0),
        random: &|| 0,
        elapsed: &|| Duration::ZERO,
        max_time: Duration::MAX,
    };
    let view = ReadView { state, descriptor, clocks: Clocks::at(0), revision: 0, tier: Tier::Inline };
    let mut partition = PartitionStore::for_read(view);
    partition.meter = Meter::for_rehearsal();
    let before = partition.meter.cost().work_bytes;
    let unit = Unit { request, environment, lines };
    let Ok(slot) = unit.slot(descriptor) else { return ReadProgress::complete(0) };
    let mut store = RedisStore::new(partition, unit, None, slot);
    let outcome = unit.run_commands(&mut store, host, &mut PartialResponse::default());
    let is_interrupted = matches!(outcome, Err(Error::Interrupted));
    let is_complete = !(is_interrupted && matches!(store.take_interruption(), Interruption::NeedsTier(_)));
    ReadProgress { bytes: store.partition.meter.cost().work_bytes - before, is_complete }
}

pub fn has_script(request: &ExecuteRequest) -> bool {
    request
        .commands
        .iter()
        .filter_map(|line| find(&line.words))
        .any(|command| command.access == Access::Script)
}

/// Runs the first commands of a request on a draft.
pub(super) fn write(
    request: &ExecuteRequest,
    view: ReadView<'_>,
    writer: &mut Writer<'_>,
    host: Host<'_>,
) -> Result<ExecuteResponse, Interruption> {
    if view.tier == Tier::Inline && (request.commands.len() > MAX_INLINE_COMMANDS || has_script(request)) {
        return Err(Interruption::NeedsTier(Tier::Thread));
    }
    run_units(request, host, |unit, response| unit.run(writer.begin(view), host, response))
}

/// Runs the units of a request until one is interrupted. That is an error only for the first.
fn run_units(
    request: &ExecuteRequest,
    host: Host<'_>,
    mut run: impl FnMut(Unit<'_>, &mut PartialResponse) -> Result<(), Interruption>,
) -> Result<ExecuteResponse, Interruption> {
    let environment = request.environment.as_ref().ok_or(Interruption::NotOwned)?;
    let mut partial = PartialResponse::default();
    if request.commands.len() > 1 {
        partial.elapsed = (host.elapsed)();
    }
    for (index, unit) in units(request, environment).enumerate() {
        if partial.elapsed > host.max_time && index > 0 {
            break;
        }
        match run(unit, &mut partial) {
            Ok(()) if request.atomic || request.commands.len() == 1 => {}
            Ok(()) => partial.end_command(index, host),
            Err(Interruption::NoRoom) => break,
            Err(interruption) if index == 0 => return Err(interruption),
            Err(_) => break,
        }
    }
    Ok(partial.response)
}

fn units<'a>(
    request: &'a ExecuteRequest,
    environment: &'a ExecuteEnvironment,
) -> impl Iterator<Item = Unit<'a>> {
    let (transaction, singles) =
        if request.atomic { (Some(&request.commands[..]), &[][..]) } else { (None, &request.commands[..]) };
    transaction.into_iter().chain(singles.chunks(1)).map(move |lines| Unit { request, environment, lines })
}

/// A response that further units may extend.
#[derive(Default)]
struct PartialResponse {
    response: ExecuteResponse,
    /// The size of the replies.
    reply_bytes: usize,
    effect_bytes: usize,
    buffer: BytesMut,
    /// The time of the host after the last command, and the duration of the slowest one.
    elapsed: Duration,
    slowest: Duration,
}

/// The replies of a unit, until it is committed.
#[derive(Default)]
struct UnitResponse {
    replies: Vec<Bytes>,
    blocked: Option<CommandLine>,
    watched: Vec<WatchedKey>,
}

impl<'a> Unit<'a> {
    fn keys(self) -> impl Iterator<Item = &'a Bytes> {
        let watched = self.request.watched.iter().map(|watched| &watched.key);
        watched.chain(self.lines.iter().flat_map(|line| keys_of(&line.words)))
    }

    /// The key that selects the partition. It is empty if there is none.
    pub(crate) fn first_key(self) -> &'a [u8] {
        match self.request.atomic {
            true => &self.environment.key,
            false => self.keys().next().map_or(&[], |key| key),
        }
    }

    /// The slot to which the unit is limited. None: it may use all keys of the table.
    fn slot(self, descriptor: &Descriptor) -> Result<Option<Slot>, Interruption> {
        if self.environment.any_keys && descriptor.has_all_buckets() && descriptor.frozen_for.is_none() {
            return Ok(None);
        }
        let key = self.first_key();
        descriptor.bucket_of(key).ok_or(Interruption::NotOwned)?;
        Ok(Some(Slot::of_key(key)))
    }

    /// Runs the commands, and adds their replies to the response. The store keeps their effects only if it has.
    fn run(
        self,
        store: PartitionStore<'_>,
        host: Host<'_>,
        partial: &mut PartialResponse,
    ) -> Result<(), Interruption> {
        let slot = self.slot(store.view.descriptor)?;
        let mut store = RedisStore::new(store, self, host.subscribers, slot);
        match self.run_and_commit(&mut store, host, partial) {
            Ok(added) => {
                partial.append(added);
                store.report_to(&mut partial.response);
            }
            Err(Error::Aborted(reply) | Error::Rejected(reply)) => {
                let reply = partial.encode(&reply, self.request);
                partial.check_room(self.request, reply.len(), 0)?;
                partial.reply_bytes += reply.len();
                match self.request.atomic {
                    true => partial.response.aborted = reply,
                    false => partial.response.replies.push(reply),
                }
            }
            Err(Error::Interrupted | Error::Blocked(_)) => return Err(store.take_interruption()),
        }
        Ok(())
    }

    fn run_and_commit(
        self,
        store: &mut RedisStore<'_>,
        host: Host<'_>,
        partial: &mut PartialResponse,
    ) -> redis_commands::Result<UnitResponse> {
        store.with(|store| store.add_reply(partial.reply_bytes))?;
        for watched in &self.request.watched {
            if store.has_changed(watched, host.removals)? {
                return Err(Error::Aborted(Reply::NullArray));
            }
        }
        let response = self.run_commands(store, host, partial)?;
        let reply_bytes = store.reply_bytes;
        let effect_bytes = store.partition.effect_size().total();
        store.with(|store| {
            partial.check_room(self.request, reply_bytes, effect_bytes)?;
            store.commit()
        })?;
        partial.reply_bytes += reply_bytes;
        partial.effect_bytes += effect_bytes;
        Ok(response)
    }

    fn run_commands(
        self,
        store: &mut RedisStore<'_>,
        host: Host<'_>,
        partial: &mut PartialResponse,
    ) -> redis_commands::Result<UnitResponse> {
        let no_space = store.partition.no_space().map(|failure| store.reply(failure));
        let environment = Environment {
            database: self.environment.database,
            max_value_bytes: self.environment.max_value_bytes as usize,
            default_ttl_ms: self.environment.default_ttl_ms,
            no_space: no_space.as_ref(),
            user: &self.environment.user,
            readable: store.readable(),
            writable: store.writable(),
            scripts: host.scripts,
            script_memory_bytes: (store.partition.view.tier < Tier::Large).then_some(MAX_SMALL_MEMORY_BYTES),
        };
        let mut response = UnitResponse::default();
        let mut watched = Vec::new();
        let mut context = Context::new(store, environment, (host.random)());
        context.may_block =
            self.request.block_ms > 0 && !self.request.atomic && self.request.commands.len() == 1;
        context.has_blocked = self.request.has_blocked;
        context.keeps_collections_open = self.lines.len() > 1;
        for (index, CommandLine { words }) in self.lines.iter().enumerate() {
            let command = find(words).ok_or_else(|| unknown_command(words))?;
            if std::ptr::eq(command, &raw const WATCH) {
                host.removals.enable();
                watched.extend(command.keys.of(words));
            }
            if command.access == Access::Script && index > 0 && (host.elapsed)() > MAX_TRANSACTION_TIME {
                return Err(Error::over_limit(
                    "the scripts of the transaction take too long; nothing was done",
                ));
            }
            match context.run(command, words) {
                Ok(reply) | Err(Error::Rejected(reply)) => {
                    // A reply that is too large is not encoded.
                    let content_bytes = reply.content_bytes();
                    context.store.add_output(content_bytes)?;
                    let encoded = partial.encode(&reply, self.request);
                    context
                        .store
                        .add_output(encoded.len().saturating_sub(content_bytes) + REPLY_OVERHEAD_BYTES)?;
                    response.replies.push(encoded);
                }
                Err(Error::Blocked(words)) => response.blocked = Some(CommandLine { words }),
                Err(error) => return Err(error),
            }
            if self.lines.len() > 1 {
                partial.end_command(index, host);
            }
        }
        context.save_open_collections()?;
        // The saved collections count towards the same limit.
        store.add_output(0)?;
        for key in watched {
            response.watched.push(store.watch(key)?);
        }
        Ok(response)
    }
}

impl PartialResponse {
    fn encode(&mut self, reply: &Reply, request: &ExecuteRequest) -> Bytes {
        reply.write(if request.resp3 { Version::Resp3 } else { Version::Resp2 }, &mut self.buffer);
        self.buffer.split().freeze()
    }

    /// Checks whether a further unit fits into the response and into the entry.
    fn check_room(
        &self,
        request: &ExecuteRequest,
        reply_bytes: usize,
        effect_bytes: usize,
    ) -> Result<(), Interruption> {
        let reply_bytes = self.reply_bytes + reply_bytes;
        let is_first = self.response.replies.is_empty();
        let fits_response = reply_bytes as u64 <= request.reply_bytes || is_first && request.must_advance;
        let fits_entry = is_first || reply_bytes + self.effect_bytes + effect_bytes <= MAX_WRITTEN_BYTES;
        if fits_response && fits_entry { Ok(()) } else { Err(Interruption::NoRoom) }
    }

    /// Finds the slowest of several commands, for the slow log.
    fn end_command(&mut self, index: usize, host: Host<'_>) {
        let began = std::mem::replace(&mut self.elapsed, (host.elapsed)());
        let took = self.elapsed.saturating_sub(began);
        if took > self.slowest {
            self.slowest = took;
            self.response.slowest_command = index as u32;
        }
    }

    fn append(&mut self, mut added: UnitResponse) {
        let response = &mut self.response;
        if response.replies.is_empty() {
            response.replies = added.replies;
        } else {
            response.replies.append(&mut added.replies);
        }
        response.blocked = added.blocked;
        response.watched.append(&mut added.watched);
    }
}
