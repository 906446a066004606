//! Numbers as Lua 5.1 has them: all are floating-point numbers.

use mlua::Value;

/// The number in a value. `mlua` presents those without a fraction as integers.
pub(crate) fn of(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// Formats a number as C's `%.14g` does, or with more digits.
pub(crate) fn format(number: f64, digits: usize) -> String {
    // This is much faster for the most common numbers.
    if number.fract() == 0.0 && (1.0..1e14).contains(&number.abs()) {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    let parts =
        scientific.split_once('e').and_then(|(mantissa, exponent)| Some((mantissa, exponent.parse().ok()?)));
    let Some((mantissa, exponent)): Option<(_, isize)> = parts else { return scientific.to_lowercase() };
    match digits.checked_add_signed(-exponent - 1) {
        Some(decimals) if exponent >= -4 => {
            without_trailing_zeros(&format!("{number:.decimals$}")).to_owned()
        }
        _ => format!("{}e{exponent:+03}", without_trailing_zeros(mantissa)),
    }
}

fn without_trailing_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}
