//! Applies changes from the management API, and records them in the audit log.

use crate::{
    AccessState, ApiToken, AuditAction, Authority, BLOCK_RULES_MAX, BlockRule, ClusterOutcome, ClusterRefusal,
    ClusterState, DeviceCertificate, ManagedChange, ManagedRequest, Policy, ResourceChange, Role, TOKENS_MAX, User,
    state::limit_reached,
};
use rollcall_types::NodeId;

impl ClusterState {
    #[must_use]
    pub fn access(&self) -> &AccessState {
        &self.access
    }

    /// Attaches the access state that was loaded from a snapshot.
    #[must_use]
    pub fn with_access(self, access: AccessState) -> Self {
        ClusterState { access, ..self }
    }

    pub(crate) fn apply_managed_request(&mut self, managed: ManagedRequest) -> Result<ClusterOutcome, ClusterRefusal> {
        let ManagedRequest { by, request, only_if, change } = managed;
        self.ensure_not_restoring()?;
        // The proposer retried after an unknown outcome, and the first attempt was applied.
        if self.access.audit.iter().rev().any(|record| record.request == request && record.by == by) {
            return Ok(ClusterOutcome::Done);
        }
        if !only_if.is_met_by(self.tag_of(&change)) {
            return Err(ClusterRefusal::ConditionFailed);
        }
        let described = (change.action(), change.object(), change.detail());
        let outcome = self.apply_managed_change(change)?;
        if outcome == ClusterOutcome::Done {
            self.access.append_audit_record(self.real_now(), by, request, described);
        }
        Ok(outcome)
    }

    /// Returns the version hash (like an ETag) of the object that the change affects, if the object exists.
    fn tag_of(&self, change: &ManagedChange) -> Option<u64> {
        let of_user = |name: &String| self.users.get(name).map(User::tag);
        let of_policy = |name: &String| self.policies().iter().find(|policy| policy.name == *name).map(Policy::tag);
        match change {
            ManagedChange::PutUser(user) => of_user(&user.username),
            ManagedChange::SetUserRole { username, .. }
            | ManagedChange::SetUserPassword { username, .. }
            | ManagedChange::DeleteUser { username }
            | ManagedChange::SetScramKeys { username, .. } => of_user(username),
            ManagedChange::PutPolicy(policy) => of_policy(&policy.name),
            ManagedChange::DeletePolicy { name } | ManagedChange::MovePolicy { name, .. } => of_policy(name),
            ManagedChange::PutBlockRule(rule) => self.access.block_rules.get(&rule.name).map(BlockRule::tag),
            ManagedChange::DeleteBlockRule { name } => self.access.block_rules.get(name).map(BlockRule::tag),
            ManagedChange::AddToken(token) => self.access.tokens.get(&token.id).map(ApiToken::tag),
            ManagedChange::DeleteToken { id } => self.access.tokens.get(id).map(ApiToken::tag),
            ManagedChange::Leave { node } | ManagedChange::Drain { node, .. } => self.members.get(node).map(|_| node.0),
            ManagedChange::Note { .. }
            | ManagedChange::ChangeResources(_)
            | ManagedChange::ImportUsers(_)
            | ManagedChange::DeleteUsers(_)
            | ManagedChange::ChangeUsers(_)
            | ManagedChange::SetPolicies(_)
            | ManagedChange::ImportPolicies(_) => None,
            ManagedChange::ReplacePolicies(_) => Some(self.policies_tag()),
            ManagedChange::PutResource(put) => self.resources.get(&put.key).map(|stored| stored.tag),
            ManagedChange::DeleteResource(key) => self.resources.get(key).map(|stored| stored.tag),
            ManagedChange::RegisterAuthority { id, .. }
            | ManagedChange::SetAuthorityActive { id, .. }
            | ManagedChange::DeleteAuthority { id } => self.access.authorities.get(id).map(Authority::tag),
            ManagedChange::RegisterCertificate { id, .. }
            | ManagedChange::SetCertificateState { id, .. }
            | ManagedChange::DeleteCertificate { id } => self.access.certificates.get(id).map(DeviceCertificate::tag),
        }
    }

