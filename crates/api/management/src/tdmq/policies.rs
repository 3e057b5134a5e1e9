//! The actions for authorization policies. A priority is stored as an attribute, and decides the position in the list.

use super::{
    ActionResult,
    attributes::{Attributes, Owner, new_attributes, validated},
    context::{Context, encoded},
    draft::{Draft, set_field},
    error::{ApiError, CONFLICT},
    parameters::Parameters,
};
use actix_http::Method;
use rollcall_api_model as api;
use rollcall_cluster::{DEFAULT_POLICY, Policy};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use tokio::sync::Mutex;

const POLICY_NOT_FOUND: &str = "ResourceNotFound.AuthorizationPolicy";
const DUPLICATE_NAME: &str = "FailedOperation.DuplicatePolicy";
/// The priority of `default_policy` until it is given one, so that new policies go before it.
const DEFAULT_POLICY_PRIORITY: u32 = i32::MAX as u32;
/// How often a policy is moved again after a change through another node has displaced it.
const PLACEMENT_ATTEMPTS: usize = 8;
const PLACEMENT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Serializes this node's changes, because each computes positions from the list and takes several steps.
static CHANGES: Mutex<()> = Mutex::const_new(());

/// An entry of the parameter `Priorities`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NewPriority {
    pub(super) id: u64,
    pub(super) priority: u32,
}

struct Listed {
    policy: Policy,
    attributes: Attributes,
    /// The stored priority if it agrees with the order of the list, and otherwise the next free one.
    priority: u32,
}

fn listed(context: &Context<'_>) -> Result<Vec<Listed>, ApiError> {
    context.read(|state| {
        let fallbacks = Policy::position_for_new(state.policies());
        let mut lowest_free = 1;
        let entry = |(position, policy): (usize, &Policy)| {
            let attributes = Owner::Policy.attributes_of(state, &policy.name);
            let later = state.policies().len() - position - 1;
            let is_default = position >= fallbacks || (policy.name == DEFAULT_POLICY && later == 0);
            let wanted = attributes.priority.or(is_default.then(|| DEFAULT_POLICY_PRIORITY - later as u32));
            let priority = wanted.filter(|wanted| position == 0 || *wanted >= lowest_free).unwrap_or(lowest_free);
            lowest_free = priority.saturating_add(1);
            Listed { policy: policy.clone(), attributes, priority }
        };

        state.policies().iter().enumerate().map(entry).collect()
    })
}

fn find(all: &[Listed], id: u64) -> Result<&Listed, ApiError> {
    let found = all.iter().find(|one| one.attributes.id == Some(id));
    found.ok_or_else(|| ApiError::new(POLICY_NOT_FOUND, format!("there is no policy with Id {id}")))
}

fn path(name: &str) -> String {
    format!("policies/{}", encoded(name))
}

/// Returns the position for a priority among all policies except `own`.
fn position_for(all: &[Listed], own: &str, priority: u32) -> Result<usize, ApiError> {
    let mut others = all.iter().filter(|one| one.policy.name != own);
    if let Some(other) = others.clone().find(|one| one.attributes.priority == Some(priority)) {
        let message = format!("the policy {:?} already has priority {priority}", other.policy.name);
        return Err(ApiError::new("FailedOperation.DuplicatePriority", message));
    }
    Ok(others.by_ref().take_while(|one| one.priority < priority).count())
}

async fn move_to(context: &Context<'_>, name: &str, position: usize) -> Result<(), ApiError> {
    if context.read(|state| state.policies().get(position).is_none_or(|present| present.name != name))? {
        context.put(&format!("{}/place", path(name)), &api::GivenPlace { place: position as u32 }).await?;
    }
    Ok(())
}

