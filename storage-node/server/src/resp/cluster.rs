//! The CLUSTER command: which node serves which slots, in the form that Redis Cluster clients
//! expect.
//!
//! A node is reported as the master of the slots whose partitions it leads. Followers are not
//! reported as replicas: here every node is both, but clients expect a node to be one of the two.
//!
//! Every slot is assigned to a node at all times. If no leader is known, the node that receives the
//! request reports itself and forwards commands to the next leader. Clients that see an unassigned
//! slot, or are redirected to a dead node, fail or wait for a long time.

use std::fmt::Write;

use bytes::Bytes;
use instance::Member;
use placement::{Bucket, NodeId, PartitionId, Slot, TableId};
use proto::v1::Failure;
use redis_commands::arguments::{integer, is, word};
use redis_commands::reply::Reply;
use redis_commands::spec::unknown_subcommand;

use super::command_batch::OPERATION_TIMEOUT;
use super::errors::CommandError;
use super::{DEFAULT_TABLE, RespServer, table_commands};

const SLOTS: u32 = Slot::COUNT as u32;

/// The node that serves a partition's slots to clients.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SlotOwner {
    node: NodeId,
    /// Whether the partition has a known leader.
    has_leader: bool,
}

/// A range of slots, both ends included.
struct SlotRange {
    first: u32,
    last: u32,
    owner: SlotOwner,
}

/// A node with the address that clients connect to.
struct ClusterNode {
    node: NodeId,
    host: String,
    port: u16,
}

/// Fails with `MOVED` unless this node serves the slot.
pub(crate) fn check_owner(server: &RespServer, slot: Slot) -> Result<(), CommandError> {
    let Some(owner) = remote_owner(server, slot)? else { return Ok(()) };
    Err(CommandError::with_code(format!("MOVED {} {}:{}", slot.number(), owner.host, owner.port)))
}

fn remote_owner(server: &RespServer, slot: Slot) -> Result<Option<ClusterNode>, Failure> {
    let member = server.operations.member()?;
    // A node that has just started does not know the table yet. The router looks it up later.
    let Ok(table) = member.router.find_table(DEFAULT_TABLE) else { return Ok(None) };
    let node = node_of(&member, table.id, table.buckets.bucket_of(slot));
    Ok(if node == member.node { None } else { cluster_node(&member, node) })
}

/// The node that serves a bucket to clients.
pub(crate) fn node_of(member: &Member, table: TableId, bucket: Bucket) -> NodeId {
    let map = member.router.map();
    let partition = map.owner_of(table, bucket).map(|partition| partition.id);
    partition.map_or(member.node, |partition| owner_of(member, partition).node)
}

/// The leader if it is known, reachable, and has a listener for cluster clients; else this node.
fn owner_of(member: &Member, partition: PartitionId) -> SlotOwner {
    let is_reachable = |node: &NodeId| *node == member.node || member.router.peers().is_responsive(*node);
    let leader = member.router.leader_of(partition).filter(is_reachable);
    let node = leader.filter(|node| *node == member.node || cluster_node(member, *node).is_some());
    SlotOwner { node: node.unwrap_or(member.node), has_leader: leader.is_some() }
}

/// CLUSTER and its subcommands.
pub(crate) async fn execute(server: &RespServer, words: &[Bytes]) -> Result<Reply, CommandError> {
    let subcommand = word(words, 1);
    if is(subcommand, "KEYSLOT") {
        return Ok(Reply::Integer(Slot::of_key(word(words, 2)).number().into()));
    }
    if !server.redirects() {
        return Err(CommandError::new("This instance has cluster support disabled"));
    }
    let member = server.operations.member()?;
    if !is(subcommand, "MYID") {
        let context = server.operations.context(OPERATION_TIMEOUT);
        member.router.find_table_or_refresh(&context, DEFAULT_TABLE).await?;
    }
    match () {
        () if is(subcommand, "MYID") => Ok(Reply::bulk(id(member.node))),
        () if is(subcommand, "SLOTS") => slots(&member).map_err(CommandError::from),
        () if is(subcommand, "SHARDS") => shards(&member).map_err(CommandError::from),
        () if is(subcommand, "NODES") => nodes(&member).map_err(CommandError::from),
        () if is(subcommand, "INFO") => info(&member).map_err(CommandError::from),
        () if is(subcommand, "COUNTKEYSINSLOT") => {
            let number = u16::try_from(integer(word(words, 2))?).ok();
            let slot = number.and_then(Slot::new).ok_or_else(|| Reply::err("Invalid slot"))?;
            let count = table_commands::count_of_slot(server, DEFAULT_TABLE, slot).await?;
            Ok(Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX)))
        }
        () => Err(unknown_subcommand("cluster", subcommand).into()),
    }
}

/// A node id in the form of Redis: 40 hexadecimal digits.
fn id(node: NodeId) -> String {
    let digits = node.0.simple().to_string();
    let more = digits.get(..8).unwrap_or_default().to_owned();
    digits + &more
}

