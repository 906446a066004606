//! `trilith command`

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use trilith_client::Reply;
use views::{CommandReplyView, reply_text};

use super::bytes;
use crate::arguments::Global;
use crate::exit::Exit;
use crate::output::{Output, note};

const EXAMPLES: &str = "\
Examples:
  trilith command HSET user:7 name Ada city Bern
  trilith command HGETALL user:7 -o json
  trilith command LRANGE jobs 0 -1
  trilith command -- ZRANGEBYSCORE scores -inf 100     # after --, no argument is a flag
  trilith command EVAL \"return redis.call('incr', KEYS[1])\" 1 visits";

/// Run a Redis command on keys, such as HSET or LRANGE, or a script.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RedisCommand {
    /// The name of the command, and its arguments.
    #[arg(value_name = "ARGUMENT", required = true, allow_negative_numbers = true)]
    arguments: Vec<OsString>,
}

impl RedisCommand {
    /// Runs the command, and prints its reply.
    pub async fn run(self, global: &Global, out: &mut Output) -> anyhow::Result<Exit> {
        let table = global.open_table().await?;
        match table.command(self.arguments.into_iter().map(bytes)).await? {
            reply if out.is_json() => out.json(&CommandReplyView::from(reply))?,
            Reply::Null => note("(nil)"),
            Reply::Data(data) => out.line(data)?,
            reply => {
                for row in rows(&reply) {
                    out.row(&row.iter().map(|field| &field[..]).collect::<Vec<_>>(), None)?;
                }
            }
        }
        Ok(Exit::Done)
    }
}

/// One row for each element of an array or pair of a map. Deeper levels are the fields of their row.
fn rows(reply: &Reply) -> Vec<Vec<Bytes>> {
    match reply {
        Reply::Array(elements) => elements.iter().map(fields).collect(),
        Reply::Map(pairs) => pairs.iter().map(|(key, value)| [fields(key), fields(value)].concat()).collect(),
        single => vec![vec![reply_text(single)]],
    }
}

fn fields(reply: &Reply) -> Vec<Bytes> {
    rows(reply).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_elements_are_the_fields_of_a_row() {
        let data = |text: &'static str| Reply::Data(text.into());
        let entry = Reply::Array(vec![data("1-0"), Reply::Map(vec![(data("a"), Reply::Number(1.5))])]);
        assert_eq!(rows(&Reply::Array(vec![entry, Reply::Null])), [vec!["1-0", "a", "1.5"], vec!["(nil)"]]);
    }
}
