//! The actions for first-level topics. They keep a catalog; clients can use any topic that the policies allow.

use super::{
    ActionResult,
    attributes::{Attributes, Owner, new_attributes},
    context::Context,
    error::{ALREADY_EXISTS, ApiError},
    parameters::Parameters,
};
use actix_http::Method;
use serde_json::json;
use std::ops::RangeInclusive;

const NAME_LENGTHS: RangeInclusive<usize> = 3..=100;
const TOPIC_NOT_FOUND: &str = "ResourceNotFound.Topic";

fn find(context: &Context<'_>, parameters: &Parameters) -> Result<Attributes, ApiError> {
    let name = parameters.text("Topic")?;
    let found = context.read(|state| Owner::Topic.find(state, &name))?;
    found.ok_or_else(|| ApiError::new(TOPIC_NOT_FOUND, format!("there is no topic {name:?}")))
}

pub(super) async fn create(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("Topic")?;
    if !NAME_LENGTHS.contains(&name.len()) || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b)) {
        return Err(ApiError::invalid("Topic must have 3 to 100 letters, digits, '-' and '_'"));
    }
    let topic = new_attributes(context, &name, parameters.optional("Remark")?.unwrap_or_default())?;
    context.create(Method::PUT, &Owner::Topic.path(&name), &topic, ALREADY_EXISTS).await?;
    Ok(json!({"InstanceId": context.instance_id, "Topic": name}))
}

pub(super) async fn modify(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let topic = find(context, parameters)?;
    let topic = Attributes { remark: parameters.optional("Remark")?.unwrap_or(topic.remark), ..topic };
    context.update(&Owner::Topic.path(&topic.object), &topic, TOPIC_NOT_FOUND).await.map(|_| json!({}))
}

pub(super) async fn delete(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    context.delete(&Owner::Topic.path(&find(context, parameters)?.object)).await.map(|_| json!({}))
}

pub(super) async fn describe(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let Attributes { object, remark, created_at, .. } = find(context, parameters)?;
    let created_s = created_at.map(|at| at / 1000);
    Ok(json!({"InstanceId": context.instance_id, "Topic": object, "Remark": remark, "CreatedTime": created_s}))
}

pub(super) async fn list(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let filters = parameters.filters(&["TopicName"])?;
    let mut topics = Owner::Topic.all(context)?;
    topics.retain(|topic| filters.accept(|_, part| topic.object.contains(part)));
    topics.sort_unstable_by(|one, other| one.object.cmp(&other.object));
    let show =
        |topic: Attributes| json!({"InstanceId": context.instance_id, "Topic": topic.object, "Remark": topic.remark});
    Ok(parameters.paging()?.page(topics, show))
}
