//! Protection against DNS rebinding.
//!
//! A browser lets a page send any request to its own origin. An attacker can load a page from a
//! host name that he owns, and then point that name at the address of a node. Such requests still
//! carry the foreign name in `Host`, so only known names are served.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use axum::middleware::{self, Next};
use axum::response::IntoResponse as _;
use runtime::config::{AllowedHosts, NodeConfig};

use super::rest::problem::{Kind, Problem};

/// Domains that do not exist in public DNS, so an attacker cannot own a name in them: this machine,
/// and Kubernetes Services.
const PRIVATE_DOMAINS: [&str; 3] = [".localhost", ".svc", ".svc.cluster.local"];

/// The allowed host names: those of the settings, and the node's own.
pub(crate) fn allowed(config: &NodeConfig, host_name: Option<String>) -> AllowedHosts {
    let advertised = [&config.advertise_grpc, &config.advertise_peer, &config.advertise_http];
    let advertised = advertised.map(|address| address.host().to_owned());
    let service = advertised.iter().find_map(|host| service_name(host));
    config.allowed_hosts.clone().and(host_name.into_iter().chain(service).chain(advertised))
}

/// Derives `CLUSTER.NAMESPACE`, the short name of the cluster's Service, from the name that the
/// operator advertises for a node: `POD.CLUSTER-nodes.NAMESPACE.svc`.
fn service_name(advertised: &str) -> Option<String> {
    let mut labels = advertised.strip_suffix(".svc")?.rsplit('.');
    let namespace = labels.next()?;
    let nodes = labels.next()?;
    Some(format!("{}.{namespace}", nodes.strip_suffix("-nodes")?))
}

/// Makes a router reject requests to all other host names.
pub(crate) fn reject_unknown_hosts(router: Router, allowed: &Arc<AllowedHosts>) -> Router {
    let allowed = Arc::clone(allowed);
    router.layer(middleware::from_fn(move |request: Request, next: Next| {
        let rejection = check_host(request.headers(), &allowed);
        async move {
            match rejection {
                Some(problem) => problem.into_response(),
                None => next.run(request).await,
            }
        }
    }))
}

fn check_host(headers: &HeaderMap, allowed: &AllowedHosts) -> Option<Problem> {
    // Browsers always send `Host`. Probes that use HTTP/1.0 may omit it.
    let host = headers.get(header::HOST).filter(|host| !host.is_empty())?;
    let authority = Authority::try_from(host.as_bytes()).ok();
    let name = authority.map(|authority| authority.host().trim_end_matches('.').to_ascii_lowercase());
    if name.is_some_and(|name| is_private(&name) || allowed.allow(&name)) {
        return None;
    }
    let detail = format!(
        "requests to the host {host:?} are rejected to prevent DNS rebinding: if the name belongs to this cluster, \
         add it to the setting allowed_hosts"
    );
    Some(Problem::new(Kind::HostNotAllowed, detail))
}

/// Whether the name cannot exist in public DNS: an IP address, a name without a dot, or a name in a
/// private domain.
fn is_private(name: &str) -> bool {
    let address = name.trim_start_matches('[').trim_end_matches(']');
    !name.contains('.')
        || address.parse::<IpAddr>().is_ok()
        || PRIVATE_DOMAINS.iter().any(|domain| name.ends_with(domain))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn only_own_and_allowed_host_names_are_served() {
        let allowed = AllowedHosts::parse(&["kv.example.com".to_owned()]).unwrap();
        let rejected = |host: &str| {
            let headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_str(host).unwrap())]);
            check_host(&headers, &allowed).is_some()
        };
        for own in [
            "127.0.0.1:7402",
            "10.0.0.1",
            "[::1]:7402",
            "[::ffff:10.0.0.1]",
            "localhost:7402",
            "kv.localhost",
            "node_1:7402",
            "orders.shop.svc:7402",
            "orders-main-0.orders-nodes.shop.svc.cluster.local",
            "KV.example.com:80",
            "kv.example.com.",
            "",
        ] {
            assert!(!rejected(own), "{own}");
        }
        for foreign in [
            "evil.example:7402",
            "evil.example.",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "orders.shop.svc.evil.example",
            "xkv.example.com",
            "evil.example:7402:1",
            "a b",
        ] {
            assert!(rejected(foreign), "{foreign}");
        }
        assert!(check_host(&HeaderMap::new(), &allowed).is_none());
    }

    #[test]
    fn the_short_name_of_the_service_is_derived_from_a_node_name() {
        assert_eq!(service_name("orders-main-0.orders-nodes.shop.svc").as_deref(), Some("orders.shop"));
        for other in ["node-1.example.com", "orders.shop.svc", "svc", "10.0.0.1"] {
            assert_eq!(service_name(other), None, "{other}");
        }
    }
}
