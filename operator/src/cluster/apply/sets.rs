//! Writes the `StatefulSets` of a cluster.

use std::sync::Arc;

use crds::annotations::FENCED;
use crds::conditions::Reason;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use serde_json::json;

use super::{BlockCause, Executor, StepResult, api_server, conflict, object};
use crate::cluster::observe::set_of;
use crate::cluster::observed::{Seat, Set};
use crate::cluster::plan::Template;
use crate::cluster::stateful_sets::{self, PoolSource};
use crate::cluster::update::TemplateNote;
use crate::runtime::objects;

impl Executor<'_> {
    /// Applies the `StatefulSets` as planned, if no step has done so.
    pub async fn apply_stateful_sets(&self) -> Result<(), (Reason, String)> {
        for pool in self.plan.templates.keys() {
            match self.change_pool(pool, &TemplateNote::Unchanged).await {
                Ok(()) | Err((BlockCause::Conflict, _)) => {}
                Err((BlockCause::Unreachable, why)) => return Err((Reason::Unreachable, why)),
                Err((_, why)) => return Err((Reason::ObjectRejected, why)),
            }
        }
        Ok(())
    }

    /// Writes the planned template and a note to all `StatefulSets` of a pool.
    pub(super) async fn change_pool(&self, pool: &str, note: &TemplateNote) -> StepResult {
        let sets = self.sets.lock().clone();
        let first = stateful_sets::first_of(&sets, pool);
        for (seat, present) in sets.iter().filter(|(seat, _)| seat.pool == pool) {
            self.write_set(seat, &set_of(present), first, note).await?;
        }
        Ok(())
    }

    /// Changes what only one `StatefulSet` has, or creates it.
    pub(super) async fn change_set(&self, seat: &Seat, change: impl FnOnce(&mut Set)) -> StepResult {
        let sets = self.sets.lock().clone();
        let mut own = sets.get(seat).map_or_default(|present| set_of(present));
        change(&mut own);
        self.write_set(seat, &own, stateful_sets::first_of(&sets, &seat.pool), &TemplateNote::Unchanged).await
    }

    pub(super) async fn delete_set(&self, seat: &Seat) -> StepResult {
        let Some(present) = self.found.sets.get(seat) else { return Ok(()) };
        self.delete::<StatefulSet>(&present.name_any(), &present.uid().unwrap_or_default(), false).await?;
        self.sets.lock().remove(seat);
        Ok(())
    }

    async fn write_set(
        &self,
        seat: &Seat,
        own: &Set,
        first: Option<&StatefulSet>,
        note: &TemplateNote,
    ) -> StepResult {
        let present = self.sets.lock().get(seat).cloned();
        let Some((cluster, pool)) = self.pool(&seat.pool) else {
            let Some(present) = present else { return Ok(()) };
            return self.change_undeclared(seat, &present, own, note).await;
        };
        let template = match note {
            _ if first.is_none() => Template::Declared,
            // The note is about the current template. A new template is for a later step.
            TemplateNote::Good(_) | TemplateNote::NotGood => Template::Current,
            _ => self.plan.templates.get(&seat.pool).copied().unwrap_or(Template::Declared),
        };
        let has_zones = self.found.observed.has_zones();
        let source =
            PoolSource { cluster, pool, cluster_id: self.found.cluster_id, has_zones, template, first, note };
        let Some(set) = stateful_sets::build(source, seat.ordinal, own, present.as_deref()) else {
            let why = format!("The last good template of pool {} no longer exists.", seat.pool);
            return Err((BlockCause::ApiServer, why));
        };
        let applied = objects::apply_if_unmodified(&self.context.client, present.as_deref(), &set).await;
        if let Some(set) = applied.map_err(object)? {
            self.sets.lock().insert(seat.clone(), Arc::new(set));
        }
        Ok(())
    }

    /// In a pool that is no longer declared, pods can only be started, stopped and fenced.
    async fn change_undeclared(
        &self,
        seat: &Seat,
        present: &StatefulSet,
        own: &Set,
        note: &TemplateNote,
    ) -> StepResult {
        let exactly = json!({ "uid": present.uid(), "resourceVersion": present.resource_version() });
        let mut patch = json!({ "metadata": exactly, "spec": { "replicas": own.replicas } });
        if let TemplateNote::Fenced(names) = note {
            let annotations = json!({ FENCED: stateful_sets::join(names) });
            patch["spec"]["template"] = json!({ "metadata": { "annotations": annotations } });
        } else if own.replicas == set_of(present).replicas {
            return Ok(());
        }
        let set = match objects::merge_patch(&self.api::<StatefulSet>(), &present.name_any(), &patch).await {
            Err(kube::Error::Api(status)) if status.code == 409 => return Err(conflict(status.message)),
            done => done.map_err(api_server)?,
        };
        self.sets.lock().insert(seat.clone(), Arc::new(set));
        Ok(())
    }
}
