//! The nodes of `trilith dev`. The command line of the same build configures them.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use proto::v1::{GetRequest, kv_client::KvClient};
use rustix::process::Signal;
use tempfile::TempDir;
use trilith_client::Tls;

use super::process::{Process, free_port_offset, output, retry};
use super::{Cluster, Leader, NODES, TABLE};
use crate::client::grpc::{self, Security};
use crate::client::{Api, Target};
use crate::row::{Protocol, Row, Setup};

/// The ports of the first node.
pub(super) const GRPC_PORT: u16 = 7400;
const HTTP_PORT: u16 = 7402;
pub(super) const REDIS_PORT: u16 = 6379;
/// Each further node adds this to its ports.
pub(super) const PORT_DISTANCE: u16 = 10;

pub async fn start(program: &Path, row: &Row, folder: TempDir) -> anyhow::Result<Cluster> {
    let nodes = if row.setup == Setup::OneNode { 1 } else { NODES as u16 };
    let offset = port_offset(nodes)?;
    let endpoints =
        |port: u16| (0..nodes).map(move |node| format!("127.0.0.1:{}", port + offset + node * PORT_DISTANCE));

    let mut command = Command::new(program);
    command.current_dir(&folder).args(["dev", "--data=.", "--no-restart"]);
    command.args([format!("--nodes={nodes}"), format!("--port-offset={offset}")]);
    if row.setup == Setup::Tls {
        command.arg("--security=required");
    }
    if let Setup::Memory(limit) = row.setup {
        command.env("TRILITH_MEMORY", limit);
    }
    let log = folder.path().join("dev.log");
    // `trilith dev` must stop its nodes before their folder is removed.
    let mut processes = vec![Process::start(&mut command, &log, Signal::TERM)?];
    retry(&mut processes, async || {
        ensure!(fs::read_to_string(&log)?.lines().any(|line| line == "ready"), "`trilith dev` is not ready");
        Ok(())
    })
    .await?;

    administer(program, folder.path(), &format!("table create {TABLE} {}", table_flags(row.setup)))?;
    let security = match row.setup {
        Setup::Tls => create_user(program, folder.path())?,
        _ => Security::default(),
    };
    for endpoint in endpoints(GRPC_PORT) {
        retry(&mut processes, async || check_access(&endpoint, &security).await).await?;
    }

    let port = match row.protocol {
        Protocol::Grpc | Protocol::Stream => GRPC_PORT,
        Protocol::Redis => REDIS_PORT,
        Protocol::Rest => HTTP_PORT,
    };
    let api = Api::Trilith { protocol: row.protocol, table: TABLE };
    Ok(Cluster {
        nodes: Target { api, endpoints: endpoints(port).collect(), security },
        process_ids: (1..=nodes).map(|node| process_id(folder.path(), node)).collect::<Result<_, _>>()?,
        leader: Leader::Trilith { program: program.to_owned(), folder: folder.path().to_owned() },
        _processes: processes,
        _folder: Some(folder),
    })
}

/// An offset with which the ports of this many nodes are free.
pub(super) fn port_offset(nodes: u16) -> anyhow::Result<u16> {
    let ports = [GRPC_PORT, REDIS_PORT].into_iter().flat_map(|first| first..first + nodes * PORT_DISTANCE);
    free_port_offset(&ports.collect::<Vec<_>>())
}

/// The leader of the first partition.
pub fn leader(program: &Path, folder: &Path) -> anyhow::Result<usize> {
    let table = administer(program, folder, &format!("table describe {TABLE}"))?;
    let name = &table["partitions"][0]["leader"]["name"];
    (1..=NODES).position(|node| *name == format!("node-{node}")).context("the table has no leader")
}

/// No table is split during a run.
fn table_flags(setup: Setup) -> String {
    // The table `default` has this option too.
    const ONE_PARTITION: &str = "--transactions=any-keys";
    match setup {
        Setup::Partitions(count) => format!("--partitions={count} --max-partitions={count}"),
        Setup::Indexes => format!("{ONE_PARTITION} --index=city=$.city:number --index=age=$.age:number"),
        _ => ONE_PARTITION.to_owned(),
    }
}

fn create_user(program: &Path, folder: &Path) -> anyhow::Result<Security> {
    let user = administer(program, folder, "user create bench --role=admin")?;
    let secret = user["secret"].as_str().context("the new user has no secret")?;
    let authorization = format!("Basic {}", BASE64_STANDARD.encode(format!("bench:{secret}")));
    Ok(Security {
        tls: Some(Tls::Ca(folder.join("authorities/clients/ca.crt"))),
        header: Some(("authorization", authorization.parse()?)),
    })
}

/// Fails until the node knows the table and the user.
async fn check_access(endpoint: &str, security: &Security) -> anyhow::Result<()> {
    let request = GetRequest { table: TABLE.to_owned(), key: "ready".into(), ..GetRequest::default() };
    KvClient::new(grpc::channel(endpoint, security)?).get(request).await?;
    Ok(())
}

fn process_id(folder: &Path, node: u16) -> anyhow::Result<u32> {
    Ok(fs::read_to_string(folder.join(format!("node-{node}/pid")))?.trim().parse()?)
}

fn administer(program: &Path, folder: &Path, arguments: &str) -> anyhow::Result<serde_json::Value> {
    let mut command = Command::new(program);
    command.current_dir(folder).args(["--endpoint=unix:node-1/admin.sock", "--output=json", "--timeout=1m"]);
    Ok(serde_json::from_str(&output(command.args(arguments.split(' ')))?)?)
}
