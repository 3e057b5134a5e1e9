//! Tests that the types work with nodes of earlier and later releases.

use crate::authenticators::Authenticator;
use crate::backup::Restored;
use crate::block_rules::BlockRule;
use crate::certificates::{Certificate, CertificateAuthority};
use crate::cluster::Rebalance;
use crate::explain::Explained;
use crate::identities::DeviceIdentity;
use crate::messages::{GivenMessage, Will};
use crate::monitoring::{Level, LevelResponse};
use crate::policies::{Action, GivenPolicy, Policy};
use crate::subscriptions::GivenSubscription;
use crate::users::{GivenToken, ImportedUser, Issued, User, UserAlone};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, from_value, json, to_value};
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

#[test]
fn structs_shared_with_requests_ignore_unknown_fields_at_any_depth() -> serde_json::Result<()> {
    let list = json!([{"name": "n", "value": "v", "new": 1}]);
    let properties = json!({"user_properties": list, "content_type": null});
    let will: Will =
        from_value(json!({"topic": "t", "qos": 1, "retain": false, "properties": properties, "delay_s": 0}))?;
    let identity: DeviceIdentity =
        from_value(json!({"client_id": "a", "enabled": true, "properties": list, "created_at": 0}))?;
    assert_eq!(to_value(&identity.properties)?, json!([{"name": "n", "value": "v"}]));
    assert_eq!(will.message.properties.user_properties, identity.properties);
    assert!(from_value::<GivenMessage>(json!({"topic": "t", "properties": properties})).is_err());

    let level = json!({"directives": "info", "new": 1});
    assert_eq!(from_value::<LevelResponse>(level.clone())?.0.directives, "info");
    assert!(from_value::<Level>(level).is_err());
    Ok(())
}

fn assert_keeps_unknown_value<T: Serialize + DeserializeOwned>(field: &str, mut body: Value) -> serde_json::Result<()> {
    body[field] = json!("later");
    assert_eq!(to_value(from_value::<T>(body)?)?[field], "later");
    Ok(())
}

#[test]
fn responses_keep_unknown_enum_values() -> serde_json::Result<()> {
    assert_keeps_unknown_value::<User>("role", json!({"username": "u"}))?;
    assert_keeps_unknown_value::<UserAlone>("role", json!({"username": "u", "scram": true}))?;
    assert_keeps_unknown_value::<ImportedUser>("role", to_value(ImportedUser::default())?)?;

    let token = json!({"token": "t", "id": "i", "remark": "", "created_by": "u", "created_at": 0});
    assert_keeps_unknown_value::<Issued>("role", token)?;
    assert_keeps_unknown_value::<BlockRule>(
        "kind",
        json!({"name": "n", "include": "*", "excludes": [], "remark": ""}),
    )?;
    assert_keeps_unknown_value::<Authenticator>("state", json!({"name": "n", "kind": "token"}))?;
    assert_keeps_unknown_value::<CertificateAuthority>("state", to_value(CertificateAuthority::default())?)?;

    let certificate = json!({
        "id": "i", "serial": "1", "common_name": "c", "authority": "a", "source": "API",
        "not_before": 0, "not_after": 0, "registered_at": 0, "changed_at": 0,
    });
    assert_keeps_unknown_value::<Certificate>("state", certificate)?;

    let rebalance = json!({
        "started_at": 0, "coordinator": "n1", "rate": 1, "include_clean_sessions": false,
        "disconnected": 0, "reconnected": 0,
    });

    assert_keeps_unknown_value::<Rebalance>("state", rebalance)
}

#[test]
fn a_policy_with_unknown_values_is_displayed_but_not_evaluated() -> serde_json::Result<()> {
    let body =
        json!({"name": "p", "effect": "log", "actions": ["pub", "later"], "resources": [], "qos": [], "retain": 3});
    let policy: Policy = from_value(body)?;
    assert_eq!(policy.actions[0], Action::Pub);
    assert_eq!(format!("{} {} {}", policy.effect, policy.actions[0], policy.actions[1]), "log pub later");
    assert_eq!(rollcall_cluster::Policy::try_from(policy).err().as_deref(), Some(r#"unknown value "log""#));
    Ok(())
}

#[test]
fn requests_reject_unknown_enum_values() {
    assert!(from_value::<GivenToken>(json!({"role": "later"})).is_err());
    assert!(from_value::<GivenPolicy>(json!({"effect": "allow", "actions": ["later"]})).is_err());
}
