//! Endpoints to list, add and remove the subscriptions of a client's session.

use crate::{call::Call, clients::path_client_id, condition, json_body::body};
use actix_http::{Request, Response, StatusCode};
use bytes::Bytes;
use rollcall_api_model::{GivenSubscription, Subscription, Subscriptions};
use rollcall_cluster::AuditAction;
use rollcall_contracts::{ControlError, SubscriptionState};
use rollcall_expression::Condition;
use rollcall_http_gateway::{
    data_plane::publish::check_topic_limits, error_response::Problem, in_runtime::InRuntime, response::json,
};
use rollcall_types::{ClientId, QoS, check_topic_filter};
use std::{num::NonZeroU32, pin::pin, sync::Arc};

const BODY_ERROR: &str = "the body must be {\"filter\":\"…\",\"qos\":0|1|2,\"no_local\":false,\"retain_as_published\":false,\"subscription_id\":…,\"where\":\"…\"}; filter is required unless it is in the path";
const OFFLINE_ERROR: &str = "the client is not connected; to subscribe an offline session, upgrade all nodes and turn \
                             off cluster.keep_way_back";
/// Largest subscription identifier (MQTT 5.0, 3.8.2.1.2).
const SUBSCRIPTION_ID_MAX: u32 = 268_435_455;
const SUBSCRIPTION_ID_ERROR: &str = "subscription_id must be from 1 to 268435455";

pub(crate) fn subscription_with_state(state: SubscriptionState) -> Subscription {
    Subscription { suspended: state.suspension, ..subscription_response(state.subscription) }
}

fn subscription_response(held: rollcall_types::Subscription) -> Subscription {
    Subscription {
        filter: held.filter,
        qos: qos_to_number(held.qos),
        no_local: held.no_local,
        retain_as_published: held.retain_as_published,
        subscription_id: held.subscription_id.map(NonZeroU32::get),
        condition: held.condition.as_deref().map(str::to_owned),
        suspended: None,
    }
}

pub(crate) fn qos_to_number(qos: QoS) -> u8 {
    match qos {
        QoS::AtMostOnce => 0,
        QoS::AtLeastOnce => 1,
        QoS::ExactlyOnce => 2,
    }
}

pub(crate) fn qos_from_number(level: u8) -> Option<QoS> {
    match level {
        0 => Some(QoS::AtMostOnce),
        1 => Some(QoS::AtLeastOnce),
        2 => Some(QoS::ExactlyOnce),
        _ => None,
    }
}

/// Lists the subscriptions of a client's session.
#[utoipa::path(
    get,
    path = "/api/v1/clients/{client_id}/subscriptions",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1)),
    responses((status = 200, description = "success", body = Subscriptions)),
)]
pub(crate) async fn list(call: &Call<'_>, client: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, client)?;
    let future = pin!(call.deps.clients.subscription_states(&client_id));
    let held = InRuntime { runtime: &call.deps.runtime, future }.await?;
    Ok(json(StatusCode::OK, &Subscriptions { subscriptions: held.into_iter().map(subscription_with_state).collect() }))
}

/// Adds a subscription to a client's session, with the topic filter in the body.
#[utoipa::path(
    post,
    path = "/api/v1/clients/{client_id}/subscriptions",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1)),
    request_body = GivenSubscription,
    responses((status = 201, description = "created", body = Subscription), (status = 200, description = "the subscription already existed", body = Subscription)),
)]
pub(crate) async fn add(call: &Call<'_>, request: &mut Request, client: &str) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, client)?;
    let given: GivenSubscription = body(request, BODY_ERROR).await?;
    let filter = given.filter.clone().ok_or(Problem::bad_json(BODY_ERROR))?;
    subscribe(call, client_id, filter, given).await
}

