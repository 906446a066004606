//! Recognizes a change that was rolled back, so that it is not tried again.

use crds::conditions::Reason;

use crate::cluster::intent::Intent;
use crate::cluster::observed::{FailedChange, ObservedCluster};

use super::Problem;

/// Whether the current spec of a pool was tried and rolled back. It is tried again if only the image
/// was missing, and the pull settings have changed since.
pub(super) fn was_rolled_back(intent: &Intent, observed: &ObservedCluster, pool: &str) -> bool {
    let Some((pool, template)) = intent.pool(pool).zip(observed.templates.get(pool)) else { return false };
    let failed = failed_change(observed, &pool.inputs);
    let can_retry = failed.is_some_and(FailedChange::lacked_image)
        && template.failed_pull.as_ref().is_some_and(|pull| *pull != intent.pull);
    template.failed_inputs.as_ref() == Some(&pool.inputs) && !can_retry
}

/// The problem of a change that was rolled back. It is not retried until the spec changes again.
pub(super) fn rolled_back_problem(intent: &Intent, observed: &ObservedCluster) -> Option<Problem> {
    let pool = intent.pools.iter().find(|pool| was_rolled_back(intent, observed, &pool.name))?;
    let cause = failed_change(observed, &pool.inputs)
        .map_or_else(String::new, |failed| format!(", because {} failed: {}", failed.pod, failed.problem));
    Some(Problem {
        reason: Reason::RolledBack,
        message: format!(
            "the change of pool {} was rolled back{cause}; correct the spec to continue",
            pool.name
        ),
    })
}

fn failed_change<'a>(observed: &'a ObservedCluster, inputs: &str) -> Option<&'a FailedChange> {
    observed.recorded.failed_change.as_ref().filter(|failed| failed.inputs == inputs)
}
