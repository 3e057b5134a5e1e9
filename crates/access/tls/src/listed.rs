//! Applies the stored revocation lists to registered certificates, of which only the CA and the serial are stored.

use crate::issuers::{KnownIssuer, chain, fixed_serial, issuer_id};
use rollcall_cluster::{ClusterState, DeviceCertificate, IssuedSerial, IssuerId, RevocationList};
use std::collections::BTreeMap;

#[derive(Debug)]
pub struct ListedCertificates<'a> {
    lists: Vec<&'a RevocationList>,
    /// The id of each registered CA in lists, and whether a registered CA above it has revoked it.
    authorities: BTreeMap<&'a str, (IssuerId, bool)>,
}

impl<'a> ListedCertificates<'a> {
    #[must_use]
    pub fn new(state: &'a ClusterState) -> Self {
        Self::with_lists(state, state.revocation_lists().iter().collect())
    }

    pub(crate) fn with_lists(state: &'a ClusterState, lists: Vec<&'a RevocationList>) -> Self {
        let mut authorities = BTreeMap::new();
        if !lists.is_empty() {
            let registered = state.access().authorities().iter();
            let parsed: Vec<(&str, KnownIssuer)> =
                registered.filter_map(|(id, one)| Some((id.as_str(), KnownIssuer::parse(&one.der)?))).collect();
            let known: Vec<&KnownIssuer> = parsed.iter().map(|(_, issuer)| issuer).collect();
            for (id, issuer) in &parsed {
                let above = chain(&issuer.der, &known, false).unwrap_or_default();
                authorities.insert(*id, (issuer.id, lists.iter().any(|list| list.revokes(&above))));
            }
        }
        ListedCertificates { lists, authorities }
    }

    #[must_use]
    pub fn contains(&self, certificate: &DeviceCertificate) -> bool {
        let Some(&(issuer, is_revoked)) = self.authorities.get(certificate.authority.as_str()) else { return false };
        let hex = &certificate.serial;
        let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        let raw: Vec<u8> = (0..hex.len()).step_by(2).filter_map(byte).collect();
        let link = IssuedSerial { issuer, serial: fixed_serial(&raw) };
        is_revoked || self.lists.iter().any(|list| list.revokes(&[link]))
    }
}

/// Returns true if a registered CA above this CA certificate (DER) has revoked it.
#[must_use]
pub fn is_authority_listed(state: &ClusterState, der: &[u8]) -> bool {
    let parsed: Vec<KnownIssuer> =
        state.access().authorities().values().filter_map(|one| KnownIssuer::parse(&one.der)).collect();
    let known: Vec<&KnownIssuer> = parsed.iter().collect();
    let mut above = chain(der, &known, false).unwrap_or_default();
    // A root's list does not apply to the root.
    let own_id = issuer_id(der);
    above.retain(|link| Some(link.issuer) != own_id);
    state.revocation_lists().iter().any(|list| list.revokes(&above))
}
