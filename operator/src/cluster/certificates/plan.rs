//! Plans the next steps for the certificates of a cluster. Pure. It needs no valid spec.

use std::fmt::Display;
use std::sync::Arc;

use crds::KVCluster;
use crds::cluster::Security;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use super::authority::{Authority, validity};
use super::clients::{DISTRIBUTED_AT, Gate, PUBLISHED_AT, ServedCertificates};
use super::hosts::hosts;
use super::{
    AUTHORITIES, CERTIFICATE, PEERS_CHECKSUM, Purpose, READ_INTERVAL_SECONDS, bytes, data_of, empty_secret,
    for_nodes, owner, peer_tls, rollover,
};
use crate::cluster::objects::inheritance;
use crate::cluster::validate::rotation_grace_period;
use crate::context::{CertificateSecrets, Data};
use crate::dataplane::{ClusterView, verify_peer};
use crate::runtime::objects::{DECLARED_HASH, secret_hash};

/// How often the operator checks whether all nodes have loaded the certificates of a step, in seconds.
pub const ROLLOVER_INTERVAL_SECONDS: u64 = 5;

pub struct Inputs<'a> {
    pub cluster: &'a KVCluster,
    pub secrets: &'a CertificateSecrets,
    /// None: it is unknown which certificates the nodes have loaded.
    pub view: Option<&'a ClusterView>,
    pub pods: &'a [Arc<Pod>],
    pub services: &'a [Arc<Service>],
    pub is_paused: bool,
    pub now: i64,
}

#[derive(Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// Why a Secret cannot be used.
    pub problem: Option<String>,
    /// What the replacement of a CA waits for.
    pub rotation: Option<String>,
    /// The seconds until the next step may be possible.
    pub requeue: Option<u64>,
}

/// It has no `Debug`, because it can contain a private key.
#[derive(PartialEq)]
pub enum Step {
    /// Issues a certificate with the operator's CA, which is created if it does not exist.
    Issue { purpose: Purpose, hosts: Vec<String> },
    /// Gives the certificate for clients these names.
    Rename { hosts: Vec<String> },
    /// Replaces the operator's CA on request.
    Rotate { purpose: Purpose, hosts: Vec<String> },
    /// Gives the Secret of that CA the owner that the retention policy requires, and the inherited metadata.
    SetMetadata(Purpose),
    /// Gives the nodes these certificates for each other.
    RollOut(Data),
    /// Gives the nodes this certificate for clients, and the users its CAs, if the gate is open.
    Serve(Gate, ServedCertificates),
    /// Makes Kubernetes update the files of these pods now.
    UpdateFiles { pods: Vec<String>, checksum: String },
}

impl Plan {
    /// Whether the Secret of a CA still has the wrong owner.
    pub fn changes_owner(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::SetMetadata(_)))
    }

    /// Records what the replacement of a CA waits for, and when to look again.
    pub fn wait(&mut self, purpose: Purpose, why: &str, seconds: u64) {
        let others = self.rotation.take().map_or_default(|others| others + "; ");
        self.rotation = Some(format!("{others}new CA for {purpose}: {why}"));
        self.requeue = self.requeue.into_iter().chain([seconds]).min();
    }
}

pub fn plan(inputs: &Inputs<'_>) -> Plan {
    let mut plan = Plan::default();
    let security = &inputs.cluster.spec.security;
    let generated = Purpose::ALL.into_iter().filter(|purpose| purpose.declared(security).is_none());
    plan.steps.extend(generated.filter_map(|purpose| authority_step(inputs, purpose)));
    let [clients, peers] = Purpose::ALL.map(|purpose| usable_source(inputs, purpose, security));
    let secrets = inputs.secrets;
    let read = [&secrets.peers, &secrets.peers_source, &secrets.clients, &secrets.clients_source];
    let unreadable = read.into_iter().find_map(|secret| secret.as_ref().err());
    plan.problem = unreadable.or(peers.as_ref().err()).or(clients.as_ref().err()).cloned();
    plan_peers(inputs, peers.ok(), &mut plan);
    plan_clients(inputs, clients.ok(), &mut plan);
    plan
}

fn authority_step(inputs: &Inputs<'_>, purpose: Purpose) -> Option<Step> {
    let &Inputs { cluster, is_paused, now, .. } = inputs;
    let source = purpose.source_in(inputs.secrets);
    let secret = source.as_ref().ok()?.as_ref();
    let hosts = hosts(purpose, cluster, inputs.services);
    let Some((secret, authority)) = secret.zip(data_of(source).and_then(Authority::read)) else {
        return (!is_paused).then_some(Step::Issue { purpose, hosts });
    };
    let request = cluster.annotations().get(purpose.rotation_annotation());
    if authority.is_due(now) {
        Some(Step::Issue { purpose, hosts })
    } else if !has_owner(secret, cluster) {
        Some(Step::SetMetadata(purpose))
    } else if is_paused {
        None
    } else if request.is_some() && request != secret.annotations().get(purpose.rotation_annotation()) {
        Some(Step::Rotate { purpose, hosts })
    } else if purpose == Purpose::Clients && !authority.is_for(&hosts) {
        Some(Step::Rename { hosts })
    } else {
        must_inherit(secret, inputs).then_some(Step::SetMetadata(purpose))
    }
}

