//! The options for the user name and password with which a subcommand authenticates.

use crate::{failure::Failure, output};
use clap::Args;
use rollcall_client::http::basic;
use rollcall_text_files::{SecretFile, secret_warning};
use std::{path::PathBuf, sync::OnceLock};

#[derive(Args, Debug)]
pub struct AccountArguments {
    /// User name for Basic authentication.
    #[arg(long, value_name = "NAME", env = "ROLLCALL_USER")]
    pub user: Option<String>,
    /// Password. Prefer the environment variable: other users can read a command line.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// File that contains the password, used if no password is given.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_PASSWORD_FILE")]
    pub password_file: Option<PathBuf>,
    /// The file can be a pipe, which cannot be read twice.
    #[arg(skip)]
    cached_password: OnceLock<Option<String>>,
}

impl AccountArguments {
    /// Returns the value of the `Authorization` header, or `None` if no user is given.
    pub fn authorization(&self) -> Result<Option<String>, Failure> {
        let Some(user) = &self.user else { return Ok(None) };
        Ok(Some(basic(user, &self.read_password()?.unwrap_or_default())))
    }

    /// Returns the given password, or else the one in the password file.
    pub fn read_password(&self) -> Result<Option<String>, Failure> {
        if let Some(password) = self.cached_password.get() {
            return Ok(password.clone());
        }

        let password = match (&self.password, &self.password_file) {
            (None, Some(file)) => Some(
                // A bootstrap user has the password that the node has read from such a file.
                SecretFile::open(file)
                    .and_then(|file| file.without_last_line_ending())
                    .map_err(|reason| format!("cannot read --password-file {}: {reason}", file.display()))?,
            ),
            (given, _) => given.clone(),
        };

        if let Some(problem) = password.as_deref().and_then(secret_warning) {
            output::print_stderr(format_args!("warning: the password {problem}"));
        }

        Ok(self.cached_password.get_or_init(|| password).clone())
    }
}
