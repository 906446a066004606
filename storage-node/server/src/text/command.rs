//! Parsing of commands. Independent of tables, limits and the cluster.

use std::collections::HashMap;
use std::fmt;

use bytes::Bytes;

use super::line::Line;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// `AUTH|name|secret`
    Auth(Bytes, Secret),
    /// `PING`
    Ping,
    /// `PUT|key|value`
    Put(Bytes, Bytes),
    /// `GET|key`
    Get(Bytes),
    /// `DELETE|key`
    Delete(Bytes),
    /// `RANGE|first|end`: keys from `first` to `end`, which is excluded. An empty bound is open.
    Range(Bytes, Bytes),
    /// `BATCH|key|value|key|value…`: without duplicate keys; the last value of a key counts.
    Batch(Vec<(Bytes, Bytes)>),
    /// `CLUSTER_STATUS`
    ClusterStatus,
    /// `CLUSTER_NODES`
    ClusterNodes,
    /// `CLUSTER_LEADER`
    ClusterLeader,
}

/// A secret. Its debug output does not contain it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub Bytes);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Why a line is not a valid command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandError {
    /// The command does not exist.
    Unknown,
    /// The number of fields is wrong. Contains the correct form of the command.
    Fields(&'static str),
    /// A value is valid JSON as it was typed, but not after decoding.
    DamagedJson,
    /// The line is an HTTP request line or a `Host` header.
    Http,
}

/// The ends of HTTP/1 request lines.
const HTTP_VERSIONS: [&[u8]; 2] = [b" HTTP/1.0", b" HTTP/1.1"];

impl Command {
    /// Parses a line.
    pub fn parse(line: Line) -> Result<Self, CommandError> {
        let Line { bytes, ends, damaged_json } = line;
        let bytes = Bytes::from(bytes);
        let mut start = 0;
        let mut fields = ends.iter().map(|end| {
            let end = (*end).min(bytes.len());
            let field = bytes.slice(start.min(end)..end);
            start = end;
            field
        });
        let name = fields.next().unwrap_or_default().to_ascii_uppercase();
        let fields: Vec<Bytes> = fields.collect();
        let command = match name.as_slice() {
            b"AUTH" => expect_fields(fields, "AUTH|name|secret")
                .map(|[name, secret]| Self::Auth(name, Secret(secret))),
            b"PING" => expect_fields(fields, "PING").map(|[]| Self::Ping),
            b"PUT" => expect_fields(fields, "PUT|key|value").map(|[key, value]| Self::Put(key, value)),
            b"GET" => expect_fields(fields, "GET|key").map(|[key]| Self::Get(key)),
            b"DELETE" => expect_fields(fields, "DELETE|key").map(|[key]| Self::Delete(key)),
            b"RANGE" => {
                expect_fields(fields, "RANGE|first key|end").map(|[first, end]| Self::Range(first, end))
            }
            b"BATCH" => batch(&fields),
            b"CLUSTER_STATUS" => expect_fields(fields, "CLUSTER_STATUS").map(|[]| Self::ClusterStatus),
            b"CLUSTER_NODES" => expect_fields(fields, "CLUSTER_NODES").map(|[]| Self::ClusterNodes),
            b"CLUSTER_LEADER" => expect_fields(fields, "CLUSTER_LEADER").map(|[]| Self::ClusterLeader),
            other if other.starts_with(b"HOST:") || HTTP_VERSIONS.iter().any(|end| bytes.ends_with(end)) => {
                Err(CommandError::Http)
            }
            _ => Err(CommandError::Unknown),
        }?;
        // Keys and values alternate after the name of the command.
        let has_values = matches!(command, Self::Put(..) | Self::Batch(_));
        if has_values && damaged_json.iter().any(|index| index.is_multiple_of(2)) {
            return Err(CommandError::DamagedJson);
        }
        Ok(command)
    }
}

/// Checks the number of fields. `usage` is the correct form of the command.
fn expect_fields<const N: usize>(
    fields: Vec<Bytes>,
    usage: &'static str,
) -> Result<[Bytes; N], CommandError> {
    fields.try_into().map_err(|_| CommandError::Fields(usage))
}

