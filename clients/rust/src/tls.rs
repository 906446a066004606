//! Encrypted connections to nodes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{CertificateError, ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::error::ConnectErrorKind;
use crate::options::Tls;

/// The protocol that is negotiated: HTTP/2.
const ALPN: &[u8] = b"h2";

#[derive(Debug, thiserror::Error)]
#[error("cannot use {}: {why}", file.display())]
struct UnusableFile {
    file: PathBuf,
    why: String,
}

/// Connects to `host:port`, and verifies the node's certificate.
pub(crate) async fn connect(tls: &Tls, address: &str, within: Duration) -> io::Result<TlsStream<TcpStream>> {
    let connecting = async {
        let (config, name) = match tls {
            Tls::Ca(ca) => (config(ca, None).await?, server_name(address)?),
            Tls::Certificate { ca, certificate, key } => {
                (config(ca, Some((certificate, key))).await?, server_name(address)?)
            }
            Tls::Config(config, name) => (Arc::clone(config), name.clone()),
        };
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        TlsConnector::from(config).connect(name, stream).await
    };
    timeout(within, connecting).await?
}

/// Classifies the error of a connection.
pub(crate) fn error_kind(error: &io::Error) -> ConnectErrorKind {
    let Some(inner) = error.get_ref() else { return ConnectErrorKind::Other };
    match inner.downcast_ref() {
        Some(rustls::Error::InvalidCertificate(invalid)) => match invalid {
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                ConnectErrorKind::WrongName
            }
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => ConnectErrorKind::OutsideValidity,
            _ => ConnectErrorKind::Untrusted,
        },
        _ if inner.is::<UnusableFile>() => ConnectErrorKind::UnusableFile,
        _ => ConnectErrorKind::Other,
    }
}

/// Trusts the certificate authorities in a file. The client can have its own certificate and key.
async fn config(ca: &Path, own: Option<(&PathBuf, &PathBuf)>) -> io::Result<Arc<ClientConfig>> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(ca).await? {
        roots.add(certificate).map_err(|error| unusable(ca, &error))?;
    }
    // An application may link several providers, and then rustls has no default.
    #[expect(deprecated, reason = "ring has no post-quantum key exchange: see docs/operating/security.md")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(io::Error::other)?;
    let builder = builder.with_root_certificates(roots);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let pem = tokio::fs::read(key).await.map_err(|error| unusable(key, &error))?;
            let private = PrivateKeyDer::from_pem_slice(&pem).map_err(|_| unusable(key, &"it has no key"))?;
            let configured = builder.with_client_auth_cert(certificates(certificate).await?, private);
            configured.map_err(|error| unusable(certificate, &error))?
        }
    };
    config.alpn_protocols = vec![ALPN.to_vec()];
    Ok(Arc::new(config))
}

/// The certificates in a file, at least one.
async fn certificates(file: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let pem = tokio::fs::read(file).await.map_err(|error| unusable(file, &error))?;
    let certificates = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|error| unusable(file, &error))?;
    if certificates.is_empty() {
        return Err(unusable(file, &"it has no certificate"));
    }
    Ok(certificates)
}

fn unusable(file: &Path, why: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(UnusableFile { file: file.to_owned(), why: why.to_string() })
}

/// The name that the certificate must have: the host of `host:port`, without the brackets of an IPv6
/// address.
fn server_name(address: &str) -> io::Result<ServerName<'static>> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::UnixTime;

    use super::*;

    #[test]
    fn an_expired_certificate_is_told_from_an_untrusted_one() {
        let kind = |error: CertificateError| error_kind(&io::Error::other(rustls::Error::from(error)));
        let expired = CertificateError::ExpiredContext { time: UnixTime::now(), not_after: UnixTime::now() };
        assert_eq!(kind(expired), ConnectErrorKind::OutsideValidity);
        assert_eq!(kind(CertificateError::UnknownIssuer), ConnectErrorKind::Untrusted);
    }
}
