//! Revokes the API tokens that were created with a credential, when that credential is removed, replaced or demoted.
//!
//! A token's `created_by` is the only link. When a token ends without being revoked, its children pass to its own creator.

use crate::{AccessState, ApiToken, ClusterState, ManagedChange, Role, User, UserChange, UserImportResult};
use rollcall_types::{WallTime, formats};
use std::collections::BTreeSet;

/// Returns the tokens that the creators have made, directly or through other tokens.
pub(super) fn descendants<'a>(
    state: &'a ClusterState,
    mut creators: BTreeSet<String>,
    spared: Option<&str>,
) -> Vec<&'a ApiToken> {
    if creators.is_empty() || state.format_version_in_use() < formats::DEPENDENT_TOKENS {
        return Vec::new();
    }

    let mut candidates: Vec<&ApiToken> = state.access.tokens.values().collect();
    candidates.retain(|token| token.sign_in.is_none() && spared != Some(&token.account_name()));

    let mut found = Vec::new();
    while !creators.is_empty() {
        let children: Vec<_> = candidates.extract_if(.., |token| creators.contains(&token.created_by)).collect();
        creators = children.iter().map(|token| token.account_name()).collect();
        found.extend(children);
    }

    found
}

/// Returns the names of the callers whose credential the change removes, replaces or demotes.
pub(super) fn revoked_creators(state: &ClusterState, change: &ManagedChange, by: &str) -> BTreeSet<String> {
    let if_weakened = |name: &str, role: Option<Role>, hash: Option<&str>| {
        let user = state.users.get(name)?;
        let is_demoted = role.is_some_and(|role| role < user.role);
        let is_replaced = hash.is_some_and(|hash| hash != user.password_hash);
        (is_demoted || is_replaced).then(|| name.to_owned())
    };
    let if_put = |user: &User| if_weakened(&user.username, Some(user.role), Some(&user.password_hash));
    let if_present = |name: &String| state.users.contains_key(name).then(|| name.clone());

    match change {
        ManagedChange::PutUser(user) => BTreeSet::from_iter(if_put(user)),
        ManagedChange::SetUserRole { username, role } => BTreeSet::from_iter(if_weakened(username, Some(*role), None)),
        ManagedChange::SetUserPassword { username, password_hash } => {
            BTreeSet::from_iter(if_weakened(username, None, Some(&password_hash.0)))
        }
        // An overlap marks a routine rotation, not a leak.
        ManagedChange::RotatePassword(rotation) => {
            BTreeSet::from_iter(if_weakened(&rotation.username, rotation.role, None))
        }
        ManagedChange::DeleteUser { username } => BTreeSet::from_iter(if_present(username)),
        ManagedChange::DeleteUsers(names) => names.iter().filter_map(if_present).collect(),
        ManagedChange::ChangeUsers(batch) => {
            let names = batch.0.iter().filter_map(|(_, change)| match change {
                UserChange::Put(user, _) => if_put(user),
                UserChange::Delete(name) => if_present(name),
            });
            names.collect()
        }
        ManagedChange::ImportUsers(import) => {
            let replaced = import.users.iter().filter(|user| {
                let plan = state.plan_user_import(&user.username, Some(&user.password_hash.0), import.replace);
                plan == UserImportResult::Replaced
            });
            replaced.map(|user| user.username.clone()).collect()
        }
        // A caller that signs out, or deletes its own token after creating the next one, reports no leak.
        ManagedChange::DeleteToken { id } => {
            BTreeSet::from_iter(state.access.tokens.get(id).map(ApiToken::account_name).filter(|name| name != by))
        }
        _ => BTreeSet::new(),
    }
}

impl AccessState {
    pub(crate) fn reparent_children_of_ended(&mut self, has_ended: impl Fn(WallTime, u64) -> bool) {
        let ended = self.tokens.values().filter(|token| token.end().is_some_and(|end| has_ended(end.at, end.tag)));
        let ids: Vec<String> = ended.map(|token| token.id.clone()).collect();

        for id in ids {
            self.reparent_children(&id);
        }
    }

    pub(crate) fn reparent_children(&mut self, id: &str) {
        let Some(parent) = self.tokens.get(id).filter(|parent| parent.sign_in.is_none()) else { return };
        let name = parent.account_name();
        let creator = parent.created_by.clone();

        for child in self.tokens.values_mut().filter(|token| token.created_by == name) {
            child.created_by.clone_from(&creator);
        }
    }
}
