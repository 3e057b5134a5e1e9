//! Translates a Mosquitto bridge: `in` topics become an MQTT source, and `out` topics rules and an MQTT sink that uses the
//! source's connection.

#[cfg(test)]
mod tests;
mod topics;

use super::config::{Block, Section};
use crate::certificates::{read_certificates, read_pem};
use crate::{Files, Plan, Report, Resource};
use serde_json::{Value, json};
use topics::Routes;

const NAME_PREFIX: &str = "bridge-";
const FILTERS_PER_RULE_MAX: usize = 16;
const FILTERS_PER_SOURCE_MAX: usize = 100;
/// Leaves space for a prefix and a suffix in a resource name.
const NAME_CHARS_MAX: usize = 28;
const FALLBACK_URLS_MAX: usize = 4;
const KEEP_ALIVE_S_MIN: u64 = 5;

pub(super) fn translate(files: &dyn Files, bridge: &Block, plan: &mut Plan) {
    let settings = &bridge.settings;
    let connection = match connection(files, settings, &mut plan.report) {
        Ok(connection) => connection,
        Err(why) => return plan.report.skipped(&bridge.at, format!("the bridge is not imported: {why}")),
    };

    let is_bridge = connection["version"] == "5" || settings.value("try_private") != Some("false");
    let (outgoing, incoming) = topics::routes(settings, &mut plan.report);
    report_differences(bridge, &connection, (&outgoing, &incoming), plan);

    let mut notification = notification(bridge, &mut plan.report);
    let packet_limit = number(settings, "bridge_max_packet_size", &mut plan.report).filter(|bytes| *bytes > 0);

    // A sink or source holds pending messages, so its name must not depend on the other lines of the file.
    let name = unique_name(&bridge.value, plan);
    let mut add = |kind, name, body| plan.resources.push(Resource { at: bridge.at.clone(), kind, name, body });

    // The first resource owns the connection, so it gets the notification.
    let mut body_for = |routes: &Routes| {
        let mut body = connection.clone();
        set(&mut body, "notification", notification.take());
        set(&mut body, "prefixes", (!routes.prefixes.is_empty()).then(|| routes.prefixes.clone()));
        body
    };

    for (part, filters) in (1..).zip(incoming.filters.chunks(FILTERS_PER_SOURCE_MAX)) {
        let mut body = body_for(&incoming);
        body["filters"] = filters.into();
        body["drop_point_to_point"] = true.into();
        set(&mut body, "client_id", client_id(settings).filter(|_| part == 1));
        set(&mut body, "bridge", is_bridge.then_some(true));
        set(&mut body, "clean_session", settings.is_true("cleansession").then_some(true));
        add("sources", format!("{name}.in.{part}"), body);
    }

    if outgoing.filters.is_empty() {
        return;
    }

    let sink = format!("{name}.out");
    let mut body = body_for(&outgoing);

    // As in Mosquitto, an unreachable remote broker must not block local publishers.
    body["when_full"] = "drop".into();
    body["key"] = "${topic}".into();
    body["strict_order"] = false.into();
    body["exact_client_id"] = true.into();
    body["resend_retained"] = true.into();

    set(&mut body, "client_id", client_id(settings));
    set(&mut body, "source", (!incoming.filters.is_empty()).then(|| format!("{name}.in.1")));
    set(&mut body, "clear_retain", (!sends_retain(settings)).then_some(true));
    set(&mut body, "packet_bytes_max", packet_limit);
    add("sinks", sink.clone(), body);

    for (rule, body) in rules(&sink, &outgoing.filters) {
        add("rules", rule, body);
    }
}

/// Returns the name and the body of each rule that sends these topics to the sink.
fn rules(sink: &str, filters: &[String]) -> Vec<(String, Value)> {
    let mut rules = Vec::new();
    for (part, filters) in (1..).zip(filters.chunks(FILTERS_PER_RULE_MAX)) {
        let sql = format!("SELECT * FROM \"{}\"", filters.join("\", \""));
        rules.push((format!("{sink}.{part}"), json!({"sql": sql, "sinks": [sink]})));
    }
    rules
}

/// Omits a default, as the API does, so that a second import finds the resource unchanged.
fn set(body: &mut Value, field: &str, value: Option<impl Into<Value>>) {
    if let Some(value) = value {
        body[field] = value.into();
    }
}

fn client_id(settings: &Section) -> Option<&str> {
    settings.value("remote_clientid").or(settings.value("clientid"))
}

fn sends_retain(settings: &Section) -> bool {
    settings.value("bridge_outgoing_retain") != Some("false")
}

fn number(settings: &Section, key: &str, report: &mut Report) -> Option<u64> {
    let setting = settings.get(key)?;
    let number = setting.value.split_ascii_whitespace().next().and_then(|word| word.parse().ok());
    if number.is_none() {
        report.skipped(&setting.at, format!("{key} must be a number"));
    }
    number
}

fn notification(Block { at, settings, .. }: &Block, report: &mut Report) -> Option<Value> {
    if settings.value("notifications") == Some("false") {
        return None;
    }

    let given = settings.get("notification_topic");
    let default = client_id(settings).map(|id| format!("$SYS/broker/connection/{id}/state"));
    let topic = given
        .map(|setting| setting.value.clone())
        .or(default)
        .filter(|_| !settings.is_true("notifications_local_only"));

    let reach = if topic.is_some() { "published only on the remote broker" } else { "not published" };
    let reason = format!("the connection state is {reach}; see `rollcall sinks list`, `sources list` and the alarms");
    report.differs(given.map_or(at, |setting| &setting.at), reason);
    topic.map(|topic| json!({"topic": topic, "retain": sends_retain(settings)}))
}

