//! Checks who has received the CAs and the certificate for clients. An error names what is missing.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use crds::KVUser;
use crds::annotations::COPY_OF;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme};

use super::{AUTHORITIES, CERTIFICATE, Data, bytes};
use crate::cluster::objects::ports;
use crate::reconciler::Pass;
use crate::runtime::objects::{api_error_message, is_ours};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);

/// Accepts exactly one certificate. The operator does not know the names in a declared one.
#[derive(Debug)]
struct PinnedCertificate {
    certificate: CertificateDer<'static>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Checks that the Secrets of all users, and their accepted copies, have these CAs.
pub async fn check_users(pass: &Pass<'_>, data: &Data) -> Result<(), String> {
    let own = &pass.cluster.namespace;
    let api: Api<KVUser> = Api::namespaced(pass.context.client.clone(), own);
    let users = api.list(&ListParams::default()).await.map_err(|error| api_error_message(&error))?;
    for user in users {
        if user.spec.cluster != pass.cluster.name {
            continue;
        }
        let name = user.secret_name();
        let source = format!("{own}/{}", user.name_any());
        for namespace in std::iter::once(own).chain(&user.spec.secret.copy_to) {
            let secret =
                match Api::<Secret>::namespaced(pass.context.client.clone(), namespace).get(&name).await {
                    Ok(secret) => secret,
                    // The operator has not filled it either.
                    Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => continue,
                    Err(error) => return Err(api_error_message(&error)),
                };
            let is_maintained = match namespace == own {
                true => is_ours(&secret, None),
                false => secret.annotations().get(COPY_OF) == Some(&source),
            };
            if is_maintained && secret.data.unwrap_or_default().get(AUTHORITIES) != data.get(AUTHORITIES) {
                return Err(format!(
                    "Secret {namespace}/{name} of KVUser {} does not have it yet",
                    user.name_any()
                ));
            }
        }
    }
    Ok(())
}

/// Checks that all ready pods serve this certificate. A pod that starts later gets the current files.
pub async fn check_nodes(pods: &[Arc<Pod>], data: &Data) -> Result<(), String> {
    let certificate =
        CertificateDer::from_pem_slice(bytes(data, CERTIFICATE)).map_err(|error| error.to_string())?;
    for pod in pods {
        let Some(address) = address_if_ready(pod) else { continue };
        let certificate = certificate.clone();
        let result = tokio::task::spawn_blocking(move || handshake(address, certificate)).await;
        if !matches!(result, Ok(Ok(()))) {
            return Err("not all nodes serve its certificate yet".to_owned());
        }
    }
    Ok(())
}

fn address_if_ready(pod: &Pod) -> Option<IpAddr> {
    let status = pod.status.as_ref()?;
    status.conditions.iter().flatten().find(|one| one.type_ == "Ready" && one.status == "True")?;
    status.pod_ip.as_ref()?.parse().ok()
}

fn handshake(address: IpAddr, certificate: CertificateDer<'static>) -> io::Result<()> {
    let provider = issuer::crypto_provider();
    let verifier = PinnedCertificate { certificate, algorithms: provider.signature_verification_algorithms };
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    let mut connection = ClientConnection::new(Arc::new(config), address.into()).map_err(io::Error::other)?;
    let address = SocketAddr::new(address, ports::GRPC.number as u16);
    let mut stream = TcpStream::connect_timeout(&address, HANDSHAKE_TIMEOUT)?;
    stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
    while connection.is_handshaking() {
        connection.complete_io(&mut stream)?;
    }
    Ok(())
}

impl ServerCertVerifier for PinnedCertificate {
    fn verify_server_cert(
        &self,
        served: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match *served == self.certificate {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(rustls::CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
