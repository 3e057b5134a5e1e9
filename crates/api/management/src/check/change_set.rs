//! The settings before and after a change, however it was requested.

use super::QUOTED_MAX;
use crate::sso_names;
use rollcall_cluster::{
    ApiToken, BlockRule, CertificateState, ClusterState, DeviceCertificate, Effect, ManagedChange, Policy,
    PolicyChange, PolicyImport, PolicyImportResult, PolicySet, ResourceChange, ResourceKey, Resources, RevocationList,
    Role, UserChange,
};
use rollcall_resources::{ResourceKind as _, SinkKind, SourceKind};
use rollcall_tls::{ListedCertificates, is_authority_listed};
use rollcall_types::ClusterTime;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct Versions<T> {
    pub(super) before: T,
    pub(super) after: T,
}

#[derive(Default)]
pub(crate) struct ChangeSet {
    /// As in [`ClusterState::stored_policies`].
    pub(super) policies: Option<Versions<Vec<Policy>>>,
    /// See [`ClusterState::has_confinement`].
    pub(super) has_confinement: bool,
    pub(super) deleted_users: BTreeSet<String>,
    pub(super) revoked_tokens: Vec<ApiToken>,
    /// A new user has no earlier role.
    pub(super) roles: BTreeMap<String, (Option<Role>, Role)>,
    /// The first stored users whose names have the prefix of single sign-on.
    pub(super) stored_sso_names: Vec<String>,
    /// The section and id of a certificate or CA that is registered or activated although a list revokes it.
    pub(super) listed_certificate: Option<(&'static str, String)>,
    pub(super) block_rule: Versions<Option<BlockRule>>,
    pub(super) trust: Option<TrustChange>,
    pub(super) revocation_list: Versions<Option<RevocationList>>,
    pub(super) replicas: Option<Versions<u8>>,
    pub(super) resources: Versions<Resources>,
    /// The resources that the request writes or deletes, even if they stay the same.
    pub(super) resource_keys: BTreeSet<ResourceKey>,
    /// True if a deleted sink first gets time to deliver its records.
    pub(crate) awaits_delivery: bool,
    /// The policies of an import are a translation, which the caller has not written.
    is_import: bool,
}

/// An authority or certificate that becomes or stops being active.
pub(super) struct TrustChange {
    pub(super) section: &'static str,
    pub(super) id: String,
    pub(super) is_active: bool,
}

impl ChangeSet {
    /// Returns true if the change deletes something that can hold messages.
    pub(crate) fn may_discard(&self) -> bool {
        let is_deleted = |key: &ResourceKey| {
            [SinkKind::PATH, SourceKind::PATH].contains(&key.kind.as_str()) && self.resources.after.get(key).is_none()
        };

        !self.deleted_users.is_empty() || self.resource_keys.iter().any(is_deleted)
    }

    /// Returns true if taking access away is the purpose of the change of policies.
    pub(super) fn is_revocation(&self) -> bool {
        let Some(Versions { before, after }) = &self.policies else { return false };
        !self.is_import && keeps_allows(&in_effect(before), &in_effect(after))
    }

    pub(crate) fn new(state: &ClusterState) -> Self {
        let resources = Versions { before: state.resources().clone(), after: state.resources().clone() };
        let stored_sso_names = sso_names::users_with_prefix(state).take(QUOTED_MAX + 1).cloned().collect();
        ChangeSet { resources, stored_sso_names, has_confinement: state.has_confinement(), ..ChangeSet::default() }
    }

    /// Returns the policies whose clients get the default policy through this change.
    pub(super) fn lifted_confinements(&self) -> Vec<&Policy> {
        let policies = self.policies.as_ref().filter(|_| self.has_confinement);
        policies.map(|list| rollcall_cluster::lifted_confinements(&list.before, &list.after)).unwrap_or_default()
    }

