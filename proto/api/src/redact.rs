//! Hides the secrets of URLs in text.
//!
//! Errors quote what was typed, and a URL with a password can be typed anywhere. So text passes through
//! [`redact`] where it leaves a program: in failures, in the log, and on standard error.

use std::borrow::Cow;

/// Replaces a secret.
pub const HIDDEN: &str = "***";
/// A query parameter is a secret if its name contains one of these.
const SECRET_NAMES: [&str; 6] = ["credential", "key", "pass", "secret", "sig", "token"];

/// The text without the users, passwords and secret parameters of its URLs. JSON stays valid.
pub fn redact(text: &str) -> Cow<'_, str> {
    let mut redacted = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("://") {
        let end = after.find(|c: char| c.is_whitespace() || c == '"' || c == '\\').unwrap_or(after.len());
        let (mut url, after) = after.split_at(end);
        redacted.extend([before, "://"]);
        // A password may have any character. Without one, an `@` can belong to a path, or follow the
        // name of an Azure container.
        if let Some((user, host)) = url.rsplit_once('@')
            && (user.contains(':') || !user.contains('/') && !before.ends_with("abfss"))
        {
            redacted.extend([HIDDEN, "@"]);
            url = host;
        }
        for part in url.split_inclusive(['?', '&']) {
            match part.split_once('=') {
                Some((name, value))
                    if SECRET_NAMES.iter().any(|secret| name.to_lowercase().contains(secret)) =>
                {
                    redacted.extend([name, "=", HIDDEN, if value.ends_with('&') { "&" } else { "" }]);
                }
                _ => redacted.push_str(part),
            }
        }
        rest = after;
    }
    if text.strip_suffix(rest) == Some(&redacted) { Cow::Borrowed(text) } else { Cow::Owned(redacted + rest) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_in_urls_are_hidden() {
        for (text, expected) in [
            (
                "at rediss://ann:p/@ß@kv:6379/0 or https://token@h",
                "at rediss://***@kv:6379/0 or https://***@h",
            ),
            ("s3://b?AWS_SECRET=s&region=r&sig=s failed", "s3://b?AWS_SECRET=***&region=r&sig=*** failed"),
            (r#"{"a":"\"x://h?token=t\"","b":"c@d"}"#, r#"{"a":"\"x://h?token=***\"","b":"c@d"}"#),
        ] {
            assert_eq!(redact(text), expected);
        }
    }

    #[test]
    fn other_text_is_unchanged() {
        for text in ["", "://", "user:ann@example.com", "file:///a@b", "abfss://container@account/a?region=r"]
        {
            assert!(matches!(redact(text), Cow::Borrowed(same) if same == text), "{text}");
        }
    }
}
