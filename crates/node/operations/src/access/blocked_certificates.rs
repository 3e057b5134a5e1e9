//! Decides whether a presented certificate is revoked or inactive, for logins and open connections alike.

use parking_lot::{Mutex, MutexGuard};
use rollcall_cluster::{ClusterState, DeviceCertificate, IssuerId};
use rollcall_contracts::{ClientCertificate, certificate_id};
use rollcall_tls::{BlockedProxyNames, Certificates};
use std::{collections::BTreeMap, sync::Arc};

#[derive(Default)]
pub(super) struct BlockedCertificates {
    index: Mutex<Index>,
    names: BlockedProxyNames,
    /// `None` on a node without TLS listeners, which sees only the names that a proxy reports.
    listeners: Option<Arc<Certificates>>,
}

/// The registered certificates that are revoked or inactive, for one revision of the access settings.
#[derive(Default)]
struct Index {
    revision: u64,
    by_serial: BTreeMap<String, Vec<DeviceCertificate>>,
    /// Keyed by authority id.
    issuers: BTreeMap<String, IssuerId>,
}

impl BlockedCertificates {
    pub(super) fn new(listeners: Option<Arc<Certificates>>) -> Self {
        BlockedCertificates { listeners, ..BlockedCertificates::default() }
    }

    pub(super) fn contains(&self, state: &ClusterState, certificate: &ClientCertificate) -> bool {
        if certificate.fields.is_name_only() {
            return self.names.contains(state, &certificate.fingerprint);
        }

        let registered = state.access().certificates().get(&certificate_id(&certificate.fingerprint));
        registered.is_some_and(DeviceCertificate::is_blocked)
            || self.listeners.as_ref().is_some_and(|one| one.is_listed(state.revocation_lists(), certificate))
            || self.contains_other_encoding(state, certificate)
            || self.has_lost_authority(state, certificate)
    }

    /// Returns true if the registered CA that verified the certificate is inactive or deleted, or if a CA above it has
    /// left its file, and no trusted CA above the certificate remains.
    fn has_lost_authority(&self, state: &ClusterState, certificate: &ClientCertificate) -> bool {
        let is_active = |id: &str| state.access().authorities().get(id).is_some_and(|one| one.active);
        let is_withdrawn = match certificate.authority {
            Some(authority) => !is_active(&certificate_id(&authority)),
            None => self.listeners.as_ref().is_some_and(|one| one.withdrawals().affect(&certificate.chain)),
        };
        if !is_withdrawn {
            return false;
        }

        let is_above = |issuer: &IssuerId| certificate.chain.iter().any(|link| link.issuer == *issuer);
        if self.index(state).issuers.iter().any(|(id, issuer)| is_above(issuer) && is_active(id)) {
            return false;
        }

        !self.listeners.as_ref().is_some_and(|one| one.is_below_client_authority(certificate))
    }

    /// Returns true if a revoked or inactive certificate has this registered CA and serial number.
    pub(super) fn contains_serial(&self, state: &ClusterState, authority: &str, serial: &str) -> bool {
        self.index(state).by_serial.get(serial).is_some_and(|all| all.iter().any(|one| one.authority == authority))
    }

    /// The holder of a certificate can rewrite its ECDSA signature in a second valid form, which changes the
    /// fingerprint. The name and date are compared too, because some scripts give every device the same serial.
    fn contains_other_encoding(&self, state: &ClusterState, certificate: &ClientCertificate) -> bool {
        let index = self.index(state);
        let has_issuer = |authority: &str| {
            certificate.authority.is_some_and(|own| certificate_id(&own) == authority)
                || certificate.chain.iter().any(|link| index.issuers.get(authority) == Some(&link.issuer))
        };

        index.by_serial.get(&certificate.serial).into_iter().flatten().any(|one| {
            one.not_before_s == certificate.not_before_s
                && one.common_name == certificate.fields.common_name.as_deref().unwrap_or_default()
                && has_issuer(&one.authority)
        })
    }

    fn index(&self, state: &ClusterState) -> MutexGuard<'_, Index> {
        let mut index = self.index.lock();
        if index.revision != state.permissions_revision() {
            *index = Index { revision: state.permissions_revision(), ..Index::default() };
            for one in state.access().certificates().values().filter(|one| one.is_blocked()) {
                index.by_serial.entry(one.serial.clone()).or_default().push(one.clone());
            }

            for (id, authority) in state.access().authorities() {
                index.issuers.extend(rollcall_tls::issuer_id(&authority.der).map(|issuer| (id.clone(), issuer)));
            }
        }

        index
    }
}
