//! The options of CLIENT TRACKING ON.

use std::collections::BTreeSet;

use bytes::Bytes;
use redis_commands::arguments::{integer, is, quoted};
use redis_commands::{Error, Result};

const MAX_PREFIXES: usize = 100;

/// Which keys are tracked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    AllReads,
    /// The reads after CLIENT CACHING YES.
    OptIn,
    /// All reads but those after CLIENT CACHING NO.
    OptOut,
    /// All keys with the prefixes, whether they were read or not.
    Broadcast,
}

#[derive(Debug, Default)]
pub(crate) struct Options {
    pub mode: Mode,
    pub skips_own_writes: bool,
    pub redirect: Option<u64>,
    /// None of them begins with another. Only a broadcast has any.
    pub prefixes: BTreeSet<Bytes>,
}

impl Options {
    pub(crate) fn parse(words: &[Bytes], max_key_bytes: usize) -> Result<Self> {
        let mut options = Self::default();
        let mut words = words.iter();
        while let Some(option) = words.next() {
            let mut argument = || words.next().ok_or_else(Error::syntax);
            match () {
                () if is(option, "BCAST") => options.set_mode(Mode::Broadcast)?,
                () if is(option, "OPTIN") => options.set_mode(Mode::OptIn)?,
                () if is(option, "OPTOUT") => options.set_mode(Mode::OptOut)?,
                () if is(option, "NOLOOP") => options.skips_own_writes = true,
                () if is(option, "REDIRECT") => {
                    options.redirect = Some(integer(argument()?)?.cast_unsigned());
                }
                () if is(option, "PREFIX") => match argument()? {
                    prefix if prefix.len() > max_key_bytes => {
                        return Err(Error::new(format!("a prefix has at most {max_key_bytes} bytes")));
                    }
                    prefix => add_prefix(&mut options.prefixes, prefix)?,
                },
                () => return Err(Error::syntax()),
            }
        }
        match (options.mode, options.prefixes.is_empty()) {
            (Mode::Broadcast, true) => options.prefixes = [Bytes::new()].into(),
            (Mode::Broadcast, false) | (_, true) => {}
            (_, false) => return Err(Error::new("PREFIX option requires BCAST mode to be enabled")),
        }
        Ok(options)
    }

    /// Takes later options, and keeps the earlier prefixes.
    pub(super) fn extend(&mut self, mut later: Self) -> Result<()> {
        let modes = [self.mode, later.mode];
        let may_switch = modes.contains(&Mode::AllReads) && !modes.contains(&Mode::Broadcast);
        if later.mode != self.mode && !may_switch {
            return Err(Error::new("You can't switch the mode before disabling tracking for this client"));
        }
        self.prefixes.iter().try_for_each(|prefix| add_prefix(&mut later.prefixes, prefix))?;
        *self = later;
        Ok(())
    }

    fn set_mode(&mut self, mode: Mode) -> Result<()> {
        if self.mode != Mode::AllReads && self.mode != mode {
            return Err(Error::new("OPTIN, OPTOUT and BCAST are not compatible"));
        }
        self.mode = mode;
        Ok(())
    }
}

fn add_prefix(prefixes: &mut BTreeSet<Bytes>, prefix: &[u8]) -> Result<()> {
    if prefixes.contains(prefix) {
        return Ok(());
    }
    if let Some(other) = prefixes.iter().find(|other| other.starts_with(prefix) || prefix.starts_with(other))
    {
        return Err(Error::new(format!(
            "Prefix '{}' overlaps with the prefix '{}'",
            quoted(prefix),
            quoted(other)
        )));
    }
    if prefixes.len() == MAX_PREFIXES {
        return Err(Error::new(format!("a connection tracks at most {MAX_PREFIXES} prefixes")));
    }
    prefixes.insert(Bytes::copy_from_slice(prefix));
    Ok(())
}
