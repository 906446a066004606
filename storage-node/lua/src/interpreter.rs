//! A Luau state that runs the scripts of one user, one at a time.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use mlua::chunk::{ChunkMode, Compiler};
use mlua::{Function, Lua, LuaOptions, StdLib, Table, Value, Variadic, VmState};
use redis_commands::scripts::{CommandRunner, Invocation, check_read_only};
use redis_commands::{Error, Reply};

use crate::budget::{Budget, Clock, MAX_MEMORY_BYTES};
use crate::conversion::{Conversion, error_reply};
use crate::program::{Program, SCRIPT_NAME};
use crate::{hooks, library};

/// An interpreter that keeps more memory between runs is dropped. This also limits its loaded scripts.
const MAX_IDLE_BYTES: usize = 8 << 20;
/// An interpreter is dropped when its runs have taken this long in total. Otherwise many runs could collect strings
/// with equal hashes, and loading a script or collecting garbage would then take quadratic time.
const MAX_TOTAL_TIME: Duration = Duration::from_millis(250);
/// An interpreter is also dropped when its errors have taken this much memory. Luau does not count it.
const MAX_IDLE_ERROR_BYTES: usize = 256 << 10;
/// All garbage is collected when the memory has grown by this much.
const MAX_GROWTH_BYTES: usize = 16 << 20;
/// The error of Luau at the memory limit.
const OUT_OF_MEMORY: &[u8] = b"not enough memory";

pub(crate) struct Interpreter {
    /// The loaded scripts, by digest.
    functions: HashMap<Bytes, Function>,
    /// The function `run` of `sandbox.luau`.
    run: Function,
    globals: Table,
    budget: Arc<Budget>,
    total_time: Duration,
    lua: Lua,
}

impl Interpreter {
    pub(crate) fn new(clock: Clock) -> redis_commands::Result<Self> {
        Self::create(Arc::new(Budget::new(clock))).map_err(internal_error)
    }

