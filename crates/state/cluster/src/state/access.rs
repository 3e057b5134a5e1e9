//! Changes certificate authorities, device certificates, block rules and API tokens.

use crate::{
    AUTHORITIES_MAX, AccessState, ApiToken, Authority, BLOCK_RULES_MAX, BlockRule, CertificateState, ClusterOutcome,
    ClusterRefusal, DEVICE_CERTIFICATES_MAX, DeviceCertificate, FLEET_KIND, ResourceKey, Resources, SIGN_INS_MAX,
    SIGN_INS_PER_PERSON_MAX, TOKENS_MAX,
    state::{ChangeResult, limit_reached},
};
use rollcall_types::WallTime;
use std::sync::Arc;

impl AccessState {
    pub(crate) fn register_authority(&mut self, id: String, authority: Authority, now: WallTime) -> ChangeResult {
        let known = &mut self.authorities;
        if known.contains_key(&id) {
            return Ok(ClusterOutcome::Unchanged);
        }

        if known.len() >= AUTHORITIES_MAX {
            return Err(limit_reached(AUTHORITIES_MAX));
        }

        known.insert(id, Authority { registered_at: now, changed_at: now, ..authority });
        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn set_authority_active(&mut self, id: &str, active: bool, now: WallTime) -> ChangeResult {
        let authority = self.authorities.get_mut(id).ok_or(ClusterRefusal::UnknownAuthority)?;
        if authority.active == active {
            return Ok(ClusterOutcome::Unchanged);
        }
        authority.active = active;
        authority.changed_at = now;
        Ok(ClusterOutcome::Done)
    }

    /// Deletes an authority, unless it signed a registered certificate.
    pub(crate) fn delete_authority(&mut self, id: &str) -> ChangeResult {
        if !self.authorities.contains_key(id) {
            return Err(ClusterRefusal::UnknownAuthority);
        }

        if self.certificates.values().any(|certificate| certificate.authority == id) {
            return Err(ClusterRefusal::AuthorityInUse);
        }

        self.authorities.remove(id);
        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn register_certificate(
        &mut self,
        id: String,
        certificate: DeviceCertificate,
        now: WallTime,
    ) -> ChangeResult {
        if self.certificates.contains_key(&id) {
            return Ok(ClusterOutcome::Unchanged);
        }

        if !self.authorities.contains_key(&certificate.authority) {
            return Err(ClusterRefusal::UnknownAuthority);
        }

        if self.certificates.len() >= DEVICE_CERTIFICATES_MAX {
            return Err(limit_reached(DEVICE_CERTIFICATES_MAX));
        }

        let certificate = DeviceCertificate { registered_at: now, changed_at: now, ..certificate };
        self.certificates.insert(id, certificate);
        Ok(ClusterOutcome::Done)
    }

    /// Sets the state of a certificate. A revocation cannot be undone.
    pub(crate) fn set_certificate_state(&mut self, id: &str, state: CertificateState, now: WallTime) -> ChangeResult {
        let certificate = self.certificates.get_mut(id).ok_or(ClusterRefusal::UnknownCertificate)?;
        if certificate.state == state {
            return Ok(ClusterOutcome::Unchanged);
        }

        if certificate.state == CertificateState::Revoked {
            return Err(ClusterRefusal::CertificateRevoked);
        }

        certificate.state = state;
        certificate.changed_at = now;
        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn delete_certificate(&mut self, id: &str) -> ChangeResult {
        self.certificates.remove(id).ok_or(ClusterRefusal::UnknownCertificate)?;
        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn put_block_rule(&mut self, rule: BlockRule) -> ChangeResult {
        match self.block_rules.get(&rule.name) {
            Some(present) if *present == rule => return Ok(ClusterOutcome::Unchanged),
            None if self.block_rules.len() >= BLOCK_RULES_MAX => return Err(limit_reached(BLOCK_RULES_MAX)),
            _ => {}
        }
        self.block_rules.insert(rule.name.clone(), rule);
        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn add_token(&mut self, token: ApiToken) -> ChangeResult {
        match self.tokens.get(&token.id) {
            Some(present) if *present == token => return Ok(ClusterOutcome::Unchanged),
            // Token ids are random, so an existing token with this id is a collision and must not be replaced.
            Some(_) => return Err(ClusterRefusal::ConditionFailed),
            None => {}
        }

        let of_same_person = self.tokens.values().filter(|other| {
            token.sign_in.as_ref().zip(other.sign_in.as_ref()).is_some_and(|(new, old)| new.is_same_person(old))
        });
        let max = if token.sign_in.is_some() { SIGN_INS_MAX } else { TOKENS_MAX };

        if of_same_person.clone().count() >= SIGN_INS_PER_PERSON_MAX {
            let oldest = of_same_person.min_by_key(|other| other.created_at.unix_ms()).map(|other| other.id.clone());
            self.tokens.remove(&oldest.unwrap_or_default());
        } else if self.tokens.values().filter(|other| other.sign_in.is_some() == token.sign_in.is_some()).count() >= max
        {
            return Err(limit_reached(max));
        }

        self.tokens.insert(token.id.clone(), token);
        Ok(ClusterOutcome::Done)
    }

    /// Keeps tokens from inheriting a later fleet with the name of a deleted one. Returns true if a token changed.
    pub(crate) fn forget_deleted_fleets(&mut self, resources: &Resources) -> bool {
        let exists = |name: &String| resources.get(&ResourceKey::new(FLEET_KIND, name)).is_some();
        let mut has_changed = false;
        for fleets in self.tokens.values_mut().filter_map(|token| token.restriction.fleets.as_mut()) {
            if !fleets.iter().all(exists) {
                Arc::make_mut(fleets).retain(exists);
                has_changed = true;
            }
        }

        has_changed
    }

    pub(crate) fn delete_block_rule(&mut self, name: &str) -> ChangeResult {
        self.block_rules.remove(name).ok_or(ClusterRefusal::UnknownBlockRule)?;
        Ok(ClusterOutcome::Done)
    }

    pub(crate) fn delete_token(&mut self, id: &str) -> ChangeResult {
        self.tokens.remove(id).ok_or(ClusterRefusal::UnknownToken)?;
        Ok(ClusterOutcome::Done)
    }
}
