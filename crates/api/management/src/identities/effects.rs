//! Ends the connections that a committed change of identities no longer admits. A PUT and an import share it.

use crate::call::Call;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_contracts::{ClientIdUsage, ControlError};
use rollcall_http_gateway::error_response::Problem;
use rollcall_identities::{IdentityChange, IdentityOutcome, IdentityUpdate, KeyUpdate};
use rollcall_types::ClientId;
use std::collections::BTreeSet;

pub(super) const STATUS_BATCH_MAX: usize = 1000;
/// The number of clients that are checked or disconnected at once.
pub(super) const CLIENT_CONCURRENCY: usize = 32;
/// How often a read or a batch is attempted. Repeating a batch has the same result, except that a key is regenerated.
const ATTEMPTS_MAX: usize = 3;

pub(super) type Changes = [(ClientId, IdentityChange)];

/// Also returns whether an attempt has failed.
pub(super) async fn with_retries<T, E, F: Future<Output = Result<T, E>>>(
    attempt: impl Fn() -> F,
) -> Result<(T, bool), E> {
    for failures in 0..ATTEMPTS_MAX - 1 {
        if let Ok(result) = attempt().await {
            return Ok((result, failures > 0));
        }
    }

    attempt().await.map(|result| (result, true))
}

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
        call.in_runtime(kicks.buffer_unordered(CLIENT_CONCURRENCY).try_collect::<()>()).await?;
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

/// Closes the connections that logged in with a key that the changes have replaced.
pub(super) async fn disconnect_replaced_keys(
    call: &Call<'_>,
    changes: &Changes,
    outcomes: &[IdentityOutcome],
) -> Result<(), Problem> {
    // An unchanged identity is checked too, because this may be the retry of a request that failed here.
    let sets_key = |update: &IdentityUpdate| {
        matches!(update.primary_key, KeyUpdate::Set(_)) || matches!(update.secondary_key, KeyUpdate::Set(_))
    };
    let with_keys = select(changes, outcomes, |update, outcome| {
        sets_key(update) && matches!(outcome, IdentityOutcome::Updated | IdentityOutcome::Unchanged)
    });
    let updated = BTreeSet::from_iter(select(changes, outcomes, |_, outcome| outcome == IdentityOutcome::Updated));

    for batch in with_keys.chunks(STATUS_BATCH_MAX) {
        let online = online(call, batch).await?;
        if online.is_empty() {
            continue;
        }

        // Only its node knows which key a connection has used. If that node cannot check, the device logs in again.
        let mut unchecked = call.in_runtime(call.deps.clients.check_device_keys(online)).await;
        unchecked.retain(|client_id| updated.contains(client_id));
        kick(call, &unchecked).await?;
    }

    Ok(())
}

fn select(
    changes: &Changes,
    outcomes: &[IdentityOutcome],
    is_wanted: impl Fn(&IdentityUpdate, IdentityOutcome) -> bool,
) -> Vec<ClientId> {
    let wanted = updates(changes, outcomes).filter(|(_, update, outcome)| is_wanted(update, *outcome));

    wanted.map(|(client_id, ..)| client_id.clone()).collect()
}

async fn online(call: &Call<'_>, client_ids: &[ClientId]) -> Result<Vec<ClientId>, Problem> {
    let statuses = call.in_runtime(call.deps.queries.statuses(client_ids.to_vec())).await?;
    let online = client_ids.iter().zip(statuses).filter(|(_, status)| status.online);

    Ok(online.map(|(client_id, _)| client_id.clone()).collect())
}

async fn kick(call: &Call<'_>, client_ids: &[ClientId]) -> Result<(), Problem> {
    let kicks = stream::iter(client_ids).map(|client_id| async move {
        match call.deps.clients.kick(client_id, false).await {
            Err(ControlError::NotConnected) => Ok(()),
            result => result,
        }
    });

    Ok(call.in_runtime(kicks.buffer_unordered(CLIENT_CONCURRENCY).try_collect::<()>()).await?)
}
