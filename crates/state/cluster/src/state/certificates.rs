//! Registers, changes and deletes certificate authorities and device certificates.

use crate::{
    AUTHORITIES_MAX, Authority, CertificateState, ClusterOutcome, ClusterRefusal, ClusterState, Condition,
    DEVICE_CERTIFICATES_MAX, DeviceCertificate, ManagedChange, state::limit_reached,
};

impl ClusterState {
    /// Returns the precondition with which to propose a management API change.
    ///
    /// Rejects the deletion of a revoked certificate until it expires, because a node with just-in-time registration
    /// would register it again as a new device. The proposer must check this: the state machine accepts such a
    /// deletion, and its rules cannot change.
    pub fn precondition_for(&self, only_if: Condition, change: &ManagedChange) -> Result<Condition, ClusterRefusal> {
        let ManagedChange::DeleteCertificate { id } = change else { return Ok(only_if) };
        let Some(certificate) = self.access.certificates.get(id) else { return Ok(only_if) };
        let expired = certificate.not_after_s.saturating_mul(1_000) <= self.real_now().unix_ms();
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
