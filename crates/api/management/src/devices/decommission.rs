//! The endpoint that removes a device. Its parts are in several Raft groups, so it takes steps that can be repeated.

use super::{
    credential,
    plan::{Plan, UserFate},
};
use crate::{
    call::Call, check::Report, clients::path_client_id, consent::ConsentParameter, detailed_problem::DetailedProblem,
    diagnosis::removed_user, fleets::retire::retry,
};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::Decommissioned;
use rollcall_cluster::{AuditAction, CertificateState, Condition, ManagedChange, Role};
use rollcall_contracts::ControlError;
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_identities::{Identity, IdentityChange};
use rollcall_types::ClientId;

const INTERRUPTED_ERROR: &str = "the device may be only partly removed; repeat the request to finish";

/// Decommissions a device: disconnects it, and removes its own credential, identity, session, memberships and alerts.
#[utoipa::path(
    delete,
    path = "/api/v1/devices/{client_id}",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1), ConsentParameter),
    responses((status = 200, description = "success, also if there was nothing to remove", body = Decommissioned)),
)]
pub(crate) async fn delete(call: &Call<'_>, text: &str) -> Result<Response<Bytes>, DetailedProblem> {
    let client_id = path_client_id(call, text)?;
    let plan = retry(call, || make_plan(call, &client_id)).await?;
    let findings = plan.findings(client_id.as_str());
    call.review.spend(&findings)?;

    if call.review.is_dry_run() {
        call.review.set_report(Report { findings: findings.clone(), ..Report::default() });
    } else if !plan.is_empty() {
        // The plan has checked the steps, and the body reports it.
        call.review.set_report(Report::default());

        let summary = plan.summary();
        retry(call, || call.record_audit(AuditAction::DecommissionDevice, client_id.as_str(), &summary)).await?;
        remove(call, &client_id, &plan).await.map_err(|_| Problem::not_applied(true).with_detail(INTERRUPTED_ERROR))?;
    }

    let result = Decommissioned { client_id: client_id.as_str().to_owned(), removed: !plan.is_empty(), findings };
    Ok(json(StatusCode::OK, &result))
}

/// Fails unless every part has responded, because a user must not be removed on a guess.
async fn make_plan(call: &Call<'_>, client_id: &ClientId) -> Result<Plan, Problem> {
    let deps = call.deps;
    deps.access.catch_up().await.map_err(|_| Problem::NO_QUORUM)?;
    let client = deps.queries.presence(client_id.clone()).await?.client.map(|client| client.facts);
    let identity = deps.identities.get(client_id).await?;
    let fleets = deps.fleets.of_client(client_id).await?;
    let certificates = call.read_state(|state| credential::certificates(state, client_id))?;
    let queued_messages = match deps.clients.persistent_session(client_id).await {
        Ok(session) => Some(session.queued_messages),
        Err(ControlError::NoSession | ControlError::NotConnected) => None,
        Err(error) => return Err(error.into()),
    };

    let last_user = client.as_ref().map(|client| &*client.username);
    let users = decide_users(call, client_id, identity.as_ref(), last_user, !certificates.is_empty()).await?;
    let usable = certificates
        .into_iter()
        .filter(|(_, state)| matches!(state, CertificateState::Active | CertificateState::PendingActivation));

    Ok(Plan {
        users,
        certificates: usable.map(|(id, _)| id).collect(),
        has_identity: identity.is_some(),
        has_keys: identity.as_ref().is_some_and(Identity::has_keys),
        has_record: client.is_some(),
        is_online: client.as_ref().is_some_and(|client| client.online()),
        queued_messages,
        fleets: fleets.fleets,
        alerts: fleets.alerts.iter().map(|alert| alert.rule.name.clone()).collect(),
    })
}

async fn decide_users(
    call: &Call<'_>,
    client_id: &ClientId,
    identity: Option<&Identity>,
    last_user: Option<&str>,
    has_certificate: bool,
) -> Result<Vec<(String, UserFate)>, Problem> {
    let own_name = credential::username(identity, last_user);
    let has_keys = identity.is_some_and(Identity::has_keys);

    // A user with the device's name is probably meant for it, so the preview mentions that it stays.
    let mut names: Vec<&str> = own_name.into_iter().chain(last_user).collect();
    names.dedup();
    if names.is_empty() && call.read_state(|state| state.user(client_id.as_str()).is_some())? {
        names.push(client_id.as_str());
    }

    let mut users = Vec::new();
    for name in names {
        let stored = call.read_state(|state| state.user(name).map(|user| (user.role, user.tag())))?;
        let is_removed = call.read_state(|state| removed_user::is_removed(state, name))?;
        let is_from_token = has_keys && name == client_id.as_str();

        let fate = match stored {
            None if name.is_empty() => UserFate::Anonymous,
            None if is_removed || is_from_token || has_certificate => continue,
            None => UserFate::NotStored,
            Some((role, _)) if role != Role::Client => UserFate::Privileged(role),
            Some(_) if Some(name) != own_name => UserFate::Unlinked,
            Some((_, tag)) => decide_linked_user(call, client_id, name, tag).await?,
        };

        users.push((name.to_owned(), fate));
    }

    Ok(users)
}

async fn decide_linked_user(call: &Call<'_>, client_id: &ClientId, name: &str, tag: u64) -> Result<UserFate, Problem> {
    let others = credential::other_devices(call, name, client_id).await?;
    Ok(if others.is_empty() { UserFate::Own { tag } } else { UserFate::Shared(others) })
}

/// The device leaves its fleets before anything disconnects it, so no interruption raises an alert. The identity and
/// the record go after the user, because a repeated request finds the user through them.
async fn remove(call: &Call<'_>, client_id: &ClientId, plan: &Plan) -> Result<(), Problem> {
    let deps = call.deps;
    retry(call, || deps.fleets.retire_client(client_id)).await?;

    if let Some((username, tag)) = plan.own_user() {
        retry(call, || delete_user(call, username, tag)).await?;
    }

    for id in &plan.certificates {
        let change = ManagedChange::SetCertificateState { id: id.clone(), state: CertificateState::Inactive };
        retry(call, || call.submit_change(Condition::Always, change.clone())).await?;
    }

    if plan.has_identity {
        retry(call, || deps.identities.change(vec![(client_id.clone(), IdentityChange::Delete)])).await?;
    }

    // A connect during the earlier steps has ended the retirement.
    retry(call, || deps.fleets.retire_client(client_id)).await?;
    retry(call, || end_session(call, client_id)).await?;
    retry(call, || deps.fleets.forget_client(client_id)).await
}

async fn delete_user(call: &Call<'_>, username: &str, tag: u64) -> Result<(), Problem> {
    // An earlier attempt may have succeeded without a response.
    call.deps.access.catch_up().await.map_err(|_| Problem::NO_QUORUM)?;
    if call.read_state(|state| state.user(username).is_none())? {
        return Ok(());
    }

    let change = ManagedChange::DeleteUser { username: username.to_owned() };
    call.submit_change(Condition::Tagged(vec![tag]), change).await
}

async fn end_session(call: &Call<'_>, client_id: &ClientId) -> Result<(), ControlError> {
    match call.deps.clients.kick(client_id, true).await {
        Err(ControlError::NotConnected | ControlError::NoSession) => Ok(()),
        result => result,
    }
}
