//! The fields of an entry, addressed by their paths.

use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub const USERS: &str = "users";
pub const POLICIES: &str = "policies";
pub const PASSWORD: &str = "password";
pub(crate) const ROLE: &str = "role";
const STORED: &str = "$stored";

pub(crate) type Fields = Map<String, Value>;
pub(crate) type Leaves = BTreeMap<Vec<String>, Value>;

/// Returns the value that stands for the stored value of a field.
pub(crate) fn placeholder(comment: &str) -> Value {
    json!({ STORED: comment })
}

/// Returns the comment of a [`placeholder`].
pub(crate) fn as_placeholder(value: &Value) -> Option<&str> {
    value.as_object().filter(|fields| fields.len() == 1)?.get(STORED)?.as_str()
}

pub(crate) fn object(value: Value) -> Fields {
    if let Value::Object(fields) = value { fields } else { Fields::new() }
}

/// Flattens nested objects. Null counts as absent, because TOML has no null.
pub(crate) fn leaves(fields: &Fields) -> Leaves {
    let mut all = Leaves::new();
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        let path = vec![name.clone()];
        match value.as_object().filter(|_| as_placeholder(value).is_none()).map(leaves) {
            Some(inner) if inner.is_empty() => _ = all.insert(path, json!({})),
            Some(inner) => all.extend(inner.into_iter().map(|(rest, leaf)| ([path.clone(), rest].concat(), leaf))),
            None => _ = all.insert(path, value.clone()),
        }
    }

    all
}

/// Replaces the value at a path, if the object that holds it exists.
pub(crate) fn set(fields: &mut Fields, path: &[String], value: Value) {
    let Some((last, parents)) = path.split_last() else { return };
    if let Some(parent) = parents.iter().try_fold(fields, |parent, name| parent.get_mut(name)?.as_object_mut()) {
        parent.insert(last.clone(), value);
    }
}

/// Returns true if a path such as `a.b[0]` is `outer` or lies inside it.
pub(crate) fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}
