//! Replaces the secrets of a resource with placeholders, and placeholders with the stored secrets.

use crate::fields::{Fields, as_placeholder, is_within, leaves, placeholder, set};
use rollcall_api_model::ManifestEntry;
use rollcall_cluster::ResourceBody;
use rollcall_contracts::Role;
use rollcall_resources::{AccessKeyKind, DynResourceKind, InvalidResource, ResourceKind as _};
use serde_json::{Value, json};

pub(crate) const LITERAL_SECRET: &str =
    "a secret must not be written in the file; use { from_env = \"NAME\" } or { from_file = \"PATH\" }";

/// Hides all that a viewer cannot read. The placeholder of a URL has its scheme and host as the comment.
pub(crate) fn hide(kind: &DynResourceKind, fields: &Fields) -> Fields {
    let public = leaves(&kind.public_fields(&body(fields), Role::Viewer));

    // The path of this URL is the name of a database, and not a token.
    let is_database = fields.get("type").is_some_and(|kind| kind == "postgres");
    let mut hidden = fields.clone();
    for (path, value) in leaves(fields) {
        let is_url = path == ["url"];
        let is_public = public.get(&path) == Some(&value) || value == json!({}) || (is_url && is_database);
        if !is_public && !names_node_file(kind, &value) {
            let origin = public.get(&path).and_then(Value::as_str).filter(|_| is_url);
            set(&mut hidden, &path, placeholder(origin.unwrap_or_default()));
        }
    }

    hidden
}

/// Returns the entry's fields with the stored values in place of placeholders.
pub(crate) fn resolve(
    kind: &DynResourceKind,
    entry: &ManifestEntry,
    stored: &Fields,
) -> Result<Fields, Vec<InvalidResource>> {
    let mut fields = entry.fields.clone();
    let stored_leaves = leaves(stored);
    let mut errors = Vec::new();
    let mut kept = Vec::new();
    for (path, value) in leaves(&entry.fields) {
        let field = path.join(".");

        // A header may be a constant or a template.
        let is_secret = kind.secret_fields.iter().any(|secret| *secret != "headers" && is_within(&field, secret));
        match (as_placeholder(&value), stored_leaves.get(&path)) {
            (Some(_), Some(secret)) => {
                set(&mut fields, &path, secret.clone());
                kept.push(field);
            }
            (Some(cause), None) => {
                errors.push(InvalidResource::new(field, format_args!("the cluster has no stored value, and {cause}")));
            }
            (None, _) if is_secret && !entry.references.contains(&field) && !names_node_file(kind, &value) => {
                errors.push(InvalidResource::new(field, LITERAL_SECRET));
            }
            (None, _) => {}
        }
    }

    let mut without_secrets = kind.public_fields(&body(&fields), Role::Admin);
    let withheld = kind.keep_omitted_secrets(&mut without_secrets, Some(&body(stored))).withheld;
    for field in kept.into_iter().filter(|field| withheld.iter().any(|secret| is_within(field, secret))) {
        let problem =
            "a stored secret is not kept when the type, host, port or options change or TLS is weakened; give it again";
        errors.push(InvalidResource::new(field, problem));
    }

    if errors.is_empty() { Ok(fields) } else { Err(errors) }
}

/// Replaces each given secret with the stored one that a viewer cannot tell from it, so that a plan does not depend on
/// whether the two are equal. Returns `None` if there is no such secret.
pub(crate) fn assume_unchanged(kind: &DynResourceKind, given: &Fields, stored: &Fields) -> Option<Fields> {
    let stored_leaves = leaves(stored);
    let stored_hidden = leaves(&hide(kind, stored));

    let mut fields = None;
    for (path, hidden) in leaves(&hide(kind, given)) {
        if as_placeholder(&hidden).is_some()
            && stored_hidden.get(&path) == Some(&hidden)
            && let Some(secret) = stored_leaves.get(&path)
        {
            set(fields.get_or_insert_with(|| given.clone()), &path, secret.clone());
        }
    }

    fields
}

/// Returns true for `file:NAME`, which names a file in the nodes' secrets directory. An access key has no such form.
fn names_node_file(kind: &DynResourceKind, value: &Value) -> bool {
    kind.path != AccessKeyKind::PATH && value.as_str().is_some_and(|text| text.starts_with("file:"))
}

fn body(fields: &Fields) -> ResourceBody {
    ResourceBody(json!(fields).to_string().into())
}
