//! Replaces the certificate between nodes, without a moment in which nodes or the operator reject each
//! other, even if the new one is of another CA. Pure.
//!
//! ```text
//!     trusted     old  ──▶  new, old  ──▶  new, old  ──▶  new
//!     in use      old       old            new            new
//! ```
//!
//! A step waits until all nodes have loaded the certificates of the previous one.

use k8s_openapi::ByteString;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::authority::validity;
use super::{AUTHORITIES, CERTIFICATE, Data, KEY, bytes};

/// The certificates that the nodes get next, on the way from the current to the declared ones.
pub fn next(current: &Data, declared: &Data, are_loaded: bool, now: i64) -> Data {
    let trusted = authorities(current).filter(|trusted| !trusted.is_empty());
    let (Some(trusted), Some((from, until))) = (trusted, validity(bytes(current, CERTIFICATE))) else {
        // No node can have loaded this.
        return declared.clone();
    };
    let needed = authorities(declared).unwrap_or_default();
    let is_trusted = needed.iter().all(|authority| trusted.contains(authority));
    let is_in_use = [CERTIFICATE, KEY].iter().all(|key| current.get(*key) == declared.get(*key));
    if is_trusted && is_in_use && are_loaded {
        return declared.clone();
    }
    // A node that does not respond must not delay a renewal until the others have no certificate.
    let is_urgent = (until - now) * 10 < until - from;
    let may_replace = now >= until || (is_trusted && (are_loaded || is_urgent));
    let mut next = if is_in_use || may_replace { declared.clone() } else { current.clone() };
    let both = match is_trusted {
        true => ByteString(bytes(current, AUTHORITIES).to_vec()),
        false => trusting_both(declared, current),
    };
    next.insert(AUTHORITIES.to_owned(), both);
    next
}

/// The CAs of both certificates.
pub fn trusting_both(declared: &Data, current: &Data) -> ByteString {
    ByteString([bytes(declared, AUTHORITIES), bytes(current, AUTHORITIES)].join(&b'\n'))
}

/// The trusted CAs. None if the text is damaged.
pub fn authorities(data: &Data) -> Option<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(bytes(data, AUTHORITIES)).collect::<Result<_, _>>().ok()
}

#[cfg(test)]
mod tests {
    use super::super::authority::Authority;
    use super::*;
    use crate::cluster::certificates::for_nodes;
    use crate::dataplane::verify_peer;

    const NOW: i64 = 1_800_000_000;
    const DAY: i64 = 86_400;

    /// The certificate of a new CA.
    fn create(now: i64) -> Data {
        let authority = Authority::create(vec!["peer.trilith".to_owned()], now).unwrap();
        for_nodes(&authority.into_data())
    }

    fn accepts(node: &Data, other: &Data) -> bool {
        verify_peer(bytes(node, AUTHORITIES), bytes(other, CERTIFICATE), NOW).is_ok()
    }

    /// While a step is in progress, some nodes have the previous certificates and others the next ones.
    #[test]
    fn nodes_accept_each_other_during_each_step_to_another_ca() {
        let old = create(NOW);
        let new = create(NOW);
        assert!(!accepts(&old, &new) && !accepts(&new, &old));
        let mut steps = vec![old];
        while let Some(current) = steps.last().filter(|current| **current != new) {
            let next = next(current, &new, true, NOW);
            assert!(accepts(current, &next) && accepts(&next, current), "step {}", steps.len());
            assert!(steps.len() < 4, "too many steps");
            steps.push(next);
        }
        assert_eq!(steps.len(), 4);
        for step in steps.iter().skip(1) {
            assert_eq!(next(step, &new, false, NOW), *step, "a step must wait for all nodes");
        }
    }

    #[test]
    fn a_node_that_does_not_respond_delays_a_renewal_only_for_a_while() {
        let declared = create(NOW + 60 * DAY);
        let trusting = next(&create(NOW), &declared, false, NOW + 60 * DAY);
        let in_use =
            |now| next(&trusting, &declared, false, now).get(CERTIFICATE) == declared.get(CERTIFICATE);
        assert!(!in_use(NOW + 80 * DAY));
        assert!(in_use(NOW + 82 * DAY));
    }

    /// The operator may have been down for months.
    #[test]
    fn an_expired_certificate_is_replaced_at_once() {
        let old = create(NOW);
        let now = NOW + 200 * DAY;
        let declared = create(now);
        assert_eq!(next(&old, &declared, false, now).get(CERTIFICATE), declared.get(CERTIFICATE));
    }
}
