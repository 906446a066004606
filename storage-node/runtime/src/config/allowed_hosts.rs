//! Allowed host names of HTTP requests.

/// Host names in lower case. A name that begins with a dot allows a domain and its subdomains, `*`
/// allows all names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowedHosts(Vec<String>);

/// An invalid host name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a host name: write a name without a port, such as kv.example.com, .example.com for a whole domain, or *"
)]
pub struct BadHost(String);

impl AllowedHosts {
    /// Parses a list of host names.
    pub fn parse(names: &[String]) -> Result<Self, BadHost> {
        let named = names.iter().map(|name| name.trim()).filter(|name| !name.is_empty());
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let parse = |name: &str| {
            let good = name == "*" || (name.chars().all(plain) && name != ".");
            if good { Ok(name.to_ascii_lowercase()) } else { Err(BadHost(name.to_owned())) }
        };
        named.map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// The host names as they were parsed.
    pub(crate) fn names(&self) -> &[String] {
        &self.0
    }

    /// Adds more names.
    #[must_use]
    pub fn and(mut self, names: impl IntoIterator<Item = String>) -> Self {
        self.0.extend(names.into_iter().map(|name| name.to_ascii_lowercase()));
        self
    }

    /// Whether the name is allowed. It must be in lower case.
    pub fn allow(&self, host: &str) -> bool {
        self.0.iter().any(|allowed| match allowed.strip_prefix('.') {
            Some(domain) => host == domain || host.ends_with(allowed),
            None => allowed == "*" || allowed == host,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(names: &str) -> Result<AllowedHosts, BadHost> {
        AllowedHosts::parse(&names.split(',').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn names_domains_or_all_are_allowed() {
        let hosts = parse("KV.example.com, .corp.example").unwrap();
        for allowed in ["kv.example.com", "corp.example", "a.b.corp.example"] {
            assert!(hosts.allow(allowed), "{allowed}");
        }
        for foreign in ["example.com", "a.kv.example.com", "xcorp.example", "corp.example.evil.example", ""] {
            assert!(!hosts.allow(foreign), "{foreign}");
        }
        assert_eq!(AllowedHosts::parse(hosts.names()), Ok(hosts));
        assert!(parse("*").unwrap().allow("evil.example"));
        assert!(!parse("").unwrap().allow("evil.example"));
        for bad in ["kv.example.com:7402", "https://kv.example.com", "*.example.com", "."] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
