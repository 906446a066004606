//! The limit for nested JSON in REST and in the output of commands.

/// The maximum nesting depth. Clients must be able to parse the JSON, and parsers have limits too.
pub const MAX_DEPTH: usize = 128;

/// Whether JSON exceeds [`MAX_DEPTH`]. Does not recurse, so a million brackets cannot overflow the
/// stack.
pub fn is_too_deep(json: &[u8]) -> bool {
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    json.iter().any(|byte| {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            b'[' | b'{' if !in_string => depth += 1,
            b']' | b'}' if !in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth > MAX_DEPTH
    })
}
