//! Keeps the labels, sizes and storage classes of claims up to date. These steps do not depend on
//! other operations.
//!
//! If a pool has a maximum size, its claims grow when a volume is nearly full. All claims of a pool
//! have the same size, because replicas are spread evenly. The claims themselves record this size.

use crds::ByteQuantity;
use crds::conditions::Reason;

use crate::cluster::intent::{Intent, PoolIntent};
use crate::cluster::observed::{Claim, Identity, ObservedCluster, Volume};

use super::{Problem, Step};

/// The claims of a pool grow if the data of a node takes more than this part of its claim.
const FULL_PERCENT: u64 = 70;
/// They also grow if less than this part of a disk is left until replicas are moved off it. The reserve of a
/// small disk is so large that the moves would otherwise begin first.
const MIN_ROOM_PERCENT: u64 = 10;
/// How much the claims grow. Some clouds allow a change only every few hours.
const GROWTH_PERCENT: u64 = 25;
/// A file system is smaller than its volume, but not by more than the rest.
const GROWN_PERCENT: u64 = 90;
/// Claims grow to a multiple of this size, because some storage providers round up.
const SIZE_UNIT: u64 = 1 << 30;
/// The seconds until the disk usage is checked again. No watch shows it.
const DISK_CHECK_SECONDS: u64 = 30;

/// The size of a pool's claims. It is raised if a volume is full, and stays so.
pub fn claim_size(pool: &PoolIntent, observed: &ObservedCluster) -> u64 {
    let Some(max) = pool.max_storage else { return pool.storage };
    let in_pool = |claim: &&Claim| {
        claim.seat.pool == pool.name && observed.sets.contains_key(&claim.seat) && !claim.deleting
    };
    let claims: Vec<&Claim> = observed.claims.iter().filter(in_pool).collect();
    let mut size = claims.iter().map(|claim| claim.requested).max().unwrap_or(0);
    // Smaller claims grow to the same size first.
    let are_equal = claims.iter().all(|claim| claim.requested == size || claim.volume != Volume::Bound);
    if are_equal && claims.iter().any(|claim| is_full(observed, claim)) {
        size = (size + size / 100 * GROWTH_PERCENT).next_multiple_of(SIZE_UNIT);
    }
    pool.storage.max(size.min(max))
}

/// Whether the volume of a claim is too small for its node.
fn is_full(observed: &ObservedCluster, claim: &Claim) -> bool {
    let pod = observed.pod(&claim.seat);
    let node = pod.and_then(|pod| observed.data.known()?.node_named(&pod.name));
    node.is_some_and(|node| {
        // The file system grows some time after the claim.
        let has_grown = node.disk_total > claim.requested / 100 * GROWN_PERCENT;
        let lacks_room = node.disk_room.is_some_and(|room| room < node.disk_total / 100 * MIN_ROOM_PERCENT);
        node.disk_used > claim.requested / 100 * FULL_PERCENT || (lacks_room && has_grown)
    })
}

/// The seconds until the disk usage is checked again. None: no claim grows by itself.
pub(super) fn next_check(intent: &Intent) -> Option<u64> {
    let grows = |pool: &PoolIntent| pool.max_storage.is_some_and(|max| pool.storage < max);
    intent.pools.iter().any(grows).then_some(DISK_CHECK_SECONDS)
}

/// Labels claims with their nodes, and expands claims that are too small. Claims never shrink.
pub(super) fn update_claims(
    intent: &Intent,
    observed: &ObservedCluster,
    problems: &mut Vec<Problem>,
) -> Vec<Step> {
    let mut steps: Vec<Step> =
        intent.pools.iter().flat_map(|pool| correct_storage_class(intent, observed, pool)).collect();
    for claim in observed.claims.iter().filter(|claim| !claim.deleting) {
        let pod = observed.pod(&claim.seat).filter(|pod| !pod.deleting);
        if let Some(Identity::Node(node)) = pod.map(|pod| pod.identity) {
            let removed = observed.data.known().is_some_and(|view| view.tombstones.contains(&node));
            if claim.node != Some(node) && !removed {
                steps.push(Step::LabelClaim { claim: claim.name.clone(), node });
            }
        }
        let Some(pool) = intent.pool(&claim.seat.pool) else { continue };
        // Only a bound claim can grow.
        if !observed.sets.contains_key(&claim.seat) || claim.volume != Volume::Bound {
            continue;
        }
        if pool.storage > claim.requested {
            if claim.growable == Some(false) {
                problems.push(Problem {
                    reason: Reason::VolumeCannotGrow,
                    message: format!(
                        "claim {} stays at {}: its storage class does not allow volume expansion",
                        claim.name,
                        ByteQuantity::from(claim.requested)
                    ),
                });
            } else {
                let from = claim.requested;
                let to = pool.storage;
                steps.push(Step::GrowClaim { claim: claim.name.clone(), from, to });
            }
        }
        if !claim.resize_problem.is_empty() {
            problems.push(Problem {
                reason: Reason::VolumeCannotGrow,
                message: format!("claim {}: {}", claim.name, claim.resize_problem),
            });
        }
    }
    steps
}

/// Creates the claims of a pool again if the declared storage class was corrected before there were
/// any volumes, and none is being restored. The class is immutable in claims and in the `StatefulSets`,
/// which would create the old claims again, so they are deleted first.
fn correct_storage_class(intent: &Intent, observed: &ObservedCluster, pool: &PoolIntent) -> Vec<Step> {
    let claims = observed.claims.iter().filter(|claim| claim.seat.pool == pool.name && !claim.deleting);
    let claims: Vec<&Claim> = claims.collect();
    let is_wrong = |claim: &Claim| match &pool.storage_class {
        Some(declared) => claim.class.as_ref() != Some(declared),
        None => claim.missing_class.is_some(),
    };
    let has_volume = claims.iter().any(|claim| claim.volume != Volume::Pending);
    if has_volume || !claims.iter().any(|claim| is_wrong(claim)) {
        return Vec::new();
    }
    if observed.templates.contains_key(&pool.name) {
        let seats = observed.sets.keys().filter(|seat| seat.pool == pool.name);
        return seats
            .map(|seat| Step::DeleteStatefulSet {
                seat: seat.clone(),
                name: intent.set_name(seat),
                unchecked: true,
            })
            .collect();
    }
    let wrong = claims.into_iter().filter(|claim| is_wrong(claim));
    wrong
        .map(|claim| Step::DeletePendingClaim { claim: claim.name.clone(), uid: claim.uid.clone() })
        .collect()
}
