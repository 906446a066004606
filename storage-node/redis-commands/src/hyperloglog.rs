//! PFADD, PFCOUNT and PFMERGE. The format, the hash and the estimate are those of Redis, so values can move between
//! the two.

use bytes::Bytes;

use self::registers::{REGISTERS, Registers};
use crate::arguments::{rest, word};
use crate::spec::Access::{Read, Write};
use crate::spec::Keys;
use crate::{Command, Context, Item, Kind, Reply, Result, strings};

mod registers;

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("pfadd", -2, Write, Keys::FIRST, pfadd),
    Command::new("pfcount", -2, Read, Keys::ALL, pfcount),
    Command::new("pfmerge", -2, Write, Keys::ALL, pfmerge),
];

fn pfadd(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut registers = Registers::default();
    let current = merge(context, &mut registers, word(words, 1))?;
    let mut is_changed = current.is_none();
    for element in rest(words, 2) {
        is_changed |= registers.add(element);
    }
    if is_changed {
        strings::write(context, "pfadd", word(words, 1), current, registers.encode())?;
    }
    Ok(Reply::Integer(is_changed.into()))
}

/// Redis stores the result in the value. Here that would make each count a write.
fn pfcount(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut registers = Registers::default();
    for key in rest(words, 1) {
        merge(context, &mut registers, key)?;
    }
    Ok(Reply::length(registers.estimate()))
}

fn pfmerge(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let mut registers = Registers::default();
    let current = merge(context, &mut registers, word(words, 1))?;
    for key in rest(words, 2) {
        merge(context, &mut registers, key)?;
    }
    strings::write(context, "pfadd", word(words, 1), current, registers.encode())?;
    Ok(Reply::OK)
}

/// Merges the value of a key into the registers, and returns its item.
fn merge(context: &mut Context<'_>, registers: &mut Registers, key: &Bytes) -> Result<Option<Item>> {
    context.store.charge(REGISTERS / 2)?;
    let item = context.item_of(key, Kind::String)?;
    item.iter().try_for_each(|item| registers.merge(&item.value))?;
    Ok(item)
}

#[cfg(test)]
mod tests {
    use crate::memory::MemoryStore;
    use crate::transcript::check;

    #[test]
    fn distinct_elements_are_counted_and_invalid_values_are_rejected() {
        let transcript = "
            PFADD a -> 1
            PFCOUNT a -> 0
            PFADD a 1 2 3 -> 1
            PFADD a 3 2 -> 0
            PFADD b 3 4 -> 1
            PFCOUNT a b absent -> 4
            PFMERGE b a -> OK
            PFCOUNT b -> 4
            SET text HYLL -> OK
            PFADD text 1 -> -WRONGTYPE Key is not a valid
            PFADD c -> 1
            APPEND c hello -> 23
            PFMERGE a b c -> -INVALIDOBJ
            PFCOUNT a -> 3";
        check(&mut MemoryStore::default(), transcript);
    }
}
