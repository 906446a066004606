//! The Secret of a user: everything that a client needs to connect. Pure.
//!
//! Its type and the keys `type`, `provider`, `host`, `port`, `uri`, `username` and `password` follow the Service
//! Binding specification.

use std::collections::BTreeMap;

use crds::{KVCluster, KVUser};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::cluster::certificates::AUTHORITIES;
use crate::cluster::objects::inheritance::inherit;
use crate::cluster::objects::{labels, names, ports};

/// The type and the provider of the binding.
const SERVICE: &str = "trilith";
const TYPE: &str = "type";
const PROVIDER: &str = "provider";
const HOST: &str = "host";
/// The port for gRPC.
const PORT: &str = "port";
/// The key of the password.
const PASSWORD: &str = "password";
const USERNAME: &str = "username";
const ENDPOINT: &str = "endpoint";
/// The name of all nodes, for gRPC libraries that balance their calls.
const GRPC_TARGET: &str = "grpc-target";
const URI: &str = "uri";
const REDIS_URI: &str = "redis-uri";
const PLAINTEXT_URI: &str = "plaintext-uri";
const PLAINTEXT_REDIS_URI: &str = "plaintext-redis-uri";
/// All keys that the Secret can have.
pub const KEYS: [&str; 13] = [
    TYPE,
    PROVIDER,
    HOST,
    PORT,
    USERNAME,
    PASSWORD,
    ENDPOINT,
    GRPC_TARGET,
    URI,
    REDIS_URI,
    PLAINTEXT_URI,
    PLAINTEXT_REDIS_URI,
    AUTHORITIES,
];
/// The characters that a password cannot have in a URI.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// The password in a Secret. Like clients, this ignores white space at the end of a file.
pub fn password(secret: &Secret) -> Option<String> {
    let password = str::from_utf8(&secret.data.as_ref()?.get(PASSWORD)?.0).ok()?.trim_end();
    (!password.is_empty()).then(|| password.to_owned())
}

/// The Secret of a user. Without a password, the user authenticates by other means.
pub fn secret(
    user: &KVUser,
    cluster: &KVCluster,
    password: Option<&str>,
    authorities: Option<ByteString>,
) -> Secret {
    let name = user.name_any();
    let namespace = user.namespace().unwrap_or_default();
    let host = format!("{}.{namespace}.svc", names::client_service(&cluster.name_any()));
    let uri = |scheme: &str, port: ports::Port, uses_tls: bool| {
        let encrypted = if uses_tls { "s" } else { "" };
        let password = password.map(|password| utf8_percent_encode(password, RESERVED));
        let login = password.map_or_default(|password| format!("{name}:{password}@"));
        format!("{scheme}{encrypted}://{login}{host}:{}", port.number)
    };
    let endpoint = format!("{host}:{}", ports::GRPC.number);
    let nodes = names::nodes_service(&cluster.name_any());
    let target = format!("dns:///{nodes}.{namespace}.svc:{}", ports::GRPC.number);
    let mut texts = vec![
        (TYPE, SERVICE.to_owned()),
        (PROVIDER, SERVICE.to_owned()),
        (HOST, host.clone()),
        (PORT, ports::GRPC.number.to_string()),
        (USERNAME, name.clone()),
        (ENDPOINT, endpoint),
        (GRPC_TARGET, target),
    ];
    texts.extend(password.map(|password| (PASSWORD, password.to_owned())));
    let mut add_uris = |http_key, redis_key, uses_tls| {
        texts.push((http_key, uri("http", ports::HTTP, uses_tls)));
        if cluster.spec.listeners.redis.is_enabled() {
            texts.push((redis_key, uri("redis", ports::REDIS, uses_tls)));
        }
    };
    add_uris(URI, REDIS_URI, true);
    // These are further keys, so that the other applications of the cluster keep TLS.
    if cluster.spec.security.plaintext_clients.is_enabled() {
        add_uris(PLAINTEXT_URI, PLAINTEXT_REDIS_URI, false);
    }
    let texts = texts.into_iter().map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes())));
    let authorities = authorities.map(|authorities| (AUTHORITIES.to_owned(), authorities));
    let data: BTreeMap<_, _> = texts.chain(authorities).collect();
    let template = &user.spec.secret;
    // The operator recognizes its objects by its labels, so they have precedence.
    let labels = template.labels.clone().into_iter().chain(labels::of_cluster(&cluster.name_any()));
    Secret {
        metadata: inherit(
            &cluster.spec.inherited_metadata,
            ObjectMeta {
                name: Some(user.secret_name()),
                namespace: Some(namespace),
                labels: Some(labels.collect()),
                annotations: Some(template.annotations.clone()),
                owner_references: user.controller_owner_ref(&()).map(|owner| vec![owner]),
                ..ObjectMeta::default()
            },
        ),
        type_: Some(format!("servicebinding.io/{SERVICE}")),
        data: Some(data),
        ..Secret::default()
    }
}
