//! Glob patterns for keys, as in Redis: `*`, `?`, `[abc]`, `[^a]`, `[a-z]`, and `\` to escape a
//! character.

/// Whether a text matches a pattern. The time is at most proportional to the product of their
/// lengths.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut in_pattern, mut in_text) = (0, 0);
    // The position after the last star, and the position in the text when it was reached.
    let mut star: Option<(usize, usize)> = None;
    loop {
        let stepped = match pattern.get(in_pattern) {
            Some(b'*') => {
                in_pattern += 1;
                star = Some((in_pattern, in_text));
                continue;
            }
            Some(_) => text.get(in_text).and_then(|byte| match_element(pattern, in_pattern, *byte)),
            None if in_text == text.len() => return true,
            None => None,
        };
        match (stepped, star) {
            (Some(next), _) => {
                in_pattern = next;
                in_text += 1;
            }
            // Backtrack: the last star matches one more byte.
            (None, Some((after, from))) if from < text.len() => {
                star = Some((after, from + 1));
                in_pattern = after;
                in_text = from + 1;
            }
            (None, _) => return false,
        }
    }
}

/// An upper bound for the steps of [`matches`]. It backtracks only behind the first star.
pub fn max_steps(pattern: &[u8], text: &[u8]) -> usize {
    let repeated = pattern.iter().skip_while(|byte| **byte != b'*').count();
    repeated.saturating_mul(text.len()).saturating_add(pattern.len())
}

/// Matches a byte against the pattern element at `at`. Returns the position of the next element if
/// it matches.
fn match_element(pattern: &[u8], at: usize, byte: u8) -> Option<usize> {
    match *pattern.get(at)? {
        b'?' => Some(at + 1),
        b'[' => match_class(pattern, at + 1, byte),
        b'\\' => match pattern.get(at + 1) {
            Some(escaped) => (*escaped == byte).then_some(at + 2),
            None => (byte == b'\\').then_some(at + 1),
        },
        other => (other == byte).then_some(at + 1),
    }
}

fn match_class(pattern: &[u8], begin: usize, byte: u8) -> Option<usize> {
    let negated = pattern.get(begin) == Some(&b'^');
    let mut at = begin + usize::from(negated);
    let mut found = false;
    loop {
        match (pattern.get(at), pattern.get(at + 1), pattern.get(at + 2)) {
            // An unclosed class ends at the end of the pattern.
            (None, ..) => break,
            (Some(b']'), ..) => {
                at += 1;
                break;
            }
            (Some(b'\\'), Some(escaped), _) => {
                found |= *escaped == byte;
                at += 2;
            }
            (Some(first), Some(b'-'), Some(last)) => {
                let (low, high) = (first.min(last), first.max(last));
                found |= (*low..=*high).contains(&byte);
                at += 3;
            }
            (Some(other), ..) => {
                found |= *other == byte;
                at += 1;
            }
        }
    }
    (found != negated).then_some(at)
}

#[cfg(test)]
mod tests {
    use super::matches;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, expected) in [
            ("*", "", true),
            ("", "", true),
            ("", "a", false),
            ("h?llo", "hello", true),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hbllo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("a\\*b", "a*b", true),
            ("a\\*b", "axb", false),
            ("*:1*:2", "u:1:1:2", true),
            ("*a*b*c", "xaybzc", true),
            ("*a*b*c", "xaybz", false),
            ("[abc", "b", true),
            ("a\\", "a\\", true),
        ] {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn patterns_with_many_stars_are_fast() {
        assert!(!matches("a*".repeat(50).as_bytes(), &[b'a'; 49]));
        assert!(matches(&[b'*'; 1000], &[b'a'; 10_000]));
    }
}
