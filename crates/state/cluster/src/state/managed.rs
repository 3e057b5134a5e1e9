//! Plans and applies changes from the management API, and records them in the audit log.

use crate::{
    ApiToken, AuditAction, Authority, BlockRule, CertificateState, ClusterOutcome, ClusterRefusal, ClusterState,
    Condition, DeviceCertificate, FLEET_KIND, ManagedChange, ManagedRequest, PasswordHash, Policy, PolicyChange,
    PolicyImport, PolicyImportPlan, PolicyImportResult, ResourceBatch, ResourceChange, ResourceKey, Role, User,
    UserCredentials, UserImport, UserImportResult,
    access::managed::truncate_note,
    state::{ChangeResult, dependent_tokens, limit_reached, policies},
};
use rollcall_types::formats;
use std::collections::BTreeSet;

impl ClusterState {
    pub(crate) fn apply_managed_request(&mut self, managed: ManagedRequest) -> ChangeResult {
        let ManagedRequest { by, request, only_if, change } = managed;
        self.ensure_not_restoring()?;

        // The proposer retried after an unknown outcome, and the first attempt was applied.
        if self.access.audit.iter().rev().any(|record| record.request == request && record.by == by) {
            return Ok(ClusterOutcome::Done);
        }

        if !only_if.is_met_by(self.tag_of(&change)) {
            return Err(ClusterRefusal::ConditionFailed);
        }

        let format = self.format_version_in_use();
        let mut details = vec![change.detail(format)];
        if format >= formats::LIMIT_OVERRIDES {
            details.extend(super::limit_changes::describe(&self.resources, &change));
        }

        let revoked: Vec<String> = self.tokens_revoked_by(&change, &by.name).iter().map(|one| one.id.clone()).collect();
        if !revoked.is_empty() {
            details.push(truncate_note(&format!("revoked tokens {}", revoked.join(", ")), format));
        }
        details.retain(|detail| !detail.is_empty());

        let described = (change.action(), change.object(format), details.join("; "));
        let outcome = self.apply_managed_change(change)?;
        if outcome == ClusterOutcome::Done {
            for id in &revoked {
                self.access.tokens.remove(id);
            }

            self.access.append_audit_record(self.real_now(), by, request, described);
        }

        Ok(outcome)
    }

    /// Returns the tokens that end if the caller with the name `by` makes this change.
    #[must_use]
    pub fn tokens_revoked_by(&self, change: &ManagedChange, by: &str) -> Vec<&ApiToken> {
        // A token that deletes its creator is being rotated.
        let spared = matches!(change, ManagedChange::DeleteToken { .. }).then_some(by);

        dependent_tokens::descendants(self, dependent_tokens::revoked_creators(self, change, by), spared)
    }

    /// Returns the tokens that these callers have created, directly or through other tokens.
    #[must_use]
    pub fn tokens_created_by(&self, creators: BTreeSet<String>) -> Vec<&ApiToken> {
        dependent_tokens::descendants(self, creators, None)
    }

