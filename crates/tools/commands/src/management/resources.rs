//! Implements `rollcall resources`. The node reports the kinds, so this file knows none of them.

use super::{
    Api, Method,
    arguments::{Change, ListArguments, ManagementArguments},
    findings::{dry_run_delete, dry_run_put},
    json_file,
    received::Received,
    table::table,
};
use clap::{Args, Subcommand};
use rollcall_api_model::{Resource, ResourceKinds, ResourceWarning, Resources};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde_json::{Value, json};
use std::path::PathBuf;

/// The maximum number of characters of a body that a table shows.
const PREVIEW_CHARS_MAX: usize = 240;

#[derive(Subcommand, Debug)]
pub enum ResourcesCommand {
    /// List the kinds of resources and their limits; `--json` adds an example of each.
    Kinds(ListArguments),
    /// List the resources of one kind.
    List(KindArguments),
    /// Print a resource as JSON, in the format that `put` accepts. Secrets are omitted.
    Get(ResourceArguments),
    /// Create or replace a resource from a JSON file.
    Put(Change<PutArguments>),
    /// Delete a resource.
    Delete(Change<ResourceArguments>),
}

#[derive(Args, Debug)]
pub struct KindArguments {
    /// The kind, as listed by `rollcall resources kinds`.
    #[arg(value_name = "KIND")]
    kind: String,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct ResourceArguments {
    #[command(flatten)]
    of: KindArguments,
    /// The resource's name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
}

#[derive(Args, Debug)]
pub struct PutArguments {
    #[command(flatten)]
    resource: ResourceArguments,
    /// A file with one JSON object; `-` is standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub fn run(command: &ResourcesCommand) -> Result<(), Failure> {
    match command {
        ResourcesCommand::Kinds(arguments) => kinds(&arguments.api),
        ResourcesCommand::List(arguments) => list(arguments),
        ResourcesCommand::Get(arguments) => get(arguments),
        ResourcesCommand::Put(arguments) => put(arguments),
        ResourcesCommand::Delete(arguments) => delete(arguments),
    }
}

impl KindArguments {
    /// Returns a client once the node has confirmed the kind. Without this check, a kind such as `users` would reach
    /// another endpoint.
    fn connect(&self) -> Result<Api, Failure> {
        let api = Api::new(&self.api)?;
        let ResourceKinds { kinds } = api.read("resource-kinds")?;
        let known: Vec<&str> = kinds.iter().map(|kind| kind.kind.as_str()).collect();
        if !known.contains(&self.kind.as_str()) {
            return Err(Failure::new(format!("unknown kind {:?}; use one of: {}", self.kind, known.join(", "))));
        }
        Ok(api)
    }
}

impl ResourceArguments {
    fn path(&self) -> String {
        format!("{}/{}", self.of.kind, encode_segment(&self.name))
    }

    fn print_result(&self, object: &Value, result: &str) -> Result<(), Failure> {
        let sentence = format!("{}/{} is {result}", self.of.kind, printable(&self.name));
        output::print_result(self.of.api.json, object, sentence)
    }
}

fn kinds(arguments: &ManagementArguments) -> Result<(), Failure> {
    let list: Received<ResourceKinds> = Api::new(arguments)?.read("resource-kinds")?;
    if arguments.json {
        return list.print_json(arguments.json_lines);
    }
    output::print(table(&["kind", "count", "limit", "description"], list.body.kinds, |kind| {
        vec![kind.kind, kind.count.to_string(), kind.count_max.to_string(), kind.description]
    }))
}

fn list(arguments: &KindArguments) -> Result<(), Failure> {
    let list: Received<Resources> = arguments.connect()?.read(&arguments.kind)?;
    if arguments.api.json {
        return list.print_json(arguments.api.json_lines);
    }
    output::print(table(&["name", "revision", "body"], &list.body.items, row))?;
    list.body.items.iter().for_each(|item| print_warnings(Some(&item.name), &item.warnings));
    Ok(())
}

/// Prints the warnings of a resource, or of the result of a rule test, to standard error.
pub(super) fn print_warnings(name: Option<&str>, warnings: &[ResourceWarning]) {
    let name = name.map(|name| format!("{name}: ")).unwrap_or_default();
    for ResourceWarning { field, message, .. } in warnings {
        output::print_stderr(printable(&format!("warning: {name}{field}: {message}")));
    }
}

fn row(resource: &Resource) -> Vec<String> {
    let mut item = Value::Object(resource.fields.clone());
    remove_unset_fields(&mut item);
    let mut body = item.to_string();
    if let Some((end, _)) = body.char_indices().nth(PREVIEW_CHARS_MAX) {
        body.replace_range(end.., "…");
    }
    vec![resource.name.clone(), resource.revision.to_string(), body]
}

/// Removes the fields that are null or empty, so that a preview has space for the others.
fn remove_unset_fields(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.values_mut().for_each(remove_unset_fields);
            fields.retain(|_, field| !(field.is_null() || *field == json!("") || *field == json!([])));
        }
        Value::Array(items) => items.iter_mut().for_each(remove_unset_fields),
        _ => {}
    }
}

fn get(arguments: &ResourceArguments) -> Result<(), Failure> {
    let resource: Value = arguments.of.connect()?.read(&arguments.path())?;
    match arguments.of.api.json {
        true => output::json(resource),
        false => output::json(format_args!("{resource:#}")),
    }
}

fn put(Change { of: PutArguments { resource, file }, dry_run }: &Change<PutArguments>) -> Result<(), Failure> {
    let (_, body) = json_file::read_with_text(file)?;
    let api = resource.of.connect()?;
    if *dry_run {
        return dry_run_put(&resource.of.api, &resource.path(), &[], &body);
    }
    let stored = api.send(Method::Put, &resource.path(), &[], &body)?;
    let stored: Received<Resource> =
        serde_json::from_slice(&stored).map_err(|_| Failure::new("the response is not a resource"))?;
    api.findings.print_rest(&resource.path(), &stored.body);
    resource.print_result(&stored.json, "stored")
}

fn delete(Change { of: arguments, dry_run }: &Change<ResourceArguments>) -> Result<(), Failure> {
    let api = arguments.of.connect()?;
    if *dry_run {
        return dry_run_delete(&arguments.of.api, &arguments.path());
    }
    api.delete(&arguments.path())?;
    arguments.print_result(&json!({ "name": arguments.name, "deleted": true }), "deleted")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row_of(resource: Value) -> Vec<String> {
        row(&serde_json::from_value(resource).unwrap())
    }

    #[test]
    fn a_row_shows_the_start_of_a_long_body() {
        assert_eq!(
            row_of(json!({"name": "a", "revision": 3, "b": {"qos": 1, "c": null}, "d": []})),
            ["a", "3", r#"{"b":{"qos":1}}"#]
        );
        let long = row_of(json!({"name": "a", "revision": 3, "remark": "规".repeat(500)})).remove(2);
        assert!(long.ends_with("规…") && long.chars().count() == PREVIEW_CHARS_MAX + 1, "{long}");
    }
}
