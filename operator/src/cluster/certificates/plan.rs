//! Plans the next steps for the certificates of a cluster. Pure. It needs no valid spec.

use std::sync::Arc;

use crds::KVCluster;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::ResourceExt;

use super::authority::Authority;
use super::hosts::hosts;
use super::{
    AUTHORITIES, CERTIFICATE, PEERS_CHECKSUM, Purpose, READ_INTERVAL_SECONDS, bytes, data_of, for_nodes,
    owner, peer_tls, rollover,
};
use crate::cluster::objects::inheritance;
use crate::cluster::validate::security;
use crate::context::{CertificateSecrets, Data};
use crate::dataplane::{ClusterView, verify_peer};

/// How often the operator checks whether all nodes have loaded the certificates of a step, in seconds.
const ROLLOVER_INTERVAL_SECONDS: u64 = 5;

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
    /// The seconds until the next step may be possible.
    pub requeue: Option<u64>,
}

/// It has no `Debug`, because it can contain a private key.
#[derive(PartialEq)]
pub enum Step {
    /// Issues a certificate with the operator's CA, which is created if it does not exist.
    Issue { purpose: Purpose, hosts: Vec<String> },
    /// Gives the certificate for clients these names, and makes Kubernetes update the files of these pods.
    Rename { hosts: Vec<String>, pods: Vec<String> },
    /// Gives the Secret of that CA the owner that the retention policy requires.
    SetOwner(Purpose),
    /// Gives the nodes these certificates for each other.
    RollOut(Data),
    /// Makes Kubernetes update the files of these pods now.
    UpdateFiles { pods: Vec<String>, checksum: String },
}

impl Plan {
    /// Whether the Secret of a CA still has the wrong owner.
    pub fn changes_owner(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::SetOwner(_)))
    }
}

pub fn plan(inputs: &Inputs<'_>) -> Plan {
    let (&Inputs { cluster, secrets, now, .. }, mut plan) = (inputs, Plan::default());
    let Some(security) = security(cluster) else { return plan };
    let has_owner = |secret: &Secret| {
        let has_inherited = inheritance::patch(&cluster.spec.inherited_metadata, &secret.metadata).is_none();
        // Other tools can add owners, which the operator cannot remove.
        (has_inherited || inputs.is_paused)
            && secret.owner_references().iter().filter(|owner| owner.kind == "KVCluster").eq(&owner(cluster))
    };
    for purpose in Purpose::ALL.into_iter().filter(|purpose| purpose.declared(&security).is_none()) {
        let source @ Ok(secret) = purpose.source_in(secrets) else { continue };
        let hosts = hosts(purpose, cluster, inputs.services);
        plan.steps.extend(match data_of(source).and_then(Authority::read) {
            None if inputs.is_paused => None,
            Some(authority) if !authority.is_due(now) => {
                if secret.iter().all(has_owner) {
                    let has_changed = purpose == Purpose::Clients && !authority.is_for(&hosts);
                    let pods = inputs.pods.iter().map(|pod| pod.name_any());
                    (has_changed && !inputs.is_paused).then(|| Step::Rename { hosts, pods: pods.collect() })
                } else {
                    Some(Step::SetOwner(purpose))
                }
            }
            _ => Some(Step::Issue { purpose, hosts }),
        });
    }
    let source = data_of(&secrets.peers_source).map(for_nodes).unwrap_or_default();
    let checked = peer_tls(&source)
        .and_then(|_| verify_peer(bytes(&source, AUTHORITIES), bytes(&source, CERTIFICATE), now));
    let name = Purpose::Peers.source(&cluster.name_any(), &security);
    let invalid = checked.err().map(|why| format!("the certificate in Secret {name} cannot be used: {why}"));
    let declared = invalid.is_none().then_some(source);
    let unreadable = [&secrets.peers, &secrets.peers_source, &secrets.clients];
    plan.problem = unreadable.into_iter().find_map(|secret| secret.as_ref().err().cloned()).or(invalid);
    let (Ok(stored), Some(next)) = (&secrets.peers, next_for_nodes(inputs, declared.as_ref())) else {
        return plan;
    };
    if !stored.as_ref().is_some_and(|stored| stored.data.as_ref() == Some(&next) && has_owner(stored)) {
        plan.steps.push(Step::RollOut(next));
    } else if declared.is_some_and(|declared| declared != next) {
        let checksum = checksum(&next).to_string();
        let outdated =
            inputs.pods.iter().filter(|pod| pod.annotations().get(PEERS_CHECKSUM) != Some(&checksum));
        plan.steps.push(Step::UpdateFiles { pods: outdated.map(|pod| pod.name_any()).collect(), checksum });
        plan.requeue = Some(ROLLOVER_INTERVAL_SECONDS);
    }
    plan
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
    use crds::annotations::SECURITY;
    use crds::cluster::Certificates;

    use super::*;

    const START: i64 = 1_780_000_000;
    const DAY: i64 = 86_400;

    fn issued(at: i64) -> Data {
        Authority::create(hosts(Purpose::Clients, &cluster(), &[]), at).unwrap().into_data()
    }

    fn cluster() -> KVCluster {
        let mut cluster = KVCluster::new("kv", serde_json::from_str(r#"{"pools": []}"#).unwrap());
        cluster.metadata.namespace = Some("shop".to_owned());
        cluster.annotations_mut().insert(SECURITY.to_owned(), "Required".to_owned());
        // The same certificate serves both purposes in these tests.
        cluster.spec.listeners.alternative_names = vec![proto::PEER_NAME.to_owned()];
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
        let secrets = CertificateSecrets {
            read_for: (None, Certificates::default()),
            read_again_at: 0,
            clients: secret(source),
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
        let (old, new) = (for_nodes(&issued(START)), issued(now));
        let [Step::RollOut(both)] = &steps(Some(&new), Some(&old), 0, false, now)[..] else { panic!() };
        assert!(both[CERTIFICATE] == old[CERTIFICATE]);
        let after = |seconds| steps(Some(&new), Some(both), now, false, now + seconds);
        assert!(matches!(&after(5)[..], [Step::UpdateFiles { .. }]));
        assert!(matches!(&after(600)[..], [Step::RollOut(next)] if next[CERTIFICATE] == new[CERTIFICATE]));
    }
}
