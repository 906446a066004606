//! The value constraint of a table.

use proto::v1::ValueSettings;
use proto::v1::value_settings::Constraint;
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;
use views::AllowedValues;

/// A new value constraint. Existing values are not checked.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewValueConstraint)]
pub(crate) struct ConstraintInput {
    /// The allowed type of values. Default: JSON if there is a schema, otherwise any bytes.
    values: Option<AllowedValues>,
    /// The JSON Schema that values must match, by default of draft 2020-12. References must be
    /// internal and not recursive.
    #[schema(value_type = Option<serde_json::Value>)]
    schema: Option<Box<RawValue>>,
}

impl ConstraintInput {
    /// Converts to the settings of the `Admin` service.
    pub(crate) fn settings(self) -> ValueSettings {
        let constraint = match (self.values, &self.schema) {
            (Some(AllowedValues::Json), _) | (None, Some(_)) => Constraint::JsonOnly,
            (Some(AllowedValues::Any) | None, _) => Constraint::Any,
        };
        let schema = self.schema.map_or_default(|schema| schema.get().to_owned());
        ValueSettings { constraint: constraint.into(), schema: schema.into() }
    }
}
