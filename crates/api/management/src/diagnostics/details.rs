//! The endpoint that gathers everything known about one client.

use super::queue;
use crate::{
    call::Call,
    clients::path_client_id,
    diagnosis::{findings::diagnose, removed_user},
    messaging::{sessions::session_response, subscriptions::subscription_with_state, will::will_response},
    node_names::NodeNames,
    refusals::refusal_response,
};
use actix_http::{Response, StatusCode};
use bytes::Bytes;
use futures_util::FutureExt as _;
use rollcall_api_model::{ClientDetails, Finding, OpenConnection, RecentConnection, Traffic};
use rollcall_contracts::{ConnectionRecord, ConnectionTraffic, ControlError, PacketCounts, RefusalQuery, wall_clock};
use rollcall_http_gateway::{data_plane::presence::presence_response, error_response::Problem, response::json};
use rollcall_types::ClientId;
use std::time::Duration;
use tokio::time::timeout;

const REFUSALS_MAX: usize = 50;
/// A part that takes longer is reported as unavailable, so that the other parts are still shown.
const PART_TIMEOUT: Duration = Duration::from_secs(5);

const QUEUE_FILLING: &str = "queue_filling";

fn open_connection(node: String, record: &ConnectionRecord, traffic: Option<ConnectionTraffic>) -> OpenConnection {
    let counts = |PacketCounts { messages, packets, bytes }| Traffic { messages, packets, bytes };
    OpenConnection {
        node,
        address: record.address.clone(),
        username: record.username.clone(),
        protocol_version: record.protocol_version,
        keep_alive: record.keep_alive_s,
        connected_at: record.connected_at_ms,
        in_flight: record.in_flight,
        received: traffic.map(|traffic| counts(traffic.received)),
        sent: traffic.map(|traffic| counts(traffic.sent)),
    }
}

fn recent_connection(node: String, record: ConnectionRecord) -> RecentConnection {
    let (disconnected_at, reason) = record.end.map(|end| (end.at_ms, end.reason)).unzip();
    RecentConnection { node, address: record.address, connected_at: record.connected_at_ms, disconnected_at, reason }
}

/// Returns a client's presence, connections, session, queue and denials, and what is wrong with it.
#[utoipa::path(
    get,
    path = "/api/v1/clients/{client_id}/details",
    params(("client_id" = String, Path, description = "the client id, URL-encoded as one path segment", min_length = 1)),
    responses((status = 200, description = "success, also for a client that never connected", body = ClientDetails)),
)]
pub(crate) async fn get(call: &Call<'_>, client: &str) -> Result<Response<Bytes>, Problem> {
    let id = path_client_id(call, client)?;
    Ok(json(StatusCode::OK, &gather(call, id).await?))
}

pub(crate) async fn gather(call: &Call<'_>, id: ClientId) -> Result<ClientDetails, Problem> {
    let _permit = call.worker.list_permits.try_acquire().ok_or(Problem::TOO_MANY_LISTS)?;
    let deps = call.deps;
    let denials = RefusalQuery { text: String::new(), client_id: Some(id.as_str().to_owned()), limit: REFUSALS_MAX };
    let parts = async {
        tokio::join!(
            part("presence", deps.queries.presence(id.clone())),
            part("session", deps.clients.persistent_session(&id).map(session_part)),
            part("subscriptions", deps.clients.subscription_states(&id).map(session_part)),
            part("will", deps.queries.will(id.clone())),
            part("queue", deps.diagnostics.queued_messages(&id, 0, queue::LIMIT_DEFAULT).map(session_part)),
            part("refusals", deps.refusals.refusals(&denials).never_error()),
            part("connections", deps.diagnostics.client_activity(&id).never_error()),
            part("identity", deps.identities.get(&id)),
            part("alarms", deps.alarms.list().never_error()),
        )
    };

    let (presence, session, subscriptions, will, queue, refusals, activity, identity, alarms) =
        call.in_runtime(parts).await;

    let mut unavailable = Vec::new();
    let presence = available(presence, &mut unavailable).filter(|presence| presence.client.is_some());
    let session = available(session, &mut unavailable).flatten();
    let subscriptions = available(subscriptions, &mut unavailable).flatten().unwrap_or_default();
    let will = available(will, &mut unavailable).flatten();
    let queue = available(queue, &mut unavailable).flatten();
    let refusals = available(refusals, &mut unavailable).unwrap_or_default();
    let activity = available(activity, &mut unavailable).unwrap_or_default();
    let registered = available(identity, &mut unavailable).flatten().is_some();
    let names = NodeNames::new(call);
    unavailable.extend(names.missing(refusals.unresponsive_nodes.iter().chain(&activity.unresponsive_nodes)));

    let known = presence.as_ref().and_then(|presence| presence.client.as_ref());
    let records = refusals.refusals.iter().map(|(_, record)| record);
    let mut findings = diagnose(known, records, &activity, session.as_ref(), &subscriptions, wall_clock().unix_ms());
    if let Some(client) = known
        && let Ok(Some(finding)) = call.read_state(|state| removed_user::finding(state, &client.facts))
    {
        findings.insert(0, finding);
    }

    // Only the leader of the session's inbox group knows how far its queue can grow.
    let alarms = available(alarms, &mut Vec::new()).map_or_default(|listed| listed.alarms);
    let filling = alarms.into_iter().find(|alarm| alarm.name == QUEUE_FILLING && alarm.subject == id.as_str());
    if let Some(alarm) = filling {
        findings.insert(0, Finding { cause: QUEUE_FILLING.to_owned(), message: alarm.message, at: None });
    }

    let open = activity.connections.iter().find(|(_, record)| record.end.is_none());
    let connection = open.map(|(node, record)| open_connection(names.node_name(*node), record, activity.traffic));
    let connections = activity.connections.into_iter();
    let payloads = call.payloads();
    let mut details = ClientDetails {
        client_id: id.as_str().to_owned(),
        registered,
        presence: presence.as_ref().map(|presence| presence_response(&id, presence)),
        connection,
        session: session.map(session_response),
        subscriptions: subscriptions.into_iter().map(subscription_with_state).collect(),
        will: will.map(|will| will_response(&payloads, will)),
        queue: queue.map(|queue| queue::queue_response(&payloads, queue)),
        refusals: refusals.refusals.into_iter().map(|record| refusal_response(record, &names)).collect(),
        connections: connections.map(|(node, record)| recent_connection(names.node_name(node), record)).collect(),
        findings,
        unavailable,
    };

    if call.caller.is_scoped() {
        details.unavailable.extend(details.will.take().map(|_| "will".to_owned()));
        if let Some(queue) = &mut details.queue {
            queue.messages.clear();
        }
    }

    Ok(details)
}

/// Returns the part, or its name if `read` fails or times out.
pub(crate) async fn part<T, E>(
    name: &'static str,
    read: impl Future<Output = Result<T, E>>,
) -> Result<T, &'static str> {
    timeout(PART_TIMEOUT, read).await.ok().and_then(Result::ok).ok_or(name)
}

/// A missing session is an empty part, not a failure.
fn session_part<T>(result: Result<T, ControlError>) -> Result<Option<T>, ControlError> {
    match result {
        Err(ControlError::NoSession | ControlError::NotConnected) => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn available<T>(part: Result<T, &'static str>, unavailable: &mut Vec<String>) -> Option<T> {
    part.map_err(|name| unavailable.push(name.to_owned())).ok()
}
