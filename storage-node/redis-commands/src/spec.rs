//! The declaration of a command: its arguments, its keys and its properties.
//!
//! The node uses it for routing and rights before a command runs, and for the reply to COMMAND.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::arguments::{integer, is, quoted};
use crate::{Context, Error, Reply, Result};

/// An upper bound for the length of command names.
const MAX_NAME_BYTES: usize = 32;

/// Runs a command. The words include its name, and their number has been checked.
pub(crate) type Handler = fn(&mut Context<'_>, &[Bytes]) -> Result<Reply>;
/// A command of the interpreter.
pub type Command = Spec<Handler>;
/// Parses the timeout of a blocking command. `None`: this call does not block. Zero: it has no timeout.
pub(crate) type TimeoutParser = fn(&[Bytes]) -> Result<Option<Duration>>;

/// The declaration of a command. `H` says how it is executed.
#[derive(Debug, Clone, Copy)]
pub struct Spec<H = ()> {
    /// The name in lower case.
    pub name: &'static str,
    /// The number of words including the name. A negative number is a minimum.
    pub arity: i32,
    pub access: Access,
    pub keys: Keys,
    pub key_use: KeyUse,
    /// The names and arities of the subcommands, if the second word must be one.
    pub subcommands: &'static [(&'static str, i32)],
    /// Present for a blocking command.
    pub timeout: Option<TimeoutParser>,
    /// Present if the command can be split by key, for keys in several partitions.
    pub merge: Option<Merge>,
    /// Whether a call needs no right to read its keys, because the reply reveals no value.
    pub is_blind: fn(&[Bytes]) -> bool,
    pub handler: H,
}

/// What a command does to its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It only reads.
    Read,
    /// It removes, moves or consumes data. So it may run on a full disk and above a quota, where the store limits
    /// its growth.
    Remove,
    /// It may add data.
    Write,
    /// It runs a script, whose commands are checked one by one.
    Script,
}

/// The positions of the keys among the words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    None,
    /// The first position, the last one (negative: from the end), and the step.
    Range(usize, isize, usize),
    /// The word at this position is the number of keys, which follow it.
    Counted(usize),
    /// The second word is a key, and the third one the number of further keys.
    TargetAndCounted,
    /// The first half of the words after `STREAMS`. The options begin at this position.
    Streams(usize),
}

/// How a command uses the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyUse {
    /// It only opens the collection of its key, once, and saves each change of it. So a transaction can keep the
    /// collection open.
    OneCollection,
    Declared,
    /// It also uses keys that follow from its options.
    Any,
}

/// How the replies of the parts of a split command become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merge {
    /// The integers are added.
    Sum,
    /// The arrays are concatenated.
    Concatenate,
    /// All are `OK`.
    AllOk,
}

/// Finds commands by name.
pub struct Index<H: 'static>(FxHashMap<&'static [u8], &'static Spec<H>>);

impl Keys {
    /// The second word.
    pub const FIRST: Self = Self::Range(1, 1, 1);
    /// The second and the third word.
    pub(crate) const TWO: Self = Self::Range(1, 2, 1);
    /// All words after the name.
    pub const ALL: Self = Self::Range(1, -1, 1);

    /// The keys among the words. Invalid arguments give fewer keys or none, and the command then fails.
    pub fn of(self, words: &[Bytes]) -> impl Iterator<Item = &Bytes> + Clone {
        let counted = |at: usize| {
            let count = words.get(at).and_then(|count| usize::try_from(integer(count).ok()?).ok());
            at + 1..(at + 1).saturating_add(count.unwrap_or(0))
        };
        let (target, range, step): (_, Range<usize>, _) = match self {
            Self::None => (None, 0..0, 1),
            Self::Range(first, last @ 0.., step) => (None, first..last.unsigned_abs() + 1, step),
            Self::Range(first, last, step) => {
                (None, first..(words.len() + 1).saturating_add_signed(last), step)
            }
            Self::Counted(at) => (None, counted(at), 1),
            Self::TargetAndCounted => (words.get(1), counted(2), 1),
            Self::Streams(options) => {
                let marker = words.iter().skip(options).position(|word| is(word, "STREAMS"));
                let first = marker.map_or(words.len(), |at| options + at + 1);
                (None, first..first + (words.len() - first) / 2, 1)
            }
        };
        target.into_iter().chain(words.get(range).unwrap_or_default().iter().step_by(step))
    }
}

impl Command {
    /// Declares a command of the interpreter.
    pub const fn new(name: &'static str, arity: i32, access: Access, keys: Keys, handler: Handler) -> Self {
        Self::with_handler(name, arity, access, keys, handler)
    }
}

