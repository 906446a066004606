//! The comparison of one partition's replicas, range by range.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use control::meta_leader::not_leader;
use futures::future::join_all;
use internal::{
    DigestRangeRequest, DigestRangeResponse, DigestRef, EndDigestRequest, KeepDifferencesRequest,
};
use meta::scrub::{self, Agreement, Comparison};
use placement::{NodeId, PartitionId};
use proto::v1::Failure;
use runtime::seams::{clock, random};

use super::{ATTEMPTS, RETRY_DELAY, STEP_TIMEOUT, Scrubber};

/// The differences of this many ranges are kept in files.
const MAX_KEPT_RANGES: usize = 16;

impl Scrubber {
    /// Compares the replicas of a partition, and has those repaired that differ from a majority. The next
    /// attempt then checks the result. An error means that this node is no longer the metadata leader.
    pub(super) async fn compare(&self, partition: PartitionId) -> Result<Comparison, Failure> {
        let mut result = Comparison::Incomplete;
        for attempt in 1..=ATTEMPTS {
            let state = self.meta.state().await?;
            let view = self.meta.view();
            let listed = state.map().partitions.get(&partition);
            let Some(listed) = listed.or(Some(state.meta()).filter(|meta| meta.id == partition)) else {
                break;
            };
            let alive = view.alive();
            // A pinned state keeps deleted data on the disk.
            let is_full = |node| {
                let load = view.reports().last_report(node).and_then(|last| last.report.load);
                load.is_some_and(|load| load.disk_nearly_full)
            };
            let nodes = listed.voters().map(|voter| voter.node);
            let nodes: BTreeSet<NodeId> =
                nodes.filter(|node| alive.contains(node) && !is_full(*node)).collect();
            let voters = listed.voters().count();
            let expected = nodes.len();
            let is_last = attempt == ATTEMPTS;
            let digest = DigestRef { partition: partition.0, id: random::next_u64() };
            let mut agreement = Agreement::new(voters, nodes.clone());
            let is_compared = match view.reports().groups(&alive).leader(partition) {
                Some(leader) => {
                    self.read_all(leader, digest, &mut agreement, if is_last { 2 } else { expected }).await?
                }
                None => false,
            };
            // A majority may be found with the missing replicas.
            let is_decided =
                is_compared && (agreement.majority().is_some() || agreement.is_complete() || is_last);
            let mut divergent = Vec::new();
            if is_decided && agreement.has_difference() {
                let state = self.meta.state().await?;
                let stored = state.scrub().ok_or_else(not_leader)?;
                let reason = scrub::reason_not_to_repair(stored, &agreement, self.clocks.now_ms());
                let reason = reason.or(is_last.then(|| "a repair has not made them equal".to_owned()));
                let replicas = agreement.describe(&state);
                tracing::error!(%partition, replicas, not_repaired = reason, "the replicas of a partition differ");
                result = match reason {
                    Some(reason) => Comparison::Different(format!("{replicas}; {reason}")),
                    None => {
                        divergent = agreement.minority();
                        Comparison::Repaired
                    }
                };
            } else if is_compared && agreement.is_complete() && result == Comparison::Incomplete {
                result = Comparison::Equal;
            }
            self.end_digest(digest, &nodes, &divergent).await;
            if is_decided && divergent.is_empty() {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(result)
    }

    /// Has the replicas pin their state, and compares all of it. False if fewer than `min_nodes` take part.
    async fn read_all(
        &self,
        leader: NodeId,
        digest: DigestRef,
        agreement: &mut Agreement,
        min_nodes: usize,
    ) -> Result<bool, Failure> {
        if self.node_calls.call(leader, &digest, RETRY_DELAY).await.is_err() {
            return Ok(false);
        }
        let mut start = Bytes::new();
        let mut kept_ranges = 0;
        loop {
            self.meta.group().ok_or_else(not_leader)?;
            let began = clock::now();
            let request = DigestRangeRequest { digest: Some(digest), start, with_keys: false };
            let ranges = join_all(
                agreement
                    .nodes()
                    .into_iter()
                    .map(async |node| Some((node, self.digest_range(node, &request).await?))),
            );
            let ranges: BTreeMap<NodeId, DigestRangeResponse> = ranges.await.into_iter().flatten().collect();
            agreement.add(|node| ranges.get(&node).map(|range| (&range.end, &range.sha256)));
            // The first node is of the largest set.
            let first = agreement.nodes().first().and_then(|node| Some((*node, ranges.get(node)?)));
            let Some((reference, range)) = first.filter(|_| ranges.len() >= min_nodes.max(2)) else {
                return Ok(false);
            };
            let differing: Vec<NodeId> =
                ranges.iter().filter(|(_, other)| *other != range).map(|(node, _)| *node).collect();
            if !differing.is_empty() && kept_ranges < MAX_KEPT_RANGES {
                kept_ranges += 1;
                self.keep_differences(reference, &differing, request).await;
            }
            self.pace(began, range.bytes, ranges.len()).await;
            if range.end.is_empty() {
                return Ok(true);
            }
            start = range.end.clone();
        }
    }

    async fn digest_range(&self, node: NodeId, request: &DigestRangeRequest) -> Option<DigestRangeResponse> {
        let response = self.node_calls.call(node, request, STEP_TIMEOUT).await;
        response
            .inspect_err(|failure| tracing::debug!(%node, why = failure.message, "a replica has no digest"))
            .ok()
    }

    /// Has nodes write the keys of a range to a file, as far as they differ from those of another node.
    async fn keep_differences(&self, reference: NodeId, nodes: &[NodeId], range: DigestRangeRequest) {
        let range = DigestRangeRequest { with_keys: true, ..range };
        let Some(majority) = self.digest_range(reference, &range).await else { return };
        let request =
            KeepDifferencesRequest { digest: range.digest, start: range.start, majority: Some(majority) };
        for node in nodes {
            if let Err(failure) = self.node_calls.call(*node, &request, STEP_TIMEOUT).await {
                tracing::warn!(%node, why = failure.message, "a node has not kept the keys in which it differs");
            }
        }
    }

    async fn end_digest(&self, digest: DigestRef, nodes: &BTreeSet<NodeId>, divergent: &[NodeId]) {
        // A node that misses this releases its pin later, and the next attempt finds the same difference.
        join_all(nodes.iter().map(async |node| {
            let request = EndDigestRequest { digest: Some(digest), repair: divergent.contains(node) };
            self.node_calls.call(*node, &request, RETRY_DELAY).await
        }))
        .await;
    }
}
