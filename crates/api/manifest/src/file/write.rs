//! Writes a manifest as TOML. Equal manifests give equal text.

use super::references::{FROM_ENV, OR_STORED};
use crate::{
    fields::{POLICIES, USERS, as_placeholder, leaves},
    toml_text::{block, dotted_key, escape, inline, key},
};
use rollcall_api_model::{Manifest, ManifestEntry};
use serde_json::json;
use std::collections::BTreeSet;

const HEADER: &str = "# For `rollcall apply`. Passwords and secrets are not included.";
/// The fields that say most about an entry.
const LEADING_FIELDS: [&str; 5] = ["type", "kind", "effect", "url", "sql"];

#[must_use]
pub fn to_toml(manifest: &Manifest) -> String {
    let mut lines = vec![HEADER.to_owned()];
    let mut variables = BTreeSet::new();
    for section in &manifest.sections {
        let entries: Vec<_> = manifest.entries.iter().filter(|entry| entry.section == *section).collect();

        // The header keeps the section in the file after its last entry is removed, so that `--prune` deletes that one.
        if section != POLICIES {
            lines.push(format!("\n[{}]", key(section)));
        } else if entries.is_empty() {
            lines.insert(1, format!("\n{POLICIES} = []"));
        }

        for entry in entries {
            lines.push(match section.as_str() {
                USERS => format!("{} = {}", key(&entry.name), inline(&json!(entry.fields))),
                POLICIES => format!("\n[[{POLICIES}]]\nname = {}", inline(&json!(entry.name))),
                _ => format!("\n[{}.{}]", key(section), key(&entry.name)),
            });

            if section != USERS {
                lines.extend(field_lines(entry, &mut variables));
            }
        }
    }

    lines.join("\n") + "\n"
}

fn field_lines(entry: &ManifestEntry, variables: &mut BTreeSet<String>) -> Vec<String> {
    let mut fields: Vec<_> = leaves(&entry.fields).into_iter().collect();
    fields.sort_by_key(|(path, _)| !LEADING_FIELDS.iter().any(|field| *path == [*field]));

    let lines = fields.into_iter().map(|(path, value)| {
        let Some(comment) = as_placeholder(&value) else { return format!("{} = {}", dotted_key(&path), block(&value)) };
        let reference = inline(&json!({ FROM_ENV: new_variable(entry, &path, variables), OR_STORED: true }));
        let separator = if comment.is_empty() { "" } else { " # " };
        format!("{} = {reference}{separator}{}", dotted_key(&path), escape(comment))
    });

    lines.collect()
}

/// The name does not start with `ROLLCALL_`, which is for the configuration of a node.
fn new_variable(entry: &ManifestEntry, path: &[String], taken: &mut BTreeSet<String>) -> String {
    let mut name = String::new();
    for c in format!("{}_{}_{}", entry.section, entry.name, path.join("_")).chars() {
        match c {
            c if c.is_ascii_alphanumeric() => name.push(c.to_ascii_uppercase()),
            c if c.is_ascii() => name.push('_'),
            c => name.push_str(&format!("U{:04X}", u32::from(c))),
        }
    }

    while !taken.insert(name.clone()) {
        name.push('_');
    }

    name
}
