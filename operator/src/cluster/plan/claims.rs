//! Keeps the labels, sizes and storage classes of claims up to date. These steps do not depend on
//! other operations.
//!
//! If a pool has a maximum size, its claims grow when a volume is nearly full. All claims of a pool
//! have the same size, because replicas are spread evenly. The claims themselves record this size.
//!
//! A volume cannot shrink or change its storage class. For that, its node is replaced: see [`is_outdated`].

use crds::ByteQuantity;
use crds::conditions::Reason;

use crate::cluster::intent::{Intent, PoolIntent};
use crate::cluster::observed::{Claim, DeclaredVolume, Identity, ObservedCluster, Volume};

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
    let declared = declared_size(pool, observed);
    let Some(max) = pool.max_storage else { return declared };
    let claims: Vec<&Claim> =
        in_use(pool, observed).filter(|claim| claim.declared.size <= declared).collect();
    let mut size = claims.iter().map(|claim| claim.requested).max().unwrap_or(0);
    // Smaller claims grow to the same size first.
    let are_equal = claims.iter().all(|claim| claim.requested == size || claim.volume != Volume::Bound);
    if are_equal && claims.iter().any(|claim| is_full(observed, claim)) {
        size = (size + size / 100 * GROWTH_PERCENT).next_multiple_of(SIZE_UNIT);
    }
    declared.max(size.min(max))
}

/// What a new claim of a pool records.
pub fn declared_volume(pool: &PoolIntent, observed: &ObservedCluster) -> DeclaredVolume {
    DeclaredVolume {
        size: declared_size(pool, observed),
        class: pool.storage_class.clone(),
        attributes_class: pool.attributes_class.clone(),
    }
}

/// Whether the spec asks for a volume that a claim cannot become.
pub(super) fn is_outdated(pool: &PoolIntent, observed: &ObservedCluster, claim: &Claim) -> bool {
    let is_too_large =
        claim.declared.size > declared_size(pool, observed) && claim.requested > claim_size(pool, observed);
    // Kubernetes does not allow to remove an attributes class.
    let has_lost_attributes = pool.attributes_class.is_none()
        && claim.attributes_class.is_some()
        && claim.attributes_class == claim.declared.attributes_class;
    // Nor does it allow to change a claim without a volume, which may wait for a class that does not exist.
    let awaits_other_attributes = claim.volume == Volume::Pending
        && claim.declared.attributes_class.is_some()
        && claim.declared.attributes_class != pool.attributes_class;
    has_other_class(pool, claim) || is_too_large || has_lost_attributes || awaits_other_attributes
}

fn has_other_class(pool: &PoolIntent, claim: &Claim) -> bool {
    match &pool.storage_class {
        Some(declared) => claim.class.as_ref() != Some(declared),
        None if claim.volume == Volume::Pending && claim.missing_class.is_some() => true,
        None => claim.declared.class.is_some() && !claim.has_default_class,
    }
}

/// The size in the spec. If it was lowered too far for the data, the previous one still counts.
fn declared_size(pool: &PoolIntent, observed: &ObservedCluster) -> u64 {
    let previous = in_use(pool, observed).map(|claim| claim.declared.size).max().unwrap_or(0);
    // The size of the data varies, so it only decides whether the first smaller volume is created.
    let has_begun =
        in_use(pool, observed).any(|claim| claim.declared.size == pool.storage && claim.node.is_some());
    let is_too_small = previous > pool.storage
        && !has_begun
        && most_data(pool, observed) > pool.storage / 100 * FULL_PERCENT;
    if is_too_small { previous } else { pool.storage }
}

/// The bytes of data on the fullest node of a pool; 0 if unknown.
fn most_data(pool: &PoolIntent, observed: &ObservedCluster) -> u64 {
    let pods = observed.pods.iter().filter(|pod| pod.seat.pool == pool.name);
    pods.filter_map(|pod| Some(observed.data.known()?.node_named(&pod.name)?.disk_used)).max().unwrap_or(0)
}