/// The declared or generated certificate, or why the nodes would not load it.
fn usable_source(inputs: &Inputs<'_>, purpose: Purpose, security: &Security) -> Result<Data, String> {
    let source = data_of(purpose.source_in(inputs.secrets)).map_or_default(for_nodes);
    let name = purpose.source(&inputs.cluster.name_any(), security);
    let unusable = |why: &dyn Display| format!("the certificate in Secret {name} cannot be used: {why}");
    peer_tls(&source).map_err(|why| unusable(&why))?;
    let certificate = bytes(&source, CERTIFICATE);
    if purpose == Purpose::Peers {
        verify_peer(bytes(&source, AUTHORITIES), certificate, inputs.now).map_err(|why| unusable(&why))?;
    } else if !validity(certificate).is_some_and(|(from, until)| (from..until).contains(&inputs.now)) {
        return Err(unusable(&"it has expired, or is not valid yet"));
    }
    Ok(source)
}

fn plan_peers(inputs: &Inputs<'_>, declared: Option<Data>, plan: &mut Plan) {
    let Ok(stored) = &inputs.secrets.peers else { return };
    let Some(next) = next_for_nodes(inputs, declared.as_ref()) else { return };
    let in_use = inputs.secrets.in_use.as_ref();
    if declared
        .as_ref()
        .zip(in_use)
        .is_some_and(|(declared, in_use)| declared.get(AUTHORITIES) != in_use.get(AUTHORITIES))
    {
        plan.wait(Purpose::Peers, "all nodes must respond and load it", ROLLOVER_INTERVAL_SECONDS);
    }
    let checksum = checksum(&next);
    // After the last step, a node trusts the previous CA until it has the files.
    let mut nodes = inputs.view.iter().flat_map(|view| view.nodes.values());
    let is_behind = nodes.any(|node| node.alive && ![0, checksum].contains(&node.peers_checksum));
    let is_current =
        |stored: &Secret| stored.data.as_ref() == Some(&next) && has_owner(stored, inputs.cluster);
    if !stored.as_ref().is_some_and(is_current) {
        plan.steps.push(Step::RollOut(next));
    } else if is_behind || declared.is_some_and(|declared| declared != next) {
        let checksum = checksum.to_string();
        let outdated =
            inputs.pods.iter().filter(|pod| pod.annotations().get(PEERS_CHECKSUM) != Some(&checksum));
        plan.steps.push(Step::UpdateFiles { pods: outdated.map(|pod| pod.name_any()).collect(), checksum });
        plan.requeue = Some(ROLLOVER_INTERVAL_SECONDS);
    } else if stored.as_ref().is_some_and(|stored| must_inherit(stored, inputs)) {
        plan.steps.push(Step::RollOut(next));
    }
}

fn plan_clients(inputs: &Inputs<'_>, declared: Option<Data>, plan: &mut Plan) {
    let &Inputs { cluster, secrets, now, .. } = inputs;
    let Ok(stored) = &secrets.clients else { return };
    let Some(stored) = stored else {
        plan.steps
            .extend(declared.map(|declared| Step::Serve(Gate::Open, ServedCertificates::settled(declared))));
        return;
    };
    let current = ServedCertificates::read(stored);
    if !has_owner(stored, cluster) {
        plan.steps.push(Step::Serve(Gate::Open, current));
        return;
    }
    // The nodes keep their certificate while the declared one is missing or invalid.
    let Some(declared) = declared.filter(|declared| *declared != current.data) else {
        plan.steps.extend(must_inherit(stored, inputs).then_some(Step::Serve(Gate::Open, current)));
        return;
    };
    let are_users_reconciled = inputs.view.is_some() && !is_suspended(cluster, inputs.is_paused);
    match current.next(&declared, rotation_grace_period(cluster).as_secs() as i64, now) {
        (Gate::Time(due), _) => {
            let time = Timestamp::from_second(due).unwrap_or(Timestamp::MAX);
            plan.wait(Purpose::Clients, &format!("the nodes use it from {time}"), due.abs_diff(now));
        }
        (Gate::UsersTrust, next) if current.is_overdue(now) && are_users_reconciled => {
            plan.steps.push(Step::Serve(Gate::Open, next));
        }
        (gate, next) => plan.steps.push(Step::Serve(gate, next)),
    }
}

/// Whether the Secrets of users stay as they are until the `KVCluster` changes.
pub fn is_suspended(cluster: &KVCluster, is_paused: bool) -> bool {
    is_paused || cluster.spec.hibernate.is_enabled()
}

fn has_owner(secret: &Secret, cluster: &KVCluster) -> bool {
    // Other tools can add owners, which the operator cannot remove.
    secret.owner_references().iter().filter(|owner| owner.kind == "KVCluster").eq(&owner(cluster))
}

