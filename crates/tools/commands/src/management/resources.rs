//! Implements `rollcall resources`. The node reports the kinds, so this file knows none of them.

use super::{
    Api, Method,
    arguments::{Change, ListArguments, ManagementArguments, Removal},
    findings::{dry_run_delete, dry_run_put},
    json_file,
    received::Received,
    table::table,
};
use clap::{Args, Subcommand};
use rollcall_api_model::{ChangeFinding, Resource, ResourceKinds, Resources};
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
    List(OfKind<ListArguments>),
    /// Print a resource as JSON, in the format that `set` accepts. Secrets are omitted.
    Show(OfKind<ResourceArguments>),
    /// Create or replace a resource from a JSON file.
    Set(OfKind<Change<SetArguments>>),
    /// Remove a resource.
    Remove(OfKind<Removal<ResourceArguments>>),
}

// The subcommands of a kind that has its own command, such as `sinks`. A doc comment would replace that command's help.
#[derive(Subcommand, Debug)]
pub enum KindCommand {
    /// Print the settings of one as JSON, in the format that `set` accepts. Secrets are omitted.
    Show(ResourceArguments),
    /// Create or replace one from a JSON file.
    Set(Change<SetArguments>),
    /// Remove one.
    Remove(Removal<ResourceArguments>),
}

#[derive(Args, Debug)]
pub struct OfKind<T: Args> {
    /// The kind, as listed by `rollcall resources kinds`.
    #[arg(value_name = "KIND")]
    kind: String,
    #[command(flatten)]
    arguments: T,
}

#[derive(Args, Debug)]
pub struct ResourceArguments {
    /// Its name.
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    #[command(flatten)]
    api: ManagementArguments,
}

#[derive(Args, Debug)]
pub struct SetArguments {
    #[command(flatten)]
    resource: ResourceArguments,
    /// A file with one JSON object; `-` is standard input. `rollcall resources kinds --json` has examples.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub fn run(command: &ResourcesCommand) -> Result<(), Failure> {
    match command {
        ResourcesCommand::Kinds(arguments) => kinds(&arguments.api),
        ResourcesCommand::List(OfKind { kind, arguments }) => list(kind, arguments),
        ResourcesCommand::Show(OfKind { kind, arguments }) => show(kind, arguments),
        ResourcesCommand::Set(OfKind { kind, arguments }) => set(kind, arguments),
        ResourcesCommand::Remove(OfKind { kind, arguments }) => remove(kind, arguments),
    }
}

impl KindCommand {
    pub(super) fn run(&self, kind: &str) -> Result<(), Failure> {
        match self {
            KindCommand::Show(arguments) => show(kind, arguments),
            KindCommand::Set(arguments) => set(kind, arguments),
            KindCommand::Remove(arguments) => remove(kind, arguments),
        }
    }
}

/// Returns a client once the node has confirmed the kind. Without this check, a kind such as `users` would reach
/// another endpoint.
fn connect(kind: &str, arguments: &ManagementArguments) -> Result<Api, Failure> {
    let api = Api::new(arguments)?;
    let ResourceKinds { kinds } = api.read("resource-kinds")?;
    let known: Vec<&str> = kinds.iter().map(|kind| kind.kind.as_str()).collect();
    if !known.contains(&kind) {
        return Err(Failure::new(format!("unknown kind {kind:?}; use one of: {}", known.join(", "))));
    }
    Ok(api)
}

impl ResourceArguments {
    fn path(&self, kind: &str) -> String {
        format!("{kind}/{}", encode_segment(&self.name))
    }

    fn print_result(&self, kind: &str, object: &Value, result: &str) -> Result<(), Failure> {
        output::print_result(self.api.json, object, format_args!("{kind}/{} is {result}", printable(&self.name)))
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

fn list(kind: &str, arguments: &ListArguments) -> Result<(), Failure> {
    let list: Received<Resources> = connect(kind, &arguments.api)?.read(kind)?;
    if arguments.api.json {
        return list.print_json(arguments.api.json_lines);
    }
    output::print(table(&["name", "revision", "body"], &list.body.items, row))?;
    list.body.items.iter().for_each(|item| print_warnings(Some(&item.name), &item.warnings));
    Ok(())
}

/// Prints the warnings of a resource, or of the result of a rule test, to standard error.
pub(super) fn print_warnings(name: Option<&str>, warnings: &[ChangeFinding]) {
    let name = name.map(|name| format!("{name}: ")).unwrap_or_default();
    for ChangeFinding { field, message, .. } in warnings {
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

fn show(kind: &str, arguments: &ResourceArguments) -> Result<(), Failure> {
    let resource: Value = connect(kind, &arguments.api)?.read(&arguments.path(kind))?;
    match arguments.api.json {
        true => output::json(resource),
        false => output::json(format_args!("{resource:#}")),
    }
}

fn set(
    kind: &str,
    Change { of: SetArguments { resource, file }, dry_run }: &Change<SetArguments>,
) -> Result<(), Failure> {
    let body = json_file::read_resource(kind, file)?;
    let api = connect(kind, &resource.api)?;
    if *dry_run {
        return dry_run_put(&resource.api, &resource.path(kind), &[], &body);
    }

    let stored = api.send(Method::Put, &resource.path(kind), &[], &body)?;
    let stored: Received<Resource> =
        serde_json::from_slice(&stored).map_err(|_| Failure::new("the response is not a resource"))?;
    api.findings.print_rest(&resource.path(kind), &stored.body);
    resource.print_result(kind, &stored.json, "stored")
}

fn remove(kind: &str, removal: &Removal<ResourceArguments>) -> Result<(), Failure> {
    let Change { of: arguments, dry_run } = &removal.change;
    let api = connect(kind, &arguments.api)?;
    if *dry_run {
        return dry_run_delete(&arguments.api, &arguments.path(kind));
    }
    api.delete(&removal.confirm(&arguments.path(kind)))?;
    arguments.print_result(kind, &json!({ "name": arguments.name, "deleted": true }), "deleted")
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
