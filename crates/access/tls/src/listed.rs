//! Applies the stored revocation lists to registered certificates, of which only the CA and the serial are stored.

use crate::{
    issuers::{KnownIssuer, chain_of_authority, fixed_serial},
    list_scope::ListScopes,
};
use rollcall_cluster::{ClusterState, DeviceCertificate, IssuedSerial, IssuerId, RevocationList};
use std::collections::BTreeMap;

#[derive(Debug)]
pub struct ListedCertificates<'a> {
    lists: Vec<&'a RevocationList>,
    scopes: ListScopes,
    /// The id of each registered CA in lists, and whether a registered CA above it has revoked it.
    authorities: BTreeMap<&'a str, (IssuerId, bool)>,
}

impl<'a> ListedCertificates<'a> {
    #[must_use]
    pub fn new(state: &'a ClusterState) -> Self {
        Self::with_lists(state, state.revocation_lists().iter().collect())
    }

    pub(crate) fn with_lists(state: &'a ClusterState, lists: Vec<&'a RevocationList>) -> Self {
        let mut listed = ListedCertificates { lists, scopes: ListScopes::default(), authorities: BTreeMap::new() };
        if listed.lists.is_empty() {
            return listed;
        }

        let (ids, parsed) = registered_authorities(state);
        let known: Vec<&KnownIssuer> = parsed.iter().collect();
        listed.scopes = ListScopes::new(&parsed);

        for (id, issuer) in ids.into_iter().zip(&parsed) {
            let is_revoked = listed.revokes(&chain_of_authority(issuer, &known));
            listed.authorities.insert(id, (issuer.id, is_revoked));
        }

        listed
    }

    #[must_use]
    pub fn contains(&self, certificate: &DeviceCertificate) -> bool {
        let Some(&(issuer, is_revoked)) = self.authorities.get(certificate.authority.as_str()) else { return false };
        let serial = fixed_serial(&hex::decode(&certificate.serial).unwrap_or_default());

        let mut issuers = self.scopes.families(&issuer).iter().copied().chain([issuer]);

        is_revoked || issuers.any(|issuer| self.revokes(&[IssuedSerial { issuer, serial }]))
    }

    /// Returns true if a registered CA above the registered CA with this id has revoked it.
    #[must_use]
    pub fn contains_authority(&self, id: &str) -> bool {
        self.authorities.get(id).is_some_and(|(_, is_revoked)| *is_revoked)
    }

    fn revokes(&self, chain: &[IssuedSerial]) -> bool {
        self.lists.iter().any(|list| self.scopes.revokes(list, chain))
    }
}

fn registered_authorities(state: &ClusterState) -> (Vec<&str>, Vec<KnownIssuer>) {
    let registered = state.access().authorities().iter();

    registered.filter_map(|(id, one)| Some((id.as_str(), KnownIssuer::parse(&one.der)?))).unzip()
}

/// Returns true if a registered CA above this CA certificate (DER) has revoked it.
#[must_use]
pub fn is_authority_listed(state: &ClusterState, der: &[u8]) -> bool {
    let Some(authority) = KnownIssuer::parse(der) else { return false };
    let (_, parsed) = registered_authorities(state);
    let known: Vec<&KnownIssuer> = parsed.iter().collect();

    ListedCertificates::new(state).revokes(&chain_of_authority(&authority, &known))
}
