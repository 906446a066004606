//! Three members of etcd. By default, a majority syncs each write.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use tempfile::TempDir;
use trilith_client::Tls;

use super::process::{Process, free_port_offset, retry};
use super::{Cluster, Leader, NODES};
use crate::client::grpc::{self, Security};
use crate::client::{Api, Target};
use crate::etcd_rpc::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthenticateRequest, StatusRequest,
    auth_client::AuthClient, maintenance_client::MaintenanceClient,
};
use crate::row::Setup;

const CLIENT_PORTS: [u16; NODES] = [0, 1, 2];
const PEER_PORTS: [u16; NODES] = [3, 4, 5];
/// etcd keeps old revisions, and large values could fill the default of 2 GiB.
const QUOTA_BYTES: u64 = 8 << 30;

const TLS_FLAGS: [&str; 7] = [
    "--cert-file=tls.crt",
    "--key-file=tls.key",
    "--peer-cert-file=tls.crt",
    "--peer-key-file=tls.key",
    "--peer-trusted-ca-file=tls.crt",
    // Without a port for HTTP, gRPC over TLS passes through Go's HTTP server, which etcd advises against.
    "--listen-client-http-urls=http://127.0.0.1:0",
    // A token must not expire while another system is measured.
    "--auth-token-ttl=86400",
];

pub async fn start(program: &Path, setup: Setup, folder: TempDir) -> anyhow::Result<Cluster> {
    let has_tls = setup == Setup::Tls;
    let tls = has_tls.then(|| create_certificate(folder.path())).transpose()?;
    let scheme = if has_tls { "https" } else { "http" };
    let offset = free_port_offset(&[CLIENT_PORTS, PEER_PORTS].concat())?;
    let address = |port: u16| format!("127.0.0.1:{}", port + offset);
    let url = |port: u16| format!("{scheme}://{}", address(port));
    let members = PEER_PORTS.map(|peer| format!("member-{peer}={}", url(peer))).join(",");

    let mut processes = Vec::new();
    for (client, peer) in CLIENT_PORTS.into_iter().zip(PEER_PORTS) {
        let mut command = Command::new(program);
        command.current_dir(&folder).args([
            format!("--name=member-{peer}"),
            format!("--data-dir=member-{peer}"),
            format!("--listen-client-urls={}", url(client)),
            format!("--advertise-client-urls={}", url(client)),
            format!("--listen-peer-urls={}", url(peer)),
            format!("--initial-advertise-peer-urls={}", url(peer)),
            format!("--initial-cluster={members}"),
            format!("--quota-backend-bytes={QUOTA_BYTES}"),
        ]);
        if has_tls {
            command.args(TLS_FLAGS);
        }
        let log = folder.path().join(format!("member-{peer}.log"));
        processes.push(Process::start(&mut command, &log, Signal::KILL)?);
    }

    let endpoints = CLIENT_PORTS.map(address).to_vec();
    let mut nodes = Target { api: Api::Etcd, endpoints, security: Security { tls, header: None } };
    let leader = retry(&mut processes, async || leader(&nodes).await).await?;
    if has_tls {
        let token = require_user(grpc::channel(&nodes.endpoints[leader], &nodes.security)?).await?;
        nodes.security.header = Some(("token", token.parse()?));
    }
    Ok(Cluster {
        nodes,
        process_ids: processes.iter().map(Process::id).collect(),
        leader: Leader::Etcd,
        _processes: processes,
        _folder: Some(folder),
    })
}

/// Fails unless all members know a leader.
pub async fn leader(nodes: &Target) -> anyhow::Result<usize> {
    let mut leader = None;
    for (index, endpoint) in nodes.endpoints.iter().enumerate() {
        let mut member = MaintenanceClient::new(grpc::channel(endpoint, &nodes.security)?);
        let status = member.status(StatusRequest {}).await?.into_inner();
        ensure!(status.leader != 0, "a member of etcd knows no leader");
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            leader = Some(index);
        }
    }
    leader.context("no member of etcd is the leader")
}

/// Writes a self-signed certificate, and returns how clients trust it.
fn create_certificate(folder: &Path) -> anyhow::Result<Tls> {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    fs::write(folder.join("tls.crt"), issued.cert.pem())?;
    fs::write(folder.join("tls.key"), issued.signing_key.serialize_pem())?;
    Ok(Tls::Ca(folder.join("tls.crt")))
}

/// Enables authentication, and returns the token of a user with all rights.
async fn require_user(channel: grpc::Channel) -> anyhow::Result<String> {
    let mut auth = AuthClient::new(channel);
    // Authentication needs this user. The role of the same name always exists.
    let name = "root".to_owned();
    let password = trilith_client::secret::generate();
    auth.user_add(AuthUserAddRequest { name: name.clone(), password: password.clone() }).await?;
    auth.user_grant_role(AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() }).await?;
    auth.auth_enable(AuthEnableRequest {}).await?;
    Ok(auth.authenticate(AuthenticateRequest { name, password }).await?.into_inner().token)
}
