//! A mark can be restored from its confirmation until the oldest backup before it is deleted. The planner of
//! restores decides both.

use std::sync::Arc;

use internal::BackupIncrement;
use proto::v1::TableEntry;

use super::{TablePlan, Target};
use crate::increments::is_continuous;
use crate::{BackupError, Inventory, id};

impl Inventory {
    /// Fails unless all tables with continuous backup can be restored to the end of an increment.
    pub async fn check_mark(&mut self, name: &str, marked: Arc<BackupIncrement>) -> Result<(), BackupError> {
        self.expect_increment(marked.number);
        self.log.max_listed = u64::MAX;
        let ids = self.ids().to_vec();
        let target = Target::of_mark(name, Arc::clone(&marked));
        for table in marked.tables.iter().filter(|table| is_continuous(table)) {
            self.nearest_states(table, &ids, &target).await?.into_plan(&table.name, &target)?;
        }
        Ok(())
    }

    /// Leaves out the expired backups that a mark needs, because they close a gap or have a new table. Marks
    /// from before the oldest backup that stays expire too.
    pub(crate) async fn without_marked(
        &mut self,
        mut expired: Vec<String>,
    ) -> Result<Vec<String>, BackupError> {
        let mut candidates = self.ids().to_vec();
        while candidates.pop_if(|id| expired.contains(id)).is_some() {}
        let first_expired = candidates.iter().rev().find(|id| expired.contains(id));
        let Some(first_ms) = first_expired.and_then(|id| id::started_ms(id)) else { return Ok(expired) };
        for mark in self.catalog.marks().await?.iter().filter(|mark| mark.started_ms >= first_ms) {
            let target = match self.target("", &mark.name).await {
                Err(error) if error.is_permanent() => continue,
                target => target?,
            };
            let tables = target.mark.iter().flat_map(|marked| &marked.tables);
            for table in tables.filter(|table| is_continuous(table)) {
                let kept: Vec<_> = candidates.iter().filter(|id| !expired.contains(id)).cloned().collect();
                if self.plan_from(table, &kept, &target).await?.is_none()
                    && let Some(plan) = self.plan_from(table, &candidates, &target).await?
                {
                    let needed = plan.restore.source.unwrap_or_default().backup;
                    expired.retain(|id| *id != needed);
                }
            }
        }
        Ok(expired)
    }

    /// The plan from some backups. None: they do not reach the target.
    async fn plan_from(
        &mut self,
        table: &TableEntry,
        ids: &[String],
        target: &Target,
    ) -> Result<Option<TablePlan>, BackupError> {
        Ok(Box::pin(self.nearest_states(table, ids, target)).await?.into_plan(&table.name, target).ok())
    }
}
