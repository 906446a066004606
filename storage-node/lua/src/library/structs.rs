//! The library `struct`: packs values in the layouts of C on a little-endian machine with 64 bits.

use mlua::{Error, MultiValue, Result, Value};

use super::{Call, Functions, MAX_RESULTS};
use crate::number;

pub(crate) const FUNCTIONS: Functions = &[("pack", pack), ("unpack", unpack), ("size", size)];

const MAX_INTEGER_BYTES: usize = 32;

/// The rest of a format, and the options that it has set so far.
struct Format<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    max_alignment: usize,
}

struct Field {
    kind: Kind,
    /// 0 for a string of any length.
    size: usize,
    /// The number of bytes before it, for its alignment.
    padding: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Characters,
    /// A string that ends with a zero byte.
    Terminated,
    Padding,
}

fn pack(call: &Call<'_>) -> Result<MultiValue> {
    let text = call.string(0)?;
    let mut format = Format::new(call, &text);
    let mut bytes = Vec::new();
    let mut argument = 0;
    while let Some(Field { kind, size, padding }) = format.next_field(bytes.len())? {
        bytes.resize(bytes.len() + padding, 0);
        argument += usize::from(kind != Kind::Padding);
        match kind {
            Kind::Padding => bytes.push(0),
            Kind::Characters | Kind::Terminated => {
                let text = call.string(argument)?;
                let part = text.get(..if size == 0 { text.len() } else { size });
                bytes.extend_from_slice(part.ok_or_else(|| call.bad_argument(argument, "string too short"))?);
                bytes.extend((kind == Kind::Terminated).then_some(0));
            }
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                let bits = match call.number(argument)? {
                    number if kind == Kind::Float && size == 4 => (number as f32).to_bits().into(),
                    number if kind == Kind::Float => number.to_bits(),
                    number if number < 0.0 => (number as i64).cast_unsigned(),
                    number => number as u64,
                };
                let mut field = bits.to_le_bytes().to_vec();
                field.resize(size, 0);
                bytes.extend(format.reorder(field));
            }
        }
        call.check_result_size(bytes.len())?;
    }
    call.string_result(&bytes)
}

/// Returns the values, and the position after them.
fn unpack(call: &Call<'_>) -> Result<MultiValue> {
    let text = call.string(0)?;
    let bytes = call.string(1)?;
    let offset = usize::try_from(call.integer_or(2, 1)?.saturating_sub(1));
    let mut offset = offset.map_err(|_| call.bad_argument(2, "offset must be 1 or greater"))?;
    let too_short = || call.bad_argument(1, "data string too short");
    let mut format = Format::new(call, &text);
    let mut values = MultiValue::new();
    while let Some(Field { kind, mut size, padding }) = format.next_field(offset)? {
        if values.len() == MAX_RESULTS {
            return Err(Error::runtime("stack overflow (too many results)"));
        }
        let rest = bytes.get(offset + padding..).ok_or_else(too_short)?;
        if kind == Kind::Terminated {
            let end = rest.iter().position(|byte| *byte == 0);
            size = end.ok_or_else(|| Error::runtime("unfinished string in data"))?;
        } else if size == 0 {
            let previous = values.pop_back().as_ref().and_then(number::of);
            let previous = previous.ok_or_else(|| Error::runtime("format 'c0' needs a previous size"))?;
            size = usize::try_from(previous as i64).map_err(|_| too_short())?;
        }
        let field = rest.get(..size).ok_or_else(too_short)?;
        offset += padding + size + usize::from(kind == Kind::Terminated);
        match kind {
            Kind::Padding => {}
            Kind::Characters | Kind::Terminated => {
                values.push_back(Value::String(call.lua.create_string(field)?));
            }
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                let bits =
                    format.reorder(field.to_vec()).iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
                let unused_bits = 64 - 8 * size.min(8);
                values.push_back(Value::Number(match kind {
                    Kind::Float if size == 4 => f32::from_bits(bits as u32).into(),
                    Kind::Float => f64::from_bits(bits),
                    Kind::Signed => ((bits << unused_bits).cast_signed() >> unused_bits) as f64,
                    _ => bits as f64,
                }));
            }
        }
    }
    values.push_back(Value::Number(offset as f64 + 1.0));
    Ok(values)
}

fn size(call: &Call<'_>) -> Result<MultiValue> {
    let text = call.string(0)?;
    let mut format = Format::new(call, &text);
    let mut total = 0;
    while let Some(field) = format.next_field(total)? {
        if field.size == 0 {
            let option = if field.kind == Kind::Terminated { "s" } else { "c0" };
            return Err(call.bad_argument(0, &format!("option '{option}' has no fixed size")));
        }
        total += field.padding + field.size;
    }
    call.result(total)
}

impl<'a> Format<'a> {
    fn new(call: &'a Call<'a>, text: &'a [u8]) -> Self {
        Self { call, rest: text, is_big_endian: false, max_alignment: 1 }
    }

    /// The next field, if the one before it ends at this offset.
    fn next_field(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            self.call.budget.step()?;
            let integer = if option.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
            let (kind, size) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => match self.count_or(4)? {
                    size @ 1..=MAX_INTEGER_BYTES => (integer, size),
                    size => {
                        let message =
                            format!("integral size {size} is larger than limit of {MAX_INTEGER_BYTES}");
                        return Err(Error::runtime(message));
                    }
                },
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Float, 8),
                b'c' => (Kind::Characters, self.count_or(1)?),
                b's' => (Kind::Terminated, 0),
                b'x' => (Kind::Padding, 1),
                _ => {
                    self.set_option(option)?;
                    continue;
                }
            };
            let alignment = if kind == Kind::Characters { 1 } else { size.clamp(1, self.max_alignment) };
            let padding = (alignment - (offset & (alignment - 1))) & (alignment - 1);
            return Ok(Some(Field { kind, size, padding }));
        }
        Ok(None)
    }

    fn set_option(&mut self, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => match self.count_or(8)? {
                alignment if alignment.is_power_of_two() => self.max_alignment = alignment,
                other => return Err(Error::runtime(format!("alignment {other} is not a power of 2"))),
            },
            _ => {
                return Err(self
                    .call
                    .bad_argument(0, &format!("invalid format option '{}'", char::from(option))));
            }
        }
        Ok(())
    }

    /// The number after an option.
    fn count_or(&mut self, default: usize) -> Result<usize> {
        let (digits, rest) =
            self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let count = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse::<i32>().ok());
        count.map(|count| count as usize).ok_or_else(|| Error::runtime("integral size overflow"))
    }

    /// Converts between little-endian and the byte order of the format.
    fn reorder(&self, mut field: Vec<u8>) -> Vec<u8> {
        if self.is_big_endian {
            field.reverse();
        }
        field
    }
}
