//! The actions for message enrichment rules, which are Rollcall's enhancement rules.

use super::{
    ActionResult,
    attributes::{Attributes, Owner, new_attributes},
    context::{Context, encoded},
    draft::{Draft, set_field},
    error::{ALREADY_EXISTS, ApiError, NOT_FOUND},
    parameters::Parameters,
    policies::NewPriority,
};
use actix_http::Method;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rollcall_api_model as api;
use rollcall_resources::{EnhancementRuleKind, ResourceKind};
use serde_json::{Map, Value, json};

type Rule = <EnhancementRuleKind as ResourceKind>::Body;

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

async fn listed(context: &Context<'_>) -> Result<Vec<(Rule, Attributes)>, ApiError> {
    let rules: api::Resources<Rule> = context.get(EnhancementRuleKind::PATH).await?;
    context.read(|state| {
        rules.items.iter().map(|rule| (rule.fields.clone(), Owner::Rule.attributes_of(state, &rule.name))).collect()
    })
}

fn find(all: &[(Rule, Attributes)], id: u64) -> Result<(Rule, Attributes), ApiError> {
    let found = all.iter().find(|(_, attributes)| attributes.id == Some(id)).cloned();
    found.ok_or_else(|| ApiError::new(NOT_FOUND, format!("there is no rule with Id {id}")))
}

fn base64_json(parameters: &Parameters, name: &str) -> Result<Option<Value>, ApiError> {
    let Some(text) = parameters.optional_text(name)? else { return Ok(None) };
    let decoded = STANDARD.decode(text).ok().and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
    decoded.map(Some).ok_or_else(|| ApiError::invalid(format!("{name} must be JSON in Base64")))
}

/// Copies the given parameters into the body of a rule.
fn set_fields(rule: Rule, parameters: &Parameters) -> Result<Draft<Rule>, ApiError> {
    let mut rule = Draft::new(rule);
    set_field!(rule.condition, base64_json(parameters, "Condition")?);
    set_field!(rule.actions, base64_json(parameters, "Actions")?);
    set_field!(rule.priority, parameters.optional("Priority")?);
    set_field!(rule.remark, parameters.optional("Remark")?);

    match parameters.optional("Status")? {
        None | Some(0) => {}
        Some(status @ (ACTIVE | INACTIVE)) => rule.body.enabled = status == ACTIVE,
        Some(_) => return Err(ApiError::invalid("Status must be 1 (active) or 2 (inactive)")),
    }

    Ok(rule)
}

pub(super) async fn create(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("RuleName")?;
    for required in ["Condition", "Actions", "Priority"] {
        parameters.required::<Value>(required)?;
    }

    let condition = Default::default();
    let actions = Default::default();
    let blank = Rule { condition, actions, priority: 0, enabled: false, remark: String::new() };
    let mut rule = json!(set_fields(blank, parameters)?);

    // An empty string counts as omitted, which the handler reports as a missing field.
    if let (None, Some(fields)) = (parameters.optional_text("Actions")?, rule.as_object_mut()) {
        fields.remove("actions");
    }

    let attributes = new_attributes(context, &name, String::new())?;
    context.create(Method::PUT, &path(&name), &rule, ALREADY_EXISTS).await?;
    Owner::Rule.store(context, &attributes).await?;
    Ok(json!({"InstanceId": context.instance_id, "Id": attributes.id}))
}

pub(super) async fn modify(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let (rule, attributes) = find(&listed(context).await?, parameters.required("Id")?)?;
    let name = parameters.optional_text("RuleName")?.unwrap_or_else(|| attributes.object.clone());
    let rule = set_fields(rule, parameters)?;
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
    let changes: Vec<NewPriority> = parameters.required("Priorities")?;
    let all = listed(context).await?;
    if changes.len() > all.len() {
        return Err(ApiError::invalid("Priorities has more entries than there are rules"));
    }

    let rules = changes.iter().map(|change| find(&all, change.id)).collect::<Result<Vec<_>, _>>()?;
    for ((mut rule, attributes), change) in rules.into_iter().zip(changes) {
        rule.priority = change.priority;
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
    rules.sort_by_key(|(rule, _)| rule.priority);

    let show = |(rule, attributes): (Rule, Attributes)| {
        json!({
            "Id": attributes.id,
            "InstanceId": context.instance_id,
            "RuleName": attributes.object,
            "Condition": encode(&json!(rule.condition)),
            "Actions": encode(&json!(rule.actions)),
            "Priority": rule.priority,
            "Status": if rule.enabled { ACTIVE } else { INACTIVE },
            "Remark": rule.remark,
            "CreatedTime": attributes.created_at,
            "UpdateTime": attributes.updated_at,
        })
    };

    Ok(json!({"Data": rules.into_iter().map(show).collect::<Vec<_>>()}))
}
