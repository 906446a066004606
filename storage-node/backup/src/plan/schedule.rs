//! When scheduled backups and restore tests start, and when they are overdue.

use backup_store::Schedule;
use meta::MetaState;
use proto::v1::backup_job::Kind;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    pub starts: bool,
    /// For how long a successful one has been missing.
    pub overdue_ms: Option<u64>,
}

/// `newest_ms` is the start of the newest complete backup in the store.
pub(crate) fn backup(
    schedule: &Schedule,
    state: &MetaState,
    newest_ms: Option<u64>,
    now_ms: u64,
) -> Decision {
    // Before the first backup, the time since the schedule was set counts.
    let set_ms = set_ms(state, "backup_schedule");
    let last_ms = state.job().filter(|job| job.kind() == Kind::Backup).map(|job| job.started_ms);
    let is_due = schedule.is_due([newest_ms, set_ms, last_ms].into_iter().flatten(), now_ms);
    let overdue_ms = newest_ms.max(set_ms).and_then(|since_ms| schedule.overdue_ms(since_ms, now_ms));
    Decision { starts: is_due && state.running_job().is_none(), overdue_ms }
}

pub(crate) fn restore_test(schedule: &Schedule, state: &MetaState, now_ms: u64) -> Decision {
    let set_ms = set_ms(state, "backup_test_schedule");
    let last_ms = state.restore_tests().first().map(|test| test.started_ms);
    let is_due = schedule.is_due([set_ms, last_ms].into_iter().flatten(), now_ms);
    let successful_ms = state.successful_test().map(|test| test.started_ms);
    let overdue_ms = successful_ms.max(set_ms).and_then(|since_ms| schedule.overdue_ms(since_ms, now_ms));
    Decision { starts: is_due && state.running_test().is_none(), overdue_ms }
}

/// When a setting was changed last. None: the default applies.
fn set_ms(state: &MetaState, name: &str) -> Option<u64> {
    let setting = state.settings().settings.iter().find(|setting| setting.name == name);
    setting.map(|setting| setting.at_ms)
}
