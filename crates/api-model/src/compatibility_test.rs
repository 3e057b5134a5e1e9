//! Tests that the types work with nodes of earlier and later releases.

use crate::backup::Restored;
use crate::explain::Explained;
use crate::messages::{GivenMessage, Will};
use crate::subscriptions::GivenSubscription;
use serde_json::{from_value, json, to_value};
use utoipa::PartialSchema as _;

#[test]
fn added_response_fields_have_defaults_but_are_required_in_the_schema() -> serde_json::Result<()> {
    let restored: Restored =
        from_value(json!({"backup": "b", "cluster": "c", "accounts": 1, "clients": 2, "messages": 3}))?;
    assert_eq!((restored.messages, restored.sessions), (3, 0));
    let schema = to_value(Restored::schema())?;
    assert!(schema["required"].as_array().is_some_and(|names| names.contains(&json!("sessions"))));
    let explained: Explained = from_value(json!({"allowed": true, "decided_by": "policy", "rule": null}))?;
    assert!(explained.stored_user);
    Ok(())
}

#[test]
fn unknown_fields_are_ignored_in_responses_and_rejected_in_requests() -> serde_json::Result<()> {
    let properties = json!({"content_type": "text/plain", "new": 1});
    let will: Will =
        from_value(json!({"topic": "t", "qos": 1, "retain": false, "properties": properties, "delay_s": 0, "new": 1}))?;
    assert_eq!(will.message.properties.content_type.as_deref(), Some("text/plain"));
    assert!(from_value::<GivenMessage>(json!({"topic": "t", "properties": properties})).is_err());
    Ok(())
}

#[test]
fn requests_omit_added_fields_that_are_unset() -> serde_json::Result<()> {
    assert_eq!(to_value(GivenMessage::default())?.get("dry_run"), None);
    assert_eq!(to_value(GivenSubscription::default())?.get("where"), None);
    Ok(())
}
