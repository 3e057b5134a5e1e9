//! Stores, lists and removes the resources that define fleets, alert rules, mutes and client id rules.

use crate::management::{
    Api, Method,
    arguments::{Change, ManagementArguments},
    findings::dry_run_delete,
    received::Received,
    resources::print_warnings,
    table::table,
};
use clap::Args;
use rollcall_api_model::{Resource, Resources};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::{Value, json};

#[derive(Args, Debug)]
pub(crate) struct NameArguments {
    /// The name: letters, digits, `-`, `_` and `.`.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) api: ManagementArguments,
}

pub(crate) struct Kind {
    pub(crate) path: &'static str,
    pub(crate) singular: &'static str,
}

pub(super) const FLEETS: Kind = Kind { path: "fleets", singular: "fleet" };
pub(super) const RULES: Kind = Kind { path: "alert-rules", singular: "alert rule" };
pub(super) const MUTES: Kind = Kind { path: "alert-mutes", singular: "mute" };

/// What an edit begins with. Its write fails if another edit has come between.
pub(super) struct Stored {
    /// `null` for a new resource.
    pub(super) value: Value,
    etag: Option<String>,
}

impl Stored {
    pub(super) fn condition(&self) -> [(&str, &str); 1] {
        [self.etag.as_deref().map_or(("If-None-Match", "*"), |etag| ("If-Match", etag))]
    }
}

impl Kind {
    pub(crate) fn path_of(&self, name: &str) -> String {
        format!("{}/{}", self.path, encode_segment(name))
    }

    pub(super) fn read(&self, node: &Api, name: &str) -> Result<Stored, Failure> {
        match node.read_with_etag(&self.path_of(name)) {
            Ok((value, etag)) => Ok(Stored { value, etag: Some(etag) }),
            Err(failure) if failure.messages().iter().any(|why| why.starts_with("404:")) => {
                Ok(Stored { value: Value::Null, etag: None })
            }
            Err(failure) => Err(failure),
        }
    }

    /// Replaces the resource, but keeps its remark unless the body has one.
    pub(crate) fn put(&self, arguments: &NameArguments, mut body: Value, dry_run: bool) -> Result<(), Failure> {
        let node = Api::new(&arguments.api)?;
        let stored = self.read(&node, &arguments.name)?;
        if body["remark"].is_null() {
            body["remark"] = stored.value["remark"].clone();
        }

        self.put_with(&node, arguments, (&stored, body), dry_run)
    }

    /// Stores the body without its null fields, which stand for omitted options.
    pub(super) fn put_with(
        &self,
        node: &Api,
        NameArguments { name, api }: &NameArguments,
        (stored, mut body): (&Stored, Value),
        dry_run: bool,
    ) -> Result<(), Failure> {
        if let Some(fields) = body.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }

        if dry_run {
            return node.dry_run_put(api, &self.path_of(name), &stored.condition(), &body.to_string());
        }

        let stored = node.send(Method::Put, &self.path_of(name), &stored.condition(), &body.to_string())?;
        let stored: Received<Resource> =
            serde_json::from_slice(&stored).map_err(|_| Failure::new("the response is not a resource"))?;
        node.findings.print_rest(self.path, &stored.body);
        output::print_result(api.json, &stored.json, format!("{} {} is stored", self.singular, printable(name)))
    }

    pub(crate) fn remove(&self, change: &Change<NameArguments>) -> Result<(), Failure> {
        self.remove_at(change, &self.path_of(&change.of.name))
    }

    /// The path may confirm what the removal discards.
    pub(super) fn remove_at(&self, change: &Change<NameArguments>, path: &str) -> Result<(), Failure> {
        let NameArguments { name, api } = &change.of;
        if change.dry_run {
            return dry_run_delete(api, &self.path_of(name));
        }

        Api::new(api)?.delete(path)?;
        let sentence = format!("{} {} is removed", self.singular, printable(name));
        output::print_result(api.json, &json!({ "name": name, "removed": true }), sentence)
    }

    pub(crate) fn list(
        &self,
        arguments: &ManagementArguments,
        header: &[&str],
        row: impl Fn(&Value) -> Vec<String>,
    ) -> Result<(), Failure> {
        let list: Received<Resources> = Api::new(arguments)?.read(self.path)?;
        if arguments.json {
            return list.print_json(arguments.json_lines);
        }
        output::print(table(header, list.json_items(), row))?;
        list.body.items.iter().for_each(|item| print_warnings(Some(&item.name), &item.warnings));
        Ok(())
    }
}

/// Formats a field of a resource without JSON's punctuation. An absent field is empty.
pub(crate) fn text(field: &Value) -> String {
    match field {
        Value::Null => String::new(),
        Value::String(string) => string.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        Value::Object(pairs) => {
            pairs.iter().map(|(name, value)| format!("{name}={}", text(value))).collect::<Vec<_>>().join(", ")
        }
        other => other.to_string(),
    }
}
