//! The registered certificate authorities and device certificates. This module records which of them are trusted; it
//! does not parse or verify certificates.
//!
//! The id of an authority or a certificate is the hex-encoded SHA-256 hash of its DER encoding.

use crate::{
    AccessState, ClusterOutcome, ClusterRefusal, ClusterState, Condition, ManagedChange, state::limit_reached,
};
use rollcall_types::ClusterTime;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The maximum number of registered certificate authorities. All replicas must use the same value.
pub const AUTHORITIES_MAX: usize = 32;
/// The maximum number of registered device certificates. All replicas must use the same value.
pub const DEVICE_CERTIFICATES_MAX: usize = 100_000;

/// A certificate authority that is registered to sign client certificates.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Authority {
    pub der: Vec<u8>,
    /// The subject's common name, or empty if there is none.
    pub common_name: String,
    /// If false, clients with a certificate from this authority cannot connect.
    pub active: bool,
    /// The start of the validity period, in seconds since the Unix epoch.
    pub not_before_s: u64,
    /// The end of the validity period, in seconds since the Unix epoch.
    pub not_after_s: u64,
    pub registered_at: ClusterTime,
    pub changed_at: ClusterTime,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("common_name", &self.common_name)
            .field("active", &self.active)
            .finish_non_exhaustive()
    }
}

/// Whether a device may connect with its certificate.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum CertificateState {
    Active,
    /// The certificate is disabled and can be activated again.
    Inactive,
    /// The certificate is disabled permanently.
    Revoked,
    /// The certificate was registered when the device first connected and has not been activated yet.
    PendingActivation,
}

impl CertificateState {
    /// Returns the name used in the management API and the audit log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CertificateState::Active => "ACTIVE",
            CertificateState::Inactive => "INACTIVE",
            CertificateState::Revoked => "REVOKED",
            CertificateState::PendingActivation => "PENDING_ACTIVATION",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct DeviceCertificate {
    /// The hex-encoded serial number.
    pub serial: String,
    /// The subject's common name, or empty if there is none.
    pub common_name: String,
    /// The id of the authority that signed the certificate.
    pub authority: String,
    /// The only client id that may use the certificate. `None` allows any client id.
    pub client_id: Option<String>,
    pub state: CertificateState,
    /// True if the certificate was registered automatically when the device first connected.
    pub just_in_time: bool,
    /// The start of the validity period, in seconds since the Unix epoch.
    pub not_before_s: u64,
    /// The end of the validity period, in seconds since the Unix epoch.
    pub not_after_s: u64,
    pub registered_at: ClusterTime,
    pub changed_at: ClusterTime,
}

impl AccessState {
    #[must_use]
    pub fn authorities(&self) -> &BTreeMap<String, Authority> {
        &self.authorities
    }

    #[must_use]
    pub fn certificates(&self) -> &BTreeMap<String, DeviceCertificate> {
        &self.certificates
    }

    /// Returns true if both the certificate and its authority are active, so that a device may connect with it.
    #[must_use]
    pub fn is_certificate_trusted(&self, id: &str) -> bool {
        self.certificates.get(id).is_some_and(|certificate| {
            certificate.state == CertificateState::Active
                && self.authorities.get(&certificate.authority).is_some_and(|authority| authority.active)
        })
    }
}

impl ClusterState {
    /// Returns the precondition with which to propose a management API change.
    ///
    /// Rejects the deletion of a revoked certificate until it expires, because a node with just-in-time registration
    /// would register it again as a new device. The proposer must check this: the state machine accepts such a
    /// deletion, and its rules cannot change.
    pub fn precondition_for(&self, only_if: Condition, change: &ManagedChange) -> Result<Condition, ClusterRefusal> {
        let ManagedChange::DeleteCertificate { id } = change else { return Ok(only_if) };
        let Some(certificate) = self.access.certificates.get(id) else { return Ok(only_if) };
        let expired = certificate.not_after_s.saturating_mul(1_000) <= self.real_now().0;
        match only_if {
            _ if certificate.state == CertificateState::Revoked && !expired => Err(ClusterRefusal::CertificateRevoked),
            // Require the certificate to be unchanged, so that the deletion fails if the certificate is revoked before
            // the deletion is applied.
            Condition::Always | Condition::Present => Ok(Condition::Tagged(vec![certificate.tag()])),
            other => Ok(other),
        }
    }

    pub(crate) fn register_authority(
        &mut self,
        id: String,
        authority: Authority,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        let now = self.real_now();
        let known = &mut self.access.authorities;
        if known.contains_key(&id) {
            return Ok(ClusterOutcome::Unchanged);
        }
        if known.len() >= AUTHORITIES_MAX {
            return Err(limit_reached(AUTHORITIES_MAX));
        }
        known.insert(id, Authority { registered_at: now, changed_at: now, ..authority });
        Ok(self.bump_access_revision())
    }

    pub(crate) fn set_authority_active(&mut self, id: &str, active: bool) -> Result<ClusterOutcome, ClusterRefusal> {
        let now = self.real_now();
        let authority = self.access.authorities.get_mut(id).ok_or(ClusterRefusal::UnknownAuthority)?;
        if authority.active == active {
            return Ok(ClusterOutcome::Unchanged);
        }
        (authority.active, authority.changed_at) = (active, now);
        Ok(self.bump_access_revision())
    }

    /// Deletes an authority, unless it signed a registered certificate.
    pub(crate) fn delete_authority(&mut self, id: &str) -> Result<ClusterOutcome, ClusterRefusal> {
        if !self.access.authorities.contains_key(id) {
            return Err(ClusterRefusal::UnknownAuthority);
        }
        if self.access.certificates.values().any(|certificate| certificate.authority == id) {
            return Err(ClusterRefusal::AuthorityInUse);
        }
        self.access.authorities.remove(id);
        Ok(self.bump_access_revision())
    }

    pub(crate) fn register_certificate(
        &mut self,
        id: String,
        certificate: DeviceCertificate,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        if self.access.certificates.contains_key(&id) {
            return Ok(ClusterOutcome::Unchanged);
        }
        if !self.access.authorities.contains_key(&certificate.authority) {
            return Err(ClusterRefusal::UnknownAuthority);
        }
        if self.access.certificates.len() >= DEVICE_CERTIFICATES_MAX {
            return Err(limit_reached(DEVICE_CERTIFICATES_MAX));
        }
        let now = self.real_now();
        let certificate = DeviceCertificate { registered_at: now, changed_at: now, ..certificate };
        self.access.certificates.insert(id, certificate);
        Ok(self.bump_access_revision())
    }

    /// Sets the state of a certificate. A revocation cannot be undone.
    pub(crate) fn set_certificate_state(
        &mut self,
        id: &str,
        state: CertificateState,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        let now = self.real_now();
        let certificate = self.access.certificates.get_mut(id).ok_or(ClusterRefusal::UnknownCertificate)?;
        if certificate.state == state {
            return Ok(ClusterOutcome::Unchanged);
        }
        if certificate.state == CertificateState::Revoked {
            return Err(ClusterRefusal::CertificateRevoked);
        }
        (certificate.state, certificate.changed_at) = (state, now);
        Ok(self.bump_access_revision())
    }

    pub(crate) fn delete_certificate(&mut self, id: &str) -> Result<ClusterOutcome, ClusterRefusal> {
        self.access.certificates.remove(id).ok_or(ClusterRefusal::UnknownCertificate)?;
        Ok(self.bump_access_revision())
    }
}
