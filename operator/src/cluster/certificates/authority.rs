//! A CA with the certificate that it signs, as in a Secret. Pure, except for random keys.

use std::collections::BTreeSet;
use std::net::IpAddr;

use internal::PEER_NAME;
use issuer::{Error, Identity, Subject};
use k8s_openapi::ByteString;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

use super::{AUTHORITIES, CERTIFICATE, Data, KEY};

/// The key of the CA's private key in a Secret. Nodes do not get it.
const AUTHORITY_KEY: &str = "ca.key";
/// The key of the next CA's private key, while that CA does not sign yet.
const NEXT_KEY: &str = "next-ca.key";
const END: &str = "-----END CERTIFICATE-----\n";

const DAY: i64 = 86_400;
const CERTIFICATE_SECONDS: i64 = 90 * DAY;
const CERTIFICATE_RENEWAL_SECONDS: i64 = 30 * DAY;
/// Three renewals of the certificate take half a year.
const AUTHORITY_RENEWAL_SECONDS: i64 = 365 * DAY;

/// A CA, and the certificate that it signs. All texts are in the PEM format.
pub struct Authority {
    signing: Identity,
    /// Another trusted CA: the next one, or the previous one.
    other: Option<String>,
    /// The key of the next CA.
    next_key: Option<String>,
    issued: Identity,
}

impl Authority {
    /// Creates a CA and its first certificate, for these names.
    pub fn create(hosts: Vec<String>, now: i64) -> Result<Self, Error> {
        let signing = Identity::authority(now)?;
        let issued = signing.issue(subject(&hosts), now, CERTIFICATE_SECONDS)?;
        Ok(Self { signing, other: None, next_key: None, issued })
    }

    /// Reads the data of a Secret. None if the authority is missing.
    pub fn read(data: &Data) -> Option<Self> {
        let text = |key: &str| String::from_utf8(data.get(key)?.0.clone()).ok();
        let trusted = text(AUTHORITIES)?;
        let mut trusted = trusted.split_inclusive(END).map(str::to_owned);
        // If one is missing, the next renewal issues both with the same authority.
        let (certificate, key) = text(CERTIFICATE).zip(text(KEY)).unwrap_or_default();
        Some(Self {
            signing: Identity { certificate: trusted.next()?, key: text(AUTHORITY_KEY)? },
            other: trusted.next(),
            next_key: text(NEXT_KEY),
            issued: Identity { certificate, key },
        })
    }

    /// The data of the Secret.
    pub fn into_data(self) -> Data {
        let trusted = self.signing.certificate + &self.other.unwrap_or_default();
        let own = [
            (AUTHORITIES, trusted),
            (AUTHORITY_KEY, self.signing.key),
            (CERTIFICATE, self.issued.certificate),
            (KEY, self.issued.key),
        ];
        let next = self.next_key.map(|key| (NEXT_KEY, key));
        own.into_iter()
            .chain(next)
            .map(|(name, text)| (name.to_owned(), ByteString(text.into_bytes())))
            .collect()
    }

    /// Whether the certificate expires soon.
    pub fn is_due(&self, now: i64) -> bool {
        seconds_left(&self.issued.certificate, now) <= CERTIFICATE_RENEWAL_SECONDS
    }

    /// Issues the next certificate. This can also be the next step towards another CA.
    pub fn renew(mut self, hosts: Vec<String>, now: i64) -> Result<Self, Error> {
        match (self.next_key.take(), self.other.take()) {
            (Some(key), Some(certificate)) => {
                self.other =
                    Some(std::mem::replace(&mut self.signing, Identity { certificate, key }).certificate);
            }
            (None, None) if seconds_left(&self.signing.certificate, now) < AUTHORITY_RENEWAL_SECONDS => {
                let next = Identity::authority(now)?;
                self.other = Some(next.certificate);
                self.next_key = Some(next.key);
            }
            // The previous CA is not needed any more.
            _ => {}
        }
        self.issued = self.signing.issue(subject(&hosts), now, CERTIFICATE_SECONDS)?;
        Ok(self)
    }

    /// Whether the certificate has exactly these names.
    pub fn is_for(&self, hosts: &[String]) -> bool {
        names(&self.issued.certificate) == Some(hosts.iter().cloned().collect())
    }