/// Adds a subscription to a client's session, with the topic filter in the path.
#[utoipa::path(
    put,
    path = "/api/v1/clients/{client_id}/subscriptions/{filter}",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1), ("filter" = String, Path, description = "the full topic filter, URL-encoded as one path segment", min_length = 1)),
    request_body = GivenSubscription,
    responses((status = 201, description = "created", body = Subscription), (status = 200, description = "the subscription already existed", body = Subscription)),
)]
pub(crate) async fn put(
    call: &Call<'_>,
    request: &mut Request,
    client: &str,
    filter: String,
) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, client)?;
    let given: GivenSubscription = body(request, BODY_ERROR).await?;
    if given.filter.as_ref().is_some_and(|other| *other != filter) {
        return Err(Problem::invalid(
            "invalid_subscription",
            "the filter in the body does not match the filter in the path",
        ));
    }

    subscribe(call, client_id, filter, given).await
}

async fn subscribe(
    call: &Call<'_>,
    client_id: ClientId,
    filter: String,
    given: GivenSubscription,
) -> Result<Response<Bytes>, Problem> {
    let invalid = |sentence| Problem::invalid("invalid_subscription", sentence);
    validate_filter(&filter)?;
    check_topic_limits(&filter, call.worker.write_limits.publish).map_err(invalid)?;

    let subscription_id = match given.subscription_id {
        None => None,
        Some(number) if number > SUBSCRIPTION_ID_MAX => return Err(invalid(SUBSCRIPTION_ID_ERROR)),
        Some(number) => Some(NonZeroU32::new(number).ok_or(invalid(SUBSCRIPTION_ID_ERROR))?),
    };

    let wanted = rollcall_types::Subscription {
        filter,
        qos: qos_from_number(given.qos).ok_or(invalid("qos must be 0, 1 or 2"))?,
        no_local: given.no_local,
        retain_as_published: given.retain_as_published,
        subscription_id,
        condition: given.condition.map(Arc::from),
    };

    if wanted.no_local && rollcall_types::split_shared(&wanted.filter).is_some() {
        return Err(invalid("no_local is not allowed on a shared subscription"));
    }

    if let Some(Err(error)) = wanted.condition.as_deref().map(Condition::parse) {
        return Ok(invalid("invalid condition").response_with_detail(&format!("invalid where {error}")));
    }

    call.record_audit(AuditAction::Subscribe, client_id.as_str(), &wanted.filter).await?;
    let future = pin!(Arc::clone(&call.deps.clients).subscribe_client(&client_id, wanted.clone()));
    let is_new = InRuntime { runtime: &call.deps.runtime, future }.await.map_err(|error| match error {
        ControlError::NotConnected => Problem::NOT_CONNECTED.with_detail(OFFLINE_ERROR),
        other => other.into(),
    })?;

    Ok(json(if is_new { StatusCode::CREATED } else { StatusCode::OK }, &subscription_response(wanted)))
}

/// Removes a subscription from a client's session.
#[utoipa::path(
    delete,
    path = "/api/v1/clients/{client_id}/subscriptions/{filter}",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1), ("filter" = String, Path, description = "the full topic filter, URL-encoded as one path segment", min_length = 1)),
    responses((status = 204, description = "success")),
)]
pub(crate) async fn delete(call: &Call<'_>, client: &str, filter: String) -> Result<Response<Bytes>, Problem> {
    let client_id = path_client_id(call, client)?;
    validate_filter(&filter)?;
    call.record_audit(AuditAction::Unsubscribe, client_id.as_str(), &filter).await?;
    let future = pin!(call.deps.clients.unsubscribe_client(&client_id, &filter));
    InRuntime { runtime: &call.deps.runtime, future }.await?;
    Ok(condition::no_content())
}

fn validate_filter(filter: &str) -> Result<(), Problem> {
    check_topic_filter(filter).map_err(|_| {
        let sentence = "invalid topic filter: it must be 1 to 65535 bytes long without U+0000, + must be a whole level, # \
         must be the whole last level, and $share/ must be followed by a group name without wildcards";
        Problem::invalid("invalid_subscription", sentence)
    })
}
