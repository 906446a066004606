//! Scripts: EVAL and its variants, and the commands that a script calls.

use bytes::Bytes;

use crate::arguments::{integer, is, rest, word};
use crate::spec::{Access, Keys};
use crate::{Command, Context, Error, Reply, Result};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("eval", -3, Access::Script, Keys::Counted(2), eval),
    Command::new("eval_ro", -3, Access::Script, Keys::Counted(2), eval),
    Command::new("evalsha", -3, Access::Script, Keys::Counted(2), eval),
    Command::new("evalsha_ro", -3, Access::Script, Keys::Counted(2), eval),
];

/// A script, by its source or by its SHA-1 digest in hexadecimal.
#[derive(Debug, Clone, Copy)]
pub enum Script<'a> {
    Source(&'a Bytes),
    Digest(&'a Bytes),
}

/// One run of a script.
#[derive(Debug, Clone, Copy)]
pub struct Invocation<'a> {
    pub script: Script<'a>,
    pub keys: &'a [Bytes],
    pub arguments: &'a [Bytes],
    /// Users do not share an interpreter.
    pub user: &'a str,
    /// With more memory than this, the script ends with [`Error::Interrupted`]. None: only the limit of the engine
    /// applies.
    pub memory_bytes: Option<usize>,
}

/// Runs a command of a script. It gets the words, and the memory that the script has allocated.
pub type CommandRunner<'a> = &'a mut dyn FnMut(&[Bytes], usize) -> Result<Reply>;

/// Runs scripts.
pub trait ScriptEngine: Send + Sync {
    /// Runs a script. `call` runs one of its commands. The script can catch only `Error::Rejected`. An error
    /// that it raises or returns is a normal reply, because it may have written before.
    fn run(&self, invocation: Invocation<'_>, call: CommandRunner<'_>) -> Result<Reply>;
}

/// The digest, if the words are an `EVALSHA` or `EVALSHA_RO`.
pub fn digest_of(words: &[Bytes]) -> Option<&Bytes> {
    let name = word(words, 0);
    words.get(1).filter(|_| is(name, "evalsha") || is(name, "evalsha_ro"))
}

/// The source, if the words are an EVAL or its read-only variant.
pub fn source_of(words: &[Bytes]) -> Option<&Bytes> {
    let name = word(words, 0);
    words.get(1).filter(|_| is(name, "eval") || is(name, "eval_ro"))
}

/// Rejects a command that a read-only script must not call.
pub fn check_read_only(name: &[u8]) -> Result<()> {
    match crate::find(name).map(|command| command.access) {
        Some(Access::Write | Access::Remove) => {
            Err(Error::new("Write commands are not allowed from read-only scripts."))
        }
        _ => Ok(()),
    }
}

/// The error if scripts are disabled.
pub fn disabled() -> Error {
    Error::new("scripts are disabled: enable them with `trilith config set scripts on`")
}

/// EVAL script numkeys [key ...] [arg ...], and its variants
fn eval(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let environment = context.environment;
    let engine = environment.scripts.ok_or_else(disabled)?;
    let key_count = usize::try_from(integer(word(words, 2))?);
    let key_count = key_count.map_err(|_| Error::new("Number of keys can't be negative"))?;
    let (keys, arguments) = (rest(words, 3).split_at_checked(key_count))
        .ok_or_else(|| Error::new("Number of keys can't be greater than number of args"))?;
    let script = digest_of(words).map_or(Script::Source(word(words, 1)), Script::Digest);
    let is_read_only = is(word(words, 0), "eval_ro") || is(word(words, 0), "evalsha_ro");
    let may_block = std::mem::replace(&mut context.may_block, false);
    let invocation = Invocation {
        script,
        keys,
        arguments,
        user: environment.user,
        memory_bytes: environment.script_memory_bytes,
    };
    let result = engine.run(invocation, &mut |words, script_bytes| {
        context.store.set_script_bytes(script_bytes);
        call(context, words, is_read_only)
    });
    context.store.set_script_bytes(0);
    context.may_block = may_block;
    result
}

/// Runs a command of a script. Its keys need not be declared.
fn call(context: &mut Context<'_>, words: &[Bytes], is_read_only: bool) -> Result<Reply> {
    let name = word(words, 0);
    let unknown = |count| {
        let name =
            words.iter().take(count).map(|word| String::from_utf8_lossy(word.get(..32).unwrap_or(word)));
        Error::new(format!(
            "Unknown Redis command called from script ({:?})",
            name.collect::<Vec<_>>().join(" ")
        ))
    };
    let command = crate::find(name).ok_or_else(|| unknown(1))?;
    if command.check_arity(words).is_err() {
        let subcommands = command.subcommands;
        let is_unknown = words.len() > 1
            && !subcommands.is_empty()
            && !subcommands.iter().any(|(known, _)| is(word(words, 1), known));
        return Err(match is_unknown {
            true => unknown(2),
            false => Error::new("Wrong number of args calling Redis command from script"),
        });
    }
    if command.access == Access::Script {
        return Err(Error::new("This Redis command is not allowed from script"));
    }
    if is_read_only {
        check_read_only(name)?;
    }
    let (reads, writes) = command.rights(words);
    let caller = context.environment;
    if command.keys.of(words).any(|key| reads && !caller.may_read(key) || writes && !caller.may_write(key)) {
        return Err(Error::with_code(
            "NOPERM this user has no permissions to access one of the keys of the script",
        ));
    }
    context.run(command, words)
}