    /// Issues a certificate with other names and the same expiry. So changes of the names neither hasten nor
    /// delay the steps towards another CA.
    pub fn rename(mut self, hosts: Vec<String>, now: i64) -> Result<Self, Error> {
        let seconds = seconds_left(&self.issued.certificate, now);
        self.issued = self.signing.issue(subject(&hosts), now, seconds)?;
        Ok(self)
    }
}

/// The DNS names and IP addresses in a certificate.
fn names(pem: &str) -> Option<BTreeSet<String>> {
    let (_, pem) = parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let names = &certificate.subject_alternative_name().ok()??.value.general_names;
    let text = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(address.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    };
    names.iter().map(text).collect()
}

fn seconds_left(pem: &str, now: i64) -> i64 {
    expiry(pem.as_bytes()).map_or(0, |at| at - now)
}

fn expiry(pem: &[u8]) -> Option<i64> {
    validity(pem).map(|(_, until)| until)
}

/// The start and the end of the validity of the first certificate in a text, in seconds since 1970.
pub fn validity(pem: &[u8]) -> Option<(i64, i64)> {
    let (_, pem) = parse_x509_pem(pem).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let validity = certificate.validity();
    Some((validity.not_before.timestamp(), validity.not_after.timestamp()))
}

fn subject(hosts: &[String]) -> Subject<'_> {
    if hosts == [PEER_NAME] { Subject::Peer(PEER_NAME) } else { Subject::Server(hosts) }
}

#[cfg(test)]
mod tests {
    use issuer::AUTHORITY_SECONDS;

    use super::*;
    use crate::dataplane::PeerTls;

    const NOW: i64 = 1_800_000_000;

    fn hosts() -> Vec<String> {
        vec!["peer.trilith".to_owned()]
    }

    #[test]
    fn a_certificate_is_renewed_30_days_before_it_expires() {
        let authority = Authority::create(hosts(), NOW).unwrap();
        assert!(!authority.is_due(NOW + 59 * DAY) && authority.is_due(NOW + 60 * DAY));
        let renewed = authority.renew(hosts(), NOW + 60 * DAY).unwrap().into_data();
        assert_eq!(expiry(&renewed[CERTIFICATE].0), Some(NOW + 150 * DAY));
        PeerTls::new(&renewed[AUTHORITIES].0, &renewed[CERTIFICATE].0, &renewed[KEY].0).unwrap();
    }

    #[test]
    fn other_names_change_neither_the_expiry_nor_the_cas() {
        let now = NOW + AUTHORITY_SECONDS - 300 * DAY;
        let before = Authority::create(hosts(), NOW).unwrap().renew(hosts(), now).unwrap().into_data();
        assert!(before.contains_key(NEXT_KEY), "the next CA does not sign yet");
        let other = ["*.example.com", "10.0.0.1", "fd00::1"].map(str::to_owned);
        let authority = Authority::read(&before).unwrap();
        assert!(authority.is_for(&hosts()) && !authority.is_for(&other));
        let renamed = authority.rename(other.to_vec(), now + DAY).unwrap();
        assert!(renamed.is_for(&other));
        let after = renamed.into_data();
        assert_eq!(expiry(&after[CERTIFICATE].0), expiry(&before[CERTIFICATE].0));
        assert!([AUTHORITIES, AUTHORITY_KEY, NEXT_KEY].iter().all(|key| after[*key] == before[*key]));
    }

    /// Otherwise clients would reject the nodes until they get the new CA.
    #[test]
    fn a_new_ca_is_trusted_before_it_signs_and_the_old_one_until_afterwards() {
        let mut authority = Authority::create(hosts(), NOW).unwrap();
        let old = authority.signing.certificate.clone();
        let mut now = NOW + AUTHORITY_SECONDS - 300 * DAY;
        let mut next = |authority: Authority| {
            now += 60 * DAY;
            // The Secret is the only state between renewals.
            let authority = Authority::read(&authority.into_data()).unwrap();
            assert!(authority.is_due(now));
            authority.renew(hosts(), now).unwrap()
        };
        authority = next(authority);
        let new = authority.other.clone().unwrap();
        assert_eq!(authority.signing.certificate, old);
        authority = next(authority);
        assert_eq!((&authority.signing.certificate, authority.other.as_ref()), (&new, Some(&old)));
        authority = next(authority);
        assert_eq!((&authority.signing.certificate, authority.other.as_ref()), (&new, None));
    }
}
