//! TLS connections as a user, for the protocols that the native client does not speak.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// A user, and the certificate authorities that it trusts.
pub struct User {
    pub name: String,
    pub password: String,
    connector: TlsConnector,
}

impl User {
    /// Reads the files `username`, `password` and `ca.crt`.
    pub fn from_folder(folder: &Path) -> anyhow::Result<Self> {
        let read = |name: &str| {
            let text = fs::read_to_string(folder.join(name));
            text.map(|text| text.trim_end().to_owned())
                .with_context(|| format!("cannot read the file {name}"))
        };
        let mut roots = RootCertStore::empty();
        let authorities = read("ca.crt")? + "\n";
        for certificate in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
            roots.add(certificate.ok().context("ca.crt is invalid")?)?;
        }
        let config = ClientConfig::builder_with_provider(issuer::crypto_provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Self { name: read("username")?, password: read("password")?, connector })
    }

    /// Connects to `HOST:PORT`, and verifies the certificate of the node.
    pub async fn connect(&self, address: &str) -> anyhow::Result<TlsStream<TcpStream>> {
        let (host, _) = address.rsplit_once(':').context("the address has no port")?;
        let name = ServerName::try_from(host.to_owned())?;
        let stream = TcpStream::connect(address).await;
        let stream = stream.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        Ok(self.connector.connect(name, stream).await?)
    }
}
