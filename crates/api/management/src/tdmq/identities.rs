//! The actions for device identities. Only an access key with role `admin` gets their keys, and that is audited.

use super::{
    ActionResult,
    context::{Context, encoded},
    error::{ALREADY_EXISTS, ApiError, NOT_FOUND},
    parameters::{Paging, Parameters},
};
use crate::identities::{query_all, with_keys, without_keys};
use actix_http::Method;
use rollcall_api_model as api;
use rollcall_cluster::AuditAction;
use rollcall_http_gateway::error_response::Problem;
use rollcall_identities::IdentityPageQuery;
use rollcall_types::PartitionId;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Property {
    key: String,
    value: String,
}

fn path(parameters: &Parameters) -> Result<String, ApiError> {
    Ok(format!("device-identities/{}", encoded(&parameters.text("DeviceId")?)))
}

fn body(parameters: &Parameters) -> Result<api::GivenIdentity, ApiError> {
    // The SDKs declare a string, and the documentation gives both numbers and names.
    let status =
        parameters.optional::<Value>("Status")?.map(|status| status.as_str().map_or(status.to_string(), String::from));
    let enabled = match status.as_deref() {
        None | Some("") => None,
        Some("1" | "ENABLED") => Some(true),
        Some("2" | "DISABLE" | "DISABLED") => Some(false),
        Some(_) => return Err(ApiError::invalid("Status must be 1 (enabled) or 2 (disabled)")),
    };

    let properties = parameters.optional::<Vec<Property>>("PropagatingProperties")?;
    let renamed = |all: Vec<Property>| {
        all.into_iter().map(|one| api::UserProperty { name: one.key, value: one.value }).collect::<Vec<_>>()
    };
    Ok(api::GivenIdentity {
        enabled,
        primary_key: parameters.optional_text("PrimaryKey")?,
        secondary_key: parameters.optional_text("SecondaryKey")?,
        properties: properties.map(renamed),
        ..Default::default()
    })
}

fn show(context: &Context<'_>, identity: &api::DeviceIdentity) -> Value {
    let property = |one: &api::UserProperty| json!({"Key": one.name, "Value": one.value});
    json!({
        "InstanceId": context.instance_id,
        "DeviceId": identity.client_id,
        "Status": if identity.enabled { 1 } else { 2 },
        "PrimaryKey": identity.primary_key,
        "SecondaryKey": identity.secondary_key,
        "CreatedTime": identity.created_at,
        "PropagatingProperties": identity.properties.iter().map(property).collect::<Vec<_>>(),
    })
}

pub(super) async fn create(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    // Reserving the client id is the action's purpose.
    let path = format!("{}?confirm=devices_created:1,client_id_reserved:1", path(parameters)?);
    context.create(Method::PUT, &path, &body(parameters)?, ALREADY_EXISTS).await.map(|_| json!({}))
}

pub(super) async fn modify(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    // The action has no way to confirm, and names each key and property that it replaces.
    let path = format!("{}?confirm={}", path(parameters)?, api::CONFIRM_ALL);
    context.update(&path, &body(parameters)?, NOT_FOUND).await.map(|_| json!({}))
}

pub(super) async fn delete(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    context.delete(&path(parameters)?).await.map(|_| json!({}))
}

pub(super) async fn describe(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let collection = if context.is_admin() { "device-keys" } else { "device-identities" };
    Ok(show(
        context,
        &context
            .get::<api::DeviceIdentity>(&format!("{collection}/{}", encoded(&parameters.text("DeviceId")?)))
            .await?,
    ))
}

/// Lists partition by partition, so that an offset needs only the partitions' counts.
pub(super) async fn list(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let Paging { offset, limit } = parameters.paging()?;
    let call = &context.call;
    let counts = query_all(call, &IdentityPageQuery::default()).await?;
    let mut skip = offset as u64;
    let mut found = Vec::new();
    for (partition, count) in (0..).map(PartitionId).zip(counts) {
        while skip < count.total && found.len() < limit {
            let query = IdentityPageQuery { skip, limit: (limit - found.len()) as u32, ..IdentityPageQuery::default() };
            let page = call.in_runtime(call.deps.identities.page(partition, query)).await.map_err(Problem::from)?;
            skip = if page.has_more { skip + page.identities.len() as u64 } else { count.total };
            found.extend(page.identities);
        }

        skip = skip.saturating_sub(count.total);
    }

    let view = if context.is_admin() && !found.is_empty() {
        let detail = format!("{} identities from offset {offset}", found.len());
        call.record_audit(AuditAction::ReadDeviceKeys, "", &detail).await?;
        with_keys
    } else {
        without_keys
    };

    Ok(json!({"Data": found.into_iter().map(|(id, one)| show(context, &view(&id, one))).collect::<Vec<_>>()}))
}
