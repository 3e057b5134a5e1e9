//! Renders Mosquitto's listeners, limits and access options as a Rollcall configuration file.

use super::config::{MosquittoConfig, Section, Setting};
use super::listeners::{Listeners, takes_name_from_proxy};
use crate::Report;
use crate::files::first_word;
use serde_json::Value;
use std::ops::RangeInclusive;

const PACKET_BYTES: RangeInclusive<u64> = 128..=16_000_000;
const UP_TO_16_BITS: RangeInclusive<u64> = 0..=65_535;
const UP_TO_32_BITS: RangeInclusive<u64> = 0..=u32::MAX as u64;
const DEFAULT_INFLIGHT: u64 = 20;
const HOUR_S: u64 = 3600;
const DAY_S: u64 = 24 * HOUR_S;

pub(super) fn render(
    config: &MosquittoConfig,
    listeners: &Listeners<'_>,
    accepts_any_name: bool,
    report: &mut Report,
) -> Result<String, String> {
    let mut lines = vec![
        "# Imported from Mosquitto. For the first start, set ROLLCALL_ADMIN_PASSWORD.".to_owned(),
        "\n[listeners]".to_owned(),
    ];

    if !listeners.addresses.contains_key("mqtt") {
        lines.push("mqtt = \"off\"".to_owned());
    }

    lines.extend(listeners.addresses.iter().map(|(transport, address)| format!("{transport} = \"{address}\"")));
    for (key, port) in [("http", 8080), ("admin", 8081)] {
        if listeners.addresses.values().any(|address| address.port() == port) {
            lines.push(format!("{key} = \"127.0.0.1:1{port}\""));
            report.differs(&config.at, format!("a listener uses port {port}, so listeners.{key} moves to 1{port}"));
        }
    }

    if !listeners.proxied.is_empty() {
        lines.push(format!("proxy_protocol_listeners = {:?}\ntrusted_proxies = [\"127.0.0.1\"]", listeners.proxied));
    }

    if listeners.imported.iter().any(|listener| takes_name_from_proxy(&listener.settings)) {
        lines.push("proxy_certificate_name = true".to_owned());
    }

    if let Some(tls) = listeners.tls {
        lines.push("\n[[listeners.tls]]".to_owned());
        let client_ca = tls.is_true("require_certificate").then_some(("cafile", "client_ca_file"));
        for (theirs, ours) in [("certfile", "cert_file"), ("keyfile", "key_file")].into_iter().chain(client_ca) {
            // A JSON string is also a TOML string.
            lines.extend(tls.get(theirs).map(|one| format!("{ours} = {}", Value::from(one.path().to_string_lossy()))));
        }

        if client_ca.is_some() {
            lines.push("client_certificate_v1 = true # as in Mosquitto".to_owned());
        }
    }

    lines.push("\n[limits]".to_owned());
    let limits = limits(config, listeners, report)?;
    lines.extend(limits.iter().map(|(key, value)| format!("{key} = {value}")));

    // A small queue that made its publishers wait would let any absent device stop them.
    if limits.iter().any(|(key, value)| key.starts_with("client_queue_") && *value > 0) {
        lines.push("queue_full = \"drop_newest\"".to_owned());
    }

    if config.broker.is_true("queue_qos0_messages") {
        lines.push("queue_qos0 = true".to_owned());
    }

    lines.push("\n[auth]\nfilter_at_delivery = true\ndeny_action = \"ignore\"".to_owned());
    if listeners.anonymous {
        // Also on loopback: without the second key, the policies for all users would apply to anonymous clients.
        lines.push("anonymous = true\nanonymous_outside_loopback = true".to_owned());
    }

    if accepts_any_name {
        lines.push("anonymous_unknown_users = true".to_owned());
    }

    let reason = "a client cannot take over the client id of another user (auth.bind_account), and topics, retained \
                  messages and failed logins have lower limits; see \"Coming from Mosquitto\" in the manual";
    report.differs(&config.at, reason);

    let by_certificate = listeners.tls.filter(|_| listeners.has_mixed_logins).unwrap_or(&listeners.security);
    if let Some(setting) = by_certificate.get("use_identity_as_username").filter(|one| one.value == "true") {
        let reason = "of several common names in a certificate, the last is the user name; Mosquitto takes the first";
        report.differs(&setting.at, reason);

        let authenticators: &[&str] = if listeners.has_mixed_logins { &["x509", "users"] } else { &["x509"] };
        lines.push(format!("authenticators = {authenticators:?}"));
    }

    if let Some(seconds) = number(&config.broker, "sys_interval", UP_TO_16_BITS, report)? {
        lines.push(format!("\n[telemetry]\nsys_interval_s = {seconds}"));
    }

    Ok(lines.join("\n") + "\n")
}

