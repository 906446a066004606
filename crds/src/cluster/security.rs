//! Encryption and authentication.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pod_template::is_default;
use crate::switch::Switch;
use crate::time_span::TimeSpan;

/// Encryption and authentication.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Security {
    /// Open serves everyone, with or without TLS. Offered does the same, and the nodes use TLS among
    /// themselves and report insecure clients. Required accepts only clients that use TLS and
    /// authenticate as a KVUser. A change restarts no nodes and interrupts no secure client.
    #[serde(default)]
    pub mode: SecurityMode,
    /// Enabled lets clients authenticate without TLS in the mode Required. Their passwords and data are
    /// then readable on the network, unless a service mesh encrypts them. The nodes and the operator
    /// still use TLS. A change restarts no nodes.
    #[serde(default)]
    pub plaintext_clients: Switch,
    /// Certificates from elsewhere, such as from cert-manager. By default the operator creates and
    /// renews them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificates: Certificates,
    /// The Secret with the key that encrypts the data on the volumes. It can only be set when the
    /// cluster is created. Without this key, all data is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_key: Option<EncryptionKey>,
    /// How long clients have to load a changed Secret of their KVUser. A previous password stays valid
    /// for this time, and a new CA is in the Secrets for this time before the nodes use it. Default: 1h.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation_grace_period: Option<TimeSpan>,
}

/// A key in a Secret. Its value is the output of `openssl rand -base64 32`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EncryptionKey {
    /// The name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key in the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// How a cluster treats plain connections and anonymous clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SecurityMode {
    /// Everyone may do everything. TLS is accepted.
    Open,
    /// As Open, but nodes use TLS among themselves, and insecure clients are reported.
    Offered,
    /// Clients must use TLS and authenticate.
    #[default]
    Required,
}

/// The names of Secrets with the keys ca.crt, tls.crt and tls.key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Certificates {
    /// The certificate that clients see. It needs the host names that they connect to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub clients: Option<String>,
    /// The certificate of the nodes for each other, for server and client authentication, with the
    /// DNS name peer.trilith. A client with a certificate of its CA has all rights.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub peers: Option<String>,
    /// The CAs of users who authenticate with certificates. Only the key ca.crt is needed. Never use the
    /// CA of the peers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub users: Option<String>,
}
