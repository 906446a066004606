//! The terms and leaders of all Raft groups. A term also reveals a leader that changed and came back.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Buf as _;
use e2e::curl::curl_with;
use e2e::until::until_every;
use futures::future::try_join_all;
use internal::{GroupReport, GroupStatusRequest, GroupStatusResponse};
use placement::PartitionId;
use prost::Message as _;
use trilith_client::{Client, Options};

use super::super::wire::message;
use super::Target;

/// The cluster has balanced the leaders of new tables once none changes for this long.
const STABLE_TIME: Duration = Duration::from_secs(2);

#[derive(Default, PartialEq)]
pub struct Leaders(BTreeMap<u64, Leadership>);

#[derive(PartialEq)]
struct Leadership {
    term: u64,
    leader: Option<usize>,
}

impl Leaders {
    pub async fn await_stable(target: &Target) -> anyhow::Result<Self> {
        let client = Client::connect_lazy(vec![target.cluster.admin_socket(0)?], Options::default())?;
        let partitions = client.admin().map().await?.partitions;
        let groups = || partitions.iter().map(|entry| entry.partition).chain([PartitionId::META.0]);
        let mut latest = Self::default();
        until_every("the leaders are stable", STABLE_TIME, async || {
            let previous = std::mem::replace(&mut latest, Self::fetch(target, groups()).await?);
            ensure!(latest.0.values().all(|group| group.leader.is_some()), "a group has no leader");
            ensure!(previous == latest, "a leader has changed");
            Ok(previous)
        })
        .await
    }

    /// Describes the groups that have another term or leader now.
    pub async fn changes(&self, target: &Target) -> anyhow::Result<Vec<String>> {
        let now = Self::fetch(target, self.0.keys().copied()).await.context("cannot read the leaders")?;
        let changes = self.0.iter().zip(now.0.values()).filter(|((_, before), after)| before != after);
        Ok(changes
            .map(|((group, before), after)| format!("group {group} had {before}, and has {after}"))
            .collect())
    }

    async fn fetch(target: &Target, groups: impl Iterator<Item = u64>) -> anyhow::Result<Self> {
        let mut leaders = BTreeMap::new();
        for group in groups {
            let reports =
                try_join_all(target.cluster.running().map(|node| report(target, node, group))).await?;
            let term = reports.iter().map(|report| report.term).max().context("no node is running")?;
            let mut replicas = target.cluster.running().zip(reports);
            let leader = replicas.find(|(_, report)| report.is_leader && report.term == term);
            leaders.insert(group, Leadership { term, leader: leader.map(|(node, _)| node) });
        }
        Ok(Self(leaders))
    }
}

impl std::fmt::Display for Leadership {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.leader {
            Some(node) => write!(formatter, "the leader {node} in term {}", self.term),
            None => write!(formatter, "no leader in term {}", self.term),
        }
    }
}

/// Calls the peer port with the certificate of the nodes.
async fn report(target: &Target, node: usize, group: u64) -> anyhow::Result<GroupReport> {
    let file = |name| target.certificates.nodes().join("peers").join(name).display().to_string();
    let url = format!("https://{}/trilith.internal.v1.Peer/GroupStatus", target.cluster.peer_endpoint(node)?);
    // With ALPN, curl would offer HTTP/1.1 too, and the node would choose it.
    let tls = ["--no-alpn", "--insecure", "--cert", &file("tls.crt"), "--key", &file("tls.key")];
    let call =
        ["--http2-prior-knowledge", "-H", "Content-Type: application/grpc", "--data-binary", "@-", &url];
    let request = message(&GroupStatusRequest { group }.encode_to_vec());
    let response = curl_with(&[&tls[..], &call].concat(), &request).await?;
    // The message follows a flag and its length. curl appends the trailers.
    let mut body =
        response.body.get(1..).with_context(|| format!("the call failed: {:?}", response.headers))?;
    let length = body.try_get_u32()? as usize;
    let report = GroupStatusResponse::decode(body.take(length))?.group;
    report.with_context(|| format!("node {node} has no replica of group {group}"))
}
