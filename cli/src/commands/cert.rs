//! `trilith cert …`: the certificates of a cluster outside of Kubernetes.
//!
//! ```text
//!   FOLDER/clients/{ca.crt, ca.key} ─▶ DIR/clients/{ca.crt, tls.crt, tls.key}   for clients
//!   FOLDER/peers/{ca.crt, ca.key} ───▶ DIR/peers/{ca.crt, tls.crt, tls.key}     between nodes
//! ```
//!
//! The first authority also signs the certificates of users, and nodes have it in
//! `DIR/clients/users.crt`. Users must not get a certificate of the second one: it allows everything.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use internal::PEER_NAME;
use issuer::{Identity, Subject};
use jiff::Timestamp;

use crate::atomic_file;
use crate::exit::Exit;
use crate::output::note;

const EXAMPLES: &str = "\
Examples:
  trilith cert init authorities            # once for each cluster
  trilith cert node authorities db-0.example.com 10.0.0.1 --out /var/lib/trilith/certificates
  trilith cert node authorities db-0.example.com 10.0.0.1 --out /var/lib/trilith/certificates --renew
  trilith cert user authorities ann --out ann-certificate

A node loads changed certificates without a restart. Clients need authorities/clients/ca.crt:
see `trilith login --ca`. Keep the folder with the authorities off the nodes.";

const CERTIFICATE_SECONDS: i64 = 365 * 24 * 60 * 60;

/// The folders of the two authorities.
const CLIENTS: &str = "clients";
const PEERS: &str = "peers";

#[derive(Debug, Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum CertCommand {
    Init(Init),
    Node(Node),
    User(User),
}

/// Create the certificate authorities of a cluster, valid for ten years.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Init {
    /// The folder for the authorities and their keys.
    folder: PathBuf,
}

/// Create the certificates of a node, valid for one year.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Node {
    /// The folder with the authorities.
    folder: PathBuf,
    /// The names and IP addresses with which clients connect to the node.
    #[arg(required = true, value_name = "HOST")]
    hosts: Vec<String>,
    /// The folder for the certificates: `certificates` in the data folder of the node.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Replace existing certificates.
    #[arg(long)]
    renew: bool,
}

/// Create a certificate with which a user authenticates, valid for one year.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct User {
    /// The folder with the authorities.
    folder: PathBuf,
    /// The DNS name or URI in the certificate, as in `trilith user create --certificate`.
    name: String,
    /// The folder for the certificate.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Replace an existing certificate.
    #[arg(long)]
    renew: bool,
}

impl CertCommand {
    pub fn run(self) -> anyhow::Result<Exit> {
        match self {
            Self::Init(Init { folder }) => {
                create_authorities(&folder)?;
                note(format_args!("created the certificate authorities in {}", folder.display()));
            }
            Self::Node(Node { folder, hosts, out, renew }) => {
                let existing = [CLIENTS, PEERS].map(|kind| out.join(kind).join("tls.key"));
                check_absent(&existing, renew)?;
                create_node_certificates(&folder, hosts, &out)?;
                note(format_args!("created the certificates of the node in {}", out.display()));
            }
            Self::User(User { folder, name, out, renew }) => {
                check_absent(&[out.join("tls.key")], renew)?;
                issue(&folder.join(CLIENTS), Subject::User(&name), &out)?;
                note(format_args!("created the certificate of {name} in {}", out.display()));
            }
        }
        Ok(Exit::Done)
    }
}

fn check_absent(keys: &[PathBuf], renew: bool) -> anyhow::Result<()> {
    for key in keys.iter().filter(|_| !renew) {
        ensure!(!key.exists(), "{} exists: --renew replaces it", key.display());
    }
    Ok(())
}

/// Whether a folder has certificate authorities.
pub fn has_authorities(folder: &Path) -> bool {
    [CLIENTS, PEERS].iter().any(|kind| folder.join(kind).join("ca.key").exists())
}

/// The file with the authority that clients trust.
pub fn clients_authority(folder: &Path) -> PathBuf {
    folder.join(CLIENTS).join("ca.crt")
}

/// Creates both authorities. Existing ones are never replaced, because all certificates of the
/// cluster would become invalid.
pub fn create_authorities(folder: &Path) -> anyhow::Result<()> {
    ensure!(!has_authorities(folder), "{} already has certificate authorities", folder.display());
    for kind in [CLIENTS, PEERS] {
        let authority = Identity::authority(Timestamp::now().as_second())?;
        let folder = folder.join(kind);
        atomic_file::write_private(&folder.join("ca.crt"), &authority.certificate)?;
        atomic_file::write_private(&folder.join("ca.key"), &authority.key)?;
    }
    Ok(())
}

