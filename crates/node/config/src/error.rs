//! Errors from loading and validating a configuration.

use std::path::PathBuf;

/// The reason why a configuration could not be loaded. The message names the setting to change.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The configuration file cannot be read.
    #[error("cannot read the configuration file {}: {reason}", path.display())]
    Unreadable { path: PathBuf, reason: String },
    /// The configuration file is not valid TOML. The message omits the line's text, which may contain a secret.
    #[error("{}, line {line}: {reason}", path.display())]
    Syntax {
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        reason: String,
    },
    /// A secret file is unreadable, empty, too long or not text.
    #[error("cannot read {key} ({}): {reason}", path.display())]
    SecretFile {
        /// The key or environment variable that names the file.
        key: String,
        path: PathBuf,
        reason: String,
    },
    /// Keys are unknown, values have the wrong type, or settings conflict.
    #[error("{}", problems.join("\n"))]
    Invalid {
        /// One message per error.
        problems: Vec<String>,
    },
}

impl ConfigError {
    /// Returns one message per error. The list is never empty.
    #[must_use]
    pub fn messages(&self) -> Vec<String> {
        match self {
            ConfigError::Invalid { problems } => problems.clone(),
            other => vec![other.to_string()],
        }
    }
}
