//! The account that a verb asks with.

use crate::failure::Failure;
use clap::Args;
use rollcall_client::http::basic;
use rollcall_node::config::read_secret;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub(crate) struct AccountArguments {
    /// User name for Basic authentication.
    #[arg(long, value_name = "NAME", env = "ROLLCALL_USER")]
    pub(crate) user: Option<String>,
    /// Password. Prefer the environment variable: other users can read a command line.
    #[arg(long, value_name = "PASSWORD", env = "ROLLCALL_PASSWORD", hide_env_values = true)]
    pub(crate) password: Option<String>,
    /// File that contains the password, used if no password is given.
    #[arg(long, value_name = "FILE", env = "ROLLCALL_PASSWORD_FILE")]
    pub(crate) password_file: Option<PathBuf>,
}

impl AccountArguments {
    /// The value of the header `Authorization`; none without a user.
    pub(crate) fn authorization(&self) -> Result<Option<String>, Failure> {
        let Some(user) = &self.user else { return Ok(None) };
        if let (None, Some(file)) = (&self.password, &self.password_file) {
            let password = read_secret("--password-file", file).map_err(|error| Failure::of(error.sentences()))?;
            return Ok(Some(basic(user, password.reveal())));
        }
        Ok(Some(basic(user, self.password.as_deref().unwrap_or_default())))
    }
}
