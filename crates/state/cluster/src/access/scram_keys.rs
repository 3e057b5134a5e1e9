//! The keys stored for SCRAM-SHA-256 (RFC 5802). They are not the password and cannot be sent in place of it. The
//! `admission` crate derives and verifies them.

use crate::AccessState;
use serde::{Deserialize, Serialize};
use std::fmt;

pub const SCRAM_KEY_BYTES: usize = 32;

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScramKeys {
    pub salt: Vec<u8>,
    pub iterations: u32,
    /// Verifies the client's proof. `Debug` omits it.
    pub stored_key: [u8; SCRAM_KEY_BYTES],
    /// Authenticates the server to the client. `Debug` omits it.
    pub server_key: [u8; SCRAM_KEY_BYTES],
}

impl fmt::Debug for ScramKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramKeys").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

impl AccessState {
    /// Returns a user's keys. There are none if the password was set before SCRAM was supported.
    #[must_use]
    pub fn scram_keys(&self, username: &str) -> Option<&ScramKeys> {
        self.scram_keys.get(username)
    }
}
