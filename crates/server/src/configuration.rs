//! Implements `rollcall config` and loads the configuration for other subcommands.

use crate::{
    cli::{CheckArguments, ShowArguments},
    telemetry,
};
use rollcall_config::{Config, LoadedConfig};
use rollcall_terminal::{failure::Failure, output};
use serde_json::json;
use std::path::Path;

/// Loads the configuration from the file, if one is given, and from environment variables.
pub(crate) fn load(path: Option<&Path>) -> Result<LoadedConfig, Failure> {
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        let Ok(name) = name.into_string() else { continue };
        match value.into_string() {
            Ok(value) => variables.push((name, value)),
            Err(_) if name.starts_with("ROLLCALL_") => {
                return Err(Failure::new(format!("environment variable {name} is not valid UTF-8")));
            }
            Err(_) => {}
        }
    }
    Config::load(path, variables).map_err(|error| Failure::from_messages(error.messages()))
}

/// Validates the file as a node started on this machine would, including environment variables.
pub(crate) fn check(arguments: &CheckArguments) -> Result<(), Failure> {
    let path = arguments.file.as_deref().or(arguments.config.as_deref());
    let path = path.ok_or_else(|| Failure::new("no configuration file is given"))?;
    let mut warnings = Vec::new();
    let checked = load(Some(path)).and_then(|loaded| {
        warnings = loaded.warnings;
        warnings.iter().for_each(|warning| output::print_stderr(format_args!("warning: {warning}")));
        telemetry::check(&loaded.config.telemetry)?;
        let problems = rollcall_node::check(&loaded.config);
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Failure::from_messages(problems.iter().map(ToString::to_string).collect()))
        }
    });
    let (file, errors) = (path.display(), checked.as_ref().err().map_or(&[][..], Failure::messages));
    if arguments.json {
        let file = file.to_string();
        output::json(json!({ "file": file, "valid": errors.is_empty(), "errors": errors, "warnings": warnings }))?;
    } else if errors.is_empty() {
        output::line(format_args!("{file} is valid"))?;
    }
    checked
}

/// Prints every configuration key with its value and the source of that value.
pub(crate) fn show(arguments: &ShowArguments) -> Result<(), Failure> {
    let loaded = load(arguments.file.as_deref().or(arguments.config.as_deref()))?;
    let entries = loaded.entries();
    if arguments.json {
        let listed: Vec<_> = entries
            .iter()
            .map(|entry| json!({ "key": entry.path, "value": entry.value, "origin": entry.origin.to_string() }))
            .collect();
        return output::json(json!(listed));
    }
    let rows: Vec<Vec<String>> = entries
        .iter()
        .map(|entry| {
            let value = entry.value.clone().unwrap_or_else(|| "-".to_owned());
            vec![entry.path.clone(), value, entry.origin.to_string()]
        })
        .collect();
    output::print(output::table(&["key", "value", "from"], &rows, &mut Vec::new(), true))
}
