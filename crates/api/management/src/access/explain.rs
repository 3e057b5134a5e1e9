//! Dry-run authorization: reports which rule would allow or deny a request.

use crate::{
    access::policies::{policy_error_detail, with_invalid_value},
    call::Call,
    json_body::body,
};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model as api;
use rollcall_cluster::{AclClaim, Action, CredentialRules, Role};
use rollcall_contracts::{
    Account, AccountOrigin, ClientIdDenial, Explanation, PermissionRequest, Role as AccountRole, StatusError,
};
use rollcall_http_gateway::{error_response::Problem, response::json};
use rollcall_types::{ClientId, QoS, check_topic_filter, check_topic_name};
use std::{net::Ipv4Addr, sync::Arc};

const BODY_ERROR: &str = "the body must be {\"action\":\"connect|pub|sub\",\"topic\":…,\"client_id\":…,\"username\":…,\"role\":…,\"ip\":…,\"qos\":0,\"retain\":false,\"superuser\":false,\"certificate\":{\"common_name\":…},\"acl\":[…]}; pub and sub require topic and client_id";

/// Evaluates a hypothetical request and returns the authorization decision and the rule that made it.
#[utoipa::path(
    post,
    path = "/api/v1/policies/explain",
    request_body = api::GivenQuestion,
    responses((status = 200, description = "success", body = api::Explained)),
)]
pub(crate) async fn explain(call: &Call<'_>, request: &mut Request) -> Result<Response<Bytes>, Problem> {
    let given: api::GivenQuestion = body(request, BODY_ERROR).await?;
    let action = Action::from(given.action);
    let topic = given.topic.as_deref().unwrap_or_default();
    if action != Action::Connect && (topic.is_empty() || given.client_id.is_none()) {
        return Err(Problem::bad_json(BODY_ERROR));
    }

    let topic_is_right = match action {
        Action::Connect => true,
        Action::Pub => check_topic_name(topic).is_ok(),
        Action::Sub => check_topic_filter(topic).is_ok(),
    };

    if !topic_is_right {
        return Err(Problem::bad_topic(
            "invalid topic: pub requires a topic name without wildcards, and sub requires a valid topic filter",
        ));
    }

    let qos = match given.qos {
        0 => QoS::AtMostOnce,
        1 => QoS::AtLeastOnce,
        2 => QoS::ExactlyOnce,
        _ => return Err(Problem::bad_json(BODY_ERROR)),
    };

    let claims = given.acl.as_deref().map(token_claims).transpose()?;
    let own_rules = claims.as_deref().map(CredentialRules::from_claims).transpose();
    let own_rules = own_rules.map_err(|error| {
        with_invalid_value(request, &error, Problem::invalid("invalid_acl", policy_error_detail(&error)))
    })?;

    // The role defaults to that of the stored user with this name.
    let stored = call.read_state(|state| state.user(&given.username).map(|user| user.role))?;

    // An empty user name stands for a client without credentials, as elsewhere in the API.
    let origin = if given.username.is_empty() { AccountOrigin::Anonymous } else { AccountOrigin::External };
    let account = Account {
        origin,
        superuser: given.superuser,
        own_rules: own_rules.map(Arc::new),
        certificate: given.certificate.map(|fields| Arc::new(fields.into())),
        ..Account::new(given.username, account_role(given.role.map(Role::from).or(stored).unwrap_or_default()))
    };

    let asked = PermissionRequest {
        action,
        client_id: given.client_id.as_deref(),
        resource: topic,
        is_shared: action == Action::Sub && rollcall_types::split_shared(topic).is_some(),
        qos,
        retain: given.retain,
        payload_bytes: 0,
        source: given.ip.unwrap_or(Ipv4Addr::LOCALHOST.into()),
    };

    let mut explanation = call.deps.admission.explain(&account, &asked);
    if action == Action::Connect
        && explanation.allowed
        && let Some(Ok(client_id)) = asked.client_id.map(ClientId::new)
    {
        explanation = explain_client_id(call, account, stored.is_some(), &client_id).await?.unwrap_or(explanation);
    }

    let explained = api::Explained {
        allowed: explanation.allowed,
        decided_by: explanation.decided_by.to_owned(),
        rule: explanation.rule,
        stored_user: stored.is_some(),
    };

    Ok(json(StatusCode::OK, &explained))
}

/// Returns why the user cannot take the client id now. The request has no credentials, so a name without a stored user
/// counts as having the token of an identity with keys.
async fn explain_client_id(
    call: &Call<'_>,
    account: Account,
    is_stored: bool,
    client_id: &ClientId,
) -> Result<Option<Explanation>, Problem> {
    let usage = call.in_runtime(call.deps.identities.usage(client_id)).await.map_err(|_| StatusError::NoQuorum)?;
    let own_identity = usage.identity.as_ref().filter(|identity| identity.has_keys() && !is_stored);
    let account = Account { device_properties: own_identity.map(|identity| identity.properties.clone()), ..account };
    let decided_by = match call.deps.admission.client_id_rules().check(&account, &usage) {
        Ok(()) => return Ok(None),
        Err(ClientIdDenial::Disabled | ClientIdDenial::Reserved | ClientIdDenial::Assigned) => "device_identity",
        Err(ClientIdDenial::OtherUser) => "client_id_binding",
    };

    Ok(Some(Explanation { allowed: false, decided_by, rule: None }))
}

fn account_role(role: Role) -> AccountRole {
    match role {
        Role::Client => AccountRole::Client,
        Role::Viewer => AccountRole::Viewer,
        Role::Operator => AccountRole::Operator,
        Role::Admin => AccountRole::Admin,
    }
}

/// Reads the entries with the parser for tokens, so that they mean what they would mean in a token.
fn token_claims(entries: &[api::AclEntry]) -> Result<Vec<AclClaim>, Problem> {
    serde_json::to_value(entries).and_then(serde_json::from_value).map_err(|_| Problem::bad_json(BODY_ERROR))
}
