//! Runs Redis commands on the leader of a partition.
//!
//! ```text
//!   only reads ─▶ read ────────────────────────────────────────────────▶ response
//!   writes ─────▶ Evaluator ─▶ Effects ─▶ log ─▶ each replica applies ─▶ response
//!                    └─ pinned state, and the effects that are in flight
//! ```
//!
//! Nothing here is part of the log format: followers see only the effects. A request runs its first commands, as
//! far as its limits allow and the partition owns their keys. The node of the client sends the others again.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use commands::reply::Version;
use commands::scripts::ScriptEngine;
use commands::spec::{Access, Keys, Merge, unknown_command};
use commands::{Command, Context, Environment, Error, Reply};
use placement::Slot;
use proto::v1::{CommandLine, ExecuteEnvironment, ExecuteRequest, ExecuteResponse, WatchedKey};

pub use self::evaluator::{Bounds, Evaluated, Evaluator};
use self::store::PartitionStore;
pub use self::store::kind_of;
use super::descriptor::Descriptor;
use super::read::Clocks;
use super::removals::Removals;
use crate::engine::{StateError, StateView};

mod draft;
mod evaluator;
mod store;

/// The most bytes in the effects and the replies of a request. They must fit into one message between nodes,
/// together with an entry of other requests.
pub const MAX_RESULT_BYTES: usize = 17 << 20;

/// A transaction is aborted if it begins a script after this time. Each script has its own limit.
const MAX_TRANSACTION_TIME: Duration = Duration::from_secs(1);

/// WATCH, for the keys of one slot or partition. The response has their state.
pub static WATCH: Command =
    Command::new("watch", -2, Access::Read, Keys::ALL, |_, _| Ok(Reply::OK)).split(Merge::AllOk);
static ALL_KEYS: [Bytes; 1] = [Bytes::new()];

/// What the node provides for commands.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    /// None: scripts are disabled.
    pub scripts: Option<&'a dyn ScriptEngine>,
    pub removals: &'a Removals,
    pub random: &'a dyn Fn() -> u64,
    /// For how long the thread has worked.
    pub elapsed: &'a dyn Fn() -> Duration,
    /// After this time it begins no further command or transaction.
    pub max_time: Duration,
}

impl Host<'_> {
    fn is_late(&self) -> bool {
        (self.elapsed)() > self.max_time
    }
}

/// A partition as a read sees it.
#[derive(Clone, Copy)]
pub struct ReadView<'a> {
    /// A command that needs several records must get them from one snapshot.
    pub state: &'a dyn StateView,
    pub descriptor: &'a Descriptor,
    pub clocks: Clocks,
    /// No change that is missing in the state has this revision or a lower one.
    pub revision: u64,
    /// Whether the thread serves other requests, so that much work must go to another one.
    pub must_not_block: bool,
}

/// Why a command did not run.
#[derive(Debug)]
pub enum Interruption {
    /// The partition does not own its keys.
    NotOwned,
    /// A read has met an item that has expired by the leader's clock, but not yet by the partition's.
    Expiring,
    /// A read has met a command that changes something.
    NeedsWrite,
    /// Its reply does not fit into the response.
    NoRoom,
    State(StateError),
}

/// The commands that run as one: a transaction, or a single command.
#[derive(Clone, Copy)]
struct Unit<'a> {
    request: &'a ExecuteRequest,
    environment: &'a ExecuteEnvironment,
    lines: &'a [CommandLine],
}

/// Finds a command that a partition runs.
pub fn find(words: &[Bytes]) -> Option<&'static Command> {
    let name = words.first()?;
    commands::find(name).or_else(|| name.eq_ignore_ascii_case(b"watch").then_some(&WATCH))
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
        with_view(&mut |view| unit.run(&mut PartitionStore::for_read(view, unit)?, host, response))
    })
}