fn cluster_node(member: &Member, node: NodeId) -> Option<ClusterNode> {
    let map = member.router.map();
    let details = map.node_details(node)?;
    let (host, port) = details.addresses.redis_cluster.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    Some(ClusterNode { node, host, port: port.parse().ok()? })
}

/// All nodes that clients can connect to, ordered by id.
fn cluster_nodes(member: &Member) -> Vec<ClusterNode> {
    let map = member.router.map();
    let present = map.map().nodes.values().filter(|node| node.state != placement::NodeState::Removed);
    present.filter_map(|node| cluster_node(member, node.id)).collect()
}

/// The slot ranges, with adjacent ranges of the same node merged.
fn slot_ranges(member: &Member) -> Result<Vec<SlotRange>, Failure> {
    let table = member.router.find_table(DEFAULT_TABLE)?;
    let map = member.router.map();
    let width = SLOTS / u32::from(table.buckets.get());
    let mut ranges: Vec<SlotRange> = Vec::new();
    let mut partitions = map.map().partitions_of(table.id);
    partitions.sort_by_key(|partition| partition.buckets.first);
    for partition in partitions {
        let first = u32::from(partition.buckets.first.0) * width;
        let last = (u32::from(partition.buckets.last.0) + 1) * width - 1;
        let owner = owner_of(member, partition.id);
        match ranges.last_mut() {
            Some(range) if range.owner == owner && range.last + 1 == first => range.last = last,
            _ => ranges.push(SlotRange { first, last, owner }),
        }
    }
    Ok(ranges)
}

fn slots(member: &Member) -> Result<Reply, Failure> {
    let mut ranges = Vec::new();
    for range in slot_ranges(member)? {
        let Some(master) = cluster_node(member, range.owner.node) else { continue };
        ranges.push(Reply::Array(vec![
            Reply::Integer(range.first.into()),
            Reply::Integer(range.last.into()),
            Reply::Array(vec![
                Reply::bulk(master.host),
                Reply::Integer(master.port.into()),
                Reply::bulk(id(master.node)),
                Reply::Array(Vec::new()),
            ]),
        ]));
    }
    Ok(Reply::Array(ranges))
}

fn shards(member: &Member) -> Result<Reply, Failure> {
    let ranges = slot_ranges(member)?;
    let pair = |name: &'static str, value: Reply| (Reply::bulk(name), value);
    let mut shards = Vec::new();
    for master in cluster_nodes(member) {
        let own = ranges.iter().filter(|range| range.owner.node == master.node);
        let slots =
            own.flat_map(|range| [Reply::Integer(range.first.into()), Reply::Integer(range.last.into())]);
        let node = Reply::Map(vec![
            pair("id", Reply::bulk(id(master.node))),
            pair("port", Reply::Integer(master.port.into())),
            pair("ip", Reply::bulk(master.host.clone())),
            pair("endpoint", Reply::bulk(master.host)),
            pair("role", Reply::bulk("master")),
            pair("replication-offset", Reply::Integer(0)),
            pair("health", Reply::bulk("online")),
        ]);
        shards.push(Reply::Map(vec![
            pair("slots", Reply::Array(slots.collect())),
            pair("nodes", Reply::Array(vec![node])),
        ]));
    }
    Ok(Reply::Array(shards))
}

fn nodes(member: &Member) -> Result<Reply, Failure> {
    let ranges = slot_ranges(member)?;
    let mut text = String::new();
    for (index, master) in cluster_nodes(member).into_iter().enumerate() {
        let myself = if master.node == member.node { "myself," } else { "" };
        let own = ranges.iter().filter(|range| range.owner.node == master.node);
        let slots: String = own
            .map(|range| match range.first == range.last {
                true => format!(" {}", range.first),
                false => format!(" {}-{}", range.first, range.last),
            })
            .collect();
        // Clients do not use the port of the Redis cluster bus. The name of the node must not follow it:
        // some clients would connect to this name instead of the host.
        let _ = writeln!(
            text,
            "{} {}:{}@{} {myself}master - 0 0 {} connected{slots}",
            id(master.node),
            master.host,
            master.port,
            u32::from(master.port) + 10_000,
            index + 1,
        );
    }
    Ok(Reply::Text(text))
}

fn info(member: &Member) -> Result<Reply, Failure> {
    let ranges = slot_ranges(member)?;
    let led: u32 =
        ranges.iter().filter(|range| range.owner.has_leader).map(|range| range.last - range.first + 1).sum();
    let known = cluster_nodes(member).len();
    let mut masters: Vec<NodeId> = ranges.iter().map(|range| range.owner.node).collect();
    masters.sort_unstable();
    masters.dedup();
    let state = if led == SLOTS { "ok" } else { "fail" };
    Ok(Reply::Text(format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{led}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:{}\r\ncluster_known_nodes:{known}\r\ncluster_size:{}\r\n\
         cluster_current_epoch:{}\r\ncluster_my_epoch:1\r\n",
        SLOTS - led,
        masters.len(),
        member.router.map().revision().0,
    )))
}
