//! Time spans in the notation of Kubernetes.

use std::borrow::Cow;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use units::BadTimeSpan;

/// A time span: whole numbers with units, such as `30s`, `10m` or `1h30m`. The original text is
/// preserved, so that the API server returns what was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TimeSpan(pub String);

impl TimeSpan {
    /// Creates a time span without validation.
    pub fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// The duration of this time span.
    pub fn duration(&self) -> Result<Duration, BadTimeSpan> {
        self.0.parse().map(units::TimeSpan::duration)
    }
}

impl JsonSchema for TimeSpan {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "TimeSpan".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "pattern": "^([0-9]{1,9}(ms|s|m|h|d))+$",
            "maxLength": 24,
        })
    }
}
