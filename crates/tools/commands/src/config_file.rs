//! Loads a node's configuration for a command.

use rollcall_config::{Config, LoadedConfig};
use rollcall_terminal::failure::Failure;
use std::path::Path;

/// Loads the configuration from the file, if one is given, and from environment variables.
pub fn load(path: Option<&Path>) -> Result<LoadedConfig, Failure> {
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
