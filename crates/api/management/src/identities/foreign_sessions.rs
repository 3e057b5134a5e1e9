//! Finds the persistent sessions that a change of identities would take from other users.
//!
//! Once an identity names a user or reserves its client id, the holder of such a session cannot resume it, and the
//! device's first login replaces it with its queue. So the change needs the caller's confirmation.

use super::effects::{CLIENT_CONCURRENCY, STATUS_BATCH_MAX};
use crate::call::Call;
use actix_http::StatusCode;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_contracts::{ClientIdRules, ClientIdUsage, ControlError};
use rollcall_http_gateway::{error_response::Problem, request::parameters::Parameters};
use rollcall_identities::{Identity, IdentityChange, KeyUpdate};
use rollcall_types::ClientId;

const CONFIRMATION: &str = "replace_sessions";

pub(super) const FOREIGN_SESSION: Problem =
    Problem::new(StatusCode::CONFLICT, "foreign_session", "another user has a persistent session with this client id");

pub(super) struct ForeignSession {
    pub(super) client_id: ClientId,
    username: String,
}

impl ForeignSession {
    pub(super) fn describe(&self) -> String {
        format!(
            "the user {:?} has a persistent session with this client id, and would lose it with its queue; let it \
             receive its messages and remove the session, or confirm with --replace-sessions (in the API, \
             ?{CONFIRMATION}=true)",
            self.username
        )
    }

    pub(super) fn describe_with_id(&self) -> String {
        format!("{:?}: {}", self.client_id.as_str(), self.describe())
    }
}

pub(super) fn is_confirmed(call: &Call<'_>) -> Result<bool, Problem> {
    let parameters = Parameters::parse(call.query.as_deref(), &[CONFIRMATION], false)?;

    Ok(parameters.flag(CONFIRMATION, "replace_sessions must be true or false")?)
}

/// Returns a session that the changes would take, unless the caller has confirmed that.
pub(super) async fn first_unconfirmed<'a>(
    call: &Call<'_>,
    changes: impl IntoIterator<Item = &'a (ClientId, IdentityChange)>,
) -> Result<Option<ForeignSession>, Problem> {
    if is_confirmed(call)? {
        return Ok(None);
    }

    Ok(find(call, changes).await?.into_iter().next())
}

/// Returns the sessions in the order of the changes.
pub(super) async fn find<'a>(
    call: &Call<'_>,
    changes: impl IntoIterator<Item = &'a (ClientId, IdentityChange)>,
) -> Result<Vec<ForeignSession>, Problem> {
    let rules = call.deps.admission.client_id_rules();
    let may_take =
        |(client_id, change): &&(ClientId, IdentityChange)| new_owner(rules, client_id, change, None).is_some();
    let candidates: Vec<_> = changes.into_iter().filter(may_take).collect();

    let mut found = Vec::new();
    for batch in candidates.chunks(STATUS_BATCH_MAX) {
        let client_ids = batch.iter().map(|(client_id, _)| client_id.clone()).collect();
        let statuses = call.in_runtime(call.deps.queries.statuses(client_ids)).await?;

        let with_record = batch.iter().zip(statuses).filter(|(_, status)| status.epoch.is_some());
        let checks = stream::iter(with_record).map(|((client_id, change), _)| check(call, client_id, change));
        let sessions: Vec<_> = call.in_runtime(checks.buffered(CLIENT_CONCURRENCY).try_collect()).await?;
        found.extend(sessions.into_iter().flatten());
    }

    Ok(found)
}

async fn check(
    call: &Call<'_>,
    client_id: &ClientId,
    change: &IdentityChange,
) -> Result<Option<ForeignSession>, Problem> {
    let ClientIdUsage { identity, holder } = call.deps.identities.usage(client_id).await?;
    let owner = new_owner(call.deps.admission.client_id_rules(), client_id, change, identity.as_ref());
    let Some(username) = holder.filter(|holder| owner.is_some_and(|owner| owner != holder)) else { return Ok(None) };

    match call.deps.clients.persistent_session(client_id).await {
        Ok(_) => Ok(Some(ForeignSession { client_id: client_id.clone(), username })),
        Err(ControlError::NoSession | ControlError::NotConnected) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the only user that can use the client id after the change, unless that was so before.
fn new_owner<'a>(
    rules: ClientIdRules,
    client_id: &'a ClientId,
    change: &'a IdentityChange,
    stored: Option<&Identity>,
) -> Option<&'a str> {
    let (update, username) = match change {
        IdentityChange::Put(update) | IdentityChange::Merge(update) => (update, None),
        IdentityChange::PutWithUsername { update, username, .. } => (update, username.as_deref()),
        IdentityChange::Delete | IdentityChange::Restore(_) => return None,
    };

    // A device that logs in with its keys has its client id as its user name.
    let sets_key = [&update.primary_key, &update.secondary_key].into_iter().any(|key| matches!(key, KeyUpdate::Set(_)));
    let gains_keys = !update.is_keyless() && stored.is_none_or(|stored| sets_key && !stored.has_keys());
    if rules.identities_reserve && gains_keys {
        return Some(client_id.as_str());
    }

    let stored_username = stored.and_then(|stored| stored.username.as_deref());
    username.filter(|username| rules.bind_account && Some(*username) != stored_username)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identities::json::into_change;
    use rollcall_identities::{DeviceKey, Precondition};
    use serde_json::json;

    #[test]
    fn only_a_new_user_name_or_the_first_keys_change_the_owner_of_a_client_id() {
        let identity = |key: DeviceKey| Identity {
            enabled: true,
            username: Some("ada".to_owned()),
            primary_key: key.clone(),
            secondary_key: key,
            properties: [].into(),
            created_at_ms: 0,
        };
        let keyless = identity(DeviceKey::absent([1; 15]));
        let keyed = identity([1; 32].into());
        let client_id = ClientId::new("meter").unwrap();

        for (given, stored, expected) in [
            (json!({}), None, Some("meter")),
            (json!({"keyless": true}), None, None),
            (json!({"keyless": true, "username": "ada"}), None, Some("ada")),
            (json!({"username": "ada"}), Some(&keyless), None),
            (json!({"username": "bob"}), Some(&keyless), Some("bob")),
            (json!({"username": ""}), Some(&keyless), None),
            (json!({"regenerate": ["primary_key"]}), Some(&keyless), Some("meter")),
            (json!({"regenerate": ["primary_key"]}), Some(&keyed), None),
        ] {
            let identity = serde_json::from_value(given.clone()).unwrap();
            let change = into_change(identity, Precondition::None, KeyUpdate::Set).unwrap();
            let owner =
                |on| new_owner(ClientIdRules { bind_account: on, identities_reserve: on }, &client_id, &change, stored);

            assert_eq!([true, false].map(owner), [expected, None], "{given}");
        }
    }
}
