//! The value constraint of a table.

use proto::v1::ValueSettings;
use proto::v1::value_settings::Constraint;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

/// The allowed type of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = AllowedValues)]
pub enum AllowedValues {
    /// Any bytes.
    Any,
    /// Only JSON.
    Json,
}

/// The value constraint of a table.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = ValueConstraint)]
pub struct ConstraintView {
    /// The allowed type of values.
    pub values: AllowedValues,
    /// The JSON Schema that values must match; null if there is none.
    #[schema(value_type = Option<serde_json::Value>)]
    pub schema: Option<Box<RawValue>>,
}

/// A new value constraint. Existing values are not checked.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewValueConstraint)]
pub struct ConstraintInput {
    /// The allowed type of values. Default: JSON if there is a schema, otherwise any bytes.
    values: Option<AllowedValues>,
    /// The JSON Schema that values must match, by default of draft 2020-12. References must be
    /// internal and not recursive.
    #[schema(value_type = Option<serde_json::Value>)]
    schema: Option<Box<RawValue>>,
}

impl ConstraintView {
    /// Converts the settings of a table.
    pub fn of(settings: Option<&ValueSettings>) -> Self {
        let settings = settings.cloned().unwrap_or_default();
        let values = match settings.constraint() {
            Constraint::Any => AllowedValues::Any,
            Constraint::JsonOnly => AllowedValues::Json,
        };
        let schema = std::str::from_utf8(&settings.schema).ok();
        let schema = schema.and_then(|schema| RawValue::from_string(schema.to_owned()).ok());
        Self { values, schema }
    }
}

impl ConstraintInput {
    /// Converts to the settings of the `Admin` service.
    pub fn settings(self) -> ValueSettings {
        let constraint = match (self.values, &self.schema) {
            (Some(AllowedValues::Json), _) | (None, Some(_)) => Constraint::JsonOnly,
            (Some(AllowedValues::Any) | None, _) => Constraint::Any,
        };
        let schema = self.schema.map(|schema| schema.get().to_owned()).unwrap_or_default();
        ValueSettings { constraint: constraint.into(), schema: schema.into() }
    }
}
