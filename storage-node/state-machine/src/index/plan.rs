//! The plan of an index query, in words for users.

use proto::v1::{IndexSettings, IndexType, QueryRequest, query_request::Which};

/// Limit on the values that are listed. The others are only counted.
const MAX_LISTED_VALUES: usize = 8;

/// The value ranges that are read, in their order.
pub fn describe(index: &IndexSettings, request: &QueryRequest) -> Vec<String> {
    let quote = |text: &str| match index.r#type() {
        IndexType::Number | IndexType::Bool => text.to_owned(),
        IndexType::String | IndexType::Timestamp => format!("{text:?}"),
    };
    let mut runs = match &request.which {
        None => vec!["everything".to_owned()],
        Some(Which::Missing(_)) => vec!["without a value".to_owned()],
        Some(Which::Equals(text)) => vec![format!("= {}", quote(text))],
        Some(Which::Prefix(text)) => vec![format!("begins with {}", quote(text))],
        Some(Which::Range(range)) => {
            let from = range.start.as_deref().map(|from| format!(">= {}", quote(from)));
            let to = range.end.as_deref().map(|to| format!("< {}", quote(to)));
            let both: Vec<String> = from.into_iter().chain(to).collect();
            vec![if both.is_empty() { "any value".to_owned() } else { both.join(" and ") }]
        }
        Some(Which::AnyOf(many)) => {
            let mut named: Vec<String> =
                many.values.iter().take(MAX_LISTED_VALUES).map(|text| format!("= {}", quote(text))).collect();
            if many.values.len() > MAX_LISTED_VALUES {
                named.push(format!("and {} more", many.values.len() - MAX_LISTED_VALUES));
            }
            named
        }
    };
    if request.reverse {
        runs.push("in descending order".to_owned());
    }
    runs
}

#[cfg(test)]
mod tests {
    use proto::v1::{IndexRange, IndexValues};

    use super::*;

    #[test]
    fn a_query_is_described_in_words() {
        let described = |kind: IndexType, which: Option<Which>| {
            let index = IndexSettings { r#type: kind.into(), ..IndexSettings::default() };
            describe(&index, &QueryRequest { which, ..QueryRequest::default() }).join("; ")
        };
        let range = IndexRange { start: Some("3".to_owned()), end: Some("7".to_owned()) };
        assert_eq!(described(IndexType::Number, Some(Which::Range(range))), ">= 3 and < 7");
        assert_eq!(described(IndexType::String, Some(Which::Prefix("Be".to_owned()))), "begins with \"Be\"");
        let many = IndexValues { values: (0..10).map(|number| number.to_string()).collect() };
        assert!(described(IndexType::Number, Some(Which::AnyOf(many))).ends_with("= 7; and 2 more"));
        assert_eq!(described(IndexType::Bool, None), "everything");
    }
}
