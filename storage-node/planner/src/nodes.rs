//! The nodes, numbered without gaps, with their hosts and zones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};

use placement::{Node, NodeId, NodeState, PartitionMap, Policy};

/// The index of a node within one plan. Only [`Nodes`] creates it, so it is always valid there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeIndex(usize);

/// One value for each node.
#[derive(Debug, Clone)]
pub(super) struct PerNode<T>(Vec<T>);

/// A set of nodes, with one bit for each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NodeSet(Vec<u64>);

/// All nodes of the map and of its replicas, ordered by id.
#[derive(Debug)]
pub(super) struct Nodes {
    ids: Vec<NodeId>,
    zones: FailureDomains,
    hosts: FailureDomains,
    /// The serving and reachable nodes, which can receive replicas and leadership.
    pub available: NodeSet,
    /// The nodes that are not serving. Their replicas must move away.
    pub leaving: NodeSet,
    /// The unreachable nodes, in any state.
    pub unreachable: NodeSet,
    /// The number of replicas that each node has room for.
    pub max_replicas: PerNode<usize>,
}

/// The failure domain of each node.
#[derive(Debug)]
struct FailureDomains(PerNode<NodeSet>);

/// The numbers of replica pairs that share a host and a zone. Lower is better, and hosts count
/// before zones. If some replicas must share a zone, an even distribution has the lowest number.
pub(super) type Colocation = (usize, usize);

impl Nodes {
    pub(super) fn of(map: &PartitionMap, policy: &Policy) -> Self {
        let Policy { unreachable, full, .. } = policy;
        let held =
            map.partitions.values().flat_map(|partition| &partition.replicas).map(|replica| replica.node);
        let ids: Vec<NodeId> =
            map.nodes.keys().copied().chain(held).collect::<BTreeSet<_>>().into_iter().collect();
        let known = |id: &NodeId| map.nodes.get(id);
        let chosen = |wanted: &dyn Fn(&NodeId) -> bool| {
            let mut set = NodeSet::default();
            ids.iter().enumerate().filter(|(_, id)| wanted(id)).for_each(|(at, _)| set.insert(NodeIndex(at)));
            set
        };
        let serving = |id: &NodeId| known(id).is_some_and(|node| node.state == NodeState::Serving);
        Self {
            zones: FailureDomains::of(ids.iter().map(|id| known(id).map_or("", |node| &node.zone))),
            hosts: FailureDomains::of(ids.iter().map(|id| match known(id) {
                Some(node) if !node.host.is_empty() => (node.host.as_str(), None),
                _ => ("", Some(*id)),
            })),
            available: chosen(&|id| serving(id) && !unreachable.contains(id)),
            leaving: chosen(&|id| !serving(id)),
            unreachable: chosen(&|id| unreachable.contains(id)),
            max_replicas: PerNode(
                ids.iter().map(|id| if full.contains(id) { 0 } else { max_replicas(known(id)) }).collect(),
            ),
            ids,
        }
    }

    pub(super) fn index(&self, id: NodeId) -> Option<NodeIndex> {
        self.ids.binary_search(&id).ok().map(NodeIndex)
    }

    pub(super) fn id(&self, node: NodeIndex) -> NodeId {
        self.ids[node.0]
    }

    pub(super) fn table<T: Clone>(&self, value: T) -> PerNode<T> {
        PerNode(vec![value; self.ids.len()])
    }

    /// The number of nodes in `rest` that share the host and the zone of `node`.
    pub(super) fn colocation(&self, node: NodeIndex, rest: &[NodeIndex]) -> Colocation {
        let shared = |domains: &FailureDomains| {
            rest.iter().filter(|other| domains.domain_of(node).contains(**other)).count()
        };
        (shared(&self.hosts), shared(&self.zones))
    }

    /// Whether these replicas share no more hosts and zones after one of them has moved.
    pub(super) fn keeps_separation(&self, replicas: &[NodeIndex], from: NodeIndex, to: NodeIndex) -> bool {
        let others: Vec<_> = replicas.iter().copied().filter(|node| *node != from).collect();
        self.colocation(to, &others) <= self.colocation(from, &others)
    }

