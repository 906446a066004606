//! The effects of steps.

use placement::NodeState;
use proto::v1::{BackupJob, JobStatus, backup_job};

use super::World;
use crate::cluster::observed::{Claim, FailedChange, PoolTemplate, Seat, Set};
use crate::cluster::plan::Step;
use crate::dataplane::{ClusterView, DataPlane, SettingView};

impl World {
    pub(super) fn execute(&mut self, step: &Step) {
        match step {
            Step::CreateClaim { seat, size, first, .. } => self.create_claim(seat, *size, *first),
            Step::MarkClaim { claim } => self.claim_mut(claim).first = true,
            Step::LabelClaim { claim, node } => self.claim_mut(claim).node = Some(*node),
            Step::MarkDrained { claim, node } => self.claim_mut(claim).drained_node = Some(*node),
            Step::UnmarkDrained { claim, .. } => self.claim_mut(claim).drained_node = None,
            Step::MarkRemoved { claim, node } => self.claim_mut(claim).removed_node = Some(*node),
            Step::GrowClaim { claim, to, .. } => self.claim_mut(claim).requested = *to,
            Step::DeleteClaim { claim, .. } | Step::DeletePendingClaim { claim, .. } => {
                self.claim_mut(claim).deleting = true;
            }
            Step::CreateStatefulSet { seat, placement, .. } => {
                self.follow_spec_if_stopped(&seat.pool);
                let set = Set { replicas: 1, placement: placement.clone(), restarted_at: None };
                assert_eq!(self.observed.sets.insert(seat.clone(), set), None, "{step}");
            }
            Step::ScaleStatefulSet { seat, to, .. } => {
                self.follow_spec_if_stopped(&seat.pool);
                self.set_mut(seat).replicas = *to;
            }
            Step::ClearPlacement { seat, .. } => self.set_mut(seat).placement = None,
            Step::DeleteStatefulSet { seat, .. } => {
                self.observed.sets.remove(seat);
            }
            Step::SwitchTemplate { pool, to } => {
                let pull = self.intent.pull.clone();
                let restarted_at = self.intent.restarted_at.clone();
                let template = self.template_mut(pool);
                template.inputs.clone_from(to);
                (template.pull, template.restarted_at) = (pull, restarted_at);
                if template.failed_inputs.as_ref() == Some(to) {
                    (template.failed_inputs, template.failed_pull) = (None, None);
                }
            }
            Step::RollBackTemplate { pool, failed, back_to } => {
                let rejected = self.observed.missing_pod(pool).map(|missing| FailedChange {
                    inputs: failed.clone(),
                    pod: self.intent.pod_name(&missing.seat),
                    problem: "it was rejected".to_owned(),
                });
                let template = self.template_mut(pool);
                template.inputs.clone_from(back_to);
                template.failed_inputs = Some(failed.clone());
                template.failed_pull = Some(template.pull.clone());
                let pod = self
                    .observed
                    .pods
                    .iter()
                    .find(|pod| pod.seat.pool == *pool && pod.inputs == *failed && !pod.ready);
                self.observed.recorded.failed_change = rejected.or(pod.map(|pod| FailedChange {
                    inputs: failed.clone(),
                    pod: pod.name.clone(),
                    problem: pod.failure(),
                }));
            }
            Step::RecordGoodTemplate { pool, inputs, cluster_version } => {
                let template = self.template_mut(pool);
                (template.good_inputs, template.good_cluster_version) =
                    (Some(inputs.clone()), Some(*cluster_version));
            }
            Step::ForgetGoodTemplate { pool } => {
                self.template_mut(pool).good_inputs = None;
            }
            Step::RetryPods { pool } => {
                let now = self.observed.now;
                self.template_mut(pool).retried_at = Some(now);
            }
            Step::Init { pod } => {
                let view = ClusterView {
                    cluster: self.intent.uid,
                    cluster_version: 1,
                    balanced: true,
                    idle_nodes: String::new(),
                    ..ClusterView::default()
                };
                self.observed.data = DataPlane::Known(Box::new(view));
                let node = self.join(pod);
                self.view_mut().meta_leader = Some(node);
            }
            Step::Join { pod } => {
                self.join(pod);
            }
            Step::Restore(request) => {
                let job = BackupJob {
                    kind: backup_job::Kind::ClusterRestore.into(),
                    source: request.source.clone(),
                    to: request.to.clone(),
                    ..BackupJob::default()
                };
                self.view_mut().job = Some(JobStatus { job: Some(job), ..JobStatus::default() });
            }
            Step::Drain { node, .. } => self.set_state(*node, NodeState::Draining),
            Step::Undrain { node, .. } => self.set_state(*node, NodeState::Serving),
            Step::Remove { node, .. } => self.remove(*node),
            Step::TransferLeaders { node, .. } => {
                self.view_mut().nodes.get_mut(node).expect("a node").leaders = 0;
            }
            Step::MarkUnready { pod, .. } => self.pod_mut(pod).ready = false,
            Step::RestartPod { pod, .. } => self.delete_pod(pod),
            Step::FencePod { pod, pool, fenced, .. } => {
                self.template_mut(pool).fenced.clone_from(fenced);
                self.delete_pod(pod);
            }
            Step::ForceDeletePod { pod, .. } => self.observed.pods.retain(|other| other.name != *pod),
            Step::StartMoves { orders, .. } => self.start_moves(orders),
            Step::CancelMove { id } => self.view_mut().moves.retain(|moving| moving.id != *id),
            Step::DeclareSettings { declared_in, settings } => {
                let changed_at = self.observed.now;
                let declared = |(name, value): (&String, &String)| {
                    let value = value.clone();
                    let declared_in = declared_in.clone();
                    (name.clone(), SettingView { value, declared_in, changed_at })
                };
                self.view_mut().settings = settings.iter().map(declared).collect();
            }
            Step::RaiseVersion { from, to } => {
                let view = self.view_mut();
                assert_eq!(view.cluster_version, *from);
                assert!(view.nodes.values().all(|node| node.supports_version >= *to), "all support it");
                view.cluster_version = *to;
            }
            Step::ConfirmDeletion => {}
        }
    }

    /// A pool without pods follows the spec.
    fn follow_spec_if_stopped(&mut self, pool: &str) {
        let is_stopped = self.observed.started_seats(pool).next().is_none();
        let Some(declared) = self.intent.pool(pool).filter(|_| is_stopped) else { return };
        let template = self.observed.templates.entry(pool.to_owned()).or_default();
        if template.failed_inputs.as_ref() != Some(&declared.inputs) {
            template.inputs.clone_from(&declared.inputs);
            template.pull.clone_from(&self.intent.pull);
        }
    }

    pub fn set_mut(&mut self, seat: &Seat) -> &mut Set {
        self.observed.sets.get_mut(seat).expect("a StatefulSet")
    }

    pub fn template_mut(&mut self, pool: &str) -> &mut PoolTemplate {
        self.observed.templates.get_mut(pool).expect("a template")
    }

    pub fn claim_mut(&mut self, name: &str) -> &mut Claim {
        self.observed.claims.iter_mut().find(|claim| claim.name == name).expect("such a claim")
    }
}
