//! Implements `rollcall resources`. The node reports the kinds, so this file knows none of them.

use super::{
    Api, Method,
    arguments::{ListArguments, ManagementArguments},
    json_file,
};
use clap::{Args, Subcommand};
use rollcall_client::http::encode_segment;
use rollcall_terminal::{
    failure::Failure,
    output::{self, printable},
};
use serde::Deserialize;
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
    Put(PutArguments),
    /// Delete a resource.
    Delete(ResourceArguments),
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

#[derive(Deserialize)]
struct Kinds {
    kinds: Vec<Value>,
}

#[derive(Deserialize)]
struct Items {
    items: Vec<Value>,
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
        let Kinds { kinds } = api.read("resource-kinds")?;
        let known: Vec<&str> = kinds.iter().filter_map(|kind| kind["kind"].as_str()).collect();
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
    let Kinds { kinds } = Api::new(arguments)?.read("resource-kinds")?;
    if arguments.json {
        return output::json_list("kinds", &kinds, arguments.json_lines);
    }
    let row = |kind: &Value| ["kind", "count", "count_max", "description"].map(|field| cell(&kind[field])).to_vec();
    let rows: Vec<_> = kinds.iter().map(row).collect();
    output::print(output::table(&["kind", "count", "limit", "description"], &rows, &mut Vec::new(), true))
}

fn list(arguments: &KindArguments) -> Result<(), Failure> {
    let Items { items } = arguments.connect()?.read(&arguments.kind)?;
    if arguments.api.json {
        return output::json_list("items", &items, arguments.api.json_lines);
    }
    let rows: Vec<_> = items.iter().cloned().map(row).collect();
    output::print(output::table(&["name", "revision", "body"], &rows, &mut Vec::new(), true))?;
    items.iter().for_each(print_warnings);
    Ok(())
}

/// Prints the warnings of a resource, or of the result of a rule test, to standard error.
pub(super) fn print_warnings(object: &Value) {
    let name = object["name"].as_str().map(|name| format!("{name}: ")).unwrap_or_default();
    for warning in object["warnings"].as_array().into_iter().flatten() {
        let line = format!("warning: {name}{}: {}", cell(&warning["field"]), cell(&warning["message"]));
        output::print_stderr(printable(&line));
    }
}

fn row(mut item: Value) -> Vec<String> {
    let mut take = |field| cell(&item.as_object_mut().and_then(|fields| fields.remove(field)).unwrap_or_default());
    let (name, revision) = (take("name"), take("revision"));
    take("warnings");
    remove_unset_fields(&mut item);
    let mut body = item.to_string();
    if let Some((end, _)) = body.char_indices().nth(PREVIEW_CHARS_MAX) {
        body.replace_range(end.., "…");
    }
    vec![name, revision, body]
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

fn cell(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn get(arguments: &ResourceArguments) -> Result<(), Failure> {
    let resource: Value = arguments.of.connect()?.read(&arguments.path())?;
    match arguments.of.api.json {
        true => output::json(resource),
        false => output::json(format_args!("{resource:#}")),
    }
}

fn put(PutArguments { resource, file }: &PutArguments) -> Result<(), Failure> {
    let (_, body) = json_file::read_with_text(file)?;
    let stored = resource.of.connect()?.send(Method::Put, &resource.path(), &[], &body)?;
    let stored: Value = serde_json::from_slice(&stored).map_err(|_| Failure::new("the response is not a resource"))?;
    print_warnings(&stored);
    resource.print_result(&stored, "stored")
}

fn delete(arguments: &ResourceArguments) -> Result<(), Failure> {
    arguments.of.connect()?.delete(&arguments.path())?;
    arguments.print_result(&json!({ "name": arguments.name, "deleted": true }), "deleted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_shows_the_start_of_a_long_body() {
        assert_eq!(
            row(json!({"name": "a", "revision": 3, "b": {"qos": 1, "c": null}, "d": []})),
            ["a", "3", r#"{"b":{"qos":1}}"#]
        );
        let long = row(json!({"name": "a", "revision": 3, "remark": "规".repeat(500)})).remove(2);
        assert!(long.ends_with("规…") && long.chars().count() == PREVIEW_CHARS_MAX + 1, "{long}");
    }
}
