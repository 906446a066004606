//! Creates the CAs and certificates of a cluster, for the operator and for `trilith cert`.
//!
//! All of them pass the strict verification of OpenSSL, which Python uses since 3.13. Times are seconds
//! since 1970.

use std::sync::Arc;
use std::time::Duration;

pub use rcgen::Error;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use rustls::crypto::CryptoProvider;

/// How long a CA is valid: ten years.
pub const AUTHORITY_SECONDS: i64 = 3_652 * 24 * 60 * 60;
/// Certificates are valid from this long ago, for machines whose clock is slow.
const CLOCK_TOLERANCE_SECONDS: i64 = 60 * 60;

/// A certificate and its private key, in the PEM format.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

/// Whom a certificate identifies.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'a> {
    /// A node to its clients, by these DNS names and IP addresses.
    Server(&'a [String]),
    /// A node to other nodes, by this DNS name. Nodes are servers and clients of each other.
    Peer(&'a str),
    /// A client, by this DNS name or URI.
    User(&'a str),
}

impl Identity {
    /// Creates a CA.
    pub fn authority(now: i64) -> Result<Self, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        // Each CA has its own name, so that clients find the right one in a bundle.
        let id =
            key.public_key_raw().iter().rev().take(8).fold(0_u64, |id, byte| (id << 8) | u64::from(*byte));
        let mut parameters = parameters(&format!("Trilith CA {id:016x}"), now, AUTHORITY_SECONDS);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Self { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem() })
    }

    /// Creates a certificate that this CA signs, and that is valid for `seconds`.
    pub fn issue(&self, subject: Subject<'_>, now: i64, seconds: i64) -> Result<Self, Error> {
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?;
        let mut parameters = parameters("Trilith", now, seconds);
        parameters.subject_alt_names = match subject {
            Subject::Server(hosts) => CertificateParams::new(hosts.to_vec())?.subject_alt_names,
            Subject::User(uri) if uri.contains(':') => vec![SanType::URI(uri.try_into()?)],
            Subject::Peer(name) | Subject::User(name) => {
                vec![SanType::DnsName(name.to_ascii_lowercase().try_into()?)]
            }
        };
        parameters.extended_key_usages = match subject {
            Subject::Server(_) => vec![ServerAuth],
            Subject::Peer(_) => vec![ServerAuth, ClientAuth],
            Subject::User(_) => vec![ClientAuth],
        };
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        Ok(Self { certificate: parameters.signed_by(&key, &issuer)?.pem(), key: key.serialize_pem() })
    }
}

/// The cryptography with which TLS connections use and verify certificates.
#[expect(deprecated, reason = "ring has no post-quantum key exchange: see docs/operating/security.md")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn parameters(name: &str, now: i64, seconds: i64) -> CertificateParams {
    let time = |at: i64| date_time_ymd(1970, 1, 1) + Duration::from_secs(u64::try_from(at).unwrap_or(0));
    let mut parameters = CertificateParams::default();
    parameters.not_before = time(now - CLOCK_TOLERANCE_SECONDS);
    parameters.not_after = time(now + seconds);
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn openssl_accepts(trusted: &str, identity: &Identity, options: &[&str]) -> bool {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.crt"), trusted).unwrap();
        std::fs::write(folder.path().join("tls.crt"), &identity.certificate).unwrap();
        let mut openssl = Command::new("openssl");
        openssl.args(["verify", "-x509_strict", "-check_ss_sig", "-attime", &NOW.to_string()]);
        openssl.args(options).args(["-CAfile", "ca.crt", "tls.crt"]);
        openssl.current_dir(&folder).output().unwrap().status.success()
    }

    #[test]
    #[ignore = "make test-programs"]
    fn certificates_pass_the_strict_verification_of_openssl() {
        let other = Identity::authority(NOW).unwrap();
        let authority = Identity::authority(NOW).unwrap();
        let bundle = format!("{}{}", other.certificate, authority.certificate);
        assert!(openssl_accepts(&bundle, &authority, &[]));
        let hosts = ["*.db.test", "10.0.0.1", "fd00::1"].map(str::to_owned);
        for (subject, as_server_and_client) in [
            (Subject::Server(&hosts), [true, false]),
            (Subject::Peer("peer.trilith"), [true, true]),
            (Subject::User("ann.test"), [false, true]),
            (Subject::User("spiffe://example.com/import"), [false, true]),
        ] {
            let issued = authority.issue(subject, NOW, 60).unwrap();
            let accepts = |purpose| openssl_accepts(&bundle, &issued, &["-purpose", purpose]);
            assert_eq!(["sslserver", "sslclient"].map(accepts), as_server_and_client, "{subject:?}");
            assert!(!openssl_accepts(&other.certificate, &issued, &[]), "{subject:?}");
        }
        let server = authority.issue(Subject::Server(&hosts), NOW, 60).unwrap();
        assert!(openssl_accepts(
            &bundle,
            &server,
            &["-verify_hostname", "a.db.test", "-verify_ip", "fd00::1"]
        ));
    }
}
