//! Reads certificates from files and creates the configurations of rustls.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, VerifierBuilderError, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use webpki::EndEntityCert;

use crate::seams::network;

/// The files of a folder: the CAs, the certificate with its intermediates, and its private key. Those
/// for clients can also have the CAs of users, who then authenticate with certificates.
const FILES: [&str; 4] = ["ca.crt", "tls.crt", "tls.key", "users.crt"];
/// Further names in a certificate are ignored.
const MAX_NAMES: usize = 16;

/// The contents of [`FILES`]. A file that cannot be read is empty.
type Contents = [Vec<u8>; FILES.len()];

/// Why certificates cannot be used. No message quotes a file, because it may be the private key.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// A file is missing, incomplete or in another format.
    #[error("{0} cannot be read, or is not a complete PEM file")]
    InvalidFile(&'static str),
    /// The certificate has expired, or is not valid yet.
    #[error("the certificate in tls.crt has expired, or is not valid yet")]
    NotValidNow,
    /// The certificate does not fit its key, or other nodes would reject it.
    #[error("the certificate in tls.crt cannot be used: {0}")]
    Rejected(#[from] rustls::Error),
    /// The CAs cannot verify other nodes or users.
    #[error("the certificate authorities cannot be used: {0}")]
    InvalidCa(#[from] VerifierBuilderError),
}

/// A certificate with the configurations that use it.
pub struct Certificates {
    /// For connections to this node.
    pub server: Arc<ServerConfig>,
    /// For connections to other nodes. None for the certificate that is only for clients.
    pub client: Option<Arc<ClientConfig>>,
    /// When the certificate expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The CRC-32C of the CAs and the certificate. The operator compares it.
    pub checksum: u32,
}

/// Creates the configurations from the contents of a folder.
type Load = fn(&Contents) -> Result<Certificates, CertificateError>;

/// A folder of certificates. It keeps the last usable ones.
pub(crate) struct Folder {
    path: PathBuf,
    load: Load,
    last_read: Mutex<LastRead>,
    current: RwLock<Option<Arc<Certificates>>>,
}

#[derive(Default)]
struct LastRead {
    contents: Contents,
    is_usable: bool,
}

impl Folder {
    /// Creates a folder that was not read yet.
    pub(crate) fn new(path: PathBuf, load: Load) -> Self {
        Self { path, load, last_read: Mutex::default(), current: RwLock::default() }
    }

    /// The certificates for new connections.
    pub(crate) fn current(&self) -> Option<Arc<Certificates>> {
        self.current.read().clone()
    }

    /// Reads the files, and replaces the certificates if the new ones can be used.
    pub(crate) fn reload(&self) {
        let contents = FILES.map(|name| std::fs::read(self.path.join(name)).unwrap_or_default());
        if contents.iter().all(Vec::is_empty) {
            return;
        }
        let mut last = self.last_read.lock();
        let has_changed = contents != last.contents;
        if !has_changed && last.is_usable {
            return;
        }
        // Unchanged files are tried again, because a certificate may become valid later.
        let loaded = (self.load)(&contents);
        *last = LastRead { contents, is_usable: loaded.is_ok() };
        let folder = self.path.display();
        match loaded {
            Ok(certificates) => {
                tracing::info!(%folder, expires_ms = certificates.expires_ms, "certificates loaded");
                *self.current.write() = Some(Arc::new(certificates));
            }
            Err(error) if has_changed => {
                tracing::error!(%folder, %error, "certificates not loaded; the previous ones stay in use");
            }
            Err(_) => {}
        }
    }
}

/// Loads the certificate for connections of clients.
pub fn load_for_clients([ca, certificate, key, users]: &Contents) -> Result<Certificates, CertificateError> {
    let (key, expires_ms) = load_key(certificate, key)?;
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let resolver = Arc::new(SingleCertAndKey::from(key));
    let mut server = if users.is_empty() {
        builder.with_no_client_auth().with_cert_resolver(resolver)
    } else {
        let verifier = WebPkiClientVerifier::builder_with_provider(parse_roots(FILES[3], users)?, provider());
        let verifier = verifier.allow_unauthenticated().build()?;
        let mut server = builder.with_client_cert_verifier(verifier).with_cert_resolver(resolver);
        forbid_resumption(&mut server);
        server
    };
    // In the order of preference. Browsers offer both, but the HTTP port has no HTTP/2. Clients of
    // gRPC offer only HTTP/2.
    server.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    Ok(Certificates {
        server: Arc::new(server),
        client: None,
        expires_ms,
        checksum: checksum(ca, certificate),
    })
}

/// Loads the certificate for connections between nodes. Both sides verify each other.
pub fn load_for_peers([ca, certificate, key, _]: &Contents) -> Result<Certificates, CertificateError> {
    let (key, expires_ms) = load_key(certificate, key)?;
    let roots = parse_roots(FILES[0], ca)?;
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build()?;
    let servers = WebPkiServerVerifier::builder_with_provider(roots, provider()).build()?;
    // Other nodes have the same CAs. They must accept this certificate on both sides.
    let (own, intermediates) = key.cert.split_first().ok_or(CertificateError::InvalidFile(FILES[1]))?;
    clients.verify_client_cert(own, intermediates, UnixTime::now())?;
    servers.verify_server_cert(own, intermediates, &network::peer_name(), &[], UnixTime::now())?;

    let mut server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&key))));
    forbid_resumption(&mut server);
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_webpki_verifier(servers)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    client.resumption = Resumption::disabled();
    let checksum = checksum(ca, certificate);
    Ok(Certificates { server: Arc::new(server), client: Some(Arc::new(client)), expires_ms, checksum })
}