    /// Returns the version hash (like an ETag) of the object that the change affects, if the object exists.
    fn tag_of(&self, change: &ManagedChange) -> Option<u64> {
        let of_user = |name: &String| self.users.get(name).map(User::tag);
        let of_policy = |name: &String| self.policies().iter().find(|policy| policy.name == *name).map(Policy::tag);
        match change {
            ManagedChange::PutUser(user) => of_user(&user.username),
            ManagedChange::RotatePassword(rotation) => of_user(&rotation.username),
            ManagedChange::SetUserRole { username, .. }
            | ManagedChange::EndPasswordOverlap { username }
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
            | ManagedChange::SetReplicas { .. }
            | ManagedChange::ChangeResources(_)
            | ManagedChange::ImportUsers(_)
            | ManagedChange::DeleteUsers(_)
            | ManagedChange::ChangeUsers(_)
            | ManagedChange::SetPolicies(_)
            | ManagedChange::PutRevocationList(_)
            | ManagedChange::DeleteRevocationList { .. }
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

    pub(crate) fn apply_managed_change(&mut self, change: ManagedChange) -> ChangeResult {
        self.ensure_format_adopted(change.format_version())?;

        let now = self.real_now();
        let max = self.policies_max();
        match change {
            ManagedChange::PutUser(user) => {
                self.users_mut().ensure_admin_remains(&user.username, Some(user.role))?;
                self.users_mut().put_user(user)
            }
            ManagedChange::SetUserRole { username, role } => {
                self.users_mut().ensure_admin_remains(&username, Some(role))?;
                let user = self.users.get(&username).cloned().ok_or(ClusterRefusal::UnknownUser)?;
                self.users_mut().put_user(User { role, ..user })
            }
            ManagedChange::SetUserPassword { username, password_hash } => {
                let user = self.users.get(&username).cloned().ok_or(ClusterRefusal::UnknownUser)?;
                self.users_mut().put_user(User { password_hash: password_hash.0, ..user })
            }
            ManagedChange::RotatePassword(rotation) => self.users_mut().rotate_password(*rotation),
            ManagedChange::EndPasswordOverlap { username } => self.users_mut().end_overlap(&username),
            ManagedChange::DeleteUser { username } => {
                self.users_mut().ensure_admin_remains(&username, None)?;
                self.users_mut().delete_user(&username)
            }
            ManagedChange::PutPolicy(policy) => self.change_policies(|stored| policies::put(stored, max, *policy)),
            ManagedChange::DeletePolicy { name } => self.change_policies(|stored| policies::delete(stored, &name)),
            ManagedChange::MovePolicy { name, to } => {
                self.change_policies(|stored| policies::move_to(stored, &name, to))
            }
            ManagedChange::PutBlockRule(rule) => self.change_access(|access| access.put_block_rule(*rule)),
            ManagedChange::DeleteBlockRule { name } => self.change_access(|access| access.delete_block_rule(&name)),
            ManagedChange::AddToken(token) => self.add_token(*token),
            ManagedChange::DeleteToken { id } => {
                if self.format_version_in_use() >= formats::DEPENDENT_TOKENS {
                    self.access.reparent_children(&id);
                }
                self.change_access(|access| access.delete_token(&id))
            }
            ManagedChange::Leave { node } => self.leave(node),
            ManagedChange::SetReplicas { replicas } => self.set_replicas(replicas),
            ManagedChange::Note { deed: AuditAction::ConfirmBackup, .. } => {
                self.last_backup_at = Some(now);
                Ok(ClusterOutcome::Done)
            }
            ManagedChange::Note { .. } => Ok(ClusterOutcome::Done),
            ManagedChange::Drain { node, drain: true } => self.drain(node),
            ManagedChange::Drain { node, drain: false } => match self.access.draining.remove(&node) {
                true => Ok(ClusterOutcome::Done),
                false => Ok(ClusterOutcome::Unchanged),
            },
            ManagedChange::SetScramKeys { username, password_hash, keys } => {
                self.users_mut().set_scram_keys(username, &password_hash.0, keys)
            }
            ManagedChange::RegisterAuthority { id, authority } => {
                self.change_access(|access| access.register_authority(id, *authority, now))
            }
            ManagedChange::SetAuthorityActive { id, active } => {
                self.change_access(|access| access.set_authority_active(&id, active, now))
            }
            ManagedChange::DeleteAuthority { id } => self.change_access(|access| access.delete_authority(&id)),
            ManagedChange::RegisterCertificate { id, certificate } => {
                // `permissions_revision` discounts a registration, but this one withdraws access. Replicas of older
                // releases would not count it.
                let blocks = certificate.is_blocked() && self.format_version_in_use() >= formats::REVOCATION_LISTS;
                let outcome = self.change_access(|access| access.register_certificate(id, *certificate, now))?;
                self.access_revision += u64::from(blocks && outcome == ClusterOutcome::Done);
                Ok(outcome)
            }
            ManagedChange::SetCertificateState { id, state } => {
                self.change_access(|access| access.set_certificate_state(&id, state, now))
            }
            ManagedChange::DeleteCertificate { id } => self.change_access(|access| access.delete_certificate(&id)),
            ManagedChange::PutRevocationList(update) => {
                let outcome = self.revocation_lists.put(&update)?;
                self.access_revision += u64::from(outcome == ClusterOutcome::Done);
                Ok(outcome)
            }
            ManagedChange::DeleteRevocationList { id } => {
                self.revocation_lists.0.remove(&id).ok_or(ClusterRefusal::UnknownRevocationList)?;
                self.access_revision += 1;
                Ok(ClusterOutcome::Done)
            }
            ManagedChange::PutResource(put) => self.change_resources(ResourceChange::Put(*put).into()),
            ManagedChange::DeleteResource(key) => self.change_resources(ResourceChange::Delete(key).into()),
            ManagedChange::ChangeResources(batch) => self.change_resources(batch),
            ManagedChange::ImportUsers(import) => self.import_users(import),
            ManagedChange::ImportPolicies(import) => {
                let plan = self.plan_policy_import(&import)?;
                self.change_policies(|stored| policies::import(stored, import, plan))
            }
            ManagedChange::SetPolicies(set) => {
                let merged = policies::merged(&self.policies, max, &set)?;
                self.change_policies(|stored| Ok(policies::store(stored, merged)))
            }
            ManagedChange::DeleteUsers(names) => self.users_mut().delete_users(names),
            ManagedChange::ChangeUsers(batch) => self.users_mut().apply_batch(batch),
            ManagedChange::ReplacePolicies(policies) => {
                self.change_policies(|stored| policies::replace(stored, max, policies))
            }
        }
    }

    fn add_token(&mut self, token: ApiToken) -> ChangeResult {
        for name in token.restriction.fleets.as_deref().into_iter().flatten() {
            let key = ResourceKey::new(FLEET_KIND, name);
            if self.resources.get(&key).is_none() {
                return Err(ClusterRefusal::UsedResourceMissing { key });
            }
        }
        self.change_access(|access| access.add_token(token))
    }

    fn change_resources(&mut self, batch: ResourceBatch) -> ChangeResult {
        let outcome = self.resources.apply_batch(batch, self.time)?;
        if self.access.forget_deleted_fleets(&self.resources) {
            self.access_revision += 1;
        }
        Ok(outcome)
    }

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

    /// Returns what an import would do with this user. `password_hash` is `None` for a password that is not hashed yet.
    #[must_use]
    pub fn plan_user_import(&self, username: &str, password_hash: Option<&str>, replace: bool) -> UserImportResult {
        match self.users.get(username) {
            None if !replace && self.deleted_users.last_deletion(username).is_some() => UserImportResult::Deleted,
            None => UserImportResult::Created,
            Some(user) if user.role != Role::Client => UserImportResult::Exists(user.role),
            Some(user) if password_hash == Some(&user.password_hash) => UserImportResult::Unchanged,
            Some(_) if replace => UserImportResult::Replaced,
            Some(user) => UserImportResult::Exists(user.role),
        }
    }

    /// Checks that the cluster can import this many new users.
    pub fn ensure_can_import_users(&self, new_users: usize) -> Result<(), ClusterRefusal> {
        let fits = new_users <= self.users_max().saturating_sub(self.users.len());
        if fits { Ok(()) } else { Err(limit_reached(self.users_max())) }
    }

    fn import_users(&mut self, import: UserImport) -> ChangeResult {
        let UserImport { users, replace } = import;
        let plan = |state: &ClusterState, user: &UserCredentials| {
            state.plan_user_import(&user.username, Some(&user.password_hash.0), replace)
        };
        let created = users.iter().filter(|user| plan(self, user) == UserImportResult::Created);
        self.ensure_can_import_users(created.map(|user| &user.username).collect::<BTreeSet<_>>().len())?;

        let mut outcome = ClusterOutcome::Unchanged;
        for user in users {
            if !plan(self, &user).is_change() {
                continue;
            }

            let UserCredentials { username, password_hash: PasswordHash(hash), scram_keys } = user;

            // Each addition counts as one revision, which `permissions_revision` cancels out.
            outcome = self
                .users_mut()
                .put_with_keys(User { username, password_hash: hash, role: Role::Client }, scram_keys)?;
        }

        Ok(outcome)
    }

    /// Returns what [`crate::ManagedChange::ImportPolicies`] would do.
    pub fn plan_policy_import(&self, import: &PolicyImport) -> Result<PolicyImportPlan, ClusterRefusal> {
        let listed = self.policies();
        let stored = || listed.iter().filter(|policy| import.covers(policy));
        let others = listed.len() - stored().count();
        let stored_at = listed.iter().position(|policy| import.covers(policy));

        let position = (import.position.map(|position| position as usize))
            .or(stored_at)
            .or_else(|| listed.iter().position(Policy::is_fallback))
            .map_or(others, |position| position.min(others));

        let is_same = stored().eq(&import.policies) && stored_at.is_none_or(|stored_at| stored_at == position);
        let result = match stored_at {
            _ if is_same => return Ok(PolicyImportPlan { result: PolicyImportResult::Unchanged, position }),
            None => PolicyImportResult::Created,
            Some(_) if import.replace => PolicyImportResult::Replaced,
            Some(position) => return Ok(PolicyImportPlan { result: PolicyImportResult::Exists, position }),
        };

        if others + import.policies.len() > self.policies_max() {
            return Err(limit_reached(self.policies_max()));
        }

        Ok(PolicyImportPlan { result, position })
    }

    /// Returns what [`Self::stored_policies`] would be after the change.
    pub fn policies_after(&self, change: &PolicyChange) -> Result<Vec<Policy>, ClusterRefusal> {
        let mut copy = self.policies.clone();
        match change {
            PolicyChange::Set(set) => return policies::merged(&copy, self.policies_max(), set),
            PolicyChange::Delete { name } => policies::delete(&mut copy, name)?,
            PolicyChange::Move { name, to } => policies::move_to(&mut copy, name, *to)?,
        };

        // The proposer stores the end marker before it deletes a policy.
        Ok(if copy.is_empty() { vec![Policy::end_of_list()] } else { copy })
    }
}