fn report_differences(bridge: &Block, connection: &Value, (outgoing, incoming): (&Routes, &Routes), plan: &mut Plan) {
    let settings = &bridge.settings;
    let sends = !outgoing.filters.is_empty();
    let receives = !incoming.filters.is_empty();
    let differences = [
        (
            client_id(settings).is_some(),
            "the bridge connects at the import, with Mosquitto's client id; stop Mosquitto's bridge, or each disconnects the other",
        ),
        (
            client_id(settings).is_none(),
            "the bridge connects at the import, and its client id is not HOSTNAME.CONNECTION; set remote_clientid if the \
             remote broker checks it",
        ),
        (
            sends,
            "outgoing messages use QoS 1, and wait through an outage even with QoS 0 or cleansession; those that \
             are refused become dead letters",
        ),
        (
            receives && connection["version"] != "5" && !settings.is_true("cleansession"),
            "if the remote broker does not treat the connection as a bridge (try_private), its retained messages arrive \
             only at the first connect",
        ),
        (
            incoming.filters.len() > FILTERS_PER_SOURCE_MAX,
            "the incoming topics exceed the limit of one source; the rest use further connections with their own client ids",
        ),
        (
            plan.resources.iter().any(|earlier| earlier.body["url"] == connection["url"]),
            "another bridge has the same address; messages that arrive through one are not sent back through the other",
        ),
    ];

    for (_, reason) in differences.into_iter().filter(|(applies, _)| *applies) {
        plan.report.differs(&bridge.at, reason);
    }

    if let Some(setting) = settings.get("bridge_alpn") {
        plan.report.skipped(&setting.at, "bridge_alpn: no ALPN is sent; for AWS IoT, use port 8883 instead of 443");
    }

    if let Some(setting) = settings.get("bridge_insecure").filter(|setting| setting.value == "true") {
        plan.report.skipped(&setting.at, "bridge_insecure: the certificate must match the host name in address");
    }

    if let Some(setting) = settings.get("start_type").filter(|setting| !setting.value.starts_with("automatic")) {
        plan.report.differs(&setting.at, "start_type: the bridge always connects and reconnects");
    }
}

/// Returns true if the name has the form that an import gives to a bridge's sink, rule or source.
#[must_use]
pub fn is_bridge_resource(name: &str) -> bool {
    let part = name.strip_prefix(NAME_PREFIX).and_then(|rest| rest.split('.').nth(1));
    part.is_some_and(|part| matches!(part.split('-').next(), Some("out" | "in")))
}

/// Returns true if the stored sink or source covers one prefix of the planned resource's bridge. Earlier releases
/// imported bridges that way.
#[must_use]
pub fn is_earlier_import(stored: &str, planned: &str) -> bool {
    let mut parts = stored.split('.');
    is_bridge_resource(stored)
        && parts.next() == planned.split('.').next()
        && parts.next().is_some_and(|part| part.contains('-'))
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

fn url(scheme: &str, address: &str) -> String {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "1883"));
    let host = if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() };
    format!("{scheme}://{host}:{port}")
}

/// Returns the fields that the bridge's sinks and sources have in common.
fn connection(files: &dyn Files, settings: &Section, report: &mut Report) -> Result<Value, String> {
    if settings.get("bridge_psk").is_some() {
        return Err("Rollcall does not support pre-shared keys".to_owned());
    }

    let addresses = settings.get("address").or(settings.get("addresses")).ok_or("it has no address")?;
    let mut all = addresses.value.split_ascii_whitespace().take_while(|word| !word.starts_with('#'));
    let address = all.next().filter(|first| !first.contains(['@', '/'])).ok_or("the address must be host:port")?;
    let has_tls = settings.get("bridge_cafile").or(settings.get("bridge_capath")).is_some()
        || settings.is_true("bridge_tls_use_os_certs");
    let version = if settings.value("bridge_protocol_version") == Some("mqttv50") { "5" } else { "3.1.1" };

    if let Some(setting) = settings.get("bridge_protocol_version").filter(|setting| setting.value == "mqttv31") {
        report.differs(&setting.at, "the bridge uses MQTT 3.1.1");
    }

    let scheme = if has_tls { "mqtts" } else { "mqtt" };
    let mut body = json!({"type": "mqtt", "url": url(scheme, address), "version": version});

    let others: Vec<&str> = all.collect();
    let usable = others.iter().filter(|other| !other.contains(['@', '/'])).take(FALLBACK_URLS_MAX);
    let fallbacks: Vec<String> = usable.map(|other| url(scheme, other)).collect();
    if fallbacks.len() < others.len() {
        report.skipped(
            &addresses.at,
            format!("at most {FALLBACK_URLS_MAX} further addresses are used, each as host:port"),
        );
    }

    if !fallbacks.is_empty() {
        let reason = "each connect tries the addresses in order, and a working connection stays at its address";
        report.differs(&addresses.at, reason);
        body["fallback_urls"] = fallbacks.into();
    }

    for field in ["username", "password"] {
        if let Some(value) = settings.value(&format!("remote_{field}")).or(settings.value(field)) {
            body[field] = value.into();
        }
    }

    set(
        &mut body,
        "keep_alive_s",
        number(settings, "keepalive_interval", report).map(|seconds| seconds.clamp(KEEP_ALIVE_S_MIN, u16::MAX.into())),
    );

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
