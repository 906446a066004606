//! The value constraint of a table, as flags and as a column.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use proto::v1::ValueSettings;
use proto::v1::value_settings::Constraint;

use crate::exit::UsageError;

/// The flags for the value constraint.
#[derive(Debug, Clone, Args)]
pub struct ValueFlags {
    /// The allowed values. Existing values are not checked.
    #[arg(long, value_enum)]
    values: Option<AllowedValues>,
    /// A file with a JSON Schema for all values. Requires --values json.
    #[arg(long, value_name = "FILE", requires = "values")]
    schema: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum AllowedValues {
    /// Any bytes.
    Any,
    /// Valid JSON.
    Json,
}

impl ValueFlags {
    /// Converts the flags to the settings of the API. Returns `None` without flags.
    pub fn settings(&self) -> Result<Option<ValueSettings>, UsageError> {
        let schema = match &self.schema {
            Some(file) => std::fs::read(file)
                .map_err(|error| UsageError(format!("cannot read the schema {}: {error}", file.display())))?,
            None => Vec::new(),
        };
        match self.values {
            None => Ok(None),
            Some(AllowedValues::Any) if self.schema.is_some() => {
                Err(UsageError("--schema requires --values json".to_owned()))
            }
            Some(kind) => {
                let constraint =
                    if kind == AllowedValues::Json { Constraint::JsonOnly } else { Constraint::Any };
                Ok(Some(ValueSettings { constraint: constraint.into(), schema: schema.into() }))
            }
        }
    }
}

/// Formats the constraint for a column.
pub fn show(values: Option<&ValueSettings>) -> &'static str {
    match values {
        Some(values) if values.constraint() == Constraint::JsonOnly && values.schema.is_empty() => "json",
        Some(values) if values.constraint() == Constraint::JsonOnly => "json, schema",
        _ => "any",
    }
}