impl<H: Copy> Spec<H> {
    /// Declares a command with any kind of handler.
    pub const fn with_handler(
        name: &'static str,
        arity: i32,
        access: Access,
        keys: Keys,
        handler: H,
    ) -> Self {
        Self {
            name,
            arity,
            access,
            keys,
            key_use: KeyUse::Declared,
            subcommands: &[],
            timeout: None,
            merge: None,
            is_blind: |_| false,
            handler,
        }
    }

    #[must_use]
    pub const fn subcommands(self, subcommands: &'static [(&'static str, i32)]) -> Self {
        Self { subcommands, ..self }
    }

    #[must_use]
    pub(crate) const fn blocking(self, timeout: TimeoutParser) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    #[must_use]
    pub const fn split(self, merge: Merge) -> Self {
        Self { merge: Some(merge), ..self }
    }

    #[must_use]
    pub(crate) const fn one_collection(self) -> Self {
        Self { key_use: KeyUse::OneCollection, ..self }
    }

    #[must_use]
    pub(crate) const fn any_keys(self) -> Self {
        Self { key_use: KeyUse::Any, ..self }
    }

    #[must_use]
    pub(crate) const fn blind(self) -> Self {
        self.blind_if(|_| true)
    }

    #[must_use]
    pub(crate) const fn blind_if(self, is_blind: fn(&[Bytes]) -> bool) -> Self {
        Self { is_blind, ..self }
    }

    /// The declaration without its handler.
    pub fn declaration(&self) -> Spec {
        let Self { name, arity, access, keys, key_use, subcommands, timeout, merge, is_blind, .. } = *self;
        Spec { name, arity, access, keys, key_use, subcommands, timeout, merge, is_blind, handler: () }
    }

    /// Checks the number of words, and the subcommand.
    pub fn check_arity(&self, words: &[Bytes]) -> Result<()> {
        let accepts = |arity: i32| match usize::try_from(arity) {
            Ok(exactly) => words.len() == exactly,
            Err(_) => words.len() >= arity.unsigned_abs() as usize,
        };
        if !accepts(self.arity) {
            return Err(Error::arity(self.name));
        }
        let Some(requested) = words.get(1).filter(|_| !self.subcommands.is_empty()) else { return Ok(()) };
        match self.subcommands.iter().find(|(name, _)| is(requested, name)) {
            Some((_, arity)) if accepts(*arity) => Ok(()),
            Some((name, _)) => Err(Error::arity(&format!("{}|{name}", self.name))),
            None => Err(unknown_subcommand(self.name, requested)),
        }
    }

    /// Whether a call needs the right to read its keys, and the right to write them. A script needs neither.
    pub fn rights(&self, words: &[Bytes]) -> (bool, bool) {
        match self.access {
            Access::Read => (true, false),
            Access::Remove | Access::Write => (!(self.is_blind)(words), true),
            Access::Script => (false, false),
        }
    }
}

impl<H> Index<H> {
    pub fn new(specs: impl Iterator<Item = &'static Spec<H>>) -> Self {
        Self(specs.map(|spec| (spec.name.as_bytes(), spec)).collect())
    }

    /// Finds a command by its name, ignoring case.
    pub fn find(&self, name: &[u8]) -> Option<&'static Spec<H>> {
        let mut buffer = [0_u8; MAX_NAME_BYTES];
        let lowercase = buffer.get_mut(..name.len())?;
        lowercase.copy_from_slice(name);
        lowercase.make_ascii_lowercase();
        self.0.get(&*lowercase).copied()
    }
}

/// The error for an unknown subcommand.
pub fn unknown_subcommand(command: &str, subcommand: &[u8]) -> Error {
    let subcommand: String = quoted(subcommand).chars().take(128).collect();
    Error::new(format!("unknown subcommand '{subcommand}'. Try {} HELP.", command.to_uppercase()))
}

/// The error for an unknown command.
pub fn unknown_command(words: &[Bytes]) -> Error {
    let truncated = |word: &Bytes, max: usize| {
        String::from_utf8_lossy(word.get(..word.len().min(max)).unwrap_or_default()).into_owned()
    };
    let name = words.first().map_or_default(|name| truncated(name, 128));
    let mut arguments = String::new();
    for word in words.iter().skip(1) {
        if arguments.len() >= 128 {
            break;
        }
        let rest = 128 - arguments.len();
        arguments.extend(["'", &truncated(word, rest), "' "]);
    }
    Error::new(format!("unknown command '{name}', with args beginning with: {arguments}"))
}