/// Creates or replaces the certificates of a node. The keys of the authorities are not copied.
pub fn create_node_certificates(authorities: &Path, hosts: Vec<String>, out: &Path) -> anyhow::Result<()> {
    issue(&authorities.join(CLIENTS), Subject::Server(&hosts), &out.join(CLIENTS))?;
    issue(&authorities.join(PEERS), Subject::Peer(PEER_NAME), &out.join(PEERS))?;
    let users = fs::read_to_string(clients_authority(authorities))?;
    atomic_file::write_private(&out.join(CLIENTS).join("users.crt"), &users)
}

/// Creates or replaces a certificate.
fn issue(authority: &Path, subject: Subject<'_>, out: &Path) -> anyhow::Result<()> {
    let read = |name: &str| {
        let path = authority.join(name);
        fs::read_to_string(&path)
            .with_context(|| format!("cannot read {}: `trilith cert init` creates it", path.display()))
    };
    let authority = Identity { certificate: read("ca.crt")?, key: read("ca.key")? };
    let issued = authority.issue(subject, Timestamp::now().as_second(), CERTIFICATE_SECONDS)?;
    atomic_file::write_private(&out.join("ca.crt"), &authority.certificate)?;
    atomic_file::write_private(&out.join("tls.key"), &issued.key)?;
    atomic_file::write_private(&out.join("tls.crt"), &issued.certificate)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::Arc;

    use rustls::RootCertStore;
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier as _;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
    use rustls::server::WebPkiClientVerifier;

    use super::*;

    /// Whether a client that trusts `authority` accepts the certificate for this name.
    fn is_accepted(authority: &Path, certificate: &Path, name: &str) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(authority).unwrap()).unwrap();
        let provider = issuer::crypto_provider();
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        let certificate = CertificateDer::from_pem_file(certificate).unwrap();
        let name = ServerName::try_from(name).unwrap();
        verifier.verify_server_cert(&certificate, &[], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn certificates_are_valid_only_for_their_names_and_authority() {
        let folder = tempfile::tempdir().unwrap();
        let authorities = folder.path().join("authorities");
        let out = folder.path().join("node");
        create_authorities(&authorities).unwrap();
        create_node_certificates(&authorities, vec!["db.test".into(), "10.0.0.1".into()], &out).unwrap();
        let is_accepted = |authority: &str, kind: &str, name: &str| {
            is_accepted(&out.join(authority).join("ca.crt"), &out.join(kind).join("tls.crt"), name)
        };
        assert!(is_accepted(CLIENTS, CLIENTS, "db.test") && is_accepted(CLIENTS, CLIENTS, "10.0.0.1"));
        assert!(is_accepted(PEERS, PEERS, PEER_NAME));
        assert!(!is_accepted(CLIENTS, CLIENTS, "other.test") && !is_accepted(CLIENTS, CLIENTS, PEER_NAME));
        assert!(!is_accepted(PEERS, CLIENTS, "db.test") && !is_accepted(CLIENTS, PEERS, PEER_NAME));
    }

    #[test]
    fn the_certificate_of_a_user_is_accepted_only_from_a_client() {
        let folder = tempfile::tempdir().unwrap();
        let authorities = folder.path().join("authorities");
        let out = folder.path().join("ann");
        create_authorities(&authorities).unwrap();
        let name = "Ann.test".to_owned();
        let user = out.clone();
        CertCommand::User(User { folder: authorities.clone(), name, out: user, renew: false }).run().unwrap();
        assert!(!is_accepted(&out.join("ca.crt"), &out.join("tls.crt"), "ann.test"));
        let is_signed_by = |kind: &str| {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_file(authorities.join(kind).join("ca.crt")).unwrap()).unwrap();
            let provider = issuer::crypto_provider();
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
            let certificate = CertificateDer::from_pem_file(out.join("tls.crt")).unwrap();
            verifier.verify_client_cert(&certificate, &[], UnixTime::now()).is_ok()
        };
        assert!(is_signed_by(CLIENTS) && !is_signed_by(PEERS), "a peer certificate allows everything");
    }

    #[test]
    fn keys_are_private_and_replaced_only_on_request() {
        let folder = tempfile::tempdir().unwrap();
        let authorities = folder.path().join("authorities");
        let out = folder.path().join("node");
        create_authorities(&authorities).unwrap();
        assert!(create_authorities(&authorities).is_err());
        let create = |renew| {
            let hosts = vec!["db.test".to_owned()];
            CertCommand::Node(Node { folder: authorities.clone(), hosts, out: out.clone(), renew }).run()
        };
        create(false).unwrap();
        let key = out.join(PEERS).join("tls.key");
        let first = fs::read_to_string(&key).unwrap();
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!has_authorities(&out), "the keys of the authorities stay where they are");
        assert!(create(false).unwrap_err().to_string().contains("--renew"));
        assert_eq!(fs::read_to_string(&key).unwrap(), first);
        create(true).unwrap();
        assert_ne!(fs::read_to_string(&key).unwrap(), first);
    }
}
