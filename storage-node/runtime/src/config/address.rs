//! Advertised addresses.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// A host and a port that others can connect to. The host is a name or an IP address, but never an
/// unspecified address such as 0.0.0.0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    host: String,
    port: u16,
}

/// An invalid address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadAddress {
    /// The syntax is wrong.
    #[error("{0:?} is not an address: write HOST:PORT, such as node-1.example:7400 or [fd00::1]:7400")]
    Form(String),
    /// It is an unspecified address, which is valid only for listening.
    #[error(
        "{0} is not a specific address, so other machines cannot connect to it: write a host name or one IP address"
    )]
    Everywhere(String),
}

impl Address {
    /// Creates an address. An IPv6 address is given without brackets.
    pub fn new(host: &str, port: u16) -> Result<Self, BadAddress> {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let literal = host.parse::<IpAddr>();
        if literal.is_err() && (host.is_empty() || !host.chars().all(plain)) {
            return Err(BadAddress::Form(format!("{host}:{port}")));
        }
        let address = Self { host: host.to_owned(), port };
        match literal {
            Ok(ip) if ip.is_unspecified() => Err(BadAddress::Everywhere(address.to_string())),
            _ => Ok(address),
        }
    }

    /// Replaces port 0 ("any free port") by the port that was bound.
    #[must_use]
    pub fn bound_to(&self, listening: SocketAddr) -> Self {
        let port = if self.port == 0 { listening.port() } else { self.port };
        Self { host: self.host.clone(), port }
    }

    /// The name or IP address.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port; 0 if the node listens on any free port and the listener is not bound yet.
    #[cfg(test)]
    pub(crate) fn port(&self) -> u16 {
        self.port
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for Address {
    type Err = BadAddress;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || BadAddress::Form(text.to_owned());
        let (host, port) = text.trim().rsplit_once(':').ok_or_else(bad)?;
        let port = port.parse().map_err(|_| bad())?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        if bare.is_none() && host.contains(':') {
            return Err(bad());
        }
        Self::new(bare.unwrap_or(host), port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_address_parses_to_the_same_address() {
        for text in ["node-1.example:7400", "10.0.0.7:7401", "[fd00::1]:7402", "localhost:0"] {
            assert_eq!(text.parse::<Address>().map(|address| address.to_string()), Ok(text.to_owned()));
        }
    }

    #[test]
    fn an_address_without_a_specific_host_and_port_is_rejected() {
        for text in ["node-1", ":7400", "node-1:", "node-1:99999", "fd00::1:7400", "a b:1", "http://x:1"] {
            assert!(matches!(text.parse::<Address>(), Err(BadAddress::Form(_))), "{text}");
        }
        for text in ["0.0.0.0:7400", "[::]:7400"] {
            assert!(matches!(text.parse::<Address>(), Err(BadAddress::Everywhere(_))), "{text}");
        }
    }

    #[test]
    fn port_0_is_replaced_by_the_bound_port() {
        let listening = "127.0.0.1:40001".parse().unwrap();
        let any: Address = "localhost:0".parse().unwrap();
        assert_eq!(any.bound_to(listening).to_string(), "localhost:40001");
        let fixed: Address = "localhost:7400".parse().unwrap();
        assert_eq!(fixed.bound_to(listening), fixed);
    }
}