fn limits(
    config: &MosquittoConfig,
    listeners: &Listeners<'_>,
    report: &mut Report,
) -> Result<Vec<(&'static str, u64)>, String> {
    let broker = &config.broker;
    let inflight = match number(broker, "max_inflight_messages", UP_TO_16_BITS, report)? {
        Some(0) => *UP_TO_16_BITS.end(),
        given => given.unwrap_or(DEFAULT_INFLIGHT),
    };

    let expiry = broker.get("persistent_client_expiration").map(duration_s).transpose()?;
    let packet = number(broker, "max_packet_size", PACKET_BYTES, report)?.filter(|bytes| *bytes > 0);
    let packet = packet.unwrap_or_else(|| {
        let bytes = *PACKET_BYTES.end();
        report.differs(&config.at, format!("Mosquitto accepts packets of 256 MiB; Rollcall's limit is {bytes} bytes"));
        bytes
    });
    let payload = number(broker, "message_size_limit", 1..=packet, report)?.filter(|bytes| *bytes > 0);

    // One listener without a limit leaves the total without one.
    let mut connections = (!listeners.imported.is_empty()).then_some(0);
    for listener in &listeners.imported {
        let own = number(&listener.settings, "max_connections", UP_TO_32_BITS, report)?.filter(|limit| *limit > 0);
        connections = connections.zip(own).map(|(total, own)| total + own);
        if let Some(setting) = listener.settings.get("max_connections").filter(|_| listeners.imported.len() > 1) {
            report.differs(&setting.at, "limits.connections is one limit for all listeners together");
        }
    }

    let queue_messages = number(broker, "max_queued_messages", UP_TO_32_BITS, report)?;
    let queue_bytes = number(broker, "max_queued_bytes", UP_TO_32_BITS, report)?.filter(|bytes| *bytes > 0);
    if let (Some(setting), Some(0), None) = (broker.get("max_queued_messages"), queue_messages, queue_bytes) {
        report.differs(
            &setting.at,
            "a queue is never unlimited: the disk limits a persistent one, and 64 MiB a clean one",
        );
    }

    let keep_alive = number(broker, "max_keepalive", UP_TO_16_BITS, report)?;
    if let (Some(setting), Some(1..)) = (broker.get("max_keepalive"), keep_alive) {
        report.differs(&setting.at, "the limit applies to MQTT 5 only; MQTT 3 clients connect with any keep-alive");
    }

    let limits = [
        ("connections", connections),
        ("client_inflight", Some(inflight)),
        ("client_queue_messages", queue_messages),
        ("client_queue_bytes", queue_bytes),
        ("session_expiry_max_s", Some(expiry.unwrap_or(0))),
        ("keep_alive_max_s", keep_alive),
        ("packet_bytes_max", Some(packet)),
        ("payload_bytes_max", Some(payload.unwrap_or(packet))),
        ("topic_alias_max", number(&listeners.security, "max_topic_alias", UP_TO_16_BITS, report)?),
    ];

    Ok(limits.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
}

/// Reads a number and clamps it to the range. Zero and negative numbers mean no limit, and become 0.
fn number(
    section: &Section,
    key: &str,
    range: RangeInclusive<u64>,
    report: &mut Report,
) -> Result<Option<u64>, String> {
    let Some(setting) = section.get(key) else { return Ok(None) };
    let invalid = |_| format!("{}: {key} must be a whole number, without quotes or a unit", setting.at);
    let given = u64::try_from(first_word(&setting.value).0.parse::<i64>().map_err(invalid)?).unwrap_or(0);
    let clamped = if given == 0 { 0 } else { given.clamp(*range.start(), *range.end()) };
    if clamped != given {
        report.differs(&setting.at, format!("{key} is out of Rollcall's range, and becomes {clamped}"));
    }

    Ok(Some(clamped))
}

fn duration_s(setting: &Setting) -> Result<u64, String> {
    let units = [('s', 1), ('h', HOUR_S), ('d', DAY_S), ('w', 7 * DAY_S), ('m', 30 * DAY_S), ('y', 365 * DAY_S)];
    let parse = |(unit, seconds): (char, u64)| {
        Some(first_word(&setting.value).0.strip_suffix(unit)?.parse::<u64>().ok()?.saturating_mul(seconds))
    };
    let seconds = units.into_iter().find_map(parse).map(|seconds| seconds.min(*UP_TO_32_BITS.end()));
    seconds.ok_or_else(|| format!("{}: {} must be a number followed by h, d, w, m or y", setting.at, setting.key))
}
