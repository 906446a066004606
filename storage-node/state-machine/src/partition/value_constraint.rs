//! A table's constraint on the values written to it. The leader checks it when it evaluates a write.

use proto::v1::{Failure, Reason, TableSettings, value_settings};

use crate::json::schema::Schema;
use crate::json::text::Json;

/// A constraint on values.
#[derive(Debug, Default)]
pub enum ValueConstraint {
    /// None.
    #[default]
    Any,
    /// Values must be JSON.
    Json,
    /// Values must be JSON that matches a schema.
    Schema(Box<Schema>),
    /// This program does not know the constraint, so it rejects all writes.
    Unknown(String),
}

impl ValueConstraint {
    /// The constraint in these settings.
    pub fn of(settings: Option<&TableSettings>) -> Self {
        let Some(values) = settings.and_then(|settings| settings.values.as_ref()) else { return Self::Any };
        match value_settings::Constraint::try_from(values.constraint) {
            Ok(value_settings::Constraint::Any) => Self::Any,
            Ok(value_settings::Constraint::JsonOnly) if values.schema.is_empty() => Self::Json,
            Ok(value_settings::Constraint::JsonOnly) => match Schema::parse(&values.schema) {
                Ok(schema) => Self::Schema(Box::new(schema)),
                Err(why) => Self::Unknown(why),
            },
            Err(_) => {
                Self::Unknown(format!("this program does not know value constraint {}", values.constraint))
            }
        }
    }

    /// Rejects a value that violates the constraint.
    pub fn check(&self, value: &[u8]) -> Result<(), Failure> {
        let checked = match self {
            Self::Any => return Ok(()),
            Self::Unknown(why) => Err(format!("the constraint cannot be checked: {why}")),
            Self::Json => Json::parse(value).map(drop).map_err(|why| format!("the value is not JSON: {why}")),
            Self::Schema(schema) => match Json::parse(value) {
                Ok(json) => schema.check(json),
                Err(why) => Err(format!("the value is not JSON: {why}")),
            },
        };
        checked.map_err(|why| {
            let message = format!("rejected by the table's value constraint: {why}");
            Failure::new(Reason::ViolatesConstraint, message)
        })
    }
}
