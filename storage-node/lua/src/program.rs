//! Compiles the source of a script.

use std::collections::HashSet;
use std::fmt::Write as _;

use bytes::Bytes;
use mlua::chunk::Compiler;
use redis_commands::{Error, Result};
use ring::digest::SHA1_FOR_LEGACY_USE_ONLY;

use crate::budget::MAX_MEMORY_BYTES;

/// The length of a SHA-1 digest in hexadecimal.
pub const DIGEST_BYTES: usize = 40;
/// The name of a script in error messages.
pub(crate) const SCRIPT_NAME: &str = "user_script";
/// The compiler cannot be interrupted, so this limits its time and memory.
const MAX_SOURCE_BYTES: usize = 256 << 10;
/// The hash tables of the compiler and the loader take quadratic time for names and constants with equal hashes.
const MAX_CONSTANTS: usize = 6000;
/// The stack of the parser, which limits its own recursion.
const PARSER_STACK_BYTES: usize = 4 << 20;
/// The compiler recurses through the syntax tree. The parser limits each chain such as `a.b.c`, but a chain can
/// begin with another one. So only the length of the source limits the depth.
const STACK_BYTES_PER_SOURCE_BYTE: usize = 1024;
/// Each script must fit into the smallest cache.
const MAX_BYTECODE_BYTES: usize = 2 << 20;
/// The parser takes 1.2 MiB at its deepest recursion.
const COMPILATION_BASE_BYTES: usize = 1536 << 10;
/// The copies of the source and of its strings.
const COMPILATION_BYTES_PER_SOURCE_BYTE: usize = 16;
/// The syntax tree, the stack and the code. The worst known source, `a{}{}{}…`, takes 263 bytes.
const COMPILATION_BYTES_PER_TOKEN: usize = 288;
/// A nested function can pass on 200 upvalues without naming them. That takes about 6 KiB.
const COMPILATION_BYTES_PER_FUNCTION: usize = 8 << 10;

/// A compiled script.
pub(crate) struct Program {
    pub digest: Bytes,
    pub source: Bytes,
    /// Luau does not validate bytecode, so it must only come from the compiler.
    pub bytecode: Vec<u8>,
    /// Whether it has the flag `no-writes`.
    pub is_read_only: bool,
}

impl Program {
    pub(crate) fn compile(digest: Bytes, source: &[u8]) -> Result<Self> {
        if source.len() > MAX_SOURCE_BYTES {
            return Err(Error::over_limit(format!(
                "the script is larger than {} KiB",
                MAX_SOURCE_BYTES >> 10
            )));
        }
        if estimate_constants(source) > MAX_CONSTANTS {
            return Err(Error::over_limit(format!(
                "the script has more than {MAX_CONSTANTS} names and constants: pass data as arguments"
            )));
        }
        if estimate_memory(source) > MAX_MEMORY_BYTES {
            return Err(too_complex());
        }
        let (is_read_only, body) = parse_shebang(source)?;
        // Before the first statement, the comment `--!optimize 2` would enable the optimiser. Without it, the
        // compiler evaluates and expands nothing, and calls of built-in functions count as steps.
        let text = [b"do end ", body].concat();
        // Only the used part of this stack takes memory.
        let stack_bytes = PARSER_STACK_BYTES + STACK_BYTES_PER_SOURCE_BYTE * text.len();
        let compiled = stacker::grow(stack_bytes, || Compiler::new().set_optimization_level(0).compile(text));
        let bytecode = compiled.map_err(|error| {
            let message = match error {
                mlua::Error::SyntaxError { message, .. } => message,
                other => other.to_string(),
            };
            Error::new(format!("Error compiling script (new function): {SCRIPT_NAME}:{message}"))
        })?;
        if bytecode.len() > MAX_BYTECODE_BYTES {
            return Err(too_complex());
        }
        Ok(Self { digest, source: Bytes::copy_from_slice(source), bytecode, is_read_only })
    }
}

/// An upper bound for the memory that compiling a source takes, with the used part of the stack. It is at most
/// 64 MiB, because a source that may need more is rejected.
pub fn compilation_bytes(source: &[u8]) -> usize {
    if source.len() > MAX_SOURCE_BYTES { 0 } else { estimate_memory(source).min(MAX_MEMORY_BYTES) }
}

/// The SHA-1 digest in hexadecimal.
pub fn digest(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(DIGEST_BYTES);
    for byte in ring::digest::digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref() {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text
}

fn too_complex() -> Error {
    Error::over_limit("the script is too complex to compile: split it, or pass data as arguments")
}

/// Each word and each punctuation mark counts as a token, also in comments and strings.
fn estimate_memory(source: &[u8]) -> usize {
    let words = source.split(|byte| !byte.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let functions = words.clone().filter(|word| word == b"function").count();
    let tokens = words.count() + source.iter().filter(|byte| byte.is_ascii_punctuation()).count();
    COMPILATION_BASE_BYTES
        + source.len() * COMPILATION_BYTES_PER_SOURCE_BYTE
        + tokens * COMPILATION_BYTES_PER_TOKEN
        + functions * COMPILATION_BYTES_PER_FUNCTION
}

/// An upper bound for the number of distinct names, numbers and strings. It also counts the text in comments and
/// strings, so that it need not agree with the lexer on where they end.
fn estimate_constants(source: &[u8]) -> usize {
    let words: HashSet<&[u8]> = source.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_').collect();
    let quotes = source.iter().filter(|byte| b"\"'`".contains(byte)).count();
    // Long strings, and numbers that consist of several words.
    let others = source.windows(2).filter(|pair| {
        matches!(
            pair,
            [b'[', b'[' | b'=']
                | [b'0'..=b'9' | b'_', b'.']
                | [b'.', b'0'..=b'9']
                | [b'e' | b'E', b'+' | b'-']
        )
    });
    words.len() + quotes / 2 + others.count()
}

/// Whether the script has the flag `no-writes`, and its code. The other flags change nothing here.
fn parse_shebang(source: &[u8]) -> Result<(bool, &[u8])> {
    if !source.starts_with(b"#!") {
        return Ok((false, source));
    }
    let end =
        source.iter().position(|byte| *byte == b'\n').ok_or_else(|| Error::new("Invalid script shebang"))?;
    // The code keeps the line break, so that the numbers of its lines are right.
    let (line, body) = source.split_at(end);
    let line = String::from_utf8_lossy(line);
    let mut parts = line.split_ascii_whitespace();
    if let Some(engine) = parts.next().filter(|engine| *engine != "#!lua") {
        return Err(Error::new(format!("Unexpected engine in script shebang: {engine}")));
    }
    let mut is_read_only = false;
    for part in parts {
        let flags = part.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| Error::new(format!("Unknown lua shebang option: {part}")))?;
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => is_read_only = true,
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(Error::new(format!("Unexpected flag in script shebang: {flag}"))),
            }
        }
    }
    Ok((is_read_only, body))
}
