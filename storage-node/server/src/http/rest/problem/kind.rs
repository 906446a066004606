//! The problem types: those of the table of errors, and those that only HTTP has.
//! The name of a released type never changes.

use axum::http::StatusCode;
use proto::v1::Reason;

/// A type of problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A row of the table of errors.
    Of(Reason),
    /// The body is not valid JSON, or does not match the schema of the request.
    InvalidJson,
    /// The JSON is nested too deeply.
    JsonTooDeep,
    /// A web page of an origin that is not allowed tries to write.
    OriginNotAllowed,
    /// The host name of the request is not allowed.
    HostNotAllowed,
    /// The path does not support the method.
    MethodNotAllowed,
    /// The body did not arrive in time.
    BodyTooSlow,
    /// A Redis command has replied with an error.
    CommandFailed,
    /// Another operation of the atomic batch failed.
    NotApplied,
    /// The body has too many bytes.
    BodyTooLarge,
    /// The media type of the body is not supported.
    UnsupportedMediaType,
}

impl From<Reason> for Kind {
    fn from(reason: Reason) -> Self {
        Self::Of(reason)
    }
}

impl Kind {
    const OF_HTTP: [Self; 10] = [
        Self::InvalidJson,
        Self::JsonTooDeep,
        Self::OriginNotAllowed,
        Self::HostNotAllowed,
        Self::MethodNotAllowed,
        Self::BodyTooSlow,
        Self::CommandFailed,
        Self::NotApplied,
        Self::BodyTooLarge,
        Self::UnsupportedMediaType,
    ];

    /// All types.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        Reason::ALL.iter().copied().map(Self::Of).chain(Self::OF_HTTP)
    }

    /// The name of the type, which is the last part of its URI.
    pub(crate) const fn name(self) -> &'static str {
        self.row().0
    }

    /// The URI reference that identifies the type.
    pub(crate) fn type_uri(self) -> String {
        format!("/problems/{}", self.name())
    }

    /// The HTTP status of the response.
    pub(crate) fn status(self) -> StatusCode {
        StatusCode::from_u16(self.row().1).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// The summary, the same for each occurrence.
    pub(crate) const fn title(self) -> &'static str {
        self.row().2
    }

    const fn row(self) -> (&'static str, u16, &'static str) {
        match self {
            Self::Of(reason) => {
                let row = reason.row();
                (row.problem_type, row.http_status, row.summary)
            }
            Self::InvalidJson => ("invalid-json", 400, "The body is not valid JSON for this request"),
            Self::JsonTooDeep => ("json-too-deep", 400, "The JSON is nested too deeply"),
            Self::OriginNotAllowed => {
                ("origin-not-allowed", 403, "Web pages of this origin are not allowed to write")
            }
            Self::HostNotAllowed => ("host-not-allowed", 421, "This host name is not allowed"),
            Self::MethodNotAllowed => ("method-not-allowed", 405, "The path does not support this method"),
            Self::BodyTooSlow => ("body-too-slow", 408, "The body did not arrive in time"),
            Self::CommandFailed => ("command-failed", 409, "The command has replied with an error"),
            Self::NotApplied => ("not-applied", 424, "Another operation of the atomic batch failed"),
            Self::BodyTooLarge => ("body-too-large", 413, "The body has too many bytes"),
            Self::UnsupportedMediaType => {
                ("unsupported-media-type", 415, "The media type of the body is not supported")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn type_names_are_unique_and_valid() {
        let names: BTreeSet<_> = Kind::all().map(Kind::name).collect();
        assert_eq!(names.len(), Kind::all().count());
        assert!(
            names.iter().all(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '-')),
            "{names:?}"
        );
    }
}