/// Runs the units of a request until one is interrupted. That is an error only for the first.
fn run_units(
    request: &ExecuteRequest,
    host: Host<'_>,
    mut run: impl FnMut(Unit<'_>, &mut PartialResponse) -> Result<(), Interruption>,
) -> Result<ExecuteResponse, Interruption> {
    let environment = request.environment.as_ref().ok_or(Interruption::NotOwned)?;
    let mut partial = PartialResponse::default();
    for (index, unit) in units(request, environment).enumerate() {
        if index > 0 && host.is_late() {
            break;
        }
        match run(unit, &mut partial) {
            Ok(()) => {}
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
    /// The size of the replies and messages.
    reply_bytes: usize,
    effect_bytes: usize,
    buffer: BytesMut,
}

impl<'a> Unit<'a> {
    fn keys(self) -> impl Iterator<Item = &'a Bytes> {
        let watched = self.request.watched.iter().map(|watched| &watched.key);
        watched.chain(self.lines.iter().flat_map(|line| keys_of(&line.words)))
    }

    /// The slot to which the unit is limited. None: it may use all keys of the table.
    fn slot(self, descriptor: &Descriptor) -> Result<Option<Slot>, Interruption> {
        let key = self.keys().next().map_or(&[][..], |key| &key[..]);
        descriptor.bucket_of(key).ok_or(Interruption::NotOwned)?;
        let has_all_keys = u32::from(descriptor.buckets.count()) == u32::from(descriptor.bucket_count.get());
        Ok((!self.environment.any_keys || !has_all_keys).then(|| Slot::of_key(key)))
    }

    /// Runs the commands, and adds their replies to the response. The store keeps their effects only if it has.
    fn run(
        self,
        store: &mut PartitionStore<'_>,
        host: Host<'_>,
        partial: &mut PartialResponse,
    ) -> Result<(), Interruption> {
        let version = if self.request.resp3 { Version::Resp3 } else { Version::Resp2 };
        let mut added = ExecuteResponse::default();
        let mut encode = |reply: &Reply| {
            reply.write(version, &mut partial.buffer);
            partial.buffer.split().freeze()
        };
        let (reply_bytes, effect_bytes) = match self.run_commands(store, host, &mut added, &mut encode) {
            Ok(reply_bytes) => (reply_bytes, store.effect_bytes()),
            Err(Error::Aborted(reply) | Error::Rejected(reply)) => {
                store.roll_back();
                added = ExecuteResponse::default();
                match self.request.atomic {
                    true => added.aborted = encode(&reply),
                    false => added.replies.push(encode(&reply)),
                }
                (reply.held_bytes(), 0)
            }
            Err(Error::Interrupted | Error::Blocked(_)) => return Err(store.take_interruption()),
        };
        let (reply_bytes, effect_bytes) =
            (partial.reply_bytes + reply_bytes, partial.effect_bytes + effect_bytes);
        let is_first = partial.response.replies.is_empty();
        let is_over_budget =
            reply_bytes as u64 > self.request.reply_bytes && !(is_first && self.request.must_advance);
        if is_over_budget || !is_first && reply_bytes + effect_bytes > MAX_RESULT_BYTES {
            return Err(Interruption::NoRoom);
        }
        store.commit();
        (partial.reply_bytes, partial.effect_bytes) = (reply_bytes, effect_bytes);
        let response = &mut partial.response;
        if is_first {
            response.replies = added.replies;
        } else {
            response.replies.append(&mut added.replies);
        }
        response.watched.append(&mut added.watched);
        response.published.append(&mut added.published);
        (response.aborted, response.blocked) = (added.aborted, added.blocked);
        Ok(())
    }

    /// Returns the size of the response.
    fn run_commands(
        self,
        store: &mut PartitionStore<'_>,
        host: Host<'_>,
        response: &mut ExecuteResponse,
        encode: &mut dyn FnMut(&Reply) -> Bytes,
    ) -> commands::Result<usize> {
        for watched in &self.request.watched {
            if store.has_changed(watched, host.removals)? {
                return Err(Error::Aborted(Reply::NullArray));
            }
        }
        let no_space = &self.environment.no_space;
        let no_space = (!no_space.is_empty()).then(|| Reply::Error(no_space.clone()));
        let environment = environment_of(self.environment, no_space.as_ref(), host);
        let mut bytes = 0;
        for CommandLine { words } in self.lines {
            let command = find(words).ok_or_else(|| unknown_command(words))?;
            if std::ptr::eq(command, &raw const WATCH) {
                host.removals.enable();
                for key in command.keys.of(words) {
                    let (version, revision) = store.version(key)?;
                    response.watched.push(WatchedKey { key: key.clone(), version, revision });
                }
            }
            if command.access == Access::Script && bytes > 0 && (host.elapsed)() > MAX_TRANSACTION_TIME {
                return Err(Error::over_limit(
                    "the scripts of the transaction take too long; nothing was done",
                ));
            }
            let mut context = Context::new(store, environment, (host.random)());
            context.may_block =
                self.request.block_ms > 0 && !self.request.atomic && self.request.commands.len() == 1;
            let result = context.run(command, words);
            for (channel, message) in context.published {
                bytes += channel.len() + message.len() + 2 * size_of::<Bytes>();
                response.published.extend([channel, message]);
            }
            match result {
                Ok(reply) | Err(Error::Rejected(reply)) => {
                    let encoded = encode(&reply);
                    bytes += encoded.len() + 8;
                    response.replies.push(encoded);
                }
                Err(Error::Blocked(words)) => response.blocked = Some(CommandLine { words }),
                Err(error) => return Err(error),
            }
            if bytes + store.effect_bytes() > MAX_RESULT_BYTES {
                return Err(too_large());
            }
        }
        Ok(bytes)
    }
}

fn environment_of<'a>(
    given: &'a ExecuteEnvironment,
    no_space: Option<&'a Reply>,
    host: Host<'a>,
) -> Environment<'a> {
    Environment {
        database: given.database,
        max_value_bytes: given.max_value_bytes as usize,
        default_ttl_ms: given.default_ttl_ms,
        no_space,
        user: &given.user,
        readable: granted(given, &given.readable),
        writable: granted(given, &given.writable),
        scripts: host.scripts,
    }
}

/// The prefixes that the caller may use. One without a name may use all keys.
fn granted<'a>(environment: &ExecuteEnvironment, prefixes: &'a [Bytes]) -> &'a [Bytes] {
    if environment.user.is_empty() { &ALL_KEYS[..] } else { prefixes }
}

fn too_large() -> Error {
    Error::over_limit(format!(
        "the replies and the written data exceed {} MiB; nothing was done: use fewer keys or elements at once",
        MAX_RESULT_BYTES >> 20
    ))
}

#[cfg(test)]
mod tests;