fn in_use<'a>(pool: &'a PoolIntent, observed: &'a ObservedCluster) -> impl Iterator<Item = &'a Claim> {
    let claims = observed.claims.iter().filter(|claim| claim.seat.pool == pool.name);
    claims.filter(|claim| observed.sets.contains_key(&claim.seat) && !claim.deleting)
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
pub(super) fn next_check(intent: &Intent, observed: &ObservedCluster) -> Option<u64> {
    let grows = |pool: &PoolIntent| pool.max_storage.is_some_and(|max| claim_size(pool, observed) < max);
    intent.pools.iter().any(grows).then_some(DISK_CHECK_SECONDS)
}

/// Labels claims with their nodes, and changes their volumes as far as that is possible in place.
pub(super) fn update_claims(
    intent: &Intent,
    observed: &ObservedCluster,
    problems: &mut Vec<Problem>,
) -> Vec<Step> {
    let mut steps: Vec<Step> =
        intent.pools.iter().flat_map(|pool| recreate_pending_claims(intent, observed, pool)).collect();
    for claim in observed.claims.iter().filter(|claim| !claim.deleting) {
        let pod = observed.pod(&claim.seat).filter(|pod| !pod.deleting);
        if let Some(Identity::Node(node)) = pod.map(|pod| pod.identity) {
            let removed = observed.data.known().is_some_and(|view| view.tombstones.contains(&node));
            if claim.node != Some(node) && !removed {
                steps.push(Step::LabelClaim { claim: claim.name.clone(), node });
            }
        }
    }
    for pool in &intent.pools {
        problems.extend(too_small(pool, observed));
        let size = claim_size(pool, observed);
        let declared = declared_size(pool, observed);
        // Only a bound claim can change.
        let bound = in_use(pool, observed).filter(|claim| claim.volume == Volume::Bound);
        for claim in bound.filter(|claim| !is_outdated(pool, observed, claim)) {
            // Each step records what is declared, so a claim takes one at a time.
            let modification = modify(pool, claim, problems);
            steps.extend(grow(claim, size, declared, problems).or(modification));
        }
    }
    steps
}

fn too_small(pool: &PoolIntent, observed: &ObservedCluster) -> Option<Problem> {
    let size = ByteQuantity::from(pool.storage);
    (declared_size(pool, observed) > pool.storage).then(|| Problem {
        reason: Reason::VolumeCannotChange,
        message: format!(
            "the volumes of pool {} keep their size, because the data of a node takes more than {FULL_PERCENT}% \
             of {size}: raise storage.size, or add nodes",
            pool.name
        ),
    })
}

/// `to` is the size of the claims of its pool, and `declared` the one that they record.
fn grow(claim: &Claim, to: u64, declared: u64, problems: &mut Vec<Problem>) -> Option<Step> {
    let mut report = |message| problems.push(Problem { reason: Reason::VolumeCannotGrow, message });
    let from = claim.requested;
    let cannot_grow = to > from && claim.growable == Some(false);
    if cannot_grow {
        let size = ByteQuantity::from(from);
        report(format!(
            "claim {} stays at {size}: its storage class does not allow volume expansion",
            claim.name
        ));
    }
    if !claim.resize_problem.is_empty() {
        report(format!("claim {}: {}", claim.name, claim.resize_problem));
    }
    let declared = DeclaredVolume { size: declared, ..claim.declared.clone() };
    (to > from && !cannot_grow).then(|| Step::GrowClaim { claim: claim.name.clone(), from, to, declared })
}

fn modify(pool: &PoolIntent, claim: &Claim, problems: &mut Vec<Problem>) -> Option<Step> {
    let class = pool.attributes_class.as_ref()?;
    if claim.declared.attributes_class.as_ref() != Some(class) {
        let declared = DeclaredVolume { attributes_class: Some(class.clone()), ..claim.declared.clone() };
        return Some(Step::ModifyClaim { claim: claim.name.clone(), declared });
    }
    // Before 1.34, Kubernetes drops the field unless a feature gate is set.
    let dropped = || "the operator has set it, but the claim does not have it".to_owned();
    let why =
        claim.modify_problem.clone().or((claim.attributes_class.as_ref() != Some(class)).then(dropped))?;
    let message = format!("claim {} does not get the volume attributes class {class}: {why}", claim.name);
    problems.push(Problem { reason: Reason::VolumeCannotChange, message });
    None
}

/// Creates the claims of a pool again if their class or size was corrected before there were any volumes,
/// and none is being restored. The `StatefulSets` would create the old claims again, so they are deleted first.
fn recreate_pending_claims(intent: &Intent, observed: &ObservedCluster, pool: &PoolIntent) -> Vec<Step> {
    let claims = observed.claims.iter().filter(|claim| claim.seat.pool == pool.name && !claim.deleting);
    let claims: Vec<&Claim> = claims.collect();
    let is_wrong = |claim: &Claim| is_outdated(pool, observed, claim);
    let has_volume = claims.iter().any(|claim| claim.volume != Volume::Pending)
        || observed.deleted_claims_in_use().any(|claim| claim.seat.pool == pool.name);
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
