//! The interface through which admission reads users and policies.

use rollcall_cluster::{
    ApiToken, CompiledBlockRules, CompiledPolicies, PasswordVerifier, Role, ScramKeys, User, UserPasswords,
    VerifierKeyId,
};
use rollcall_contracts::ClientCertificate;
use rollcall_types::ClusterTime;
use std::sync::Arc;

/// This node's current view of the cluster's users and policies. Methods are called concurrently and must not block.
pub trait UserSource: Send + Sync + 'static {
    fn user(&self, username: &str) -> Option<User>;

    /// Returns the role of a stored user that is logged in. It is called for every request, so it must be cheap.
    fn current_role(&self, username: &str, at_login: Role) -> Role {
        self.user(username).map_or(at_login, |user| user.role)
    }

    /// Returns the user with its current and previous password.
    fn passwords(&self, username: &str) -> Option<UserPasswords>;

    /// Returns the time at which a user with this name was last deleted, if known.
    fn last_deletion(&self, username: &str) -> Option<ClusterTime>;

    /// Returns a counter that increases after each change to users or policies becomes readable. It is called for every
    /// request, so it must be cheap.
    fn version(&self) -> u64;

    /// Returns the compiled policies, including the default effect. It is called for every request, so it must be
    /// cheap.
    fn policies(&self) -> Arc<CompiledPolicies>;

    /// Makes `policies` at least as recent as the users that were read before. It is called after a password is
    /// verified, so that a new user is never authorized by the policies from before its import.
    fn sync_policies(&self) {}

    /// Returns the block rules. It is called for every connect, so it must be cheap.
    fn blocks(&self) -> Arc<CompiledBlockRules>;

    /// Returns the user's SCRAM-SHA-256 keys, if any are stored.
    fn scram_keys(&self, username: &str) -> Option<ScramKeys>;

    /// Returns the verifier of the current or previous password with this user's hash, if it was computed with this key.
    fn verifier(&self, key: &VerifierKeyId, user: &User) -> Option<PasswordVerifier>;

    /// Returns the cluster id, from which the SCRAM salts of nonexistent users are derived. It is the same on all nodes
    /// and hidden from callers that may not list users. Called only while `is_available` is true.
    fn cluster_id(&self) -> String;

    /// Returns true if the registered certificate with this fingerprint is currently accepted.
    fn is_certificate_valid(&self, fingerprint: &[u8]) -> bool;

    /// Returns true if the certificate is registered as revoked or inactive, or a revocation list applies to it.
    fn is_certificate_blocked(&self, certificate: &ClientCertificate) -> bool;

    /// Returns the API token with this id and its deadline, even if that has passed.
    fn token(&self, id: &str) -> Option<(ApiToken, Option<ClusterTime>)>;

    /// Returns true if staff can sign in through an identity provider.
    fn has_identity_provider(&self) -> bool;

    /// Returns true if the TDMQ API has an access key with this id.
    fn has_access_key(&self, secret_id: &str) -> bool;

    /// Returns the cluster's current time, against which block rules and tokens expire.
    fn now(&self) -> ClusterTime;

    /// Returns false while this node has not caught up with the user data. Authentication then fails as unavailable
    /// instead of reporting a wrong password.
    fn is_available(&self) -> bool {
        true
    }
}

/// Converts a stored role to the type that the MQTT and HTTP listeners use.
pub(crate) fn contract_role(role: Role) -> rollcall_contracts::Role {
    match role {
        Role::Client => rollcall_contracts::Role::Client,
        Role::Viewer => rollcall_contracts::Role::Viewer,
        Role::Operator => rollcall_contracts::Role::Operator,
        Role::Admin => rollcall_contracts::Role::Admin,
    }
}

/// Converts a role to the type that policies use.
pub(crate) fn cluster_role(role: rollcall_contracts::Role) -> Role {
    match role {
        rollcall_contracts::Role::Client => Role::Client,
        rollcall_contracts::Role::Viewer => Role::Viewer,
        rollcall_contracts::Role::Operator => Role::Operator,
        rollcall_contracts::Role::Admin => Role::Admin,
    }
}
