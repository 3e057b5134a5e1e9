//! The demo's last steps: counts a fleet, raises and clears an alert, and calls devices.

use super::{
    ADMIN_PASSWORD, ADMIN_USERNAME, devices::Devices, mqtt_client::MqttClient, node_process::NodeProcess,
    queries::POLL_INTERVAL,
};
use rollcall_client::http::{ExchangeError, HttpConnection, basic};
use rollcall_terminal::{failure::Failure, output};
use serde_json::{Value, json};
use std::{
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};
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
    request(admin, "PUT /api/v1/fleets/cars", &json!({ "client_ids": ["VIN*"] }).to_string(), 201).await?;
    let counts = request(data, &format!("GET {COUNTS_PATH}"), "", 200).await?;
    ensure(counts["online"] == online.len() && counts["offline"] == 1, &counts)?;
    output::line(format_args!("  {} online, {} offline", counts["online"], counts["offline"]))?;

    output::line("\nA call over HTTP sends \"unlock\" to one device and waits for its reply.")?;
    for (id, status, result) in [(online[0], 200, "answered"), (offline, 409, "not_sent")] {
        let call = request(data, &format!("POST {}", call_path(id)), "unlock", status).await?;
        ensure(call["result"] == result, &call)?;
        output::line(format_args!("  {id}: {result} {}", call.pointer("/reply/payload").unwrap_or(&call["reason"])))?;
    }

    output::line(format_args!("\nA rule raises an alert for each car that is offline for {OFFLINE_FOR_S} s."))?;
    let mut pager = MqttClient::open("pager", &nodes[1], "$rollcall-alerts/#", 0).await?;
    let rule = json!({ "fleet": "cars", "kind": "offline", "for_s": OFFLINE_FOR_S });
    request(admin, "PUT /api/v1/alert-rules/car-offline", &rule.to_string(), 201).await?;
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
async fn request(port: u16, method_and_path: &str, body: &str, expected: u16) -> Result<Value, Failure> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    let content_type = if body.starts_with('{') { "application/json" } else { "text/plain" };
    let text = format!(
        "{method_and_path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nAuthorization: {}\r\nContent-Type: {content_type}\r\n\
         Content-Length: {}\r\n\r\n{body}",
        basic(ADMIN_USERNAME, ADMIN_PASSWORD),
        body.len()
    );

    loop {
        let problem = match exchange(port, &text, deadline).await {
            Ok((status, json)) if status == expected || status == 200 => return Ok(json),
            Ok((status, json)) => format!("{status} {json}"),
            Err(error) => error.to_string(),
        };

        sleep(POLL_INTERVAL).await;
        if Instant::now() >= deadline {
            return Err(Failure::new(format!("{method_and_path} failed: {problem}")));
        }
    }
}

async fn exchange(port: u16, request: &str, deadline: Instant) -> Result<(u16, Value), ExchangeError> {
    let mut connection = HttpConnection::open(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), deadline).await?;
    let response = connection.exchange(request.as_bytes(), deadline).await?;
    Ok((response.status, serde_json::from_slice(response.body).unwrap_or_default()))
}
