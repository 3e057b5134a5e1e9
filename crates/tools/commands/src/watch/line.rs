//! Formats events for output.

use super::event_source::Event;
use crate::utc::utc;
use rollcall_api_model::{AlertEventData, PresenceEventData};
use rollcall_terminal::output::printable;
use serde_json::{Value, json};

/// Formats an event as one JSON object.
pub(super) fn json_line(event: &Event) -> String {
    let data = serde_json::from_str(&event.data).unwrap_or_else(|_| Value::String(event.data.clone()));
    json!({ "id": event.id, "event": event.kind, "data": data }).to_string()
}

/// Formats an event as columns. Returns `None` if the event is not about a client.
pub(super) fn columns(event: &Event) -> Option<String> {
    let shown: PresenceEventData = serde_json::from_str(&event.data).ok()?;
    let state = if shown.online { "online" } else { "offline" };
    let line = format!(
        "{}  {:<24}  {state:<7}  {:<8}  {}",
        utc(shown.timestamp),
        printable(&shown.clientid),
        shown.node.as_deref().map_or("-".into(), printable),
        shown.reason.as_deref().map_or("".into(), printable),
    );

    Some(line.trim_end().to_owned())
}

pub(super) fn alert_columns(event: &Event) -> Option<String> {
    let AlertEventData { timestamp, fleet, rule, message, reason, .. } = serde_json::from_str(&event.data).ok()?;
    let (state, reason) = reason.map_or(("raised", String::new()), |reason| ("cleared", format!(" ({reason})")));
    let details = format!("{fleet}/{rule}  {message}{reason}");
    Some(format!("{}  {state:<7}  {}", utc(timestamp), printable(&details)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_prints_as_one_line_with_control_characters_escaped() {
        let data =
            r#"{"clientid":"a\u001b[2Jb","reason":"takeovered","node":null,"timestamp":0,"online":false,"more":1}"#;
        let event = Event { id: Some("AQ".into()), kind: "client_disconnected".into(), data: data.into() };
        let expected = "1970-01-01T00:00:00.000Z  a\\u{1b}[2Jb               offline  -         takeovered";
        assert_eq!(columns(&event).as_deref(), Some(expected));
        let line: Value = serde_json::from_str(&json_line(&event)).unwrap();
        assert_eq!((line["id"].as_str(), line["data"]["more"].as_u64()), (Some("AQ"), Some(1)));
    }
}
