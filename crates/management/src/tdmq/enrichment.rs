//! The actions for message enrichment rules, which are Rollcall's enhancement rules.

use super::{
    ActionResult,
    attributes::{Attributes, Owner, new_attributes},
    context::{Context, encoded, items},
    error::{ALREADY_EXISTS, ApiError, NOT_FOUND},
    parameters::Parameters,
    policies::NewPriority,
};
use actix_http::Method;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_resources::{EnhancementRuleKind, ResourceKind as _};
use serde_json::{Map, Value, json};

const ACTIVE: u8 = 1;
const INACTIVE: u8 = 2;
/// The fields of conditions and actions whose names differ. Requests may use either name.
const FIELD_NAMES: [(&str, &str); 5] = [
    ("client_id", "clientId"),
    ("message_expiry_interval", "messageExpiryInterval"),
    ("response_topic", "responseTopic"),
    ("correlation_data", "correlationData"),
    ("user_property", "userProperty"),
];

fn path(name: &str) -> String {
    format!("{}/{}", EnhancementRuleKind::PATH, encoded(name))
}

async fn listed(context: &Context<'_>) -> Result<Vec<(Value, Attributes)>, ApiError> {
    let rules = context.get(EnhancementRuleKind::PATH).await?;
    context.read(|state| {
        let attributes = |rule: &Value| Owner::Rule.attributes_of(state, rule["name"].as_str().unwrap_or_default());
        items(&rules["items"]).iter().map(|rule| (rule.clone(), attributes(rule))).collect()
    })
}

fn find(all: &[(Value, Attributes)], id: u64) -> Result<(Value, Attributes), ApiError> {
    let found = all.iter().find(|(_, attributes)| attributes.id == Some(id)).cloned();
    found.ok_or_else(|| ApiError::new(NOT_FOUND, format!("there is no rule with Id {id}")))
}

/// Copies the given parameters into the body of a rule.
fn set_fields(mut rule: Value, parameters: &Parameters) -> ActionResult {
    for (parameter, field) in [("Condition", "condition"), ("Actions", "actions")] {
        if let Some(text) = parameters.optional_text(parameter)? {
            let decoded = STANDARD.decode(text).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
            rule[field] = decoded.ok_or_else(|| ApiError::invalid(format!("{parameter} must be JSON in Base64")))?;
        }
    }
    for (parameter, field) in [("Priority", "priority"), ("Remark", "remark")] {
        if let Some(value) = parameters.optional(parameter)? {
            rule[field] = value;
        }
    }
    match parameters.optional("Status")? {
        None | Some(0) => {}
        Some(status @ (ACTIVE | INACTIVE)) => rule["enabled"] = json!(status == ACTIVE),
        Some(_) => return Err(ApiError::invalid("Status must be 1 (active) or 2 (inactive)")),
    }
    Ok(rule)
}

pub(super) async fn create(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("RuleName")?;
    for required in ["Condition", "Actions", "Priority"] {
        parameters.required::<Value>(required)?;
    }
    let (rule, attributes) =
        (set_fields(json!({"enabled": false}), parameters)?, new_attributes(context, &name, String::new())?);
    context.create(Method::PUT, &path(&name), &rule, ALREADY_EXISTS).await?;
    Owner::Rule.store(context, &attributes).await?;
    Ok(json!({"InstanceId": context.instance_id, "Id": attributes.id}))
}

pub(super) async fn modify(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let (rule, attributes) = find(&listed(context).await?, parameters.required("Id")?)?;
    let name = parameters.optional_text("RuleName")?.unwrap_or_else(|| attributes.object.clone());
    let mut rule = set_fields(rule, parameters)?;
    rule["name"] = json!(name);
    if name == attributes.object {
        context.update(&path(&name), &rule, NOT_FOUND).await?;
    } else {
        context.create(Method::PUT, &path(&name), &rule, ALREADY_EXISTS).await?;
        context.delete(&path(&attributes.object)).await?;
        Owner::Rule.remove(context, &attributes.object).await?;
    }
    Owner::Rule.store(context, &Attributes { object: name, ..attributes }).await.map(|()| json!({}))
}

pub(super) async fn delete(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let (_, Attributes { object, .. }) = find(&listed(context).await?, parameters.required("Id")?)?;
    context.delete(&path(&object)).await?;
    Owner::Rule.remove(context, &object).await.map(|()| json!({}))
}

pub(super) async fn set_priorities(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let (changes, all): (Vec<NewPriority>, _) = (parameters.required("Priorities")?, listed(context).await?);
    if changes.len() > all.len() {
        return Err(ApiError::invalid("Priorities has more entries than there are rules"));
    }
    let rules = changes.iter().map(|change| find(&all, change.id)).collect::<Result<Vec<_>, _>>()?;
    for ((mut rule, attributes), change) in rules.into_iter().zip(changes) {
        rule["priority"] = json!(change.priority);
        context.update(&path(&attributes.object), &rule, NOT_FOUND).await?;
    }
    Ok(json!({}))
}

/// Encodes a condition or the actions as TDMQ does.
fn encode(fields: &Value) -> String {
    let renamed =
        |name: &str| FIELD_NAMES.iter().find(|(own, _)| *own == name).map_or(name, |(_, other)| other).to_owned();
    let set = fields.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    let fields: Map<_, _> = set.map(|(name, value)| (renamed(name), value.clone())).collect();
    STANDARD.encode(Value::Object(fields).to_string())
}

pub(super) async fn list(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let mut rules = listed(context).await?;
    rules.sort_by_key(|(rule, _)| rule["priority"].as_u64());
    let show = |(rule, attributes): (Value, Attributes)| {
        json!({
            "Id": attributes.id,
            "InstanceId": context.instance_id,
            "RuleName": attributes.object,
            "Condition": encode(&rule["condition"]),
            "Actions": encode(&rule["actions"]),
            "Priority": rule["priority"],
            "Status": if rule["enabled"] == true { ACTIVE } else { INACTIVE },
            "Remark": rule["remark"],
            "CreatedTime": attributes.created_at,
            "UpdateTime": attributes.updated_at,
        })
    };
    Ok(json!({"Data": rules.into_iter().map(show).collect::<Vec<_>>()}))
}
