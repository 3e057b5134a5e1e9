//! Users as the cluster stores them. The `admission` crate hashes and verifies passwords.

use crate::Role;
use serde::{Deserialize, Serialize};
use std::fmt;

pub const USERNAME_BYTES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct User {
    pub username: String,
    /// A native hash as a PHC string, or a [foreign hash](crate::foreign_hash). `Debug` omits it.
    pub password_hash: String,
    pub role: Role,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("username", &self.username).field("role", &self.role).finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UserError {
    #[error("the user name must not be empty")]
    EmptyName,
    #[error("the user name must be at most {USERNAME_BYTES_MAX} bytes long")]
    NameTooLong,
    /// API tokens and access keys act under names that start with `token:` and `key:`.
    #[error("the user name must not contain a control character, or start with token: or key:")]
    InvalidName,
    /// HTTP Basic authentication cannot send such a name (RFC 7617, 2), so the user could not use its role.
    #[error("a user whose name contains a colon can use only MQTT, and must have the role client")]
    ColonNeedsClientRole,
    #[error("the password hash is not a PHC string")]
    InvalidHash,
}

impl User {
    /// Validates the name and the hash. The proposer must call this, because the state machine accepts any user.
    pub fn validate(&self) -> Result<(), UserError> {
        if self.username.is_empty() {
            return Err(UserError::EmptyName);
        }

        if self.username.len() > USERNAME_BYTES_MAX {
            return Err(UserError::NameTooLong);
        }

        let is_reserved = self.username.starts_with("token:") || self.username.starts_with("key:");
        if self.username.contains(char::is_control) || is_reserved {
            return Err(UserError::InvalidName);
        }

        if self.username.contains(':') && self.role != Role::Client {
            return Err(UserError::ColonNeedsClientRole);
        }

        if !self.password_hash.starts_with('$') {
            return Err(UserError::InvalidHash);
        }

        Ok(())
    }
}