fn checksum(ca: &[u8], certificate: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(ca), certificate)
}

/// The names in a verified certificate of a client: DNS names in lower case, and URIs. The subject is
/// not used.
pub(crate) fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return Vec::new() };
    let hosts = certificate.valid_dns_names().map(str::to_ascii_lowercase);
    hosts.chain(certificate.valid_uri_names().map(str::to_owned)).take(MAX_NAMES).collect()
}

/// A resumed session would not verify the certificate of the client again.
fn forbid_resumption(server: &mut ServerConfig) {
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(NoServerSessionStorage {});
}

/// A certificate that fits its private key and is valid now, and when it expires.
fn load_key(certificate: &[u8], key: &[u8]) -> Result<(Arc<CertifiedKey>, u64), CertificateError> {
    let chain = parse_certificates(FILES[1], certificate)?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| CertificateError::InvalidFile(FILES[2]))?;
    let key = CertifiedKey::from_der(chain, key, &provider())?;
    let expires_ms = expiry(key.end_entity_cert()?)?;
    Ok((Arc::new(key), expires_ms))
}

/// When a certificate expires, in milliseconds since 1970. An error if it is not valid now.
pub(crate) fn expiry(certificate: &[u8]) -> Result<u64, CertificateError> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|_| CertificateError::InvalidFile(FILES[1]))?;
    let validity = certificate.validity();
    if !validity.is_valid() {
        return Err(CertificateError::NotValidNow);
    }
    Ok(u64::try_from(validity.not_after.timestamp()).unwrap_or(0).saturating_mul(1000))
}

/// The CAs of a file, at least one.
fn parse_roots(name: &'static str, pem: &[u8]) -> Result<Arc<RootCertStore>, CertificateError> {
    let mut roots = RootCertStore::empty();
    for ca in parse_certificates(name, pem)? {
        roots.add(ca).map_err(|_| CertificateError::InvalidFile(name))?;
    }
    Ok(Arc::new(roots))
}

/// All certificates of a file, at least one.
fn parse_certificates(
    name: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    match CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(CertificateError::InvalidFile(name)),
    }
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange: see docs/operating/security.md")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