/// Checks the policy's position against all stored priorities, and corrects it. Call it after storing the priority: of
/// two concurrent changes, the later one then sees both.
async fn confirm_position(context: &Context<'_>, name: &str, priority: u32) -> Result<(), ApiError> {
    for _ in 0..PLACEMENT_ATTEMPTS {
        let all = listed(context)?;
        let position = position_for(&all, name, priority)?;

        let own = all.iter().position(|one| one.policy.name == name);
        let agrees = |(at, one): (usize, &Listed)| {
            one.attributes.priority.is_none_or(|other| other.cmp(&priority) == Some(at).cmp(&own))
        };
        if own.is_none() || all.iter().enumerate().all(agrees) {
            return Ok(());
        }

        move_to(context, name, position).await?;
        actix_web::rt::time::sleep(PLACEMENT_RETRY_DELAY).await;
    }

    let message =
        "the policy is stored, but the list's order contradicts the priorities; call UpdateAuthorizationPolicyPriority";
    Err(ApiError::new(CONFLICT, message))
}

/// Copies the given parameters into the body of a policy.
fn set_fields(policy: api::GivenPolicy, parameters: &Parameters) -> Result<Draft<api::GivenPolicy>, ApiError> {
    let list = |name| -> Result<Option<Vec<String>>, ApiError> {
        let split =
            |text: String| text.split(',').map(str::trim).filter(|one| !one.is_empty()).map(String::from).collect();
        Ok(parameters.optional(name)?.map(split))
    };

    if parameters.optional::<u32>("PolicyVersion")?.is_some_and(|version| version != 1) {
        return Err(ApiError::invalid("PolicyVersion must be 1"));
    }

    let mut policy = Draft::new(policy);
    set_field!(policy.effect, parameters.optional("Effect")?);
    set_field!(policy.retain, parameters.optional("Retain")?);
    set_field!(policy.actions, list("Actions")?.map(Value::from));
    set_field!(policy.resources, list("Resources")?.map(Value::from));

    let levels =
        list("Qos")?.map(|levels| levels.iter().map(|level| level.parse::<u8>()).collect::<Result<Vec<_>, _>>());
    let levels = levels.transpose().map_err(|_| ApiError::invalid("Qos must be a list such as 0,1,2"))?;
    set_field!(policy.qos, levels.map(Value::from));

    let api::GivenPolicy { username, client_id, ip, .. } = &mut policy.body;
    for (parameter, field) in [("Username", username), ("ClientId", client_id), ("Ip", ip)] {
        if let Some(text) = parameters.optional::<String>(parameter)? {
            *field = (!text.is_empty()).then_some(text);
        }
    }

    // Read as a pattern, a regular expression would match nothing, so a deny policy would silently deny nothing.
    let is_expression =
        |id: String| id.contains(['^', '[', '|', '\\']) || id.contains(".*") || id.contains(".+") || id.ends_with('$');
    if parameters.optional("ClientId")?.is_some_and(is_expression) {
        return Err(ApiError::invalid(
            "ClientId is a pattern with *, not a regular expression: write sensor-.* as sensor-*",
        ));
    }

    for name in ["Username", "ClientId"] {
        if parameters.optional_text(name)?.is_some_and(|pattern| pattern.contains(',')) {
            return Err(ApiError::invalid(format!("{name} is one pattern, not a list: create a policy for each")));
        }
    }

    Ok(policy)
}

pub(super) async fn create(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let _turn = CHANGES.lock().await;
    let name = parameters.text("PolicyName")?;
    let priority = parameters.required("Priority")?;

    for required in ["Effect", "Actions"] {
        parameters.text(required)?;
    }

    let blank = api::GivenPolicy {
        name: None,
        effect: api::Effect::Deny,
        actions: Vec::new(),
        resources: Vec::new(),
        client_id: None,
        username: None,
        ip: None,
        qos: None,
        retain: api::RetainCondition::default(),
    };

    let policy = set_fields(blank, parameters)?;
    let all = listed(context)?;
    let attributes = new_attributes(context, &name, parameters.optional("Remark")?.unwrap_or_default())?;
    let position = position_for(&all, &name, priority)?;

    context.create(Method::PUT, &path(&name), &policy, DUPLICATE_NAME).await?;
    move_to(context, &name, position).await?;
    Owner::Policy.store(context, &Attributes { priority: Some(priority), ..attributes.clone() }).await?;
    confirm_position(context, &name, priority).await?;
    Ok(json!({"InstanceId": context.instance_id, "Id": attributes.id}))
}

