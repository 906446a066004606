//! The library `bit`: operations on signed integers of 32 bits.

use mlua::{MultiValue, Result};

use super::{Call, Functions};

pub(crate) const FUNCTIONS: Functions = &[
    ("tobit", |call| call.result(bits(call, 0)?)),
    ("bnot", |call| call.result(!bits(call, 0)?)),
    ("bswap", |call| call.result(bits(call, 0)?.swap_bytes())),
    ("band", |call| fold(call, |left, right| left & right)),
    ("bor", |call| fold(call, |left, right| left | right)),
    ("bxor", |call| fold(call, |left, right| left ^ right)),
    ("lshift", |call| shift(call, i32::wrapping_shl)),
    ("rshift", |call| shift(call, |bits, count| bits.cast_unsigned().wrapping_shr(count).cast_signed())),
    ("arshift", |call| shift(call, i32::wrapping_shr)),
    ("rol", |call| shift(call, i32::rotate_left)),
    ("ror", |call| shift(call, i32::rotate_right)),
    ("tohex", to_hex),
];

/// An argument, rounded and modulo 2^32. The sum has the integer in the lowest bits of its mantissa.
fn bits(call: &Call<'_>, index: usize) -> Result<i32> {
    Ok((call.number(index)? + (3_u64 << 51) as f64).to_bits() as i32)
}

fn fold(call: &Call<'_>, combine: fn(i32, i32) -> i32) -> Result<MultiValue> {
    let mut result = bits(call, 0)?;
    for index in 1..call.arguments.len() {
        result = combine(result, bits(call, index)?);
    }
    call.result(result)
}

fn shift(call: &Call<'_>, shift: fn(i32, u32) -> i32) -> Result<MultiValue> {
    call.result(shift(bits(call, 0)?, bits(call, 1)?.cast_unsigned()))
}

/// A negative number of digits selects upper case.
fn to_hex(call: &Call<'_>) -> Result<MultiValue> {
    let value = bits(call, 0)?;
    let digits = if call.arguments.len() > 1 { bits(call, 1)? } else { 8 };
    let mut text = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
    call.result(text.split_off(8_usize.saturating_sub(digits.unsigned_abs() as usize)))
}
