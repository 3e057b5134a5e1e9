//! Applies revocation to clients behind a proxy, of whose certificate only the common name is known.
//!
//! The name of a revoked or inactive certificate is blocked, except while a trusted certificate that has not expired
//! shares it. Otherwise a device could never use a replacement. A certificate on a revocation list counts as revoked.

use crate::{
    client::{PROXY_ISSUER, certificate_from_proxy},
    issuers::fixed_serial,
    listed::ListedCertificates,
};
use parking_lot::Mutex;
use rollcall_cluster::{ClusterState, DeviceCertificate, RevocationList, SerialSet};
use rollcall_contracts::{FINGERPRINT_BYTES, wall_clock};
use std::collections::{BTreeMap, HashMap};

/// The Unix time in seconds after which a name is blocked, by its fingerprint from [`certificate_from_proxy`].
type Deadlines = HashMap<[u8; FINGERPRINT_BYTES], u64>;

/// Caches the blocked names until the certificates may have changed.
#[derive(Debug, Default)]
pub struct BlockedProxyNames(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    revision: u64,
    /// A registration changes only this number, not the revision.
    certificates: usize,
    names: Deadlines,
}

impl BlockedProxyNames {
    #[must_use]
    pub fn contains(&self, state: &ClusterState, fingerprint: &[u8]) -> bool {
        let access = state.access();
        let revision = state.permissions_revision();
        let certificates = access.certificates().len();
        let mut cache = self.0.lock();
        if (cache.revision, cache.certificates) != (revision, certificates) {
            let listed = ListedCertificates::new(state);
            let names =
                deadlines(access.certificates(), |id| access.is_certificate_trusted(id), |one| listed.contains(one));
            *cache = Cache { revision, certificates, names };
        }

        cache.names.get(fingerprint).is_some_and(|after_s| has_passed(*after_s))
    }
}

/// Returns a list that revokes each [`certificate_from_proxy`] whose name is blocked once `proposed` is stored.
#[must_use]
pub fn proxy_names_blocked_with(state: &ClusterState, proposed: &RevocationList) -> RevocationList {
    let others = state.revocation_lists().iter().filter(|list| list.id != proposed.id);
    let access = state.access();
    let listed = ListedCertificates::with_lists(state, others.chain([proposed]).collect());
    let names = deadlines(access.certificates(), |id| access.is_certificate_trusted(id), |one| listed.contains(one));
    let blocked = names.into_iter().filter(|(_, after_s)| has_passed(*after_s));
    let serials = SerialSet::new(blocked.map(|(fingerprint, _)| fixed_serial(&fingerprint)).collect());
    RevocationList { issuer: PROXY_ISSUER, serials, ..RevocationList::default() }
}

fn has_passed(deadline_s: u64) -> bool {
    wall_clock().unix_ms() / 1000 > deadline_s
}

fn deadlines(
    certificates: &BTreeMap<String, DeviceCertificate>,
    is_trusted: impl Fn(&str) -> bool,
    is_listed: impl Fn(&DeviceCertificate) -> bool,
) -> Deadlines {
    let blocked = certificates.values().filter(|one| one.is_blocked() || is_listed(one));
    let mut names: HashMap<&str, u64> = blocked.map(|one| (one.common_name.as_str(), 0)).collect();
    for (id, certificate) in certificates {
        if let Some(after_s) = names.get_mut(certificate.common_name.as_str())
            && is_trusted(id)
            && !is_listed(certificate)
        {
            *after_s = certificate.not_after_s.max(*after_s);
        }
    }

    names.into_iter().map(|(name, after_s)| (certificate_from_proxy(name).fingerprint, after_s)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::CertificateState::{Active, Inactive, PendingActivation, Revoked};

    #[test]
    fn a_name_is_blocked_once_its_last_active_certificate_expires() {
        for (states, expected) in [
            ([Active, PendingActivation, Active], None),
            ([Revoked, PendingActivation, Revoked], Some(0)),
            ([Inactive, Inactive, Inactive], Some(0)),
            ([Active, Active, Revoked], Some(200)),
        ] {
            let mut all: BTreeMap<String, DeviceCertificate> = BTreeMap::new();
            for (state, not_after_s) in states.into_iter().zip([100_u64, 200, 300]) {
                let certificate = DeviceCertificate {
                    serial: String::new(),
                    common_name: "meter".to_owned(),
                    authority: String::new(),
                    client_id: None,
                    state,
                    just_in_time: false,
                    not_before_s: 0,
                    not_after_s,
                    registered_at: Default::default(),
                    changed_at: Default::default(),
                };
                all.insert(not_after_s.to_string(), certificate);
            }

            let names = deadlines(&all, |id| all[id].state == Active, |_| false);
            let listed = deadlines(&all, |id| all[id].state == Active, |_| true);
            assert_eq!(listed.get(&certificate_from_proxy("meter").fingerprint), Some(&0), "{states:?}");
            assert_eq!(names.get(&certificate_from_proxy("meter").fingerprint).copied(), expected, "{states:?}");
        }
    }
}