    fn apply_managed_change(&mut self, change: ManagedChange) -> Result<ClusterOutcome, ClusterRefusal> {
        match change {
            ManagedChange::PutUser(user) => {
                self.ensure_admin_remains(&user.username, Some(user.role))?;
                self.put_user(user)
            }
            ManagedChange::SetUserRole { username, role } => {
                self.ensure_admin_remains(&username, Some(role))?;
                let user = self.users.get(&username).ok_or(ClusterRefusal::UnknownUser)?;
                self.put_user(User { role, ..user.clone() })
            }
            ManagedChange::SetUserPassword { username, password_hash } => {
                let user = self.users.get(&username).ok_or(ClusterRefusal::UnknownUser)?;
                self.put_user(User { password_hash: password_hash.0, ..user.clone() })
            }
            ManagedChange::DeleteUser { username } => {
                self.ensure_admin_remains(&username, None)?;
                self.delete_user(&username)
            }
            ManagedChange::PutPolicy(policy) => self.put_policy(*policy),
            ManagedChange::DeletePolicy { name } => self.delete_policy(&name),
            ManagedChange::MovePolicy { name, to } => self.move_policy(&name, to),
            ManagedChange::PutBlockRule(rule) => self.put_block_rule(*rule),
            ManagedChange::DeleteBlockRule { name } => {
                self.access.block_rules.remove(&name).ok_or(ClusterRefusal::UnknownBlockRule)?;
                Ok(self.bump_access_revision())
            }
            ManagedChange::AddToken(token) => self.add_token(*token),
            ManagedChange::DeleteToken { id } => {
                self.access.tokens.remove(&id).ok_or(ClusterRefusal::UnknownToken)?;
                Ok(self.bump_access_revision())
            }
            ManagedChange::Leave { node } => self.leave(node),
            ManagedChange::Note { deed: deed @ AuditAction::ConfirmBackup, .. } => {
                self.ensure_format_adopted(deed.format_version())?;
                self.last_backup_at = Some(self.real_now());
                Ok(ClusterOutcome::Done)
            }
            ManagedChange::Note { .. } => Ok(ClusterOutcome::Done),
            ManagedChange::Drain { node, drain: true } => self.drain(node),
            ManagedChange::Drain { node, drain: false } => match self.access.draining.remove(&node) {
                true => Ok(ClusterOutcome::Done),
                false => Ok(ClusterOutcome::Unchanged),
            },
            ManagedChange::SetScramKeys { username, password_hash, keys } => {
                self.set_scram_keys(username, &password_hash.0, keys)
            }
            ManagedChange::RegisterAuthority { id, authority } => self.register_authority(id, *authority),
            ManagedChange::SetAuthorityActive { id, active } => self.set_authority_active(&id, active),
            ManagedChange::DeleteAuthority { id } => self.delete_authority(&id),
            ManagedChange::RegisterCertificate { id, certificate } => self.register_certificate(id, *certificate),
            ManagedChange::SetCertificateState { id, state } => self.set_certificate_state(&id, state),
            ManagedChange::DeleteCertificate { id } => self.delete_certificate(&id),
            ManagedChange::PutResource(put) => self.change_resources(ResourceChange::Put(*put).into()),
            ManagedChange::DeleteResource(key) => self.change_resources(ResourceChange::Delete(key).into()),
            ManagedChange::ChangeResources(batch) => self.change_resources(batch),
            ManagedChange::ImportUsers(import) => self.import_users(import),
            ManagedChange::ImportPolicies(import) => self.import_policies(import),
            ManagedChange::SetPolicies(set) => self.set_policies(&set),
            ManagedChange::DeleteUsers(names) => self.delete_users(names),
            ManagedChange::ChangeUsers(batch) => super::user_batch::apply(self, batch),
            ManagedChange::ReplacePolicies(policies) => self.replace_policies(policies),
        }
    }

    /// Drains a member. Another member must remain that is alive and neither leaving nor drained.
    fn drain(&mut self, node: NodeId) -> Result<ClusterOutcome, ClusterRefusal> {
        if !self.members.contains_key(&node) {
            return Err(ClusterRefusal::UnknownMember { node });
        }
        if self.access.draining.contains(&node) {
            return Ok(ClusterOutcome::Unchanged);
        }
        let serves = |(other, member): (&NodeId, &crate::Member)| {
            *other != node
                && member.live_incarnation().is_some()
                && !member.leaving
                && !self.access.draining.contains(other)
        };
        if !self.members.iter().any(serves) {
            return Err(ClusterRefusal::LastMember);
        }
        self.access.draining.insert(node);
        Ok(ClusterOutcome::Done)
    }

    #[must_use]
    pub fn is_draining(&self, node: NodeId) -> bool {
        self.access.draining.contains(&node)
    }

    /// Rejects deleting or demoting the last administrator, which would lock operators out. A cluster without an
    /// administrator is not affected.
    fn ensure_admin_remains(&self, username: &str, role: Option<Role>) -> Result<(), ClusterRefusal> {
        let is_admin = |user: &User| user.role == Role::Admin;
        let was_admin = self.users.get(username).is_some_and(is_admin);
        let others = || self.users.values().any(|user| is_admin(user) && user.username != username);
        if was_admin && role != Some(Role::Admin) && !others() { Err(ClusterRefusal::LastAdmin) } else { Ok(()) }
    }

    fn put_block_rule(&mut self, rule: BlockRule) -> Result<ClusterOutcome, ClusterRefusal> {
        match self.access.block_rules.get(&rule.name) {
            Some(present) if *present == rule => return Ok(ClusterOutcome::Unchanged),
            None if self.access.block_rules.len() >= BLOCK_RULES_MAX => return Err(limit_reached(BLOCK_RULES_MAX)),
            _ => {}
        }
        self.access.block_rules.insert(rule.name.clone(), rule);
        Ok(self.bump_access_revision())
    }

    fn add_token(&mut self, token: ApiToken) -> Result<ClusterOutcome, ClusterRefusal> {
        match self.access.tokens.get(&token.id) {
            Some(present) if *present == token => return Ok(ClusterOutcome::Unchanged),
            // Token ids are random, so an existing token with this id is a collision and must not be replaced.
            Some(_) => return Err(ClusterRefusal::ConditionFailed),
            None if self.access.tokens.len() >= TOKENS_MAX => return Err(limit_reached(TOKENS_MAX)),
            None => {}
        }
        self.access.tokens.insert(token.id.clone(), token);
        Ok(self.bump_access_revision())
    }
}