pub(super) async fn modify(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let _turn = CHANGES.lock().await;
    let all = listed(context)?;
    let Listed { policy, attributes, priority } = find(&all, parameters.required("Id")?)?;
    let old_name = &policy.name;
    let name = parameters.optional_text("PolicyName")?.unwrap_or_else(|| policy.name.clone());

    let new_priority = parameters.optional("Priority")?.filter(|new| new != priority);
    let position = match new_priority {
        Some(priority) => position_for(&all, old_name, priority)?,
        None => all.iter().position(|one| one.policy.name == *old_name).unwrap_or_default(),
    };

    let remark = parameters.optional("Remark")?.unwrap_or_else(|| attributes.remark.clone());
    let priority = new_priority.or(attributes.priority);
    let attributes = validated(Attributes { object: name.clone(), priority, remark, ..attributes.clone() })?;
    let body = set_fields(api::GivenPolicy::from(Policy { name: name.clone(), ..policy.clone() }), parameters)?;

    if name == *old_name {
        context.update(&path(&name), &body, POLICY_NOT_FOUND).await?;
    } else {
        // The old policy is deleted only when the new one is in its place, so no request is decided without either.
        context.create(Method::PUT, &path(&name), &body, DUPLICATE_NAME).await?;
        move_to(context, &name, position).await?;
        context.delete(&path(old_name)).await?;
        Owner::Policy.remove(context, old_name).await?;
    }

    move_to(context, &name, position).await?;
    Owner::Policy.store(context, &attributes).await?;

    if let Some(priority) = new_priority {
        confirm_position(context, &name, priority).await?;
    }

    Ok(json!({}))
}

pub(super) async fn delete(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let _turn = CHANGES.lock().await;
    let name = find(&listed(context)?, parameters.required("Id")?)?.policy.name.clone();
    context.delete(&path(&name)).await?;
    Owner::Policy.remove(context, &name).await.map(|()| json!({}))
}

pub(super) async fn set_priorities(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let _turn = CHANGES.lock().await;
    let changes: Vec<NewPriority> = parameters.required("Priorities")?;
    let mut all = listed(context)?;
    for NewPriority { id, priority } in &changes {
        find(&all, *id)?;
        for one in all.iter_mut().filter(|one| one.attributes.id == Some(*id)) {
            one.priority = *priority;
            one.attributes.priority = Some(*priority);
        }
    }

    let ids: BTreeSet<_> = changes.iter().map(|change| change.id).collect();
    let mut priorities = BTreeSet::new();
    if ids.len() < changes.len()
        || !all.iter().filter_map(|one| one.attributes.priority).all(|one| priorities.insert(one))
    {
        let code = "FailedOperation.DuplicateAuthorizationIdOrPriority";
        return Err(ApiError::new(code, "an Id appears twice, or two policies would have the same priority"));
    }

    all.sort_by_key(|one| (one.priority, one.attributes.priority.is_none()));
    for (position, Listed { policy, attributes, .. }) in all.iter().enumerate() {
        move_to(context, &policy.name, position).await?;
        if attributes.id.is_some_and(|id| ids.contains(&id)) {
            Owner::Policy.store(context, attributes).await?;
        }
    }

    Ok(json!({}))
}

pub(super) async fn list(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let show = |Listed { policy, attributes, priority }| {
        let actions: Vec<_> = policy.actions.iter().filter_map(|one| json!(one).as_str().map(String::from)).collect();
        json!({
            "Id": attributes.id,
            "InstanceId": context.instance_id,
            "PolicyName": policy.name,
            "Version": 1,
            "Priority": priority,
            "Effect": policy.effect,
            "Actions": actions.join(","),
            "Resources": policy.resources.join(","),
            "ClientId": policy.client_id.unwrap_or_default(),
            "Username": policy.username.unwrap_or_default(),
            "Ip": policy.ip.unwrap_or_default(),
            "Qos": policy.qos.iter().map(u8::to_string).collect::<Vec<_>>().join(","),
            "Retain": policy.retain,
            "Remark": attributes.remark,
            "CreatedTime": attributes.created_at,
            "UpdateTime": attributes.updated_at,
        })
    };

    Ok(json!({"Data": listed(context)?.into_iter().map(show).collect::<Vec<_>>()}))
}
