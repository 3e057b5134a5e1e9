//! Parses the ACL of a token or an HTTP service, in EMQX's formats.

use rollcall_cluster::{AclClaim, CredentialRules};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::sync::Arc;

pub(crate) const ACL_ENTRIES_MAX: usize = 64;

/// Where an ACL comes from, which determines the meaning of a list of rules.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AclSource {
    /// As in EMQX, `*` is plain text.
    Service,
    /// Issued tokens rely on `*` as a wildcard.
    Token,
}

/// Reads a number or boolean that was sent as a string.
pub(crate) fn unquote(value: Value) -> Value {
    value.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok()).unwrap_or(value)
}

/// EMQX's older form of an ACL.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AllowedTopics {
    #[serde(rename = "pub")]
    publish: Option<Vec<String>>,
    sub: Option<Vec<String>>,
    all: Option<Vec<String>>,
}

pub(crate) fn parse_acl(mut acl: Value, source: AclSource) -> Result<Arc<CredentialRules>, String> {
    let rules = if acl.is_object() {
        escape_stars(&mut acl)?;
        let topics: AllowedTopics =
            serde_json::from_value(acl).map_err(|_| "expected only the topic lists pub, sub and all")?;
        let [publish, subscribe, both] = [topics.publish, topics.sub, topics.all].map(Option::unwrap_or_default);
        CredentialRules::allow_only(&publish, &subscribe, &both).map_err(|error| error.to_string())?
    } else {
        let entries = acl.as_array_mut().filter(|entries| entries.len() <= ACL_ENTRIES_MAX);
        let entries = entries.ok_or_else(|| format!("expected a list of at most {ACL_ENTRIES_MAX} rules"))?;
        let mut claims = Vec::with_capacity(entries.len());
        for (index, entry) in entries.iter_mut().enumerate() {
            claims.push(parse_rule(entry.take(), source).map_err(|problem| format!("acl[{index}]: {problem}"))?);
        }

        let rules = CredentialRules::from_claims(&claims)
            .map_err(|error| describe_invalid_rule(&claims).unwrap_or_else(|| error.to_string()))?;
        if source == AclSource::Service { rules.of_backend() } else { rules }
    };

    Ok(Arc::new(rules))
}

fn parse_rule(mut rule: Value, source: AclSource) -> Result<AclClaim, &'static str> {
    if let Some(fields) = rule.as_object_mut() {
        normalize_rule(fields);
    }
    if source == AclSource::Service && allows_topics(&rule) {
        escape_stars(&mut rule)?;
    }
    serde_json::from_value(rule).map_err(|_| "the rule has a missing, unknown or invalid field")
}

/// Returns the name and the error of the first rule that does not compile.
fn describe_invalid_rule(claims: &[AclClaim]) -> Option<String> {
    claims.iter().enumerate().find_map(|(index, claim)| {
        let error = CredentialRules::from_claims(std::slice::from_ref(claim)).err()?;
        Some(format!("acl[{index}]: {error}"))
    })
}

/// Rewrites the other spellings that EMQX accepts, such as `"qos": "0,1"` and `"retain": "all"`.
fn normalize_rule(rule: &mut Map<String, Value>) {
    rule.retain(|_, value| !value.is_null());
    if let Some(qos) = rule.get_mut("qos") {
        *qos = match qos.take() {
            Value::String(levels) => levels.split(',').map(Value::from).map(unquote).collect(),
            Value::Array(levels) => levels.into_iter().map(unquote).collect(),
            level => level,
        };
    }

    if let Some(retain) = rule.get_mut("retain") {
        let value = unquote(retain.take());
        *retain = match value.as_u64() {
            Some(flag @ (0 | 1)) => Value::Bool(flag == 1),
            _ if value == "all" => Value::Null,
            _ => value,
        };
    }
}

/// A deny rule keeps the wildcard, because a literal would not cover wildcard subscriptions.
fn allows_topics(rule: &Value) -> bool {
    rule["permission"] != "deny" && rule["action"] != "connect"
}

/// Turns each topic with `*` into a literal. Patterns cannot escape a single character.
fn escape_stars(value: &mut Value) -> Result<(), &'static str> {
    match value {
        Value::Object(fields) => fields.values_mut().try_for_each(escape_stars),
        Value::Array(topics) => topics.iter_mut().try_for_each(escape_stars),
        Value::String(topic) if topic.contains('*') && !topic.starts_with("eq ") => {
            if topic.contains(['+', '#']) || topic.contains("${") {
                return Err("an allowed topic combines * with a wildcard or placeholder");
            }
            topic.insert_str(0, "eq ");
            Ok(())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_star_allows_only_itself_except_in_the_rule_list_of_a_token() {
        let list = |topic: &str, source: AclSource| {
            parse_acl(json!([{"permission": "allow", "action": "all", "topic": topic}]), source)
        };
        assert_eq!(list("a/*", AclSource::Service).unwrap(), list("eq a/*", AclSource::Service).unwrap());
        assert_ne!(list("a/*", AclSource::Token).unwrap(), list("eq a/*", AclSource::Token).unwrap());
        assert!(list("*/#", AclSource::Service).is_err());

        let object = |topic: &str| parse_acl(json!({"pub": [topic]}), AclSource::Token).unwrap();
        assert_eq!(object("*"), object("eq *"));
    }

    #[test]
    fn only_the_rule_list_of_a_service_can_be_unconfined() {
        let list = json!([{"permission": "deny", "action": "all", "topic": "a"}]);
        assert!(parse_acl(list.clone(), AclSource::Service).unwrap().is_from_backend());
        assert!(!parse_acl(list, AclSource::Token).unwrap().is_from_backend());
        assert!(!parse_acl(json!({"pub": ["a"]}), AclSource::Service).unwrap().is_from_backend());
    }
}
