//! Parses a line of a batch: one operation as a JSON object.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use trilith_client::{Condition, Operation, PutOptions};

use crate::json::{self, Encoding, Ttl};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    op: Op,
    #[serde(borrow)]
    key: Option<Cow<'a, str>>,
    #[serde(borrow)]
    key64: Option<Cow<'a, str>>,
    #[serde(borrow, default, deserialize_with = "deserialize_present")]
    value: Option<&'a RawValue>,
    #[serde(default)]
    encoding: Encoding,
    ttl: Option<Ttl>,
    #[serde(rename = "if")]
    condition: Option<ConditionJson>,
}

/// Deserializes a member that is present, so that `null` differs from a missing member.
fn deserialize_present<'de: 'a, 'a, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<&'a RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Op {
    Get,
    Put,
    Delete,
    Exists,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum ConditionJson {
    Version(u64),
    Word(String),
}

/// Parses a line. Returns `None` for an empty line.
pub fn parse_line(line: &[u8]) -> Result<Option<Operation>, String> {
    if line.is_empty() {
        return Ok(None);
    }
    let line: Line<'_> =
        serde_json::from_slice(line).map_err(|error| format!("not an operation: {error}"))?;
    let key = json::read_key(line.key, line.key64)?;
    let condition = line.condition.map(ConditionJson::condition).transpose()?;
    if line.op != Op::Put && (line.value.is_some() || line.ttl.is_some()) {
        return Err("only a put can have a value or a ttl".to_owned());
    }
    if matches!(line.op, Op::Get | Op::Exists) && condition.is_some() {
        return Err("only a put or a delete can have a condition".to_owned());
    }
    let operation = match line.op {
        Op::Get => Operation::get(key),
        Op::Exists => Operation::exists(key),
        Op::Delete => Operation::delete(key, condition),
        Op::Put => {
            let value = line.value.ok_or("a put needs a value")?;
            let (value, content) = json::read_value(value, line.encoding)?;
            let ttl = match line.ttl.map(|ttl| ttl.milliseconds()).transpose()? {
                Some(0) => return Err("the ttl is 0: omit it if the item should not expire".to_owned()),
                ttl => ttl.map(Duration::from_millis),
            };
            Operation::put(key, value, PutOptions { ttl, condition, content, ..PutOptions::default() })
        }
    };
    Ok(Some(operation))
}

impl ConditionJson {
    fn condition(self) -> Result<Condition, String> {
        match self {
            Self::Version(version) => Ok(Condition::Version(version)),
            Self::Word(word) if word == "absent" => Ok(Condition::Absent),
            Self::Word(word) if word == "exists" => Ok(Condition::Exists),
            Self::Word(word) => {
                Err(format!("\"if\" must be \"absent\", \"exists\" or a version, not {word:?}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use trilith_client::ContentKind;

    use super::*;

    fn parse(line: &str) -> Result<Option<Operation>, String> {
        parse_line(line.as_bytes())
    }

    #[test]
    fn operations_are_parsed() {
        assert_eq!(parse(""), Ok(None));
        assert_eq!(parse(r#"{"op":"get","key":"k"}"#), Ok(Some(Operation::get("k"))));
        let options = PutOptions {
            ttl: Some(Duration::from_secs(10)),
            condition: Some(Condition::Absent),
            ..PutOptions::default()
        };
        assert_eq!(
            parse(r#"{"op":"put","key":"k","value":"v","ttl":"10s","if":"absent"}"#),
            Ok(Some(Operation::put("k", "v", options)))
        );
        assert_eq!(
            parse(r#"{"op":"delete","key64":"_wA","if":7}"#),
            Ok(Some(Operation::delete(vec![0xff, 0], Some(Condition::Version(7)))))
        );
        let json = PutOptions { content: ContentKind::Json, ..PutOptions::default() };
        for value in [r#"{"a": 1}"#, "null"] {
            assert_eq!(
                parse(&format!(r#"{{"op":"put","key":"k","value":{value}}}"#)),
                Ok(Some(Operation::put("k", value.to_owned(), json)))
            );
        }
    }

    #[test]
    fn invalid_lines_are_explained() {
        for (line, part) in [
            ("{", "not an operation"),
            (r#"{"op":"fly","key":"k"}"#, "unknown variant"),
            (r#"{"op":"put","key":"k"}"#, "needs a value"),
            (r#"{"op":"get","key":"k","value":"v"}"#, "only a put"),
            (r#"{"op":"get","key":"k","if":"exists"}"#, "only a put or a delete"),
            (r#"{"op":"put","key":"k","value":"v","ttl":0}"#, "the ttl is 0"),
            (r#"{"op":"put","key":"k","value":"v","if":"maybe"}"#, "\"absent\""),
            (r#"{"op":"put","key":"k","value":"?","encoding":"base64"}"#, "not base64"),
            (r#"{"op":"put","key":"k","value":"v","tll":"1s"}"#, "unknown field"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.contains(part), "{line}: {error}");
        }
    }
}
