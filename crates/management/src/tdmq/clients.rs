//! The actions for clients, their subscriptions and shared subscriptions.

use super::{
    ActionResult,
    context::{Context, encoded, items},
    error::{ApiError, NOT_FOUND},
    messages::{payload_base64, show_properties},
    parameters::Parameters,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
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

/// Turns "not found" into null.
fn if_found(result: ActionResult) -> ActionResult {
    result.or_else(|error| if error.code == NOT_FOUND { Ok(Value::Null) } else { Err(error) })
}

/// A list in `/api/v1` that has pages.
struct PagedList<'a> {
    /// The path and a query with at least one parameter.
    path: String,
    field: &'a str,
    /// The response field with the position of the next page, and the query parameter that takes it.
    next: (&'a str, &'a str),
}

impl PagedList<'_> {
    /// Returns the first `limit` items that pass the filter.
    async fn read(
        &self,
        context: &Context<'_>,
        limit: usize,
        passes: impl Fn(&Value) -> bool,
    ) -> Result<Vec<Value>, ApiError> {
        let (mut found, mut position) = (Vec::new(), String::new());
        for _ in 0..PAGES_MAX {
            let page = context.get(&format!("{}{position}", self.path)).await?;
            if !items(&page["unanswered"]).is_empty() {
                return Err(ApiError::new("ResourceUnavailable", format!("no response from {}", page["unanswered"])));
            }
            found.extend(items(&page[self.field]).iter().filter(|item| passes(item)).cloned());
            match page[self.next.0].as_str() {
                Some(next) if found.len() < limit => position = format!("&{}={}", self.next.1, encoded(next)),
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
    let list = PagedList { path, field: "clients", next: ("cursor", "cursor") };
    let clients = list.read(context, limit, |client| client["since"].as_u64() <= Some(until)).await?;
    let described = stream::iter(&clients).map(|client| show_client(context, client)).buffered(SESSION_CONCURRENCY);
    Ok(json!({"Clients": described.try_collect::<Vec<_>>().await?}))
}

async fn show_client(context: &Context<'_>, client: &Value) -> ActionResult {
    let (id, is_online) = (encoded(client["client_id"].as_str().unwrap_or_default()), client["online"] == true);
    let session = if_found(context.get(&format!("sessions/{id}")).await)?;
    let subscriptions = match is_online || !session.is_null() {
        true => if_found(context.get(&format!("clients/{id}/subscriptions")).await)?,
        false => Value::Null,
    };
    let show = |one: &Value| {
        let condition = one.get("where").map(|condition| json!({"Key": "$where", "Value": condition}));
        json!({"TopicFilter": one["filter"], "Qos": one["qos"], "UserProperties": condition.as_slice()})
    };
    Ok(json!({
        "ClientId": client["client_id"],
        "ProtocolVersion": client["protocol_version"],
        "Keepalive": client["keep_alive"],
        "ConnectionStatus": if is_online { "CONNECTED" } else { "DISCONNECTED" },
        "ConnectTime": is_online.then_some(&client["since"]),
        "DisconnectTime": client["since"].as_u64().filter(|_| !is_online).unwrap_or(0),
        "CleanSession": session.is_null(),
        "ExpireIntervalInSeconds": session["expiry_s"].as_u64().unwrap_or(0),
        "MQTTClientSubscriptions": items(&subscriptions["subscriptions"]).iter().map(show).collect::<Vec<_>>(),
    }))
}

pub(super) async fn events(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let (from, to) =
        (parameters.optional("StartTime")?.unwrap_or(0_u64), parameters.optional("EndTime")?.unwrap_or(u64::MAX));
    let path = format!("{}/connections?limit=1000&from={from}&to={to}", path(parameters)?);
    let events =
        PagedList { path, field: "events", next: ("next", "cursor") }.read(context, usize::MAX, |_| true).await?;
    let info = |(name, value): (&String, &Value)| json!({"Key": name, "Value": value.as_str().map_or(value.to_string(), String::from)});
    let show = |event: &Value| {
        let fields = event.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        json!({"ClientId": event["clientid"], "Event": event["event"], "Timestamp": event["timestamp"], "Info": fields.map(info).collect::<Vec<_>>()})
    };
    Ok(json!({"Events": events.iter().map(show).collect::<Vec<_>>()}))
}

/// Kicking a client that is not connected is not an error.
pub(super) async fn kick(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let delete_session = parameters.optional("DeleteSession")?.unwrap_or(false);
    if_found(context.delete(&format!("{}?delete_session={delete_session}", path(parameters)?)).await).map(|_| json!({}))
}

pub(super) async fn will(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let will = if_found(context.get(&format!("{}/will", path(parameters)?)).await)?;
    if will.is_null() {
        return Ok(json!({}));
    }
    let fields = json!({
        "Topic": will["topic"],
        "Qos": will["qos"],
        "Retained": will["retain"],
        "Payload": payload_base64(&will),
        "WillDelayInterval": will["delay_s"],
        "PublishAfter": will["due_at"],
    });
    Ok(show_properties(fields, &will))
}

pub(super) async fn subscribe(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let body = json!({"filter": parameters.text("TopicFilter")?, "qos": parameters.numeric_text("Qos")?.unwrap_or(0)});
    context.post(&format!("{}/subscriptions", path(parameters)?), &body).await.map(|_| json!({}))
}

pub(super) async fn unsubscribe(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let filter = parameters.text("TopicFilter")?;
    context.delete(&format!("{}/subscriptions/{}", path(parameters)?, encoded(&filter))).await.map(|_| json!({}))
}

/// Returns the shared subscriptions of one group, or of all.
async fn shared(context: &Context<'_>, group: Option<&str>) -> Result<Vec<Value>, ApiError> {
    let prefix = group.map(|group| format!("{group}/")).unwrap_or_default();
    let path = format!("shared-groups?limit=1000&prefix={}", encoded(&prefix));
    PagedList { path, field: "shared_groups", next: ("next", "after") }.read(context, usize::MAX, |_| true).await
}

async fn filters_by_group(
    context: &Context<'_>,
    group: Option<&str>,
) -> Result<BTreeMap<String, BTreeSet<String>>, ApiError> {
    let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
    for one in shared(context, group).await? {
        let [group, filter] = ["group", "filter"].map(|field| one[field].as_str().unwrap_or_default().to_owned());
        groups.entry(group).or_default().insert(filter);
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
    let (name, filter) = (parameters.text("SharedName")?, parameters.text("TopicFilter")?);
    let filter = rollcall_types::split_shared(&filter).map_or(&*filter, |(_, filter)| filter);
    let all = shared(context, Some(&name)).await?;
    let members = all.iter().filter(|one| one["filter"] == filter).flat_map(|one| items(&one["members"]));
    let show = |one: &Value| json!({"ClientId": one["client_id"], "SharedName": name, "TopicFilter": filter, "Online": one["connected"]});
    let data: Vec<_> = members.map(show).collect();
    Ok(json!({"TotalCount": data.len(), "Data": data}))
}

pub(super) async fn shared_lag(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let subscription = parameters.text("SharedSubscription")?;
    let invalid = || ApiError::invalid("SharedSubscription must be of the form $share/GROUP/FILTER");
    let (name, filter) = rollcall_types::split_shared(&subscription).ok_or_else(invalid)?;
    let all = shared(context, Some(name)).await?;
    Ok(
        json!({"Lag": all.iter().filter(|one| one["filter"] == filter).filter_map(|one| one["lag"].as_u64()).sum::<u64>()}),
    )
}
