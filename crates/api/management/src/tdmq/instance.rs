//! The actions that describe the cluster as an instance.

use super::{ActionResult, attributes::Owner, context::Context, parameters::Parameters};
use rollcall_api_model as api;
use serde_json::{Value, json};

/// Returns the fields that an instance has both in the list and on its own. A limit of 0 means unlimited.
async fn common_fields(context: &Context<'_>) -> Result<(Value, u64), super::ApiError> {
    let cluster: api::Cluster = context.get("cluster").await?;
    let quota: api::Quota = context.get("quota").await?;
    let limit = |name: &str| quota.limits.iter().find(|one| one.name == name).map(|one| one.limit);
    let fields = json!({
        "InstanceId": context.instance_id,
        "InstanceName": cluster.name,
        "InstanceStatus": if cluster.missing_quorum.is_none() { "RUNNING" } else { "ABNORMAL" },
        "TopicNum": Owner::Topic.all(context)?.len(),
        "TpsLimit": limit("messages_per_second"),
        "ClientNumLimit": limit("connections"),
        "MaxSubscription": limit("subscriptions"),
    });

    Ok((fields, cluster.formed_at))
}

pub(super) async fn describe(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let (mut instance, formed_at_ms) = common_fields(context).await?;
    instance["CreatedTime"] = json!(formed_at_ms / 1000);
    instance["RegistrationCode"] = json!(context.instance_id);
    instance["AuthorizationPolicy"] = json!(true);
    Ok(instance)
}

pub(super) async fn list(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let filters = parameters.filters(&["InstanceId", "InstanceName", "InstanceStatus"])?;
    let (mut instance, formed_at_ms) = common_fields(context).await?;
    instance["CreateTime"] = json!(formed_at_ms);

    let matches = |name: &str, value: &str| {
        instance[name].as_str().is_some_and(|own| own == value || (name == "InstanceName" && own.contains(value)))
    };

    // The cluster has no tags.
    let is_listed =
        filters.accept(matches) && parameters.optional::<Vec<Value>>("TagFilters")?.is_none_or(|tags| tags.is_empty());
    Ok(parameters.paging()?.page(Vec::from_iter(is_listed.then_some(instance)), |instance| instance))
}

/// Lists the plain MQTT address that each member advertises.
pub(super) async fn endpoints(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let show = |address: &str| {
        let (host, port) = address.rsplit_once(':')?;
        Some(
            json!({"Type": "mqtt-tcp", "Url": format!("tcp://{address}"), "Host": host, "Port": port.parse::<u16>().ok()}),
        )
    };

    context.read(|state| {
        let serving = state.members().values().filter(|member| !member.leaving);
        json!({"Endpoints": serving.filter_map(|member| show(member.addresses.mqtt.as_ref()?)).collect::<Vec<_>>()})
    })
}

pub(super) async fn authenticators(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let wanted = parameters.optional_text("Type")?;
    let types = context.call.deps.authenticators.iter().map(|one| one.name.to_ascii_uppercase());
    let known = types
        .filter(|name| ["JWT", "JWKS", "HTTP"].contains(&&**name) && wanted.as_ref().is_none_or(|one| one == name));
    Ok(json!({"Authenticators": known.map(|name| json!({"Type": name, "Status": "open"})).collect::<Vec<_>>()}))
}
