//! Management API tokens. The cluster stores the hash of a token's secret, never the secret itself.

use crate::Role;
use rollcall_types::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The length of a secret's SHA-256 hash. Secrets are long and random, so a slow hash is not needed.
pub const TOKEN_HASH_BYTES: usize = 32;
pub const TOKEN_REMARK_BYTES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ApiToken {
    /// The public part of the token that a client presents.
    pub id: String,
    /// The SHA-256 hash of the token's secret. `Debug` omits it.
    pub secret_hash: [u8; TOKEN_HASH_BYTES],
    pub role: Role,
    /// A free-text description.
    pub remark: String,
    pub created_by: String,
    pub created_at: WallTime,
    /// The time at which the token becomes invalid and is deleted. `None` means that it never expires.
    pub expires_at: Option<WallTime>,
}

impl fmt::Debug for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiToken").field("id", &self.id).field("role", &self.role).finish_non_exhaustive()
    }
}
