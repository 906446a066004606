//! The commands on the bits of strings. Bit 0 is the most significant one of the first byte.

use std::ops::Range;

use bytes::Bytes;

use crate::arguments::{integer, is, parse_integer, rest, word};
use crate::spec::Access::{Read, Write};
use crate::spec::Keys;
use crate::strings::{check_length, index_range, value_of, write};
use crate::{Command, Context, Error, Item, Kind, Reply, Result};

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("bitcount", -2, Read, Keys::FIRST, bitcount),
    Command::new("bitfield", -2, Write, Keys::FIRST, |context, words| bitfield(context, words, true)),
    Command::new("bitfield_ro", -2, Read, Keys::FIRST, |context, words| bitfield(context, words, false)),
    Command::new("bitop", -4, Write, Keys::Range(2, -1, 1), bitop),
    Command::new("bitpos", -3, Read, Keys::FIRST, bitpos),
    Command::new("getbit", 3, Read, Keys::FIRST, getbit),
    Command::new("setbit", 4, Write, Keys::FIRST, setbit),
];

/// An integer within a string.
#[derive(Clone, Copy)]
struct Field {
    offset: usize,
    /// The number of bits: at most 64, and 63 without a sign.
    width: usize,
    is_signed: bool,
}

/// What happens to a number that does not fit into its field.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// A subcommand of BITFIELD.
#[derive(Clone, Copy)]
enum Operation {
    Get,
    Set(i64, Overflow),
    Increment(i64, Overflow),
}

impl Field {
    fn single_bit(context: &Context<'_>, offset: &[u8]) -> Result<Self> {
        Ok(Self { offset: bit_offset(context, offset, 1)?, width: 1, is_signed: false })
    }

