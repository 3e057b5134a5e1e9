//! The actions for users and block rules.

use super::{
    ActionResult,
    attributes::{Attributes, Owner, new_attributes},
    context::{Context, encoded, items},
    error::{ALREADY_EXISTS, ApiError, NOT_FOUND},
    parameters::Parameters,
};
use actix_http::Method;
use serde_json::{Value, json};

/// The kinds of block rules, in the order of `Type` 1 to 3.
const BLOCK_KINDS: [&str; 3] = ["client_id", "username", "address"];

pub(super) async fn create(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("Username")?;
    let no_password = "Password is required: only its hash is stored, so a generated one could never be read";
    let password =
        parameters.optional_text("Password")?.ok_or_else(|| ApiError::new("MissingParameter", no_password))?;
    let attributes = new_attributes(context, &name, parameters.optional("Remark")?.unwrap_or_default())?;
    let user = json!({"role": "client", "password": password});
    context.create(Method::PUT, &format!("users/{}", encoded(&name)), &user, ALREADY_EXISTS).await?;
    // There can be far more users than attributes, so only a remark is worth storing.
    match attributes.remark.is_empty() {
        true => Owner::User.remove(context, &name).await?,
        false => Owner::User.store(context, &attributes).await?,
    }
    Ok(json!({}))
}

pub(super) async fn modify(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("Username")?;
    context.get(&format!("users/{}", encoded(&name))).await?;
    let stored = context.read(|state| Owner::User.attributes_of(state, &name))?;
    let remark = parameters.optional("Remark")?.unwrap_or(stored.remark);
    Owner::User.store(context, &Attributes { remark, ..stored }).await.map(|()| json!({}))
}

pub(super) async fn delete(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("Username")?;
    context.delete(&format!("users/{}", encoded(&name))).await?;
    Owner::User.remove(context, &name).await.map(|()| json!({}))
}

pub(super) async fn list(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let (filters, paging) = (parameters.filters(&["Username"])?, parameters.paging()?);
    context.read(|state| {
        let names = state.users().keys().filter(|name| filters.accept(|_, part| name.contains(part)));
        paging.page(names.collect(), |name| {
            let Attributes { remark, created_at, updated_at, .. } = Owner::User.attributes_of(state, name);
            json!({"Username": name, "Password": "", "Remark": remark, "CreatedTime": created_at, "ModifiedTime": updated_at})
        })
    })
}

/// Copies the given parameters into a block rule.
fn set_block_fields(context: &Context<'_>, mut rule: Value, parameters: &Parameters) -> ActionResult {
    for (parameter, field) in [("Include", "include"), ("Excludes", "excludes"), ("Remark", "remark")] {
        if let Some(value) = parameters.optional::<Value>(parameter)? {
            rule[field] = value;
        }
    }
    if let Some(at) = parameters.optional::<i64>("ExpireTime")? {
        if at > 0 && at.unsigned_abs() <= context.now_ms() {
            return Err(ApiError::invalid("ExpireTime must be 0, or a future Unix time in milliseconds"));
        }
        rule["expires_at"] = json!((at > 0).then_some(at));
    }
    Ok(rule)
}

pub(super) async fn create_block_rule(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let (name, include) = (parameters.text("Name")?, parameters.text("Include")?);
    let kind =
        parameters.optional::<usize>("Type")?.unwrap_or(1).checked_sub(1).and_then(|index| BLOCK_KINDS.get(index));
    let kind = kind.ok_or_else(|| ApiError::invalid("Type must be 1 (client id), 2 (user name) or 3 (IP address)"))?;
    let rule = set_block_fields(context, json!({"kind": kind, "include": include}), parameters)?;
    context.create(Method::PUT, &format!("block-rules/{}", encoded(&name)), &rule, ALREADY_EXISTS).await?;
    Ok(json!({"InstanceId": context.instance_id, "Name": name}))
}

pub(super) async fn modify_block_rule(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let path = format!("block-rules/{}", encoded(&parameters.text("Name")?));
    let rule = set_block_fields(context, context.get(&path).await?, parameters)?;
    context.update(&path, &rule, NOT_FOUND).await.map(|_| json!({}))
}

pub(super) async fn delete_block_rule(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    context.delete(&format!("block-rules/{}", encoded(&parameters.text("BlockRuleName")?))).await.map(|_| json!({}))
}

pub(super) async fn list_block_rules(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let show = |rule: &Value| {
        json!({
            "Name": rule["name"],
            "Type": BLOCK_KINDS.iter().position(|kind| rule["kind"] == *kind).map(|index| index + 1),
            "Include": rule["include"],
            "Excludes": rule["excludes"],
            "ExpireTime": rule["expires_at"].as_u64().unwrap_or(0),
            "Remark": rule["remark"],
        })
    };
    let rules: Vec<_> = items(&context.get("block-rules").await?["block_rules"]).iter().map(show).collect();
    Ok(json!({"TotalCount": rules.len(), "Data": rules}))
}