/// Parses a batch. Its pairs are written concurrently, so only the last value of a duplicate key is
/// kept: the result is the same as if the pairs were written in order.
fn batch(fields: &[Bytes]) -> Result<Command, CommandError> {
    let (pairs, rest) = fields.as_chunks::<2>();
    if pairs.is_empty() || !rest.is_empty() {
        return Err(CommandError::Fields("BATCH|key|value|key|value…"));
    }
    let mut positions: HashMap<&Bytes, usize> = HashMap::with_capacity(pairs.len());
    let mut unique: Vec<(Bytes, Bytes)> = Vec::with_capacity(pairs.len());
    for [key, value] in pairs {
        match positions.get(key).and_then(|position| unique.get_mut(*position)) {
            Some(pair) => pair.1 = value.clone(),
            None => {
                positions.insert(key, unique.len());
                unique.push((key.clone(), value.clone()));
            }
        }
    }
    Ok(Command::Batch(unique))
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str(
                "unknown command: use AUTH, PUT, GET, DELETE, RANGE, BATCH, PING, CLUSTER_STATUS, CLUSTER_NODES \
                 or CLUSTER_LEADER",
            ),
            Self::Fields(usage) => write!(f, "wrong number of fields: expected {usage}"),
            Self::DamagedJson => f.write_str(
                "the value is valid JSON as typed, but not after its escapes were decoded: write each backslash twice",
            ),
            Self::Http => f.write_str(
                "this port does not serve HTTP, so the connection is closed: send HTTP requests to the HTTP port",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::line::{Event, LineReader};
    use super::*;

    fn parse(text: &str) -> Result<Command, CommandError> {
        let text = format!("{text}\n");
        match LineReader::new(1000, 100).feed(text.as_bytes()) {
            (taken, Some(Event::Line(Ok(line)))) if taken == text.len() => Command::parse(line),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn commands_are_parsed_and_case_insensitive() {
        for (text, command) in [
            ("PING", Command::Ping),
            ("AUTH|ann|s", Command::Auth("ann".into(), Secret("s".into()))),
            ("PUT|k|v", Command::Put("k".into(), "v".into())),
            ("put|k|", Command::Put("k".into(), "".into())),
            ("PUT|a\\|b|\\n", Command::Put("a|b".into(), "\n".into())),
            (r#"PUT|k|{"a":"\"x\""}"#, Command::Put("k".into(), r#"{"a":"\"x\""}"#.into())),
            (r#"PUT|"\n"|v"#, Command::Put("\"\n\"".into(), "v".into())),
            ("Get|k", Command::Get("k".into())),
            ("DELETE|k", Command::Delete("k".into())),
            ("RANGE|a|b", Command::Range("a".into(), "b".into())),
            ("RANGE||", Command::Range("".into(), "".into())),
            ("cluster_status", Command::ClusterStatus),
            ("CLUSTER_NODES", Command::ClusterNodes),
            ("CLUSTER_LEADER", Command::ClusterLeader),
        ] {
            assert_eq!(parse(text), Ok(command), "{text}");
        }
    }

    #[test]
    fn debug_output_has_no_secret() {
        let text = format!("{:?}", parse("AUTH|ann|marked"));
        assert!(text.contains("Auth") && !text.contains("marked"), "{text}");
    }

    #[test]
    fn the_last_value_of_a_duplicate_key_in_a_batch_counts() {
        let pairs = vec![("a".into(), "3".into()), ("b".into(), "2".into())];
        assert_eq!(parse("BATCH|a|1|b|2|a|3"), Ok(Command::Batch(pairs)));
    }

    #[test]
    fn errors_name_the_correct_form() {
        for (text, part) in [
            ("", "unknown command"),
            ("SET|a|b", "unknown command"),
            ("GET", "expected GET|key"),
            ("GET|a|b", "expected GET|key"),
            ("PING|x", "expected PING"),
            ("PUT|a", "expected PUT|key|value"),
            ("RANGE|a", "expected RANGE"),
            ("BATCH", "expected BATCH"),
            ("BATCH|a", "expected BATCH"),
            ("BATCH|a|1|b", "expected BATCH"),
            (r#"PUT|k|{"a":"x\ny"}"#, "write each backslash twice"),
            (r#"BATCH|a|1|b|{"a":"x\ny"}"#, "write each backslash twice"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn http_requests_are_recognized_and_similar_values_are_not() {
        for text in ["POST / HTTP/1.1", "GET /?a|b HTTP/1.0", "Host: 127.0.0.1:7403", "host:a"] {
            assert_eq!(parse(text), Err(CommandError::Http), "{text}");
        }
        assert_eq!(parse("Accept: */*"), Err(CommandError::Unknown));
        assert_eq!(parse("GET|/ HTTP/1.1"), Ok(Command::Get("/ HTTP/1.1".into())));
    }
}
