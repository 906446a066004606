//! The indexes of a table, as flags and as columns.

use std::str::FromStr;

use clap::Args;
use proto::v1::{IndexSettings, IndexStatus, IndexType, index_status::State};

use crate::columns::Columns;

/// The flag for new indexes.
#[derive(Debug, Clone, Args)]
pub struct IndexFlags {
    /// Add an index with a name, a JSON path and a type (string, number, bool or timestamp), for
    /// example city=$.address.city:string. With `,unique`, keys with the same {tag} cannot have
    /// equal values. With `,sparse`, items without a value are not in the index.
    #[arg(long = "index", value_name = "NAME=PATH:TYPE", value_parser = Index::from_str)]
    index: Vec<Index>,
}

/// An index, parsed from `NAME=PATH:TYPE`.
#[derive(Debug, Clone, PartialEq)]
struct Index(IndexSettings);

impl IndexFlags {
    /// Converts the flags to the settings of the API.
    pub fn settings(self) -> Vec<IndexSettings> {
        self.index.into_iter().map(|index| index.0).collect()
    }

    pub fn are_given(&self) -> bool {
        !self.index.is_empty()
    }
}

impl FromStr for Index {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} must be NAME=PATH:TYPE, for example city=$.address.city:string");
        let (name, rest) = text.split_once('=').ok_or_else(invalid)?;
        let (path, words) = rest.rsplit_once(':').ok_or_else(invalid)?;
        let mut words = words.split(',');
        let kind = match words.next().unwrap_or_default() {
            "string" => IndexType::String,
            "number" => IndexType::Number,
            "bool" => IndexType::Bool,
            "timestamp" => IndexType::Timestamp,
            other => {
                return Err(format!("unknown type {other:?}: use string, number, bool or timestamp"));
            }
        };
        let mut unique = false;
        let mut sparse = false;
        for word in words {
            match word {
                "unique" => unique = true,
                "sparse" => sparse = true,
                other => return Err(format!("unknown option {other:?}: use unique or sparse")),
            }
        }
        let name = name.to_owned();
        let path = path.to_owned();
        Ok(Self(IndexSettings { id: 0, name, path, r#type: kind.into(), unique, sparse }))
    }
}

/// Formats an index like its flag.
pub fn format_index(index: &IndexSettings) -> String {
    let kind = index.r#type().name();
    let unique = if index.unique { ",unique" } else { "" };
    let sparse = if index.sparse { ",sparse" } else { "" };
    format!("{}={}:{kind}{unique}{sparse}", index.name, index.path)
}

/// Formats the state of each index.
pub fn columns(indexes: &[IndexStatus]) -> Columns {
    let mut columns = Columns::new(["INDEX", "STATE"]);
    for status in indexes {
        columns.row([format_index(&status.index.clone().unwrap_or_default()), state(status)]);
    }
    columns
}

fn state(status: &IndexStatus) -> String {
    match status.state() {
        State::Ready => "ready".to_owned(),
        State::Building => format!("building, {} %", status.percent),
        State::Failed => format!("failed: {}", status.failure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_round_trips_through_its_text() {
        for text in
            ["city=$.address.city:string", "mail=$['e:mail']:string,unique,sparse", "at=$[0]:timestamp"]
        {
            assert_eq!(format_index(&Index::from_str(text).unwrap().0), text);
        }
        for (text, why) in [
            ("city", "NAME=PATH:TYPE"),
            ("city=$.a", "NAME=PATH:TYPE"),
            ("city=$.a:text", "unknown type \"text\""),
            ("city=$.a:string,uniq", "unknown option \"uniq\""),
        ] {
            let error = Index::from_str(text).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }
}
