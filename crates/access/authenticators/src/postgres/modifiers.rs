//! Reads the `modifiers` of an entry in VerneMQ's ACL columns.

use rollcall_cluster::{Action, MessageChanges, Modifier};
use rollcall_types::{QoS, check_topic_filter, check_topic_name};
use serde::Deserialize;
use serde_json::Value;

/// The number of filters that can replace one filter of a SUBSCRIBE.
const FILTERS_MAX: usize = 64;

/// Other keys, such as `throttle`, have no effect.
#[derive(Deserialize)]
struct PublishModifiers {
    topic: Option<String>,
    payload: Option<String>,
    qos: Option<usize>,
    retain: Option<bool>,
}

pub(super) fn parse_modifiers(json: Value, actions: &[Action], mountpoint: &str) -> Result<Option<Modifier>, String> {
    if matches!(json.to_string().as_str(), "null" | "{}" | "[]") {
        return Ok(None);
    }

    if let Some(other) = json.get("mountpoint").and_then(Value::as_str).filter(|other| *other != mountpoint) {
        return Err(format!("cannot publish to the mountpoint {other:?}, because this cluster serves {mountpoint:?}"));
    }

    let modifier = if actions.contains(&Action::Pub) { for_publish(json) } else { for_subscribe(json) };
    modifier.map(Some)
}

fn for_publish(json: Value) -> Result<Modifier, String> {
    let PublishModifiers { topic, payload, qos, retain } =
        serde_json::from_value(json).map_err(|error| error.to_string())?;
    if let Some(topic) = &topic {
        check_topic_name(topic).map_err(|error| format!("{topic:?}: {error}"))?;
        // The result is not authorized again, so it must not reach the broker's own topics.
        if topic.starts_with('$') {
            return Err(format!("the topic {topic:?} must not start with $"));
        }
    }

    Ok(Modifier::Publish(MessageChanges { topic, payload, qos: qos.map(parse_qos).transpose()?, retain }))
}

fn for_subscribe(json: Value) -> Result<Modifier, String> {
    let pairs: Vec<(String, usize)> = serde_json::from_value(json).map_err(|error| error.to_string())?;
    if pairs.len() > FILTERS_MAX {
        return Err(format!("an entry can have at most {FILTERS_MAX} filters"));
    }

    let mut filters = Vec::with_capacity(pairs.len());
    for (filter, qos) in pairs {
        check_topic_filter(&filter).map_err(|error| format!("{filter:?}: {error}"))?;
        filters.push((filter, parse_qos(qos)?));
    }

    Ok(Modifier::Subscribe(filters))
}

fn parse_qos(level: usize) -> Result<QoS, String> {
    let levels = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
    levels.get(level).copied().ok_or_else(|| format!("the QoS must be 0, 1 or 2, not {level}"))
}
