//! The keys stored for SCRAM-SHA-256 (RFC 5802). They are not the password and cannot be sent in place of it. The
//! `admission` crate derives and verifies them.

use crate::{AccessState, ClusterOutcome, ClusterRefusal, ClusterState};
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

impl ClusterState {
    /// Stores the keys derived from the password with this hash. Keys are proposed after the password, so they are
    /// rejected if the password has changed in between.
    pub(crate) fn set_scram_keys(
        &mut self,
        username: String,
        password_hash: &str,
        keys: ScramKeys,
    ) -> Result<ClusterOutcome, ClusterRefusal> {
        let user = self.users.get(&username).ok_or(ClusterRefusal::UnknownUser)?;
        if user.password_hash != password_hash {
            return Err(ClusterRefusal::ConditionFailed);
        }
        if self.access.scram_keys.get(&username) == Some(&keys) {
            return Ok(ClusterOutcome::Unchanged);
        }
        self.access.scram_keys.insert(username, keys);
        Ok(self.bump_access_revision())
    }

    /// Removes the keys of a user that was deleted or whose password changed.
    pub(crate) fn remove_scram_keys(&mut self, username: &str) {
        self.access.scram_keys.remove(username);
    }
}
