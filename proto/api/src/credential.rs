//! The debug output of credentials, which may be logged, names only their kind.

use std::fmt;

use crate::v1::Credential;
use crate::v1::credential::Kind;

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.kind {
            Some(Kind::TokenSha256(_)) => "Credential(token)",
            Some(Kind::PasswordArgon2id(_)) => "Credential(password)",
            Some(Kind::ServiceAccount(_)) => "Credential(service account)",
            Some(Kind::CertificateName(_)) => "Credential(certificate)",
            None => "Credential(none)",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_has_no_hash() {
        let kind = Some(Kind::PasswordArgon2id("$argon2id$marked".to_owned()));
        let user = crate::v1::User { credentials: vec![Credential { kind }], ..crate::v1::User::default() };
        let text = format!("{user:?}");
        assert!(text.contains("Credential(password)") && !text.contains("marked"), "{text}");
    }
}
