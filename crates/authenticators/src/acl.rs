//! Parses the ACL of a token or an HTTP service, in EMQX's formats.

use rollcall_cluster::{AclClaim, CredentialRules};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::sync::Arc;

pub(crate) const ACL_ENTRIES_MAX: usize = 64;

/// What `*` means in a list of rules. In EMQX it is plain text, but issued tokens rely on the wildcard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Star {
    Literal,
    Wildcard,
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

pub(crate) fn parse_acl(mut acl: Value, star: Star) -> Result<Arc<CredentialRules>, String> {
    let rules = if acl.is_object() {
        escape_stars(&mut acl)?;
        let topics: AllowedTopics =
            serde_json::from_value(acl).map_err(|_| "expected only the topic lists pub, sub and all")?;
        let [publish, subscribe, both] = [topics.publish, topics.sub, topics.all].map(Option::unwrap_or_default);
        CredentialRules::allow_only(&publish, &subscribe, &both)
    } else {
        let entries = acl.as_array_mut().filter(|entries| entries.len() <= ACL_ENTRIES_MAX);
        let entries = entries.ok_or_else(|| format!("expected a list of at most {ACL_ENTRIES_MAX} rules"))?;
        entries.iter_mut().filter_map(Value::as_object_mut).for_each(normalize_rule);
        if star == Star::Literal {
            entries.iter_mut().filter(|rule| allows_topics(rule)).try_for_each(escape_stars)?;
        }
        let entries: Vec<AclClaim> = serde_json::from_value(acl).map_err(|_| "a rule has an unknown format")?;
        CredentialRules::from_claims(&entries)
    };
    rules.map(Arc::new).map_err(|error| error.to_string())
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
        let list = |topic: &str, star: Star| {
            parse_acl(json!([{"permission": "allow", "action": "all", "topic": topic}]), star)
        };
        assert_eq!(list("a/*", Star::Literal).unwrap(), list("eq a/*", Star::Literal).unwrap());
        assert_ne!(list("a/*", Star::Wildcard).unwrap(), list("eq a/*", Star::Wildcard).unwrap());
        assert!(list("*/#", Star::Literal).is_err());
        let object = |topic: &str| parse_acl(json!({"pub": [topic]}), Star::Wildcard).unwrap();
        assert_eq!(object("*"), object("eq *"));
    }
}
