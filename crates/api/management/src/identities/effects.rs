//! What a change of identities does to devices that log in with other credentials. A PUT and an import share it.

use crate::call::Call;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_contracts::{ClientIdUsage, ControlError};
use rollcall_http_gateway::error_response::Problem;
use rollcall_identities::{IdentityChange, IdentityOutcome, IdentityUpdate, KeyUpdate};
use rollcall_types::ClientId;

const STATUS_BATCH_MAX: usize = 1000;
const KICK_CONCURRENCY: usize = 32;

pub(super) type Changes = [(ClientId, IdentityChange)];

fn updates<'a>(
    changes: &'a Changes,
    outcomes: &'a [IdentityOutcome],
) -> impl Iterator<Item = (&'a ClientId, &'a IdentityUpdate, IdentityOutcome)> {
    changes.iter().zip(outcomes).filter_map(|((client_id, change), outcome)| match change {
        IdentityChange::Put(update)
        | IdentityChange::Merge(update)
        | IdentityChange::PutWithUsername { update, .. } => Some((client_id, update, *outcome)),
        IdentityChange::Delete | IdentityChange::Restore(_) => None,
    })
}

/// Ends the connections that the changed identities no longer admit. The log entry ends only those whose identity was
/// enabled before and is not now.
pub(super) async fn disconnect_excluded(
    call: &Call<'_>,
    changes: &Changes,
    outcomes: &[IdentityOutcome],
) -> Result<(), Problem> {
    let binds_users = call.deps.admission.client_id_rules().bind_account;
    let excludes = |change: &IdentityChange| match change {
        IdentityChange::PutWithUsername { username: Some(_), .. } if binds_users => true,
        IdentityChange::Put(update)
        | IdentityChange::Merge(update)
        | IdentityChange::PutWithUsername { update, .. } => update.enabled == Some(false),
        IdentityChange::Delete | IdentityChange::Restore(_) => false,
    };

    let stored = changes.iter().zip(outcomes).filter(|(_, outcome)| {
        matches!(outcome, IdentityOutcome::Created | IdentityOutcome::Updated | IdentityOutcome::Unchanged)
    });
    let candidates: Vec<ClientId> =
        stored.filter(|((_, change), _)| excludes(change)).map(|((client_id, _), _)| client_id.clone()).collect();

    for batch in candidates.chunks(STATUS_BATCH_MAX) {
        let statuses = call.in_runtime(call.deps.queries.statuses(batch.to_vec())).await?;
        let online = batch.iter().zip(statuses).filter(|(_, status)| status.online);
        let kicks = stream::iter(online).map(|(client_id, _)| disconnect_if_excluded(call, client_id));
        call.in_runtime(kicks.buffer_unordered(KICK_CONCURRENCY).try_collect::<()>()).await?;
    }

    Ok(())
}

async fn disconnect_if_excluded(call: &Call<'_>, client_id: &ClientId) -> Result<(), Problem> {
    let ClientIdUsage { identity, holder } = call.deps.identities.usage(client_id).await?;
    let Some(identity) = identity else { return Ok(()) };

    // A device that logs in with its keys has its client id as its user name.
    let is_device = |holder: &String| identity.has_keys() && holder == client_id.as_str();
    let is_other_user = identity
        .username
        .as_ref()
        .zip(holder.as_ref())
        .is_some_and(|(own, holder)| own != holder && !is_device(holder));
    if identity.enabled && !is_other_user {
        return Ok(());
    }

    match call.deps.clients.kick(client_id, false).await {
        Err(ControlError::NotConnected) => Ok(()),
        result => Ok(result?),
    }
}

/// Counts the new identities with generated keys, which no device can have yet.
pub(super) fn count_generated(changes: &Changes, outcomes: &[IdentityOutcome]) -> usize {
    let generates = |update: &IdentityUpdate| {
        !update.is_keyless()
            && matches!((&update.primary_key, &update.secondary_key), (KeyUpdate::Initial(_), KeyUpdate::Initial(_)))
    };
    updates(changes, outcomes)
        .filter(|(_, update, outcome)| *outcome == IdentityOutcome::Created && generates(update))
        .count()
}

/// Returns a warning if new keys keep other credentials from `count` client ids.
pub(super) fn reservation_warning(call: &Call<'_>, count: usize) -> Option<String> {
    let ids = if count == 1 { "client id is" } else { "client ids are" };
    (count > 0 && call.deps.admission.client_id_rules().identities_reserve).then(|| {
        format!(
            "{count} {ids} now reserved for device tokens, so logins with a password or a certificate are rejected; \
             to only label a device, use a keyless identity (--keyless, or `rollcall devices remove-keys`)"
        )
    })
}
