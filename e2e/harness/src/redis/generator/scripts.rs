//! Generates calls of a script that runs generated commands.
//!
//! The arguments of `script.lua` are a program, so that EVALSHA needs only one digest. Each step is:
//!
//! ```text
//!   call|pcall   the protocol of `redis.setresp`   a conversion   the number of words   the words
//! ```
//!
//! The result is that of the only step, or an array.

use rand::RngExt as _;

use super::words::pick;
use super::{Command, Generator, ReplyComparison};

/// The source of the script. The servers must have loaded it.
pub const SCRIPT: &str = include_str!("script.lua");

const MAX_STEPS: usize = 5;
/// Both servers reject the commands on a connection, but with different errors. Trilith rejects FLUSHDB.
/// Redis 7.0 rejects those that may block.
const NEVER_CALLED: &str = "EXEC DISCARD UNWATCH RESET SELECT CLIENT FLUSHDB \
                            BLPOP BRPOP BLMOVE BRPOPLPUSH BLMPOP BZPOPMIN BZPOPMAX BZMPOP BLOCK";

impl Generator {
    /// A script whose keys are all undeclared. One more key determines the slot.
    pub(super) fn script(&mut self) -> Command {
        let (name, script) = match self.random.random_range(0..20) {
            0 => ("EVAL_RO", SCRIPT.as_bytes().to_vec()),
            1 => ("EVALSHA_RO", self.script_digest.clone()),
            2..6 => ("EVAL", SCRIPT.as_bytes().to_vec()),
            _ => ("EVALSHA", self.script_digest.clone()),
        };
        let mut words = vec![self.vary_case(name), script, b"1".to_vec(), self.key()];
        let steps = self.random.random_range(1..=MAX_STEPS);
        let mut comparison = ReplyComparison::Bytes;
        for _ in 0..steps {
            let command = self.callable_command();
            let conversions: &[&str] = if command.comparison == ReplyComparison::Bytes {
                &["none", "none", "none", "text", "json", "msgpack"]
            } else if steps == 1 {
                comparison = command.comparison;
                &["none"]
            } else {
                &["type"]
            };
            let conversion = pick(&mut self.random, conversions);
            // In RESP3, the replies about streams are maps. Lua does not keep their order.
            let has_maps =
                command.words.first().is_some_and(|name| matches!(name.first(), Some(b'X' | b'x')));
            let protocols: &[&str] = match conversion.as_slice() {
                b"text" => &["2", "3"],
                b"none" if !has_maps => &["2", "3"],
                _ => &["2"],
            };
            words.extend([
                pick(&mut self.random, &["call", "pcall", "pcall"]),
                pick(&mut self.random, protocols),
                conversion,
                command.words.len().to_string().into_bytes(),
            ]);
            words.extend(command.words);
        }
        Command { words, comparison, inline: false }
    }

    fn callable_command(&mut self) -> Command {
        loop {
            let command = self.single_command(false);
            let has =
                |name: &str| command.words.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
            if !NEVER_CALLED.split_whitespace().any(has) && !command.exceeds_limit() {
                return command;
            }
        }
    }
}
