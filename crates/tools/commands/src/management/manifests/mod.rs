//! `rollcall export` and `rollcall apply`.

mod apply;
mod arguments;
mod client;
mod diff;
pub(super) mod durations;
mod files;

pub use apply::apply;
pub use arguments::{ApplyArguments, ExportArguments};

use crate::partial_file::PartialFile;
use client::Client;
use rollcall_api_model::Manifest;
use rollcall_terminal::{failure::Failure, output};
use serde_json::json;
use std::io::Write as _;

pub fn export(arguments: &ExportArguments) -> Result<(), Failure> {
    let manifest: Manifest = Client::new(&arguments.api, None)?.get("manifest")?;
    let Some(path) = arguments.file.as_deref().filter(|path| path.as_os_str() != "-") else {
        return match arguments.api.json {
            true => output::json(json!(manifest)),
            false => output::print(rollcall_manifest::to_toml(&manifest)),
        };
    };

    let name = path.display().to_string();
    let entries = manifest.entries.len();
    PartialFile::create_beside(path)?.write_and_commit(|file| {
        let written = file.write_all(rollcall_manifest::to_toml(&manifest).as_bytes());
        written.map_err(|error| Failure::io(format!("cannot write {name}"), &error))
    })?;

    let result = json!({ "file": name, "entries": entries });
    output::print_result(arguments.api.json, &result, format_args!("exported {entries} entries to {name}"))
}
