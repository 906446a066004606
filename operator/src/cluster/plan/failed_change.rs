//! Recognizes a change that was rolled back, so that it is not tried again until its cause may have ended.

use crds::conditions::Reason;

use crate::cluster::intent::Intent;
use crate::cluster::observed::ObservedCluster;
use crate::cluster::update::{FailedChange, FailureCause};

use super::Problem;

/// Whether the current spec of a pool was tried and rolled back, and its cause may still hold.
pub(super) fn was_rolled_back(intent: &Intent, observed: &ObservedCluster, pool: &str) -> bool {
    lasting_failure(intent, observed, pool).is_some()
}

/// The problem of a change that was rolled back.
pub(super) fn rolled_back_problem(intent: &Intent, observed: &ObservedCluster) -> Option<Problem> {
    let mut pools = intent.pools.iter().map(|pool| &pool.name);
    let (pool, failed) = pools.find_map(|pool| Some((pool, lasting_failure(intent, observed, pool)?)))?;
    let FailedChange { pod, message, .. } = failed;
    let remedy = match failed.cause {
        FailureCause::MissingMachine => "it is tried again once a free machine suits it, or correct the spec",
        FailureCause::MissingImage { .. } | FailureCause::Other => "correct the spec to continue",
    };
    let message =
        format!("the change of pool {pool} was rolled back, because {pod} failed: {message}; {remedy}");
    Some(Problem { reason: Reason::RolledBack, message })
}

fn lasting_failure<'a>(
    intent: &Intent,
    observed: &'a ObservedCluster,
    pool: &str,
) -> Option<&'a FailedChange> {
    let failed = observed.templates.get(pool)?.update.failure_of(&intent.pool(pool)?.inputs)?;
    let lasts = match &failed.cause {
        FailureCause::MissingImage { start } => *start == intent.start,
        FailureCause::MissingMachine => !observed.has_free_machine(pool),
        FailureCause::Other => true,
    };
    lasts.then_some(failed)
}
