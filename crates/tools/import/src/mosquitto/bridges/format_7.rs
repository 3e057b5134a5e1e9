//! Translates a bridge for a cluster that has not adopted format 8: one sink or source per prefix, each with its own
//! connections. The names are those that releases of format 7 used.

use super::{FILTERS_PER_SOURCE_MAX, rules, set, short_hash, topics::Routes};
use crate::{FallbackBridges, Location, Report, Resource};
use serde_json::Value;
use std::collections::BTreeMap;

const SAME_TOPIC: &str = "${topic}";
const DIFFERENCES: &str = "the cluster has not adopted stored format 8, so regardless of the other findings the bridge \
    uses its own client ids and only the first address, \
    publishes no state, does not resend retained messages, ignores cleansession, \
    keepalive_interval, bridge_max_packet_size and bridge_outgoing_retain, may echo messages with MQTT 3.1.1, and lets \
    incoming messages for +/p2p/+/# bypass the ACL; after the upgrade, import it again with --replace";

pub(super) fn translate(
    (at, name): (&Location, &str),
    connection: &Value,
    is_bridge: bool,
    (outgoing, incoming): (&Routes, &Routes),
    FallbackBridges { resources, report }: &mut FallbackBridges,
) {
    report.differs(at, DIFFERENCES);
    let mut add = |kind, name, body| resources.push(Resource { at: at.clone(), kind, name, body });
    let name_and_body = |direction: &str, template: &str| {
        let mut body = connection.as_object().cloned().unwrap_or_default();
        body.remove("keep_alive_s");
        body.remove("fallback_urls");
        body.insert("topic".to_owned(), template.into());
        let suffix = if template == SAME_TOPIC { String::new() } else { format!("-{}", short_hash(template)) };
        (format!("{name}.{direction}{suffix}"), Value::Object(body))
    };
    for (template, filters) in filters_by_template(outgoing, false, at, report) {
        let (sink, mut body) = name_and_body("out", &template);
        body["when_full"] = "drop".into();
        add("sinks", sink.clone(), body);
        for (rule, body) in rules(&sink, &filters) {
            add("rules", rule, body);
        }
    }
    for (template, filters) in filters_by_template(incoming, true, at, report) {
        for (part, filters) in (1..).zip(filters.chunks(FILTERS_PER_SOURCE_MAX)) {
            let (source, mut body) = name_and_body("in", &template);
            body["filters"] = filters.into();
            set(&mut body, "bridge", (is_bridge && connection["version"] != "5").then_some(true));
            add("sources", format!("{source}.{part}"), body);
        }
    }
}

fn filters_by_template(
    routes: &Routes,
    is_incoming: bool,
    at: &Location,
    report: &mut Report,
) -> BTreeMap<String, Vec<String>> {
    let mut grouped: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for filter in &routes.filters {
        let mapping = routes.prefixes.iter().find(|mapping| mapping["filter"] == filter.as_str());
        let [remove, add] = ["remove", "add"].map(|key| mapping.and_then(|one| one[key].as_str()).unwrap_or_default());
        let is_reserved = is_incoming && add.starts_with('$');
        match template(filter, remove, add).filter(|_| !is_reserved) {
            Some(template) => grouped.entry(template).or_default().push(filter.clone()),
            None => report.skipped(at, format!("bridging {filter} needs stored format 8")),
        }
    }
    grouped
}

/// A template can add to a topic, but not shorten it.
fn template(filter: &str, remove: &str, add: &str) -> Option<String> {
    match add.strip_suffix(remove) {
        Some(added) => Some(format!("{added}{SAME_TOPIC}")),
        None => {
            filter.strip_prefix(remove).filter(|rest| !rest.contains(['+', '#'])).map(|rest| format!("{add}{rest}"))
        }
    }
}