    /// Returns `None` for a kind of change that has no findings. The match is exhaustive, so that no new kind is missed.
    pub(crate) fn of(state: &ClusterState, change: &ManagedChange) -> Option<Self> {
        use ManagedChange as Change;

        let mut set = ChangeSet::new(state);
        let block_rule = |name: &str| state.access().block_rules().get(name).cloned();
        match change {
            Change::PutUser(user) => set.set_user(state, &user.username, Some(user.role)),
            Change::SetUserRole { username, role } => set.set_user(state, username, Some(*role)),
            Change::RotatePassword(rotation) => set.set_user(state, &rotation.username, Some(rotation.role?)),
            Change::DeleteUser { username } => set.set_user(state, username, None),
            Change::DeleteUsers(names) => names.iter().for_each(|name| set.set_user(state, name, None)),
            Change::ChangeUsers(batch) => batch.0.iter().for_each(|(_, change)| match change {
                UserChange::Put(user, _) => set.set_user(state, &user.username, Some(user.role)),
                UserChange::Delete(name) => set.set_user(state, name, None),
            }),
            Change::PutPolicy(policy) => {
                let policies = vec![(**policy).clone()];
                set.edit_policies(state, &PolicyChange::Set(PolicySet { policies, position: None }));
            }
            Change::SetPolicies(policies) => set.edit_policies(state, &PolicyChange::Set(policies.clone())),
            Change::DeletePolicy { name } => set.edit_policies(state, &PolicyChange::Delete { name: name.clone() }),
            Change::MovePolicy { name, to } => {
                set.edit_policies(state, &PolicyChange::Move { name: name.clone(), to: *to });
            }
            Change::ImportPolicies(import) => set.import_policies(state, import),
            Change::ReplacePolicies(policies) => set.replace_policies(state, Some(policies)),
            Change::PutBlockRule(rule) => {
                set.block_rule = Versions { before: block_rule(&rule.name), after: Some((**rule).clone()) };
            }
            Change::DeleteBlockRule { name } => set.block_rule.before = block_rule(name),
            Change::PutResource(put) => set.change_resource(ResourceChange::Put((**put).clone())),
            Change::DeleteResource(key) => set.change_resource(ResourceChange::Delete(key.clone())),
            Change::ChangeResources(batch) => batch.0.iter().for_each(|(_, one)| set.change_resource(one.clone())),
            Change::SetAuthorityActive { id, active } => set.set_authority(state, id, *active),
            Change::DeleteAuthority { id } => set.set_authority(state, id, false),
            Change::SetCertificateState { id, state: new } => {
                set.set_certificate(state, id, *new == CertificateState::Active);
            }
            Change::RegisterCertificate { id, certificate } if is_listed(state, certificate) => {
                set.listed_certificate = Some(("certificates", id.clone()));
            }
            Change::RegisterAuthority { id, authority } if is_authority_listed(state, &authority.der) => {
                set.listed_certificate = Some(("certificate-authorities", id.clone()));
            }
            Change::DeleteCertificate { id } => set.set_certificate(state, id, false),
            Change::PutRevocationList(update) => {
                let after = state.revocation_lists().plan(update).ok()?;
                let before = state.revocation_lists().get(&after.id).cloned();
                set.revocation_list = Versions { before, after: Some(after) };
            }
            Change::DeleteRevocationList { id } => {
                set.revocation_list.before = state.revocation_lists().get(id).cloned()
            }
            Change::SetReplicas { replicas } => {
                set.replicas = Some(Versions { before: state.settings()?.replicas, after: *replicas });
            }
            // These affect only the credentials or the node that they name.
            Change::SetUserPassword { .. }
            | Change::EndPasswordOverlap { .. }
            | Change::SetScramKeys { .. }
            | Change::ImportUsers(_)
            | Change::AddToken(_)
            | Change::DeleteToken { .. }
            | Change::RegisterAuthority { .. }
            | Change::RegisterCertificate { .. }
            | Change::Leave { .. }
            | Change::Drain { .. }
            | Change::Note { .. } => return None,
        }

        Some(set)
    }

    /// Deletes the user if `role` is `None`.
    pub(crate) fn set_user(&mut self, state: &ClusterState, name: &str, role: Option<Role>) {
        match (state.user(name).map(|user| user.role), role) {
            (before, Some(after)) if before.unwrap_or(Role::Client) != after => {
                self.roles.insert(name.to_owned(), (before, after));
            }
            (Some(_), None) => _ = self.deleted_users.insert(name.to_owned()),
            _ => {}
        }
    }

