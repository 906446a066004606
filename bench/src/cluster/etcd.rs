//! Three etcd nodes.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use trilith_client::Tls;

use super::{
    ClusterError, NODES, Process, Servers, SingleLeaderCluster,
    delay::DelayProxy,
    find_program, free_ports,
    http::{self, metric},
    tools_folder, wait_until,
};
use crate::target::{EtcdAccess, etcd::member_status};

const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running etcd cluster with the defaults of its version.
#[derive(Debug)]
pub struct EtcdCluster {
    servers: Servers,
    /// What its clients need.
    pub access: EtcdAccess,
    _proxies: Vec<DelayProxy>,
}

impl EtcdCluster {
    /// Finds the program: `given`, the one that `bench/etcd.sh` built, or the one on the `PATH`.
    pub fn program(given: Option<PathBuf>) -> Result<PathBuf, ClusterError> {
        let built = tools_folder().map(|tools| tools.join("etcd"));
        find_program("etcd", given, built, "build it with bench/etcd.sh, or pass its path with --etcd")
    }

    /// Starts three members on free loopback ports, with their data under `folder`, and waits until
    /// each of them knows a leader.
    ///
    /// With `certificates`, a folder with `ca.crt`, `tls.crt` and `tls.key`, the cluster requires TLS
    /// and a user. `round_trip` is added between the members.
    pub async fn start(
        program: &Path,
        folder: &Path,
        certificates: Option<&Path>,
        round_trip: Option<Duration>,
    ) -> Result<Self, ClusterError> {
        let mut client_ports = free_ports(2 * NODES)?;
        let peer_ports = client_ports.split_off(NODES);
        let scheme = if certificates.is_some() { "https" } else { "http" };
        let security_flags = certificates.map(security_flags).unwrap_or_default();
        let proxies = peer_ports.iter().filter_map(|port| Some(DelayProxy::start(*port, round_trip?)));
        let proxies: Vec<DelayProxy> = proxies.collect::<Result<_, _>>()?;
        let advertised = |number: usize, port: u16| {
            format!("{scheme}://127.0.0.1:{}", proxies.get(number).map_or(port, |proxy| proxy.address.port()))
        };
        let initial: Vec<String> = peer_ports
            .iter()
            .enumerate()
            .map(|(number, port)| format!("etcd-{number}={}", advertised(number, *port)))
            .collect();
        let initial = initial.join(",");
        let mut members = Vec::with_capacity(NODES);
        for (number, (client, peer)) in client_ports.iter().zip(&peer_ports).enumerate() {
            let name = format!("etcd-{number}");
            let data = folder.join(&name);
            fs::create_dir_all(&data)
                .map_err(ClusterError::io(format!("cannot create {}", data.display())))?;
            let client = format!("{scheme}://127.0.0.1:{client}");
            let (advertised, peer) = (advertised(number, *peer), format!("{scheme}://127.0.0.1:{peer}"));
            let data = data.to_string_lossy().into_owned();
            // All other flags keep etcd's defaults. The storage quota does not: etcd keeps old
            // revisions, and large values would fill the default of 2 GiB within one run.
            let quota = (8_u64 << 30).to_string();
            let flags = [
                ("--name", &name),
                ("--data-dir", &data),
                ("--listen-client-urls", &client),
                ("--advertise-client-urls", &client),
                ("--listen-peer-urls", &peer),
                ("--initial-advertise-peer-urls", &advertised),
                ("--initial-cluster", &initial),
                ("--quota-backend-bytes", &quota),
            ];
            let arguments = flags.iter().flat_map(|(flag, value)| [*flag, value.as_str()]);
            let arguments = arguments.chain(security_flags.iter().map(String::as_str));
            members.push(Process::start(
                &name,
                program,
                arguments,
                folder.join(format!("{name}.log")),
                false,
            )?);
        }
        let access = EtcdAccess::anonymous(certificates.map(|folder| Tls::Ca(folder.join("ca.crt"))));
        let mut cluster =
            Self { servers: Servers { processes: members, ports: client_ports }, access, _proxies: proxies };
        cluster.wait_for_leader().await?;
        if certificates.is_some() {
            cluster.access = cluster.access.require_user(&cluster.servers.first_endpoint()).await?;
        }
        Ok(cluster)
    }

    async fn wait_for_leader(&mut self) -> Result<(), ClusterError> {
        let endpoints = self.servers.endpoints();
        for (process, endpoint) in self.servers.processes.iter_mut().zip(endpoints) {
            let serves = || async {
                let status = member_status(&endpoint, &self.access).await.ok()?;
                status.knows_leader.then_some(())
            };
            let waited = wait_until("etcd to elect a leader", START_TIMEOUT, serves).await;
            process.check()?;
            waited?;
        }
        Ok(())
    }
}

/// The flags of a cluster that requires TLS.
fn security_flags(certificates: &Path) -> Vec<String> {
    vec![
        format!("--cert-file={}", certificates.join("tls.crt").display()),
        format!("--key-file={}", certificates.join("tls.key").display()),
        "--peer-auto-tls".to_owned(),
        // Without a separate port for HTTP, gRPC over TLS passes through Go's HTTP server, which etcd
        // advises against.
        "--listen-client-http-urls=http://127.0.0.1:0".to_owned(),
        // A token must not expire while the other system is measured.
        "--auth-token-ttl=86400".to_owned(),
    ]
}

impl SingleLeaderCluster for EtcdCluster {
    fn servers(&self) -> &Servers {
        &self.servers
    }

    fn servers_mut(&mut self) -> &mut Servers {
        &mut self.servers
    }

    async fn version(&self) -> Result<String, ClusterError> {
        Ok(member_status(&self.servers.first_endpoint(), &self.access).await?.version)
    }

    async fn leader(&self) -> Result<usize, ClusterError> {
        for (number, endpoint) in self.servers.endpoints().iter().enumerate() {
            if member_status(endpoint, &self.access).await?.is_leader {
                return Ok(number);
            }
        }
        Err(ClusterError::Unexpected("no etcd member reports itself as the leader".to_owned()))
    }

    async fn log_syncs(&self) -> Result<Option<f64>, ClusterError> {
        let mut sum = 0.0;
        for endpoint in self.servers.endpoints() {
            let page = http::get(&endpoint, "/metrics").await?.body;
            let name = "etcd_disk_wal_fsync_duration_seconds_count";
            sum += metric(&page, name, &[])
                .ok_or_else(|| ClusterError::Unexpected(format!("{endpoint} has no metric {name}")))?;
        }
        Ok(Some(sum))
    }
}
