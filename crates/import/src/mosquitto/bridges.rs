//! Translates a Mosquitto bridge: `out` topics become rules and an MQTT sink, and `in` topics an MQTT source.

use super::config::{Block, Section};
use crate::certificates::{read_certificates, read_pem};
use crate::policies::is_valid_filter;
use crate::{Files, Plan, Report, Resource};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const NAME_PREFIX: &str = "bridge-";
const FILTERS_PER_RULE_MAX: usize = 16;
const FILTERS_PER_SOURCE_MAX: usize = 100;
/// Leaves space for a prefix and a suffix in a resource name.
const NAME_CHARS_MAX: usize = 28;
const SAME_TOPIC: &str = "${topic}";

/// Topic filters, by the template for the topic on the other side.
type Routes = BTreeMap<String, Vec<String>>;

struct Topic<'a> {
    pattern: &'a str,
    direction: &'a str,
    is_qos_2: bool,
    local_prefix: &'a str,
    remote_prefix: &'a str,
}

pub(super) fn translate(files: &dyn Files, bridge: &Block, plan: &mut Plan) {
    let connection = match connection(files, &bridge.settings, &mut plan.report) {
        Ok(connection) => connection,
        Err(why) => return plan.report.skipped(&bridge.at, format!("the bridge is not imported: {why}")),
    };
    let is_mqtt_5 = connection["version"] == "5";
    let (outgoing, incoming) = routes(&bridge.settings, is_mqtt_5, &mut plan.report);
    let name = unique_name(&bridge.value, plan);
    let mut add = |kind, name, body| plan.resources.push(Resource { at: bridge.at.clone(), kind, name, body });
    let with_topic = |template: &str| {
        let mut body = connection.clone();
        body["topic"] = template.into();
        body
    };
    // A sink or source holds pending messages, so its name must not depend on the other lines of the file.
    let name_for = |direction: &str, template: &str| match template {
        SAME_TOPIC => format!("{name}.{direction}"),
        _ => format!("{name}.{direction}-{}", short_hash(template)),
    };
    for (template, filters) in &outgoing {
        let (sink, mut body) = (name_for("out", template), with_topic(template));
        // As in Mosquitto, an unreachable remote broker must not block local publishers.
        body["when_full"] = "drop".into();
        add("sinks", sink.clone(), body);
        for (part, filters) in (1..).zip(filters.chunks(FILTERS_PER_RULE_MAX)) {
            let sql = format!("SELECT * FROM \"{}\"", filters.join("\", \""));
            add("rules", format!("{sink}.{part}"), json!({"sql": sql, "sinks": [sink]}));
        }
    }
    let parts = incoming
        .iter()
        .flat_map(|(template, all)| (1..).zip(all.chunks(FILTERS_PER_SOURCE_MAX)).map(move |part| (template, part)));
    for (template, (part, filters)) in parts {
        let mut body = with_topic(template);
        body["filters"] = filters.into();
        if !is_mqtt_5 && bridge.settings.value("try_private") != Some("false") {
            body["bridge"] = true.into();
        }
        add("sources", format!("{}.{part}", name_for("in", template)), body);
    }
    plan.report.differs(
        &bridge.at,
        "the bridge uses QoS 1 and its own client ids, and publishes no connection state; it starts at the import, and \
         does not send the retained messages that exist by then",
    );
}

/// Returns true if the name has the form that an import gives to a bridge's sink, rule or source.
#[must_use]
pub fn is_bridge_resource(name: &str) -> bool {
    let part = name.strip_prefix(NAME_PREFIX).and_then(|rest| rest.split('.').nth(1));
    part.is_some_and(|part| matches!(part.split('-').next(), Some("out" | "in")))
}

/// FNV-1a, whose result is the same in every release.
fn short_hash(text: &str) -> String {
    let hash = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{hash:08x}")
}

/// Returns a name without a dot, which no earlier bridge has.
fn unique_name(connection: &str, plan: &Plan) -> String {
    let safe = connection.chars().take(NAME_CHARS_MAX).map(|c| if c.is_alphanumeric() { c } else { '-' });
    let name = match safe.collect::<String>() {
        safe if safe == connection => format!("{NAME_PREFIX}{safe}"),
        safe => format!("{NAME_PREFIX}{safe}_{}", short_hash(connection)),
    };
    let is_taken = plan.resources.iter().any(|resource| resource.name.split('.').next() == Some(&name));
    if is_taken { format!("{name}_{}", plan.resources.len()) } else { name }
}

