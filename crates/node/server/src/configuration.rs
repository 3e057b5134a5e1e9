//! Implements `rollcall config`.

use crate::{
    cli::{CheckArguments, ShowArguments},
    telemetry,
};
use rollcall_commands::config_file::load;
use rollcall_terminal::{failure::Failure, output};
use serde_json::json;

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

    let file = path.display();
    let errors = checked.as_ref().err().map_or(&[][..], Failure::messages);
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
