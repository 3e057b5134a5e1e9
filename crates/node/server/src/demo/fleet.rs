//! The demo's last steps: counts a fleet, raises and clears an alert, and calls devices.

use super::{
    ADMIN_PASSWORD, ADMIN_USERNAME,
    devices::Devices,
    http::{self, cause},
    mqtt_client::MqttClient,
    node_process::NodeProcess,
    queries::POLL_INTERVAL,
};
use reqwest::{Method, header::CONTENT_TYPE};
use rollcall_terminal::{failure::Failure, output};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

pub(super) const COUNTS_PATH: &str = "/fleets/cars/counts";
const OFFLINE_FOR_S: u32 = 5;
/// How long one step may take. It includes the grace period that alerts have after an outage.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) fn call_path(id: &str) -> String {
    format!("/clients/{id}/call?topic=commands/{id}/:id")
}

/// `offline` is the only device that is not connected, before and after these steps.
pub(super) async fn run(
    nodes: &[NodeProcess],
    devices: &mut Devices,
    online: &[&str],
    offline: &str,
) -> Result<(), Failure> {
    let admin = nodes[0].ports().admin;
    let data = nodes[1].ports().http;
    output::line("\nThe fleet \"cars\" is all client ids that match VIN*.")?;
    request(Method::PUT, admin, "/api/v1/fleets/cars", &json!({ "client_ids": ["VIN*"] }).to_string(), 201).await?;
    let counts = request(Method::GET, data, COUNTS_PATH, "", 200).await?;
    ensure(counts["online"] == online.len() && counts["offline"] == 1, &counts)?;
    output::line(format_args!("  {} online, {} offline", counts["online"], counts["offline"]))?;

    output::line("\nA call over HTTP sends \"unlock\" to one device and waits for its reply.")?;
    for (id, status, result) in [(online[0], 200, "answered"), (offline, 409, "not_sent")] {
        let call = request(Method::POST, data, &call_path(id), "unlock", status).await?;
        ensure(call["result"] == result, &call)?;
        output::line(format_args!("  {id}: {result} {}", call.pointer("/reply/payload").unwrap_or(&call["reason"])))?;
    }

    output::line(format_args!("\nA rule raises an alert for each car that is offline for {OFFLINE_FOR_S} s."))?;
    let mut pager = MqttClient::open("pager", &nodes[1], "$rollcall-alerts/#", 0).await?;
    let rule = json!({ "fleet": "cars", "kind": "offline", "for_s": OFFLINE_FOR_S });
    request(Method::PUT, admin, "/api/v1/alert-rules/car-offline", &rule.to_string(), 201).await?;
    show_alert(&mut pager, "$rollcall-alerts/raised", offline).await?;
    output::line("It reconnects.")?;
    devices.connect(offline, &nodes[1]).await?;
    show_alert(&mut pager, "$rollcall-alerts/cleared", offline).await?;
    pager.disconnect().await;
    devices.disconnect(offline);
    output::line("It disconnects again, so the console will show an open alert.")
}

async fn show_alert(pager: &mut MqttClient, expected_topic: &str, id: &str) -> Result<(), Failure> {
    let Ok(Some((topic, payload))) = timeout(STEP_TIMEOUT, pager.receive()).await else {
        return Err(Failure::new(format!("no event for {id} arrived on {expected_topic}")));
    };
    let event: Value = serde_json::from_slice(&payload).unwrap_or_default();
    ensure(topic == expected_topic && event["clientid"] == id, &event)?;
    output::line(format_args!("  {topic}  {}", event["message"]))
}

fn ensure(is_expected: bool, received: &Value) -> Result<(), Failure> {
    if is_expected { Ok(()) } else { Err(Failure::new(format!("unexpected result: {received}"))) }
}

/// Repeats a request until its status is 200 or the expected one, because a node has only just restarted.
async fn request(method: Method, port: u16, path: &str, body: &str, expected: u16) -> Result<Value, Failure> {
    let deadline = Instant::now() + STEP_TIMEOUT;

    loop {
        let problem = match exchange(method.clone(), port, path, body, deadline).await {
            Ok((status, json)) if status == expected || status == 200 => return Ok(json),
            Ok((status, json)) => format!("{status} {json}"),
            Err(cause) => cause,
        };

        sleep(POLL_INTERVAL).await;
        if Instant::now() >= deadline {
            return Err(Failure::new(format!("{method} {path} failed: {problem}")));
        }
    }
}

async fn exchange(
    method: Method,
    port: u16,
    path: &str,
    body: &str,
    deadline: Instant,
) -> Result<(u16, Value), String> {
    let content_type = if body.starts_with('{') { "application/json" } else { "text/plain" };
    let request = http::request(method, port, path)?
        .basic_auth(ADMIN_USERNAME, Some(ADMIN_PASSWORD))
        .header(CONTENT_TYPE, content_type)
        .body(body.to_owned())
        .timeout(deadline.saturating_duration_since(Instant::now()));

    let response = request.send().await.map_err(cause)?;
    let status = response.status().as_u16();
    Ok((status, serde_json::from_slice(&response.bytes().await.map_err(cause)?).unwrap_or_default()))
}
