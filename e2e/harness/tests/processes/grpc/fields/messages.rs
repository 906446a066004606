//! Converts YAML to requests, and responses to JSON that can be compared.

use std::collections::HashMap;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage as _, Value};
use proto::v1::{Failure, Reason};
use serde_json::{Value as Json, json};
use serde_yaml::Value as Yaml;

/// The values of texts such as `$version`. Numbers are in decimal.
pub type Variables = HashMap<String, Bytes>;

/// Fields that differ between two equal calls.
const UNSTABLE: [&str; 6] = ["at_ms", "altered_ms", "clock_ms", "expires_at_ms", "identity", "table"];
const HOUR_MS: u64 = 3_600_000;

/// Bytes are written as text. A repeated field takes a list, or its only element.
pub fn request(of: &MessageDescriptor, yaml: &Yaml, variables: &Variables) -> anyhow::Result<DynamicMessage> {
    let mut message = DynamicMessage::new(of.clone());
    for (name, yaml) in yaml.as_mapping().with_context(|| format!("{yaml:?} is no message"))? {
        let field = name.as_str().and_then(|name| of.get_field_by_name(name));
        let field = field.with_context(|| format!("{} has no field {name:?}", of.name()))?;
        let elements = yaml.as_sequence().map_or(std::slice::from_ref(yaml), Vec::as_slice);
        let values = elements.iter().map(|element| value(&field, element, variables));
        let value = match field.is_list() {
            true => Value::List(values.collect::<anyhow::Result<_>>()?),
            false => value(&field, yaml, variables)?,
        };
        message.try_set_field(&field, value)?;
    }
    Ok(message)
}

fn value(field: &FieldDescriptor, yaml: &Yaml, variables: &Variables) -> anyhow::Result<Value> {
    let bytes: Bytes = match (yaml, field.kind()) {
        (Yaml::Null, kind) => return Ok(Value::default_value(&kind)),
        (_, Kind::Message(inner)) => return Ok(Value::Message(request(&inner, yaml, variables)?)),
        (Yaml::Bool(flag), _) => return Ok(Value::Bool(*flag)),
        (Yaml::Number(number), _) => number.to_string().into(),
        (Yaml::String(text), _) => {
            let variable = text.strip_prefix('$').and_then(|name| variables.get(name));
            variable.cloned().unwrap_or_else(|| text.clone().into())
        }
        _ => bail!("{yaml:?} is no value of {}", field.name()),
    };
    let text = String::from_utf8_lossy(&bytes).into_owned();
    Ok(match field.kind() {
        Kind::Bytes => Value::Bytes(bytes),
        Kind::String => Value::String(text),
        Kind::Uint32 => Value::U32(text.parse()?),
        Kind::Uint64 => Value::U64(text.parse()?),
        Kind::Sint64 => Value::I64(text.parse()?),
        Kind::Enum(names) => Value::EnumNumber(names.get_value_by_name(&text).context(text)?.number()),
        other => bail!("fields of the type {other:?} are not supported yet"),
    })
}

/// A response without what differs between two equal calls. Versions count from `first_version`.
pub fn outcome(message: &DynamicMessage, first_version: u64) -> Json {
    if message.descriptor().name() == "Failure" {
        return message.transcode_to().map_or(Json::Null, |failure| failed(&failure));
    }
    let fields = message.fields().filter_map(|(field, value)| {
        let value = match (field.name(), value) {
            (name, _)
                if UNSTABLE.contains(&name) && !matches!(field.kind(), Kind::Message(_) | Kind::String) =>
            {
                return None;
            }
            ("version" | "revision", Value::U64(version)) => json!(version.wrapping_sub(first_version)),
            ("ttl_ms", Value::U64(ttl)) => json!(ttl.div_ceil(HOUR_MS)),
            ("cursor" | "token", _) => json!("present"),
            _ => to_json(value, first_version),
        };
        Some((field.name().to_owned(), value))
    });
    Json::Object(fields.collect())
}

fn to_json(value: &Value, first_version: u64) -> Json {
    match value {
        Value::Message(message) => outcome(message, first_version),
        Value::List(values) => values.iter().map(|value| to_json(value, first_version)).collect(),
        other => json!(other.to_string()),
    }
}

pub fn failed(failure: &Failure) -> Json {
    match failure.reason() {
        // Its message has a version.
        Reason::ConditionNotMet => json!({ "error": "ConditionNotMet" }),
        // A race decides which of them ends a call.
        Reason::DeadlineExceeded | Reason::NoLeader | Reason::Unspecified => {
            json!({ "error": "unavailable" })
        }
        reason => json!({ "error": format!("{reason:?}"), "message": failure.message }),
    }
}