    /// Runs a script. An error that it raises is a normal reply, because its earlier writes are kept.
    pub(crate) fn run(
        &mut self,
        program: &Program,
        invocation: Invocation<'_>,
        seed: u32,
        call: CommandRunner<'_>,
    ) -> redis_commands::Result<Reply> {
        let memory_bytes = invocation.memory_bytes.unwrap_or(MAX_MEMORY_BYTES);
        // An idle interpreter has loaded scripts and garbage.
        let limit = (self.lua.used_memory() + memory_bytes).min(MAX_MEMORY_BYTES);
        self.budget.reset(limit);
        self.lua.set_memory_limit(limit).map_err(internal_error)?;
        let result = self.try_run(program, invocation, seed, call);
        self.total_time += self.budget.elapsed();
        if let Err(mlua::Error::MemoryError(_) | mlua::Error::StackError) = result {
            self.budget.out_of_memory();
        }
        self.budget.take_abort().map_or_else(|| result.map_err(internal_error), Err)
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    /// Frees the memory of a large run. Returns whether the interpreter may be kept.
    pub(crate) fn shrink(&self, max_bytes: usize) -> bool {
        if self.total_time > MAX_TOTAL_TIME || self.budget.error_bytes() > MAX_IDLE_ERROR_BYTES {
            return false;
        }
        let max_bytes = max_bytes.min(MAX_IDLE_BYTES);
        // The garbage collector lets the memory grow to twice the live data.
        self.lua.used_memory() <= max_bytes
            || (self.set_arguments(&[], &[]).and_then(|()| self.lua.gc_collect()).is_ok()
                && self.lua.used_memory() <= max_bytes / 2)
    }

    fn create(budget: Arc<Budget>) -> mlua::Result<Self> {
        let libraries = StdLib::COROUTINE | StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::DEBUG;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        hooks::install(&lua, &budget)?;
        library::install(&lua, &budget)?;
        let for_errors = budget.clone();
        let for_patterns = budget.clone();
        let for_steps = budget.clone();
        let caught = lua.create_function(move |lua, error| caught(lua, &for_errors, error))?;
        let out_of_time = lua.create_function(move |_, ()| Err::<(), _>(for_patterns.out_of_time()))?;
        let sandbox =
            lua.load(include_str!("sandbox.luau")).set_name("=sandbox").set_compiler(Compiler::new());
        let run = sandbox.call((caught, out_of_time, SCRIPT_NAME))?;
        let least_bytes = AtomicUsize::new(0);
        lua.set_interrupt(move |lua| {
            for_steps.step()?;
            collect_after_growth(lua, &least_bytes).map(|()| VmState::Continue)
        });
        Ok(Self {
            functions: HashMap::new(),
            run,
            globals: lua.globals(),
            budget,
            total_time: Duration::ZERO,
            lua,
        })
    }

    fn try_run(
        &mut self,
        program: &Program,
        invocation: Invocation<'_>,
        seed: u32,
        call: CommandRunner<'_>,
    ) -> mlua::Result<Reply> {
        let idle_bytes = self.lua.used_memory();
        let script = self.function(program)?;
        self.set_arguments(invocation.keys, invocation.arguments)?;
        let lua = &self.lua;
        let budget = &*self.budget;
        let (is_ok, value, protocol, line): (bool, Value, u8, Option<u32>) = lua.scope(|scope| {
            let execute =
                scope.create_function_mut(|lua, (protocol, arguments): (u8, Variadic<Value>)| {
                    let mut conversion = Conversion::new(lua, budget, protocol);
                    let script_bytes = lua.used_memory().saturating_sub(idle_bytes);
                    let reply = match execute(program, conversion.words(&arguments)?, script_bytes, call) {
                        Ok(reply) | Err(Error::Rejected(reply)) => reply,
                        Err(error) => return Err(budget.abort(error)),
                    };
                    let value = budget.with_reserved(lua, reply.held_bytes(), || conversion.value(&reply))?;
                    Ok((value, matches!(reply, Reply::Error(_) | Reply::RawError(_))))
                })?;
            self.run.call((script, execute, seed.cast_signed()))
        })?;
        if is_ok {
            return Conversion::new(lua, budget, protocol).reply(&value, 0);
        }
        let mut message = match caught(lua, budget, value)? {
            Value::Table(error) => match error.raw_get("err")? {
                Value::String(message) => message.as_bytes().to_vec(),
                _ => b"ERR unknown error".to_vec(),
            },
            Value::String(message) => [b"ERR ", &*message.as_bytes()].concat(),
            other => format!("ERR {}", other.to_string()?).into(),
        };
        if let Some(line) = line {
            message.extend(
                [b" script: ", &*program.digest, format!(", on @{SCRIPT_NAME}:{line}.").as_bytes()].concat(),
            );
        }
        Ok(error_reply(message))
    }

    fn function(&mut self, program: &Program) -> mlua::Result<Function> {
        if let Some(function) = self.functions.get(&program.digest) {
            return Ok(function.clone());
        }
        let chunk = self.lua.load(&program.bytecode).set_mode(ChunkMode::Binary);
        let function = chunk.set_name(format!("={SCRIPT_NAME}")).into_function()?;
        self.functions.insert(program.digest.clone(), function.clone());
        Ok(function)
    }

    fn set_arguments(&self, keys: &[Bytes], arguments: &[Bytes]) -> mlua::Result<()> {
        for (name, words) in [("KEYS", keys), ("ARGV", arguments)] {
            let table = self.lua.create_table_with_capacity(words.len(), 0)?;
            for (word, at) in words.iter().zip(1..) {
                // Strings with equal hashes take quadratic time.
                self.budget.step()?;
                table.raw_seti(at, self.lua.create_string(word)?)?;
            }
            self.globals.set_readonly(false);
            let result = self.globals.raw_set(name, table);
            self.globals.set_readonly(true);
            result?;
        }
        Ok(())
    }
}

/// Luau's incremental collector falls behind large strings, and does not run before an allocation fails.
/// `least_bytes` is the lowest memory use since the last collection.
fn collect_after_growth(lua: &Lua, least_bytes: &AtomicUsize) -> mlua::Result<()> {
    let used = lua.used_memory();
    if used > least_bytes.load(Relaxed) + MAX_GROWTH_BYTES {
        lua.gc_collect()?;
        least_bytes.store(lua.used_memory(), Relaxed);
    } else if used < least_bytes.load(Relaxed) {
        least_bytes.store(used, Relaxed);
    }
    Ok(())
}

/// Runs the command of `redis.call`.
fn execute(
    program: &Program,
    words: Option<Vec<Bytes>>,
    script_bytes: usize,
    call: CommandRunner<'_>,
) -> redis_commands::Result<Reply> {
    let words =
        words.ok_or_else(|| Error::new("Lua redis lib command arguments must be strings or integers"))?;
    let name = words
        .first()
        .ok_or_else(|| Error::new("Please specify at least one argument for this redis lib call"))?;
    if program.is_read_only {
        check_read_only(name)?;
    }
    call(&words, script_bytes)
}

/// What a script sees of an error that it has caught. Those of our functions become strings. A lack of memory
/// aborts the script.
fn caught(lua: &Lua, budget: &Budget, error: Value) -> mlua::Result<Value> {
    match &error {
        // `coroutine.wrap` adds a position.
        Value::String(message) if message.as_bytes().ends_with(OUT_OF_MEMORY) => Err(budget.out_of_memory()),
        Value::Error(wrapped) => {
            let mut cause = &**wrapped;
            while let mlua::Error::CallbackError { cause: inner, traceback } = cause {
                // The script has the error, and this function a copy.
                budget.count_error(lua, 2 * traceback.len())?;
                cause = inner;
            }
            let message = match cause {
                mlua::Error::MemoryError(_) | mlua::Error::StackError => return Err(budget.out_of_memory()),
                mlua::Error::RuntimeError(message) => message.split("\nstack traceback:").take(1).collect(),
                other => other.to_string(),
            };
            lua.create_string(message).map(Value::String)
        }
        _ => Ok(error),
    }
}

fn internal_error(error: mlua::Error) -> Error {
    Error::Aborted(Reply::err(format!("the script has failed, and has changed nothing: {error}")))
}