    /// The available nodes that share the fewest hosts and zones with `rest`.
    pub(super) fn least_colocated(&self, rest: &[NodeIndex]) -> NodeSet {
        let mut free = self.available.clone();
        rest.iter().for_each(|node| free.remove(*node));
        self.zones.least_colocated(self.hosts.least_colocated(free, rest), rest)
    }
}

fn max_replicas(node: Option<&Node>) -> usize {
    match node.map_or(0, |node| node.max_replicas) {
        0 => usize::MAX,
        limit => limit as usize,
    }
}

impl FailureDomains {
    fn of<K: Ord>(keys: impl Iterator<Item = K>) -> Self {
        let keys: Vec<K> = keys.collect();
        let mut members: BTreeMap<&K, NodeSet> = BTreeMap::new();
        for (at, key) in keys.iter().enumerate() {
            members.entry(key).or_default().insert(NodeIndex(at));
        }
        Self(PerNode(keys.iter().map(|key| members.get(key).cloned().unwrap_or_default()).collect()))
    }

    /// The nodes in the same failure domain, including this one.
    fn domain_of(&self, node: NodeIndex) -> &NodeSet {
        &self.0[node]
    }

    /// The nodes of `free` whose failure domain contains the fewest nodes of `rest`.
    fn least_colocated(&self, free: NodeSet, rest: &[NodeIndex]) -> NodeSet {
        let mut untouched = free.clone();
        rest.iter().for_each(|node| untouched.subtract(self.domain_of(*node)));
        if !untouched.is_empty() {
            return untouched;
        }
        for held in 1..=rest.len() {
            let mut found = NodeSet::default();
            for &node in rest {
                let mates = self.domain_of(node);
                if rest.iter().filter(|other| mates.contains(**other)).count() == held {
                    found.union(mates);
                }
            }
            found.intersect(&free);
            if !found.is_empty() {
                return found;
            }
        }
        free
    }
}

impl NodeSet {
    pub(super) fn insert(&mut self, node: NodeIndex) {
        let word = node.0 / 64;
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << (node.0 % 64);
    }

    pub(super) fn remove(&mut self, node: NodeIndex) {
        if let Some(word) = self.0.get_mut(node.0 / 64) {
            *word &= !(1 << (node.0 % 64));
        }
    }

    pub(super) fn contains(&self, node: NodeIndex) -> bool {
        self.0.get(node.0 / 64).is_some_and(|word| word & (1 << (node.0 % 64)) != 0)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// Whether this set contains all nodes of `other`.
    pub(super) fn is_superset(&self, other: &Self) -> bool {
        let mine = self.0.iter().chain(std::iter::repeat(&0));
        other.0.iter().zip(mine).all(|(theirs, mine)| theirs & !mine == 0)
    }

    pub(super) fn union(&mut self, other: &Self) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        self.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine |= theirs);
    }

    pub(super) fn intersect(&mut self, other: &Self) {
        self.0.truncate(other.0.len());
        self.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine &= theirs);
    }

    pub(super) fn subtract(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine &= !theirs);
    }

    /// The nodes of the set, ordered by id.
    pub(super) fn iter(&self) -> impl Iterator<Item = NodeIndex> {
        self.0.iter().enumerate().flat_map(|(at, &word)| {
            let rest = std::iter::successors(Some(word), |bits| Some(bits & bits.wrapping_sub(1)));
            rest.take_while(|bits| *bits != 0)
                .map(move |bits| NodeIndex(at * 64 + bits.trailing_zeros() as usize))
        })
    }
}

impl FromIterator<NodeIndex> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeIndex>>(nodes: I) -> Self {
        let mut set = Self::default();
        nodes.into_iter().for_each(|node| set.insert(node));
        set
    }
}

/// This cannot fail: a [`NodeIndex`] is lower than the length of its [`Nodes`], which is also the
/// length of the table, and neither outlives the plan.
impl<T> Index<NodeIndex> for PerNode<T> {
    type Output = T;

    fn index(&self, node: NodeIndex) -> &T {
        &self.0[node.0]
    }
}

impl<T> IndexMut<NodeIndex> for PerNode<T> {
    fn index_mut(&mut self, node: NodeIndex) -> &mut T {
        &mut self.0[node.0]
    }
}
