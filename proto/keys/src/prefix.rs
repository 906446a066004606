//! Ranges of keys with a common prefix.

use bytes::Bytes;

/// The first key after all keys with this prefix; empty if there is none.
pub fn after_prefix(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    end.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_where_its_last_byte_grows() {
        for (prefix, end) in
            [(&b"2026-"[..], &b"2026."[..]), (b"a\xff\xff", b"b"), (b"\xff", b""), (b"", b"")]
        {
            assert_eq!(after_prefix(prefix), end);
        }
    }
}
