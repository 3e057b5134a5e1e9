//! The options for the user name and password with which a subcommand authenticates.

use crate::{failure::Failure, output};
use clap::Args;
use rollcall_client::http::basic;
use rollcall_text_files::{SecretFile, secret_warning};
use std::path::{Path, PathBuf};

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
}

impl AccountArguments {
    /// Returns the value of the `Authorization` header, or `None` if no user is given.
    pub fn authorization(&self) -> Result<Option<String>, Failure> {
        let Some(user) = &self.user else { return Ok(None) };
        Ok(Some(basic(user, &self.read_password()?.unwrap_or_default())))
    }

    /// Returns the given password, or else the one in the password file.
    pub fn read_password(&self) -> Result<Option<String>, Failure> {
        let password = match (&self.password, &self.password_file) {
            (None, Some(file)) => Some(
                read_file(file)
                    .map_err(|reason| format!("cannot read --password-file {}: {reason}", file.display()))?,
            ),
            (given, _) => given.clone(),
        };
        if let Some(problem) = password.as_deref().and_then(secret_warning) {
            output::print_stderr(format_args!("warning: the password {problem}"));
        }
        Ok(password)
    }
}

fn read_file(path: &Path) -> Result<String, String> {
    let file = SecretFile::open(path)?;
    let password = file.secret()?;
    // A release before 0.5.0 stored such line endings as part of a bootstrap user's password.
    if password != file.shared_key()? {
        output::print_stderr(format_args!(
            "note: the extra line endings in {} are not part of the password",
            path.display()
        ));
    }
    Ok(password)
}
