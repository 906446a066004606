//! The library `cmsgpack`. As in Redis, it has neither the binary type nor extensions.

use mlua::{Error, MultiValue, Result, Table, Value};

use super::{Call, Functions, MAX_RESULTS, array_shape};
use crate::budget::MAX_DEPTH;

pub(crate) const FUNCTIONS: Functions = &[
    ("pack", pack),
    ("unpack", |call| Ok(unpack(call, i64::MAX, 0)?.1)),
    ("unpack_one", |call| unpack_part(call, 1, call.integer_or(1, 0)?)),
    ("unpack_limit", |call| unpack_part(call, call.number(1)? as i64, call.integer_or(2, 0)?)),
];

/// Deeper tables are packed as nil, as in Redis.
const MAX_PACKED_DEPTH: usize = 16;

struct Encoder<'a> {
    call: &'a Call<'a>,
    bytes: Vec<u8>,
}

struct Decoder<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
}

fn pack(call: &Call<'_>) -> Result<MultiValue> {
    if call.arguments.is_empty() {
        return Err(Error::runtime("bad argument #0 to 'pack' (MessagePack pack needs input.)"));
    }
    let mut encoder = Encoder { call, bytes: Vec::new() };
    call.arguments.iter().try_for_each(|value| encoder.value(value, 0))?;
    call.string_result(&encoder.bytes)
}

/// Returns the offset of the next value, or -1 at the end, and at most `limit` values.
fn unpack(call: &Call<'_>, limit: i64, offset: i64) -> Result<(i64, MultiValue)> {
    let bytes = call.string(0)?;
    if offset < 0 || limit < 0 {
        let message =
            format!("Invalid request to unpack with offset of {offset} and limit of {}.", bytes.len());
        return Err(Error::runtime(message));
    }
    let rest = bytes.get(offset as usize..).ok_or_else(|| {
        Error::runtime(format!("Start offset {offset} greater than input length {}.", bytes.len()))
    })?;
    let mut decoder = Decoder { call, rest };
    let mut values = MultiValue::new();
    while !decoder.rest.is_empty() && values.len() < limit as usize {
        if values.len() == MAX_RESULTS {
            return Err(Error::runtime(
                "too many return values at once; use unpack_one or unpack_limit instead.",
            ));
        }
        values.push_back(decoder.value(0)?);
    }
    Ok((if decoder.rest.is_empty() { -1 } else { (bytes.len() - decoder.rest.len()) as i64 }, values))
}

fn unpack_part(call: &Call<'_>, limit: i64, offset: i64) -> Result<MultiValue> {
    call.result(unpack(call, limit, offset)?)
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.call.budget.step()?;
        match value {
            Value::Boolean(value) => self.bytes.push(0xc2 + u8::from(*value)),
            Value::Integer(number) => self.integer(*number),
            Value::Number(0.0) => self.integer(0),
            Value::Number(number)
                if f64::from(*number as f32).to_bits() == number.to_bits() && !number.is_nan() =>
            {
                self.tagged(0xca, (*number as f32).to_bits().into(), 4);
            }
            Value::Number(number) => self.tagged(0xcb, number.to_bits(), 8),
            Value::String(text) => {
                let text = text.as_bytes();
                match text.len() {
                    length @ ..32 => self.bytes.push(0xa0 | length as u8),
                    length @ 32..0x100 => self.tagged(0xd9, length as u64, 1),
                    length => self.long_length(0xda, length),
                }
                self.bytes.extend_from_slice(&text);
            }
            Value::Table(table) if depth < MAX_PACKED_DEPTH => self.table(table, depth + 1)?,
            _ => self.bytes.push(0xc0),
        }
        self.call.check_result_size(self.bytes.len())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if let Some((length, _)) = array_shape(self.call.budget, table)?.filter(|(last, count)| last == count)
        {
            self.length(0x90, 0xdc, length);
            return (1..=length).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        let mut length = 0;
        table.for_each(|_: Value, _: Value| self.call.budget.step().map(|()| length += 1))?;
        self.length(0x80, 0xde, length);
        table.for_each(|key: Value, value: Value| {
            self.value(&key, depth).and_then(|()| self.value(&value, depth))
        })
    }

    fn integer(&mut self, number: i64) {
        let (tag, width) = match number {
            -32..0x80 => return self.bytes.push(number as u8),
            0x80..0x100 => (0xcc, 1),
            0x100..0x1_0000 => (0xcd, 2),
            0x1_0000..0x1_0000_0000 => (0xce, 4),
            0x1_0000_0000.. => (0xcf, 8),
            -0x80..-32 => (0xd0, 1),
            -0x8000..-0x80 => (0xd1, 2),
            -0x8000_0000..-0x8000 => (0xd2, 4),
            _ => (0xd3, 8),
        };
        self.tagged(tag, number.cast_unsigned(), width);
    }

    fn length(&mut self, short_tag: u8, long_tag: u8, length: usize) {
        if length < 16 {
            self.bytes.push(short_tag | length as u8);
        } else {
            self.long_length(long_tag, length);
        }
    }

    /// The tag is that for 16 bits, and the next one that for 32 bits.
    fn long_length(&mut self, tag: u8, length: usize) {
        let (tag, width) = if length < 0x1_0000 { (tag, 2) } else { (tag + 1, 4) };
        self.tagged(tag, length as u64, width);
    }

    fn tagged(&mut self, tag: u8, bits: u64, width: usize) {
        self.bytes.push(tag);
        self.bytes.extend(bits.to_be_bytes().into_iter().skip(8 - width));
    }
}

impl<'a> Decoder<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        self.call.budget.step()?;
        let tag = self.unsigned(1)? as u8;
        let length = match tag {
            0x80..=0x9f => u64::from(tag & 0x0f),
            0xa0..=0xbf => u64::from(tag & 0x1f),
            0xd9 => self.unsigned(1)?,
            0xda | 0xdc | 0xde => self.unsigned(2)?,
            0xdb | 0xdd | 0xdf => self.unsigned(4)?,
            _ => 0,
        };
        Ok(match tag {
            ..0x80 | 0xe0.. => Value::Integer(tag.cast_signed().into()),
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(tag == 0xc3),
            0xca => Value::Number(f32::from_bits(self.unsigned(4)? as u32).into()),
            0xcb => Value::Number(f64::from_bits(self.unsigned(8)?)),
            0xcc..=0xcf => Value::Number(self.unsigned(1 << (tag - 0xcc))? as f64),
            0xd0..=0xd3 => {
                let width = 1 << (tag - 0xd0);
                let unused_bits = 64 - 8 * width;
                Value::Number(((self.unsigned(width)? << unused_bits).cast_signed() >> unused_bits) as f64)
            }
            0xa0..=0xbf | 0xd9..=0xdb => {
                Value::String(self.call.lua.create_string(self.take(length as usize)?)?)
            }
            0x90..=0x9f | 0xdc | 0xdd => self.table(length, false, depth + 1)?,
            0x80..=0x8f | 0xde | 0xdf => self.table(length, true, depth + 1)?,
            _ => return Err(Error::runtime("Bad data format in input.")),
        })
    }

    fn table(&mut self, length: u64, has_keys: bool, depth: usize) -> Result<Value> {
        if depth > MAX_DEPTH {
            return Err(Error::runtime(format!("The input has more than {MAX_DEPTH} nested tables.")));
        }
        let table = self.call.lua.create_table()?;
        for index in 1..=length {
            let key = if has_keys { self.value(depth)? } else { Value::Number(index as f64) };
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    fn unsigned(&mut self, width: usize) -> Result<u64> {
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(|| Error::runtime("Missing bytes in input."))
    }
}
