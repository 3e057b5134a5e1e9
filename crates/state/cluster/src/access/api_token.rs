//! Management API tokens. The cluster stores the hash of a token's secret, never the secret itself.

use crate::{Restriction, Role};
use rollcall_types::WallTime;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The length of a secret's SHA-256 hash. Secrets are long and random, so a slow hash is not needed.
pub const TOKEN_HASH_BYTES: usize = 32;
pub const TOKEN_REMARK_BYTES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "StoredToken", into = "StoredToken")]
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
    pub restriction: Restriction,
    /// Set if the token is the session of a single sign-on.
    pub sign_in: Option<SignIn>,
}

/// The person whom an identity provider authenticated. This type is stored.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct SignIn {
    /// The person's display name.
    pub name: String,
    pub provider: String,
    /// The provider's permanent id of the person.
    pub subject: String,
}

impl SignIn {
    /// The prefix keeps a person from matching the policies and client ids of a stored user with the same name.
    #[must_use]
    pub fn account_name(&self) -> String {
        format!("sso:{}", self.name)
    }

    pub(crate) fn is_same_person(&self, other: &SignIn) -> bool {
        self.provider == other.provider && self.subject == other.subject
    }
}

impl ApiToken {
    /// Returns the name of the token's holder in policies and the audit log.
    #[must_use]
    pub fn account_name(&self) -> String {
        self.sign_in.as_ref().map_or_else(|| format!("token:{}", self.id), SignIn::account_name)
    }

    fn has_only_role(&self) -> bool {
        self.restriction.is_unrestricted() && self.sign_in.is_none()
    }
}

impl fmt::Debug for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiToken").field("id", &self.id).field("role", &self.role).finish_non_exhaustive()
    }
}

/// The layout of a token in logs, snapshots and backups.
#[derive(Serialize, Deserialize)]
struct StoredToken {
    id: String,
    secret_hash: [u8; TOKEN_HASH_BYTES],
    grant: StoredGrant,
    remark: String,
    created_by: String,
    created_at: WallTime,
    expires_at: Option<WallTime>,
}

/// Formats up to 8 store a [`Role`] here, so the first variants must match it. Their decoders reject the last variant,
/// and so cannot mistake a restricted token for an unrestricted one.
#[derive(Serialize, Deserialize)]
enum StoredGrant {
    Client,
    Viewer,
    Operator,
    Admin,
    Extended(Role, Restriction, Option<SignIn>),
}

impl From<ApiToken> for StoredToken {
    fn from(token: ApiToken) -> Self {
        let has_only_role = token.has_only_role();
        let ApiToken { id, secret_hash, role, remark, created_by, created_at, expires_at, restriction, sign_in } =
            token;
        let grant = match role {
            _ if !has_only_role => StoredGrant::Extended(role, restriction, sign_in),
            Role::Client => StoredGrant::Client,
            Role::Viewer => StoredGrant::Viewer,
            Role::Operator => StoredGrant::Operator,
            Role::Admin => StoredGrant::Admin,
        };

        StoredToken { id, secret_hash, grant, remark, created_by, created_at, expires_at }
    }
}

impl From<StoredToken> for ApiToken {
    fn from(stored: StoredToken) -> Self {
        let StoredToken { id, secret_hash, grant, remark, created_by, created_at, expires_at } = stored;
        let only = |role| (role, Restriction::default(), None);
        let (role, restriction, sign_in) = match grant {
            StoredGrant::Client => only(Role::Client),
            StoredGrant::Viewer => only(Role::Viewer),
            StoredGrant::Operator => only(Role::Operator),
            StoredGrant::Admin => only(Role::Admin),
            StoredGrant::Extended(role, restriction, sign_in) => (role, restriction, sign_in),
        };

        ApiToken { id, secret_hash, role, remark, created_by, created_at, expires_at, restriction, sign_in }
    }
}