    /// Parses a type such as `i16`, and an offset in bits or, after `#`, in fields.
    fn parse(context: &Context<'_>, name: &[u8], offset: &[u8]) -> Result<Self> {
        let (is_signed, width) = match name.split_first().map(|(sign, width)| (sign, parse_integer(width))) {
            Some((b'i', Some(width @ 1..=64))) => (true, width),
            Some((b'u', Some(width @ 1..=63))) => (false, width),
            _ => {
                return Err(Error::new(
                    "Invalid bitfield type. Use something like i16 u8. \
                     Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let offset = match offset.strip_prefix(b"#") {
            Some(index) => bit_offset(context, index, width)?,
            None => bit_offset(context, offset, 1)?,
        };
        Ok(Self { offset, width: width as usize, is_signed })
    }

    fn bits(self) -> Range<usize> {
        self.offset..self.offset + self.width
    }

    fn read(self, value: &[u8]) -> i64 {
        self.wrapped(self.bits().fold(0, |number, at| number << 1 | i128::from(bit_at(value, at))))
    }

    fn write(self, value: &mut [u8], number: i64) {
        for (shift, at) in self.bits().rev().enumerate() {
            if let Some(byte) = value.get_mut(at / 8) {
                let mask = 0x80 >> (at % 8);
                *byte = if number >> shift & 1 == 1 { *byte | mask } else { *byte & !mask };
            }
        }
    }

    /// The number that is stored in place of this one. `None`: nothing is stored.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let saturated = number.clamp(self.min(), self.min() + (1 << self.width) - 1);
        match overflow {
            Overflow::Wrap => Some(self.wrapped(number)),
            Overflow::Saturate => Some(saturated as i64),
            Overflow::Fail => (saturated == number).then_some(saturated as i64),
        }
    }

    fn wrapped(self, number: i128) -> i64 {
        ((number - self.min()).rem_euclid(1 << self.width) + self.min()) as i64
    }

    fn min(self) -> i128 {
        if self.is_signed { -1 << (self.width - 1) } else { 0 }
    }
}

/// Parses an offset in units of this many bits.
fn bit_offset(context: &Context<'_>, word: &[u8], unit: i64) -> Result<usize> {
    let offset = parse_integer(word).and_then(|offset| usize::try_from(offset.checked_mul(unit)?).ok());
    let message = "bit offset is not an integer or out of range";
    let offset = offset.ok_or_else(|| Error::new(message))?;
    let length = offset / 8 + 1;
    if length > context.environment.max_value_bytes {
        return Err(Error::too_long(length, message));
    }
    Ok(offset)
}

/// Bits behind the end are zero.
fn bit_at(value: &[u8], at: usize) -> bool {
    value.get(at / 8).is_some_and(|byte| byte & (0x80 >> (at % 8)) != 0)
}

fn getbit(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let field = Field::single_bit(context, word(words, 2))?;
    Ok(Reply::Integer(field.read(value_of(context.item_of(word(words, 1), Kind::String)?.as_ref()))))
}

fn setbit(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let field = Field::single_bit(context, word(words, 2))?;
    let bit = parse_integer(word(words, 3)).filter(|bit| matches!(bit, 0 | 1));
    let bit = bit.ok_or_else(|| Error::new("bit is not an integer or out of range"))?;
    let mut replies = apply(context, word(words, 1), &[(field, Operation::Set(bit, Overflow::Wrap))])?;
    Ok(replies.pop().unwrap_or(Reply::Null))
}

fn bitfield(context: &mut Context<'_>, words: &[Bytes], may_write: bool) -> Result<Reply> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut words_left = rest(words, 2);
    while !words_left.is_empty() {
        words_left = match words_left {
            [name, kind, offset, others @ ..] if is(name, "GET") => {
                operations.push((Field::parse(context, kind, offset)?, Operation::Get));
                others
            }
            [name, kind, offset, number, others @ ..] if is(name, "SET") || is(name, "INCRBY") => {
                let operation = if is(name, "SET") { Operation::Set } else { Operation::Increment };
                operations
                    .push((Field::parse(context, kind, offset)?, operation(integer(number)?, overflow)));
                others
            }
            [name, mode, others @ ..] if is(name, "OVERFLOW") => {
                let modes = [("WRAP", Overflow::Wrap), ("SAT", Overflow::Saturate), ("FAIL", Overflow::Fail)];
                let mode = modes.into_iter().find(|(name, _)| is(mode, name));
                (_, overflow) = mode.ok_or_else(|| Error::new("Invalid OVERFLOW type specified"))?;
                others
            }
            _ => return Err(Error::syntax()),
        };
    }
    if !may_write && operations.iter().any(|(_, operation)| !matches!(operation, Operation::Get)) {
        return Err(Error::new("BITFIELD_RO only supports the GET subcommand"));
    }
    apply(context, word(words, 1), &operations).map(Reply::Array)
}

/// Runs operations on the fields of a string. It grows to hold those that are written, even if they overflow.
fn apply(context: &mut Context<'_>, key: &Bytes, operations: &[(Field, Operation)]) -> Result<Vec<Reply>> {
    let current = context.item_of(key, Kind::String)?;
    let written = operations.iter().filter(|(_, operation)| !matches!(operation, Operation::Get));
    let length = written.map(|(field, _)| field.bits().end.div_ceil(8)).max().unwrap_or(0);
    check_length(context, length)?;
    let mut value = value_of(current.as_ref()).to_vec();
    value.resize(value.len().max(length), 0);
    let mut replies = Vec::new();
    // A string that only grows has no event.
    let mut event = "";
    for &(field, operation) in operations {
        let before = field.read(&value);
        let after = match operation {
            Operation::Get => None,
            Operation::Set(number, overflow) if field.is_signed => field.fit(number.into(), overflow),
            // Redis takes a negative number for a very large one here.
            Operation::Set(number, overflow) => field.fit((number as u64).into(), overflow),
            Operation::Increment(by, overflow) => field.fit(i128::from(before) + i128::from(by), overflow),
        };
        if let Some(after) = after {
            field.write(&mut value, after);
            event = "setbit";
        }
        replies.push(match (operation, after) {
            (Operation::Get, _) | (Operation::Set(..), Some(_)) => Reply::Integer(before),
            (_, after) => after.map_or(Reply::Null, Reply::Integer),
        });
    }
    if value != value_of(current.as_ref()) {
        write(context, event, key, current, value.into())?;
    }
    Ok(replies)
}

fn bitcount(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let Some(Item { value, .. }) = context.item_of(word(words, 1), Kind::String)? else {
        return Ok(Reply::Integer(0));
    };
    let bits = match rest(words, 2) {
        [] => 0..value.len() * 8,
        [start, end, unit @ ..] if unit.len() <= 1 => match (integer(start)?, integer(end)?) {
            (start, end) if end < start && start < 0 => 0..0,
            (start, end) => bit_range(&value, start, end, bits_per_unit(unit.first())?),
        },
        _ => return Err(Error::syntax()),
    };
    Ok(Reply::length(bytes_within(&value, bits, true).map(|(_, byte)| u64::from(byte.count_ones())).sum()))
}

fn bitpos(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let wanted = match integer(word(words, 2))? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err(Error::new("The bit argument must be 1 or 0.")),
    };
    let Some(Item { value, .. }) = context.item_of(word(words, 1), Kind::String)? else {
        return Ok(Reply::Integer(if wanted { -1 } else { 0 }));
    };
    if words.len() > 6 {
        return Err(Error::syntax());
    }
    let start = words.get(3).map_or(Ok(0), |start| integer(start))?;
    let unit = bits_per_unit(words.get(5))?;
    let end = words.get(4).map(|end| integer(end)).transpose()?;
    let bits = bit_range(&value, start, end.unwrap_or(-1), unit);
    Ok(match bytes_within(&value, bits.clone(), wanted).find(|(_, byte)| *byte != 0) {
        Some((index, byte)) => Reply::count(index * 8 + byte.leading_zeros() as usize),
        // Without an end, the string counts as followed by zeros.
        None if !wanted && end.is_none() && !bits.is_empty() => Reply::count(bits.end),
        None => Reply::Integer(-1),
    })
}

fn bits_per_unit(unit: Option<&Bytes>) -> Result<usize> {
    match unit {
        Some(unit) if is(unit, "BIT") => Ok(1),
        Some(unit) if !is(unit, "BYTE") => Err(Error::syntax()),
        _ => Ok(8),
    }
}

fn bit_range(value: &[u8], start: i64, end: i64, bits_per_unit: usize) -> Range<usize> {
    let units = index_range(start, end, value.len() * 8 / bits_per_unit);
    units.start * bits_per_unit..units.end * bits_per_unit
}

/// The bytes that have these bits, with their indexes. Only those with the wanted value are set.
fn bytes_within(value: &[u8], bits: Range<usize>, wanted: bool) -> impl Iterator<Item = (usize, u8)> {
    value.iter().enumerate().take(bits.end.div_ceil(8)).skip(bits.start / 8).map(move |(index, byte)| {
        let before = bits.start.saturating_sub(index * 8);
        let after = (index * 8 + 8).saturating_sub(bits.end);
        (index, (if wanted { *byte } else { !*byte }) & (0xFF >> before) & (0xFF << after))
    })
}

fn bitop(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let name = word(words, 1);
    let target = word(words, 2);
    let sources = rest(words, 3);
    let combine: fn(u8, u8) -> u8 = match name.to_ascii_uppercase().as_slice() {
        b"AND" => |one, other| one & other,
        b"OR" => |one, other| one | other,
        b"XOR" => |one, other| one ^ other,
        b"NOT" if sources.len() == 1 => |one, _| !one,
        b"NOT" => return Err(Error::new("BITOP NOT must be called with a single source key.")),
        _ => return Err(Error::syntax()),
    };
    let mut result = value_of(context.item_of(word(sources, 0), Kind::String)?.as_ref()).to_vec();
    // NOT has one round too, whose operand it ignores.
    for source in if is(name, "NOT") { sources } else { rest(sources, 1) } {
        let operand = context.item_of(source, Kind::String)?;
        let operand = value_of(operand.as_ref());
        result.resize(result.len().max(operand.len()), 0);
        context.store.charge(result.len())?;
        for (byte, other) in result.iter_mut().zip(operand.iter().chain(std::iter::repeat(&0))) {
            *byte = combine(*byte, *other);
        }
    }
    let length = result.len();
    if length > 0 {
        write(context, "set", target, None, result.into())?;
    } else if context.store.get(target)?.is_some() {
        context.store.set(target, None)?;
    }
    Ok(Reply::count(length))
}

#[cfg(test)]
mod tests;
