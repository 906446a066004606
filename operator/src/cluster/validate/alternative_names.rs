//! Validates the further names of a cluster, and lets its nodes accept HTTP requests to them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rustls::pki_types::DnsName;

use super::{Problems, Setting};

const ALLOWED_HOSTS: &str = "allowed_hosts";

/// A name as a certificate has it. None: it is neither a DNS name nor an IP address.
pub fn certificate_name(name: &str) -> Option<String> {
    if let Ok(address) = name.parse::<IpAddr>() {
        return Some(address.to_string());
    }
    let domain = name.strip_prefix("*.").unwrap_or(name);
    (DnsName::try_from(domain).is_ok() && !domain.ends_with('.')).then(|| name.to_ascii_lowercase())
}

impl Problems {
    /// Returns the settings, with the DNS names among the allowed hosts. Nodes allow all IP addresses.
    pub(super) fn alternative_names(
        &mut self,
        names: &[String],
        mut config: BTreeMap<String, Setting>,
    ) -> BTreeMap<String, Setting> {
        // Another order of the names must not restart the nodes.
        let mut hosts = BTreeSet::new();
        for (index, name) in names.iter().enumerate() {
            if certificate_name(name).is_none() {
                let field = format!("spec.listeners.alternativeNames[{index}]");
                self.add(field, format!("{name:?} is neither a DNS name nor an IP address"));
            } else if name.parse::<IpAddr>().is_err() {
                hosts.insert(name.trim_start_matches('*').to_owned());
            }
        }
        if !hosts.is_empty() {
            hosts.extend(config.get(ALLOWED_HOSTS).map(ToString::to_string));
            let hosts: Vec<String> = hosts.into_iter().collect();
            config.insert(ALLOWED_HOSTS.to_owned(), Setting::Text(hosts.join(",")));
        }
        config
    }
}
