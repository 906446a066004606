//! The certificate with which the operator connects to nodes as one of their peers. So it needs no user,
//! also for a cluster without any.

use std::sync::Arc;
use std::time::Duration;

use internal::PEER_NAME;
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore};

/// A certificate of a cluster's peers.
#[derive(Debug, Clone)]
pub struct PeerTls {
    config: Arc<ClientConfig>,
    /// The CAs and the certificate, which decide whether a connection can stay open.
    certificates: [Vec<u8>; 2],
}

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BadCertificate {
    /// The text is not in the PEM format.
    #[error("ca.crt, tls.crt or tls.key is missing or not in the PEM format: {0}")]
    Pem(pem::Error),
    /// The certificate and its key do not fit, are of an unknown kind, or nodes would reject them.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    /// The CAs cannot verify nodes.
    #[error("the certificates in ca.crt cannot be used: {0}")]
    Authorities(#[from] VerifierBuilderError),
}

impl PeerTls {
    /// Reads the CAs, the certificate and its key, in the PEM format.
    pub fn new(authorities: &[u8], certificate: &[u8], key: &[u8]) -> Result<Self, BadCertificate> {
        let key = PrivateKeyDer::from_pem_slice(key).map_err(BadCertificate::Pem)?;
        let mut config = ClientConfig::builder_with_provider(issuer::crypto_provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots(authorities)?)
            .with_client_auth_cert(parse(certificate)?, key)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { config: Arc::new(config), certificates: [authorities.to_vec(), certificate.to_vec()] })
    }

    /// The options of a client.
    pub fn options(&self) -> trilith_client::Tls {
        let name = ServerName::try_from(PEER_NAME).expect("the constant is a DNS name");
        trilith_client::Tls::Config(Arc::clone(&self.config), name)
    }
}

/// Checks that nodes which trust these CAs accept the certificate at this time, in seconds since 1970.
/// They do not load a certificate that others would reject.
pub fn verify_peer(authorities: &[u8], certificate: &[u8], now: i64) -> Result<(), BadCertificate> {
    let roots = Arc::new(roots(authorities)?);
    let provider = issuer::crypto_provider();
    let clients =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider)).build()?;
    let servers = WebPkiServerVerifier::builder_with_provider(roots, provider).build()?;
    let chain = parse(certificate)?;
    let (own, intermediates) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
    let name = ServerName::try_from(PEER_NAME).expect("the constant is a DNS name");
    let now = UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(now).unwrap_or(0)));
    clients.verify_client_cert(own, intermediates, now)?;
    servers.verify_server_cert(own, intermediates, &name, &[], now)?;
    Ok(())
}

fn roots(authorities: &[u8]) -> Result<RootCertStore, BadCertificate> {
    let mut roots = RootCertStore::empty();
    for authority in parse(authorities)? {
        roots.add(authority)?;
    }
    Ok(roots)
}

fn parse(text: &[u8]) -> Result<Vec<CertificateDer<'static>>, BadCertificate> {
    CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>().map_err(BadCertificate::Pem)
}

impl PartialEq for PeerTls {
    fn eq(&self, other: &Self) -> bool {
        self.certificates == other.certificates
    }
}