/// Whether the inherited metadata must be written. That happens once, because a policy may change each write.
fn must_inherit(secret: &Secret, &Inputs { cluster, is_paused, .. }: &Inputs<'_>) -> bool {
    if is_paused || inheritance::patch(&cluster.spec.inherited_metadata, &secret.metadata).is_none() {
        return false;
    }
    let present = secret.annotations();
    let mut declared = empty_secret(cluster, secret.name_any());
    for key in
        Purpose::ALL.map(Purpose::rotation_annotation).into_iter().chain([PUBLISHED_AT, DISTRIBUTED_AT])
    {
        declared.annotations_mut().extend(present.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    present.get(DECLARED_HASH) != Some(&secret_hash(&declared))
}

/// The nodes keep their certificates while the declared ones are missing or invalid.
fn next_for_nodes(&Inputs { secrets, view, now, .. }: &Inputs<'_>, declared: Option<&Data>) -> Option<Data> {
    let Some((current, declared)) = secrets.in_use.as_ref().zip(declared) else {
        return secrets.in_use.as_ref().or(declared).cloned();
    };
    let checksum = checksum(current);
    let are_loaded = view
        .is_some_and(|view| view.nodes.values().all(|node| node.alive && node.peers_checksum == checksum));
    // An urgent step does not wait for all nodes, but the others need time to load the last one.
    let may_continue = are_loaded || now >= secrets.changed_at + READ_INTERVAL_SECONDS;
    Some(if may_continue { rollover::next(current, declared, are_loaded, now) } else { current.clone() })
}

/// As nodes report it for the certificates that they have loaded.
pub fn checksum(data: &Data) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(bytes(data, AUTHORITIES)), bytes(data, CERTIFICATE))
}

#[cfg(test)]
mod tests {
    use crds::cluster::Certificates;

    use super::*;

    const START: i64 = 1_780_000_000;
    const DAY: i64 = 86_400;

    fn issued(at: i64) -> Data {
        Authority::create(hosts(Purpose::Peers, &cluster(), &[]), at).unwrap().into_data()
    }

    fn cluster() -> KVCluster {
        let mut cluster = KVCluster::new("kv", serde_json::from_str(r#"{"pools": []}"#).unwrap());
        cluster.metadata.namespace = Some("shop".to_owned());
        cluster
    }

    /// The steps for a cluster whose nodes do not respond.
    fn steps(
        source: Option<&Data>,
        in_use: Option<&Data>,
        changed_at: i64,
        is_paused: bool,
        now: i64,
    ) -> Vec<Step> {
        let secret = |data: Option<&Data>| {
            Ok(data.map(|data| Secret { data: Some(data.clone()), ..Secret::default() }))
        };
        // The CA for clients is as old as that between nodes.
        let clients = source.map(|source| {
            let (_, until) = validity(bytes(source, CERTIFICATE)).unwrap();
            Authority::create(hosts(Purpose::Clients, &cluster(), &[]), until - 90 * DAY).unwrap().into_data()
        });
        let secrets = CertificateSecrets {
            read_for: (None, Certificates::default()),
            read_again_at: 0,
            clients_source: secret(clients.as_ref()),
            clients: secret(clients.as_ref().map(for_nodes).as_ref()),
            peers_source: secret(source),
            peers: secret(in_use),
            in_use: in_use.cloned(),
            changed_at,
            tls: None,
            client_authorities: None,
        };
        plan(&Inputs {
            cluster: &cluster(),
            secrets: &secrets,
            view: None,
            pods: &[],
            services: &[],
            is_paused,
            now,
        })
        .steps
    }

    #[test]
    fn certificates_are_issued_rolled_out_and_renewed() {
        let source = issued(START);
        let issue =
            Purpose::ALL.map(|purpose| Step::Issue { purpose, hosts: hosts(purpose, &cluster(), &[]) });
        let in_use = for_nodes(&source);
        assert!(steps(None, None, 0, false, START) == issue);
        assert!(steps(None, None, 0, true, START).is_empty(), "a paused operator creates no CA");
        assert!(steps(Some(&source), None, 0, false, START) == [Step::RollOut(in_use.clone())]);
        assert!(steps(Some(&source), Some(&in_use), 0, false, START + 59 * DAY).is_empty());
        assert!(steps(Some(&source), Some(&in_use), 0, true, START + 61 * DAY) == issue);
    }

    #[test]
    fn an_urgent_change_of_the_authority_gives_the_nodes_time_to_trust_it() {
        let now = START + 85 * DAY;
        let old = for_nodes(&issued(START));
        let new = issued(now);
        let [Step::RollOut(both)] = &steps(Some(&new), Some(&old), 0, false, now)[..] else { panic!() };
        assert_eq!(both[CERTIFICATE], old[CERTIFICATE]);
        let after = |seconds| steps(Some(&new), Some(both), now, false, now + seconds);
        assert!(matches!(&after(5)[..], [Step::UpdateFiles { .. }]));
        assert!(matches!(&after(600)[..], [Step::RollOut(next)] if next[CERTIFICATE] == new[CERTIFICATE]));
    }
}
