//! Plans the moves that give a cluster its wanted placement.
//!
//! ```text
//!     map, leaders ──nodes, layout──▶ replicas per node
//!         required_moves:  too few or too many replicas, leaving nodes, shared hosts and zones
//!         replicas:        ┐
//!         leaders:         ┴─ balance: equal numbers on all nodes, with the fewest moves
//!     ──▶ moves, the most urgent first
//! ```
//!
//! [`plan`] balances by number. [`Rebalancer`] adds load and size, and also splits and merges.
//!
//! A plan changes the replicas of a partition at most once, so some changes need several plans in
//! sequence. For example, going from one replica to five takes three plans, and another one for
//! leaders, because only an existing replica can become the leader. Each plan brings the cluster
//! closer to the wanted placement. When it is reached, the plan is empty.
//!
//! Replicas of a partition are never on the same node. They share a host or a zone only if the
//! serving nodes leave no choice, and then as evenly as possible. All nodes with an unknown zone
//! count as one zone, which is the safe assumption. A node with an unknown host counts as a host of
//! its own.

mod balance;
mod by_load;
mod by_size;
#[cfg(test)]
mod check;
mod cost_model;
mod draft;
mod idle;
mod layout;
mod leaders;
mod load;
mod new_table;
mod nodes;
mod rebalancer;
mod replicas;
mod required_moves;
pub mod resharding;
mod search;
mod target;

#[cfg(test)]
mod properties;
#[cfg(test)]
pub(crate) mod test_cluster;
#[cfg(test)]
mod tests;

pub use load::{LOAD_WINDOW_MS, Loads, ProcessorTime, Rate};
pub use new_table::place_table;
pub use rebalancer::{Cluster, Plan, Rebalancer};

use balance::{Budget, balance_loads};
use layout::Layout;
use leaders::LeaderLayout;
use nodes::Nodes;
use placement::{Leaders, Move, NodeState, PartitionMap, Policy};

/// Plans the moves that bring the cluster to, or closer to, its wanted placement.
///
/// The most urgent moves come first, and each move is valid by itself. So a caller can execute only
/// the first moves and plan again. A partition with a learner has a move in progress and gets no
/// other one.
pub fn plan(map: &PartitionMap, leaders: &Leaders, policy: &Policy) -> Vec<Move> {
    let nodes = Nodes::of(map, policy);
    let budget = |balance: bool| if balance { Budget::Moves } else { Budget::Nothing };

    let mut layout = Layout::of(map, leaders, policy, &nodes);
    required_moves::fix_counts_and_drain(&mut layout);
    required_moves::spread(&mut layout);
    // First balance by changing moves that the plan already has, so that fewer additional moves are
    // needed.
    balance_loads(&mut layout, Budget::Nothing);
    balance_loads(&mut layout, budget(policy.balance_replicas));

    let mut leaders_layout = LeaderLayout::of(&layout);
    balance_loads(&mut leaders_layout, Budget::Nothing);
    balance_loads(&mut leaders_layout, budget(policy.balance_leaders));

    let mut moves = layout.moves(map);
    moves.extend(leaders_layout.moves());
    moves.sort_by_key(|mv| (urgency(map, mv), mv.partition()));
    moves
}

/// The order of moves: missing replicas, leaving nodes, improvements, and surplus replicas last.
fn urgency(map: &PartitionMap, mv: &Move) -> u8 {
    let leaves = |node| map.nodes.get(node).is_none_or(|node| node.state != NodeState::Serving);
    match mv {
        Move::Add { .. } => 0,
        Move::Replace { from, .. } if leaves(from) => 1,
        Move::TransferLeader { from, .. } if leaves(from) => 2,
        Move::Replace { .. } => 3,
        Move::Remove { .. } => 4,
        Move::TransferLeader { .. } => 5,
    }
}
