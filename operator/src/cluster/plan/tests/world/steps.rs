//! The effects of steps.

use placement::NodeState;
use proto::v1::{BackupJob, JobStatus, backup_job};

use super::World;
use crate::cluster::observed::{Claim, PoolTemplate, Seat, Set};
use crate::cluster::plan::Step;
use crate::dataplane::{ClusterView, DataPlane, SettingView};

impl World {
    pub(super) fn execute(&mut self, step: &Step) {
        if let Some((pool, note)) = step.template_note(self.observed.now) {
            self.template_mut(pool).update.apply(&note);
        }
        match step {
            Step::CreateClaim { seat, size, declared, first, .. } => {
                self.create_claim(seat, *size, declared, *first);
            }
            Step::MarkClaim { claim } => self.claim_mut(claim).first = true,
            Step::LabelClaim { claim, node } => self.claim_mut(claim).node = Some(*node),
            Step::MarkDrained { claim, node } => self.claim_mut(claim).drained_node = Some(*node),
            Step::UnmarkDrained { claim, .. } => self.claim_mut(claim).drained_node = None,
            Step::MarkRemoved { claim, node } => self.claim_mut(claim).removed_node = Some(*node),
            Step::GrowClaim { claim, to, declared, .. } => {
                let claim = self.claim_mut(claim);
                claim.requested = *to;
                claim.declared = declared.clone();
            }
            Step::ModifyClaim { claim, declared } => {
                let claim = self.claim_mut(claim);
                claim.attributes_class = declared.attributes_class.clone();
                claim.declared = declared.clone();
            }
            Step::DeleteClaim { claim, .. } | Step::DeletePendingClaim { claim, .. } => {
                self.claim_mut(claim).deleting = true;
            }
            Step::CreateStatefulSet { seat, own, .. } => {
                self.follow_spec_if_stopped(&seat.pool);
                let set =
                    Set { replicas: 1, restarted_at: None, created: self.observed.now, own: own.clone() };
                assert_eq!(self.observed.sets.insert(seat.clone(), set), None, "{step}");
            }
            Step::ScaleStatefulSet { seat, to, .. } => {
                self.follow_spec_if_stopped(&seat.pool);
                self.set_mut(seat).replicas = *to;
            }
            Step::ClearPlacement { seat, .. } => self.set_mut(seat).own.placement = None,
            Step::KeepTemplate { seat, inputs, .. } => self.set_mut(seat).own.kept_inputs.clone_from(inputs),
            Step::CreatePreflight { seat, pod, scope } => self.create_preflight(seat, pod, *scope),
            Step::DeletePreflight { pod, .. } => {
                self.observed.preflights.retain(|other| other.pod.name != *pod);
            }
            Step::DeleteStatefulSet { seat, .. } => {
                self.observed.sets.remove(seat);
            }
            Step::SwitchTemplate { pool, to } => {
                let start = self.intent.start.clone();
                let restarted_at = self.intent.restarted_at.clone();
                let template = self.template_mut(pool);
                template.inputs.clone_from(to);
                template.start = start;
                template.restarted_at = restarted_at;
            }
            Step::RollBackTemplate { pool, back_to, .. } => {
                self.template_mut(pool).inputs.clone_from(back_to);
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
            Step::RecordGoodTemplate { .. }
            | Step::ForgetGoodTemplate { .. }
            | Step::RetryPods { .. }
            | Step::ConfirmDeletion => {}
        }
    }

    /// A pool without pods follows the spec.
    fn follow_spec_if_stopped(&mut self, pool: &str) {
        let is_stopped = self.observed.started_seats(pool).next().is_none();
        let Some(declared) = self.intent.pool(pool).filter(|_| is_stopped) else { return };
        let template = self.observed.templates.entry(pool.to_owned()).or_default();
        if template.update.failure_of(&declared.inputs).is_none() {
            template.inputs.clone_from(&declared.inputs);
            template.start.clone_from(&self.intent.start);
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
