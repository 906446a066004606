//! Readable sizes and counts.

use units::{BadByteSize, ByteSize};

/// Parses a size such as `64MiB`.
pub fn parse_bytes(text: &str) -> Result<u64, BadByteSize> {
    text.parse().map(|ByteSize(bytes)| bytes)
}

/// Formats a count with a comma between groups of three digits.
pub fn show_count(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_formatted() {
        for (count, text) in [(0, "0"), (999, "999"), (1000, "1,000"), (12_345_678, "12,345,678")] {
            assert_eq!(show_count(count), text);
        }
    }
}
