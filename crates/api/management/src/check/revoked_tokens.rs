//! Names the API tokens that a change revokes, because it ends the credential that created them.

use super::ChangeSet;
use rollcall_api_model::ChangeFinding;
use rollcall_cluster::{ApiToken, ClusterState, ManagedChange};
use rollcall_resources::{ResourceSnapshot, sso::SsoProviderKind};

impl ChangeSet {
    /// Like [`Self::of`], for a change that the caller with the name `by` requests.
    pub(crate) fn of_request(state: &ClusterState, change: &ManagedChange, by: &str) -> Option<Self> {
        let set = ChangeSet::of(state, change);

        let mut revoked = state.tokens_revoked_by(change, by);
        revoked.extend(set.iter().flat_map(|set| of_ended_sign_ins(state, set, by)));
        if revoked.is_empty() {
            return set;
        }

        let mut set = set.unwrap_or_else(|| ChangeSet::new(state));
        set.revoked_tokens = revoked.into_iter().cloned().collect();
        Some(set)
    }
}

/// A change of a provider is followed by the deletion of the sign-ins that it withdraws.
fn of_ended_sign_ins<'a>(state: &'a ClusterState, set: &ChangeSet, by: &str) -> Vec<&'a ApiToken> {
    if set.resource_keys.iter().all(|key| key.kind != crate::sso_names::PROVIDERS) {
        return Vec::new();
    }

    let providers = ResourceSnapshot::new(set.resources.after.clone()).compiled::<SsoProviderKind>();
    let withdrawn = state.access().tokens().values().filter(|token| providers.is_withdrawn(token));

    state.tokens_created_by(withdrawn.map(ApiToken::account_name).filter(|name| name != by).collect())
}

pub(super) fn of(changes: &ChangeSet) -> impl Iterator<Item = ChangeFinding> {
    changes.revoked_tokens.iter().map(|token| {
        let name = if token.remark.is_empty() { &token.id } else { &token.remark };
        let message = format!("the token {name:?} is revoked, because {} created it", token.created_by);
        ChangeFinding::warning("token_revoked", "tokens", &token.id, message)
    })
}
