//! Valkey and Kvrocks: a primary and its replicas, which all sync each write.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use rustix::process::Signal;
use tempfile::TempDir;

use super::process::{Process, free_port_offset, retry};
use super::{Cluster, Leader};
use crate::client::{Api, Target, grpc::Security, redis::Client};

type Settings = &'static [[&'static str; 2]];

pub const VALKEY: Settings = &[
    ["--appendonly", "yes"],
    ["--appendfsync", "always"],
    ["--save", ""],
    // This only shortens the start.
    ["--repl-diskless-sync-delay", "0"],
];

pub const KVROCKS: Settings = &[
    ["--rocksdb.write_options.sync", "yes"],
    // A replica syncs once before each acknowledgement, and not for each write.
    ["--replication-group-sync", "yes"],
    ["--log-dir", "stdout"],
];

pub async fn start(
    program: &Path,
    settings: Settings,
    nodes: usize,
    folder: TempDir,
) -> anyhow::Result<Cluster> {
    let indexes: Vec<u16> = (0..).take(nodes).collect();
    let primary_port = free_port_offset(&indexes)?;
    let mut processes = Vec::new();
    for index in indexes {
        let port = (primary_port + index).to_string();
        let data = folder.path().join(&port);
        fs::create_dir(&data)?;
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &port, "--dir"]).arg(&data);
        command.args(settings.as_flattened());
        if index > 0 {
            command.args(["--slaveof", &format!("127.0.0.1 {primary_port}")]);
        }
        processes.push(Process::start(&mut command, &data.join("log"), Signal::KILL)?);
    }

    let primary = format!("127.0.0.1:{primary_port}");
    let replicas = (nodes - 1).to_string();
    retry(&mut processes, async || {
        let mut client = Client::connect(&primary, false).await?;
        client.call(&["SET", "ready", "yes"]).await?;
        let reply = client.call(&["WAIT", &replicas, "100"]).await?;
        ensure!(reply == format!(":{replicas}\r\n"), "not all replicas follow the primary");
        Ok(())
    })
    .await?;

    let api = Api::Redis { waits_for_replica: nodes > 1 };
    Ok(Cluster {
        nodes: Target { api, endpoints: vec![primary], security: Security::default() },
        process_ids: processes.iter().map(Process::id).collect(),
        leader: Leader::FirstNode,
        _processes: processes,
        _folder: Some(folder),
    })
}