/// Returns the fields that the bridge's sinks and sources have in common.
fn connection(files: &dyn Files, settings: &Section, report: &mut Report) -> Result<Value, String> {
    if settings.get("bridge_psk").is_some() {
        return Err("Rollcall does not support pre-shared keys".to_owned());
    }
    let addresses = settings.get("address").or(settings.get("addresses")).ok_or("it has no address")?;
    let mut all = addresses.value.split_ascii_whitespace().take_while(|word| !word.starts_with('#'));
    let address = all.next().filter(|first| !first.contains(['@', '/'])).ok_or("the address must be host:port")?;
    if all.next().is_some() {
        report.differs(&addresses.at, "only the first address is used");
    }
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "1883"));
    let host = if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() };
    let has_tls = settings.get("bridge_cafile").or(settings.get("bridge_capath")).is_some()
        || settings.is_true("bridge_tls_use_os_certs");
    let version = if settings.value("bridge_protocol_version") == Some("mqttv50") { "5" } else { "3.1.1" };
    if let Some(setting) = settings.get("bridge_protocol_version").filter(|setting| setting.value == "mqttv31") {
        report.differs(&setting.at, "the bridge uses MQTT 3.1.1");
    }
    let scheme = if has_tls { "mqtts" } else { "mqtt" };
    let mut body = json!({"type": "mqtt", "url": format!("{scheme}://{host}:{port}"), "version": version});
    for field in ["username", "password"] {
        if let Some(value) = settings.value(&format!("remote_{field}")).or(settings.value(field)) {
            body[field] = value.into();
        }
    }
    if let Some(setting) = settings.get("bridge_capath") {
        report.differs(&setting.at, "the directory is not read; bridge_cafile or else the public CAs are trusted");
    }
    for (key, field) in [("bridge_cafile", "ca"), ("bridge_certfile", "certificate")] {
        if let Some(setting) = settings.get(key).filter(|_| has_tls) {
            body["tls"][field] = read_certificates(files, &setting.path())?.into();
        }
    }
    if let Some(path) = settings.get("bridge_keyfile").filter(|_| has_tls).map(|setting| setting.path()) {
        let key = read_pem(files, &path)?.private_key().map_err(|error| format!("{}: {error}", path.display()))?;
        body["tls"]["key"] = key.into();
    }
    Ok(body)
}

/// Returns the outgoing and the incoming routes.
fn routes(settings: &Section, is_mqtt_5: bool, report: &mut Report) -> (Routes, Routes) {
    let (mut outgoing, mut incoming) = (Routes::new(), Routes::new());
    for setting in settings.0.iter().filter(|setting| setting.key == "topic") {
        let Topic { pattern, direction, is_qos_2, local_prefix, remote_prefix } = match parse_topic(&setting.value) {
            Ok(topic) => topic,
            Err(why) => {
                report.skipped(&setting.at, why);
                continue;
            }
        };
        let ways =
            [("out", &mut outgoing, local_prefix, remote_prefix), ("in", &mut incoming, remote_prefix, local_prefix)];
        for (way, routes, from, to) in ways.into_iter().filter(|(way, ..)| direction == *way || direction == "both") {
            match topic_template(pattern, from, to) {
                Some(template) => routes.entry(template).or_default().push(format!("{from}{pattern}")),
                None => report
                    .skipped(&setting.at, format!("direction {way}: the prefix {from} cannot be removed from a topic")),
            }
        }
        if direction == "both" && !is_mqtt_5 {
            let reason = "with MQTT 3.1.1, local subscribers receive outgoing messages twice; set \
                          `bridge_protocol_version mqttv50`";
            report.differs(&setting.at, reason);
        }
        if is_qos_2 {
            report.differs(&setting.at, "messages are bridged at QoS 1, so duplicates are possible");
        }
    }
    (outgoing, incoming)
}

/// Returns the template that replaces the prefix `from` with `to`. A template can add to a topic, but not shorten it.
fn topic_template(pattern: &str, from: &str, to: &str) -> Option<String> {
    match to.strip_suffix(from) {
        Some(added) => Some(format!("{added}${{topic}}")),
        None => (!pattern.contains(['+', '#'])).then(|| format!("{to}{pattern}")),
    }
}

/// Parses `pattern [direction [qos [local-prefix [remote-prefix]]]]`, where `""` is empty.
fn parse_topic(value: &str) -> Result<Topic<'_>, &'static str> {
    let mut words = value.split_ascii_whitespace().map(|word| if word == "\"\"" { "" } else { word });
    let pattern = words.next().unwrap_or_default();
    let mut words = words.take_while(|word| !word.starts_with('#'));
    let (direction, qos) = (words.next().unwrap_or("out"), words.next().unwrap_or("0"));
    let (local_prefix, remote_prefix) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let filters = [format!("{local_prefix}{pattern}"), format!("{remote_prefix}{pattern}")];
    if !["in", "out", "both"].contains(&direction) || !["0", "1", "2"].contains(&qos) {
        Err("expected a topic, a direction (in, out or both) and a QoS")
    } else if filters.iter().any(|filter| !is_valid_filter(filter) || filter.contains('"') || filter.contains("${")) {
        Err("the topic is not a valid filter, or contains a quote or `${`")
    } else if filters[0].starts_with('$') {
        Err("local topics that start with $ cannot be bridged")
    } else {
        Ok(Topic { pattern, direction, is_qos_2: qos == "2", local_prefix, remote_prefix })
    }
}
