//! The actions for clients, their subscriptions and shared subscriptions.

use super::{
    ActionResult,
    context::{Context, encoded},
    draft::{Draft, set_field},
    error::{ApiError, NOT_FOUND},
    messages::{payload_base64, require_payload, show_properties},
    parameters::Parameters,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rollcall_api_model as api;
use serde::{Deserialize as _, de::DeserializeOwned};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const CLIENTS_MAX: usize = 1024;
/// The maximum number of clients whose sessions are read concurrently.
const SESSION_CONCURRENCY: usize = 16;
/// The maximum number of pages that one action reads from `/api/v1`.
const PAGES_MAX: usize = 20;

fn path(parameters: &Parameters) -> Result<String, ApiError> {
    Ok(format!("clients/{}", encoded(&parameters.text("ClientId")?)))
}

/// Turns "not found" into `None`.
fn if_found<T>(result: Result<T, ApiError>) -> Result<Option<T>, ApiError> {
    result.map(Some).or_else(|error| if error.code == NOT_FOUND { Ok(None) } else { Err(error) })
}

struct Page<T> {
    items: Vec<T>,
    next: Option<String>,
    unanswered: Vec<String>,
}

/// A list in `/api/v1` whose responses of type `R` are pages of `T`.
struct PagedList<R, T> {
    /// The path and a query with at least one parameter.
    path: String,
    /// The query parameter that takes the position of the next page.
    cursor: &'static str,
    page: fn(R) -> Page<T>,
}

impl<R: DeserializeOwned, T> PagedList<R, T> {
    /// Returns the first `limit` items that pass the filter.
    async fn read(&self, context: &Context<'_>, limit: usize, passes: impl Fn(&T) -> bool) -> Result<Vec<T>, ApiError> {
        let mut found = Vec::new();
        let mut position = String::new();
        for _ in 0..PAGES_MAX {
            let Page { items, next, unanswered } = (self.page)(context.get(&format!("{}{position}", self.path)).await?);
            if !unanswered.is_empty() {
                return Err(ApiError::new("ResourceUnavailable", format!("no response from {}", json!(unanswered))));
            }

            found.extend(items.into_iter().filter(&passes));
            match next {
                Some(next) if found.len() < limit => position = format!("&{}={}", self.cursor, encoded(&next)),
                _ => {
                    found.truncate(limit);
                    return Ok(found);
                }
            }
        }

        Err(ApiError::new("LimitExceeded", "too many entries would have to be searched; narrow the request"))
    }
}

pub(super) async fn list(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let limit = parameters.numeric_text("Number")?.map_or(CLIENTS_MAX, |number| number as usize);
    if limit > CLIENTS_MAX {
        return Err(ApiError::invalid(format!("Number must be at most {CLIENTS_MAX}")));
    }

    let online = match parameters.optional::<u8>("OnlineStatus")? {
        None | Some(0) => "",
        Some(1) => "&online=true",
        Some(2) => "&online=false",
        Some(_) => return Err(ApiError::invalid("OnlineStatus must be 0 (all), 1 (online) or 2 (offline)")),
    };

    let prefix = parameters.optional_text("ClientId")?.unwrap_or_default();
    let until = parameters.optional::<u64>("MaxTimestamp")?.filter(|at| *at > 0).unwrap_or(u64::MAX);
    let path = format!("clients?limit=1000&prefix={}{online}", encoded(&prefix));
    let page = |page: api::ClientPage| Page { items: page.clients, next: page.cursor, unanswered: Vec::new() };
    let list = PagedList { path, cursor: "cursor", page };
    let clients = list.read(context, limit, |one: &api::ListedClient| one.client.since <= Some(until)).await?;
    let described = stream::iter(&clients).map(|one| show_client(context, &one.client)).buffered(SESSION_CONCURRENCY);
    Ok(json!({"Clients": described.try_collect::<Vec<_>>().await?}))
}

async fn show_client(context: &Context<'_>, client: &api::Client) -> ActionResult {
    let id = encoded(&client.client_id);
    let is_online = client.online;
    let session = if_found(context.get::<api::Session>(&format!("sessions/{id}")).await)?;
    let subscriptions: api::Subscriptions = match is_online || session.is_some() {
        true => if_found(context.get(&format!("clients/{id}/subscriptions")).await)?.unwrap_or_default(),
        false => api::Subscriptions::default(),
    };

    let show = |one: &api::Subscription| {
        let condition = one.condition.as_ref().map(|condition| json!({"Key": "$where", "Value": condition}));
        json!({"TopicFilter": one.filter, "Qos": one.qos, "UserProperties": condition.as_slice()})
    };

    Ok(json!({
        "ClientId": client.client_id,
        "ProtocolVersion": client.protocol_version,
        "Keepalive": client.keep_alive,
        "ConnectionStatus": if is_online { "CONNECTED" } else { "DISCONNECTED" },
        "ConnectTime": client.since.filter(|_| is_online),
        "DisconnectTime": client.since.filter(|_| !is_online).unwrap_or(0),
        "CleanSession": session.is_none(),
        "ExpireIntervalInSeconds": session.as_ref().map_or(0, |session| session.expiry_s),
        "MQTTClientSubscriptions": subscriptions.subscriptions.iter().map(show).collect::<Vec<_>>(),
    }))
}

pub(super) async fn events(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let from = parameters.optional("StartTime")?.unwrap_or(0_u64);
    let to = parameters.optional("EndTime")?.unwrap_or(u64::MAX);
    let path = format!("{}/connections?limit=1000&from={from}&to={to}", path(parameters)?);
    let page = |page: api::Connections| Page { items: page.events, next: page.next, unanswered: Vec::new() };
    let events: Vec<Value> = PagedList { path, cursor: "cursor", page }.read(context, usize::MAX, |_| true).await?;

    let info = |(name, value): (&String, &Value)| json!({"Key": name, "Value": value.as_str().map_or(value.to_string(), String::from)});
    let show = |event: &Value| {
        let fields = event.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        let fields: Vec<_> = fields.map(info).collect();
        let event = api::RecordedEvent::deserialize(event).unwrap_or_default();
        json!({"ClientId": event.clientid, "Event": event.event, "Timestamp": event.timestamp, "Info": fields})
    };

    Ok(json!({"Events": events.iter().map(show).collect::<Vec<_>>()}))
}

/// Kicking a client that is not connected is not an error.
pub(super) async fn kick(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let delete_session = parameters.optional("DeleteSession")?.unwrap_or(false);
    if_found(context.delete(&format!("{}?delete_session={delete_session}", path(parameters)?)).await).map(|_| json!({}))
}

pub(super) async fn will(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let will = if_found(context.get::<api::Will>(&format!("{}/will", path(parameters)?)).await)?;
    let Some(will) = will else { return Ok(json!({})) };
    require_payload(&will.message)?;

    let fields = json!({
        "Topic": will.message.topic,
        "Qos": will.message.qos,
        "Retained": will.message.retain,
        "Payload": payload_base64(&will.message),
        "WillDelayInterval": will.delay_s,
        "PublishAfter": will.due_at,
    });

    Ok(show_properties(fields, &will.message))
}

pub(super) async fn subscribe(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let filter = Some(parameters.text("TopicFilter")?);
    let mut body = Draft::new(api::GivenSubscription { filter, ..Default::default() });
    set_field!(body.qos, parameters.numeric_text("Qos")?.map(Value::from));
    context.post(&format!("{}/subscriptions", path(parameters)?), &body).await.map(|_| json!({}))
}

pub(super) async fn unsubscribe(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let filter = parameters.text("TopicFilter")?;
    context.delete(&format!("{}/subscriptions/{}", path(parameters)?, encoded(&filter))).await.map(|_| json!({}))
}

/// Returns the shared subscriptions of one group, or of all.
async fn shared(context: &Context<'_>, group: Option<&str>) -> Result<Vec<api::SharedGroup>, ApiError> {
    let prefix = group.map(|group| format!("{group}/")).unwrap_or_default();
    let path = format!("shared-groups?limit=1000&prefix={}", encoded(&prefix));
    let page =
        |page: api::SharedGroups| Page { items: page.shared_groups, next: page.next, unanswered: page.unanswered };
    PagedList { path, cursor: "after", page }.read(context, usize::MAX, |_| true).await
}

async fn filters_by_group(
    context: &Context<'_>,
    group: Option<&str>,
) -> Result<BTreeMap<String, BTreeSet<String>>, ApiError> {
    let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
    for one in shared(context, group).await? {
        groups.entry(one.group).or_default().insert(one.filter);
    }
    Ok(groups)
}

pub(super) async fn shared_groups(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let groups = filters_by_group(context, None).await?.into_keys();
    let data: Vec<_> = groups.map(|name| json!({"InstanceId": context.instance_id, "SharedName": name})).collect();
    Ok(json!({"TotalCount": data.len(), "Data": data}))
}

pub(super) async fn shared_groups_with_filters(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let groups = filters_by_group(context, None).await?.into_iter();
    let data: Vec<_> = groups.map(|(name, filters)| json!({"SharedName": name, "TopicFilters": filters})).collect();
    Ok(json!({"TotalCount": data.len(), "Data": data}))
}

pub(super) async fn shared_filters(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("SharedName")?;
    let filters = filters_by_group(context, Some(&name)).await?.remove(&name).unwrap_or_default();
    Ok(json!({"InstanceId": context.instance_id, "SharedName": name, "TopicFilter": filters}))
}

pub(super) async fn shared_members(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("SharedName")?;
    let filter = parameters.text("TopicFilter")?;
    let filter = rollcall_types::split_shared(&filter).map_or(&*filter, |(_, filter)| filter);
    let all = shared(context, Some(&name)).await?;
    let members = all.iter().filter(|one| one.filter == filter).flat_map(|one| &one.members);
    let show = |one: &api::SharedGroupMember| json!({"ClientId": one.client_id, "SharedName": name, "TopicFilter": filter, "Online": one.connected});
    let data: Vec<_> = members.map(show).collect();
    Ok(json!({"TotalCount": data.len(), "Data": data}))
}

pub(super) async fn shared_lag(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let subscription = parameters.text("SharedSubscription")?;
    let invalid = || ApiError::invalid("SharedSubscription must be of the form $share/GROUP/FILTER");
    let (name, filter) = rollcall_types::split_shared(&subscription).ok_or_else(invalid)?;
    let all = shared(context, Some(name)).await?;
    Ok(json!({"Lag": all.iter().filter(|one| one.filter == filter).map(|one| one.lag).sum::<u64>()}))
}
