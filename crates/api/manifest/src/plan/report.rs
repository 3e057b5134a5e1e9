//! Builds the changes and findings of a plan.

use crate::{
    fields::{Fields, Leaves, as_placeholder, is_within, leaves},
    toml_text::{dotted_key, inline},
};
use rollcall_api_model::{ChangeAction, ChangeFinding, ChangeTarget, FieldChange, ManifestChange, ManifestEntry};
use rollcall_resources::InvalidResource;
use serde_json::Value;
use std::{collections::BTreeSet, fmt::Display};

pub(crate) const SECRET: &str = "(secret)";

#[must_use]
pub fn finding(section: &str, name: &str, field: &str, message: impl Display) -> ChangeFinding {
    ChangeFinding::error(section, name, message.to_string()).in_field(field)
}

pub(super) fn invalid(entry: &ManifestEntry, error: InvalidResource) -> ChangeFinding {
    finding(&entry.section, &entry.name, &error.field, error.problem)
}

pub(super) fn over_limit(section: &str, count: usize, limit: usize) -> Option<ChangeFinding> {
    (count > limit)
        .then(|| finding(section, "", "", format!("the cluster would have {count}, but the limit is {limit}")))
}

/// Returns the path of a field that has this text, or an empty path.
pub(super) fn field_with(entry: &ManifestEntry, text: &str) -> String {
    let found = entry.fields.iter().find_map(|(field, value)| match value {
        Value::Array(items) => items.iter().position(|item| item == text).map(|index| format!("{field}[{index}]")),
        value => (value == text).then(|| field.clone()),
    });
    found.unwrap_or_default()
}

/// One side of a diff.
#[derive(Default)]
pub(super) struct Side {
    compared: Leaves,
    shown: Leaves,
}

impl Side {
    pub(super) fn new(compared: &Fields, shown: &Fields) -> Self {
        Side { compared: leaves(compared), shown: leaves(shown) }
    }

    pub(super) fn public(fields: &Fields) -> Self {
        Side::new(fields, fields)
    }

    pub(super) fn has_secrets(&self) -> bool {
        self.shown.values().any(|value| as_placeholder(value).is_some())
    }

    fn show(&self, path: &[String], is_reference: bool) -> Option<String> {
        let value = self.shown.get(path)?;
        Some(match as_placeholder(value) {
            Some(comment) if !comment.is_empty() => format!("(secret: {comment})"),
            None if !is_reference => inline(value),
            _ => SECRET.to_owned(),
        })
    }
}

/// Returns `None` if both sides are equal.
pub(super) fn diff(
    target: ChangeTarget,
    before: Option<Side>,
    after: Side,
    references: &[String],
) -> Option<ManifestChange> {
    let action = match &before {
        Some(before) if before.compared == after.compared => return None,
        Some(_) => ChangeAction::Update,
        None => ChangeAction::Create,
    };

    let before = before.unwrap_or_default();
    let paths: BTreeSet<_> = before.shown.keys().chain(after.shown.keys()).collect();
    let fields = paths.into_iter().filter(|path| before.compared.get(*path) != after.compared.get(*path)).map(|path| {
        let is_reference = references.iter().any(|reference| is_within(reference, &path.join(".")));
        let [before, after] = [&before, &after].map(|side| side.show(path, is_reference));
        FieldChange { field: dotted_key(path), before, after }
    });

    Some(ManifestChange { target, action: action.into(), fields: fields.collect() })
}

pub(super) fn deletion(target: ChangeTarget) -> ManifestChange {
    ManifestChange { target, action: ChangeAction::Delete.into(), fields: Vec::new() }
}
