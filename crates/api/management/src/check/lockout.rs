//! Finds the changes that would lock administrators out of the management API.
//!
//! Only block rules for user names count here, because rules for addresses do not apply to an administrator's requests.

use super::ChangeSet;
use crate::sso_names::{PREFIX, PROVIDERS};
use rollcall_cluster::{BlockKind, BlockRule, ClusterState, CompiledBlockRules, Resources, Role};
use rollcall_resources::{AccessKeyKind, ResourceKind, sso::SsoProvider};
use rollcall_types::ClusterTime;
use serde::de::DeserializeOwned;
use std::net::Ipv4Addr;

/// Returns true if an administrator can log in before the changes, and none after them.
///
/// A stored user must remain if there is one, because an identity provider can be down. API tokens and access keys do
/// not count, so that a leaked one can always be revoked.
pub(crate) fn removes_last_admin(state: &ClusterState, changes: &ChangeSet, now: ClusterTime) -> bool {
    let new_rule = changes.block_rule.after.as_ref();
    let touches_providers = changes.resource_keys.iter().any(|key| key.kind == PROVIDERS);
    let mut touched_users = changes.roles.keys().chain(&changes.deleted_users);
    let touches_admin = touched_users.any(|name| state.user(name).is_some_and(|user| user.role == Role::Admin));
    if !touches_admin && !touches_providers && !new_rule.is_some_and(is_for_users) {
        return false;
    }

    let stored_rules = state.access().block_rules().values().filter(|rule| !state.has_ended(rule.end(), now));
    let kept_rules = stored_rules.clone().filter(|rule| new_rule.is_none_or(|new| new.name != rule.name));
    let before = UserBlocks::new(stored_rules);
    let after = UserBlocks::new(kept_rules.chain(new_rule));

    let is_kept = |name: &&String| !changes.roles.contains_key(*name) && !changes.deleted_users.contains(*name);
    let promoted = changes.roles.iter().filter(|(_, (_, role))| *role == Role::Admin).map(|(name, _)| name);
    if stored_admins(state).filter(is_kept).chain(promoted).any(|name| !after.matches(name)) {
        return false;
    }

    stored_admins(state).any(|name| !before.matches(name))
        || (has_admin_rule(&changes.resources.before) && !has_admin_rule(&changes.resources.after))
}

/// Returns the name of an administrator that the rule blocks, or a pattern for those who use single sign-on.
pub(crate) fn blocked_admin(state: &ClusterState, rule: &BlockRule) -> Option<String> {
    if !is_for_users(rule) {
        return None;
    }

    let tokens = state.access().tokens().values().filter(|token| token.role == Role::Admin);
    let keys = bodies::<<AccessKeyKind as ResourceKind>::Body>(state.resources(), AccessKeyKind::PATH);
    let mut admins = stored_admins(state)
        .cloned()
        .chain(tokens.map(|token| token.account_name()))
        .chain(keys.filter(|(_, key)| key.role == Role::Admin).map(|(name, _)| format!("key:{name}")));

    // Only the provider knows which people get the role.
    let all_people = format!("{PREFIX}*");
    let may_block_people = can_match_prefix(&rule.include, PREFIX)
        && !rule.excludes.contains(&all_people)
        && has_admin_rule(state.resources());

    let blocks = UserBlocks::new([rule]);
    admins.find(|name| blocks.matches(name)).or(may_block_people.then_some(all_people))
}

struct UserBlocks(CompiledBlockRules);

impl UserBlocks {
    fn new<'r>(rules: impl IntoIterator<Item = &'r BlockRule>) -> Self {
        UserBlocks(CompiledBlockRules::new(rules.into_iter().filter(|rule| is_for_users(rule))))
    }

    fn matches(&self, username: &str) -> bool {
        self.0.find_blocking_rule(None, username, Ipv4Addr::UNSPECIFIED.into(), ClusterTime(0)).is_some()
    }
}

fn is_for_users(rule: &BlockRule) -> bool {
    rule.kind == BlockKind::Username
}

fn stored_admins(state: &ClusterState) -> impl Iterator<Item = &String> {
    state.users().values().filter(|user| user.role == Role::Admin).map(|user| &user.username)
}

/// Returns true if an identity provider can grant the role `admin` without scopes or fleets.
fn has_admin_rule(resources: &Resources) -> bool {
    bodies::<SsoProvider>(resources, PROVIDERS)
        .flat_map(|(_, provider)| provider.rules)
        .any(|rule| rule.role == Role::Admin && rule.restriction().is_unrestricted())
}

fn bodies<'r, T: DeserializeOwned>(resources: &'r Resources, kind: &str) -> impl Iterator<Item = (&'r String, T)> {
    let stored = resources.of_kind(kind).into_iter().flat_map(|set| set.by_name());
    stored.filter_map(|(name, one)| Some((name, serde_json::from_str(&one.content.body.0).ok()?)))
}

/// Returns true if the pattern matches some text that starts with `prefix`.
fn can_match_prefix(pattern: &str, prefix: &str) -> bool {
    let mut pattern = pattern.chars();
    for expected in prefix.chars() {
        match pattern.next() {
            Some('*') => return true,
            Some(found) if found == '?' || found == expected => {}
            _ => return false,
        }
    }

    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_cluster::{ResourceChange, ResourceKey, ResourcePut};
    use rollcall_resources::{DynResourceKind, sso::SsoProviderKind};
    use serde_json::json;

    fn provider(role: &str) -> ResourceChange {
        let rules = json!([{"claims": {"sub": "b"}, "role": role}]);
        let body = json!({"issuer": "https://login.example.com", "audiences": ["a"], "rules": rules});
        let content = DynResourceKind::of::<SsoProviderKind>().validate(&body).unwrap();
        ResourceChange::Put(ResourcePut { key: ResourceKey::new(PROVIDERS, "staff"), content, count_max: 1 })
    }

    #[test]
    fn without_a_stored_administrator_single_sign_on_must_keep_granting_the_role() {
        let state = ClusterState::default();
        let deletion = ResourceChange::Delete(ResourceKey::new(PROVIDERS, "staff"));

        for (change, adds_user, expected) in [
            (provider("admin"), false, false),
            (provider("operator"), false, true),
            (deletion.clone(), false, true),
            (deletion, true, false),
        ] {
            let mut changes = ChangeSet::new(&state);
            changes.change_resource(provider("admin"));
            changes.resources.before = changes.resources.after.clone();

            changes.change_resource(change);
            changes.set_user(&state, "root", adds_user.then_some(Role::Admin));
            assert_eq!(removes_last_admin(&state, &changes, ClusterTime(0)), expected);
        }
    }

    #[test]
    fn a_pattern_can_match_a_prefix_unless_a_literal_differs_or_it_is_too_short() {
        for pattern in ["*", "*bot", "s*", "???:x", "sso:ada", "sso:"] {
            assert!(can_match_prefix(pattern, "sso:"), "{pattern}");
        }
        for pattern in ["sensor-*", "sso", "??", "sso-*"] {
            assert!(!can_match_prefix(pattern, "sso:"), "{pattern}");
        }
    }
}