    /// Checks the stored list if `list` is `None`.
    pub(crate) fn replace_policies(&mut self, state: &ClusterState, list: Option<&[Policy]>) {
        let before = state.stored_policies().to_vec();
        let after = list.map_or_else(|| before.clone(), |list| [list, &[Policy::end_of_list()]].concat());
        self.policies = Some(Versions { before, after });
    }

    pub(crate) fn change_resource(&mut self, change: ResourceChange) {
        self.include_resource(match &change {
            ResourceChange::Put(put) => put.key.clone(),
            ResourceChange::Delete(key) => key.clone(),
        });
        self.resources.after.apply(change, ClusterTime(0));
    }

    pub(crate) fn include_resource(&mut self, key: ResourceKey) {
        self.resource_keys.insert(key);
    }

    fn edit_policies(&mut self, state: &ClusterState, change: &PolicyChange) {
        let after = state.policies_after(change).ok();
        self.policies = after.map(|after| Versions { before: state.stored_policies().to_vec(), after });
    }

    fn import_policies(&mut self, state: &ClusterState, import: &PolicyImport) {
        self.is_import = true;

        let Ok(plan) = state.plan_policy_import(import) else { return };
        let is_stored = matches!(plan.result, PolicyImportResult::Created | PolicyImportResult::Replaced);
        let mut list = in_effect(state.stored_policies());
        list.retain(|policy| !policy.name.starts_with(&import.prefix));
        let position = plan.position.min(list.len());
        list.splice(position..position, import.policies.iter().cloned());
        self.replace_policies(state, is_stored.then_some(&list[..]));
    }

    fn set_authority(&mut self, state: &ClusterState, id: &str, is_active: bool) {
        let stored = state.access().authorities().get(id);
        if is_active && stored.is_some_and(|stored| is_authority_listed(state, &stored.der)) {
            self.listed_certificate = Some(("certificate-authorities", id.to_owned()));
            return;
        }
        let differs = stored.is_some_and(|stored| stored.active != is_active);
        self.trust = differs.then(|| TrustChange { section: "certificate-authorities", id: id.to_owned(), is_active });
    }

    fn set_certificate(&mut self, state: &ClusterState, id: &str, is_active: bool) {
        let stored = state.access().certificates().get(id);
        if is_active && stored.is_some_and(|stored| is_listed(state, stored)) {
            self.listed_certificate = Some(("certificates", id.to_owned()));
            return;
        }
        let differs = stored.is_some_and(|stored| (stored.state == CertificateState::Active) != is_active);
        self.trust = differs.then(|| TrustChange { section: "certificates", id: id.to_owned(), is_active });
    }
}

/// Returns true if the allow policies are only deleted, and neither written nor reordered.
fn keeps_allows(before: &[Policy], after: &[Policy]) -> bool {
    let mut stored = before.iter();
    after.iter().filter(|policy| policy.effect == Effect::Allow).all(|allow| stored.any(|old| old == allow))
}

fn is_listed(state: &ClusterState, certificate: &DeviceCertificate) -> bool {
    ListedCertificates::new(state).contains(certificate)
}

/// Returns a stored list without its end marker. A list without even that marker implies the default policy.
pub(super) fn in_effect(stored: &[Policy]) -> Vec<Policy> {
    let named = stored.iter().filter(|policy| !policy.name.is_empty()).cloned();
    named.chain(stored.is_empty().then(Policy::default_policy)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_denying_and_deleting_state_a_loss_of_access() {
        let list = |names: &str| -> Vec<Policy> {
            let effect = |name: char| if name.is_uppercase() { Effect::Deny } else { Effect::Allow };
            names
                .chars()
                .map(|name| Policy { name: name.into(), effect: effect(name), ..Policy::default_policy() })
                .collect()
        };

        for (after, is_stated) in [("Xab", true), ("aYbX", true), ("b", true), ("abcX", false), ("baX", false)] {
            assert_eq!(keeps_allows(&list("abX"), &list(after)), is_stated, "{after}");
        }
    }
}
