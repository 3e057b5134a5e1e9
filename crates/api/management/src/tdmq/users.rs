//! The actions for users and block rules.

use super::{
    ActionResult,
    attributes::{Attributes, Owner, new_attributes},
    context::{Context, encoded},
    draft::{Draft, set_field},
    error::{ALREADY_EXISTS, ApiError, NOT_FOUND},
    parameters::Parameters,
};
use actix_http::Method;
use rollcall_api_model as api;
use serde_json::json;

/// The kinds of block rules, in the order of `Type` 1 to 3.
const BLOCK_KINDS: [api::BlockKind; 3] = [api::BlockKind::ClientId, api::BlockKind::Username, api::BlockKind::Address];

pub(super) async fn create(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("Username")?;
    let no_password = "Password is required: only its hash is stored, so a generated one could never be read";
    let password =
        parameters.optional_text("Password")?.ok_or_else(|| ApiError::new("MissingParameter", no_password))?;
    let attributes = new_attributes(context, &name, parameters.optional("Remark")?.unwrap_or_default())?;
    let user = api::GivenUser { role: Some(api::Role::Client), password: Some(password), ..Default::default() };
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
    context.get::<api::UserAlone>(&format!("users/{}", encoded(&name))).await?;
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
    let filters = parameters.filters(&["Username"])?;
    let paging = parameters.paging()?;
    context.read(|state| {
        let names = state.users().keys().filter(|name| filters.accept(|_, part| name.contains(part)));
        paging.page(names.collect(), |name| {
            let Attributes { remark, created_at, updated_at, .. } = Owner::User.attributes_of(state, name);
            json!({"Username": name, "Password": "", "Remark": remark, "CreatedTime": created_at, "ModifiedTime": updated_at})
        })
    })
}

/// Copies the given parameters into a block rule.
fn set_block_fields(
    context: &Context<'_>,
    rule: api::GivenBlockRule,
    parameters: &Parameters,
) -> Result<Draft<api::GivenBlockRule>, ApiError> {
    let mut rule = Draft::new(rule);
    set_field!(rule.include, parameters.optional("Include")?);
    set_field!(rule.excludes, parameters.optional("Excludes")?);
    set_field!(rule.remark, parameters.optional("Remark")?);

    if let Some(at) = parameters.optional::<i64>("ExpireTime")? {
        if at > 0 && at.unsigned_abs() <= context.now_ms() {
            return Err(ApiError::invalid("ExpireTime must be 0, or a future Unix time in milliseconds"));
        }
        rule.body.expires_at = (at > 0).then_some(at.unsigned_abs());
    }

    Ok(rule)
}

pub(super) async fn create_block_rule(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let name = parameters.text("Name")?;
    let include = parameters.text("Include")?;
    let kind =
        parameters.optional::<usize>("Type")?.unwrap_or(1).checked_sub(1).and_then(|index| BLOCK_KINDS.get(index));
    let kind = kind.ok_or_else(|| ApiError::invalid("Type must be 1 (client id), 2 (user name) or 3 (IP address)"))?;
    let rule = api::GivenBlockRule {
        name: None,
        kind: *kind,
        include,
        excludes: Vec::new(),
        expires_at: None,
        expires_in_s: None,
        remark: String::new(),
    };

    let rule = set_block_fields(context, rule, parameters)?;
    context.create(Method::PUT, &format!("block-rules/{}", encoded(&name)), &rule, ALREADY_EXISTS).await?;
    Ok(json!({"InstanceId": context.instance_id, "Name": name}))
}

pub(super) async fn modify_block_rule(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    let path = format!("block-rules/{}", encoded(&parameters.text("Name")?));
    let api::BlockRule { name, kind, include, excludes, expires_at, remark } = context.get(&path).await?;
    let kind = kind.into_known().map_err(|why| ApiError::new("InternalError", why))?;
    let rule =
        api::GivenBlockRule { name: Some(name), kind, include, excludes, expires_at, expires_in_s: None, remark };
    let rule = set_block_fields(context, rule, parameters)?;
    context.update(&path, &rule, NOT_FOUND).await.map(|_| json!({}))
}

pub(super) async fn delete_block_rule(context: &Context<'_>, parameters: &Parameters) -> ActionResult {
    context.delete(&format!("block-rules/{}", encoded(&parameters.text("BlockRuleName")?))).await.map(|_| json!({}))
}

pub(super) async fn list_block_rules(context: &Context<'_>, _: &Parameters) -> ActionResult {
    let show = |rule: &api::BlockRule| {
        json!({
            "Name": rule.name,
            "Type": BLOCK_KINDS.iter().position(|kind| rule.kind == *kind).map(|index| index + 1),
            "Include": rule.include,
            "Excludes": rule.excludes,
            "ExpireTime": rule.expires_at.unwrap_or(0),
            "Remark": rule.remark,
        })
    };

    let rules: Vec<_> = context.get::<api::BlockRules>("block-rules").await?.block_rules.iter().map(show).collect();
    Ok(json!({"TotalCount": rules.len(), "Data": rules}))
}
