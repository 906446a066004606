//! Words in messages.

use std::fmt::Display;

/// A number with its noun, such as "1 partition" or "8 partitions". The plural must be regular.
pub fn counted<N: Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    let ending = if number == N::from(1) { "" } else { "s" };
    format!("{number} {noun}{ending}")
}

/// The text with a capital first letter.
pub fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map_or_default(|letter| letter.to_uppercase().to_string());
    first + letters.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 21].map(|number| counted(number, "node")), ["0 nodes", "1 node", "21 nodes"]);
    }
}
