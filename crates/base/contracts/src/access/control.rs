//! The interface through which the management API reads and changes users, policies, block rules, tokens and
//! resources.

use async_trait::async_trait;
use rollcall_cluster::{ClusterOutcome, ClusterState, Condition, ManagedChange, ScramKeys, TOKEN_HASH_BYTES, User};
use rollcall_types::{ClusterTime, WallTime};
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccessChangeRequest {
    /// Name of the user that requests the change.
    pub requested_by: String,
    /// The requester's network address.
    pub source: String,
    /// The precondition for applying the change.
    pub only_if: Condition,
    pub change: ManagedChange,
}

/// No quorum responded in time. The change may or may not have been applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no quorum responded in time")]
pub struct ChangeUnavailable;

/// A newly generated API token. The plaintext token is shown only once.
pub struct IssuedToken {
    pub id: String,
    /// The complete token, as its holder sends it.
    pub plaintext: String,
    /// The hash of the token's secret. The secret itself is not stored.
    pub secret_hash: [u8; TOKEN_HASH_BYTES],
}

impl fmt::Debug for IssuedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedToken").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The stored form of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct HashedPassword {
    /// The hash in PHC string format.
    pub hash: String,
    /// The SCRAM-SHA-256 keys, if they are enabled.
    pub scram_keys: Option<ScramKeys>,
}

impl fmt::Debug for HashedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HashedPassword").finish_non_exhaustive()
    }
}

/// Whose client certificates this node's configuration accepts.
#[derive(Clone, Debug, Default)]
pub struct ListenerTrust {
    /// The CAs in the listeners' files, in DER.
    pub authorities: Vec<Vec<u8>>,
    /// True if a proxy may verify certificates in place of the node.
    pub has_proxy_logins: bool,
}

/// Reads and changes the access control data in the cluster group.
#[async_trait]
pub trait AccessControl: Send + Sync + 'static {
    /// Calls the closure with this node's copy of the state, which may lack recent changes made through other nodes.
    /// The closure blocks updates, so it must return quickly. Returns false if the cluster is not formed yet.
    fn inspect_state(&self, look: &mut dyn FnMut(&ClusterState)) -> bool;

    /// Waits until this node's copy of the state includes every change that was acknowledged before this call.
    async fn catch_up(&self) -> Result<(), ChangeUnavailable>;

    /// Returns the time of the cluster group, against which deadlines are checked.
    fn now(&self) -> ClusterTime;

    /// Returns what the cluster's wall clock will show after `ms`. Do not call it from [`Self::inspect_state`].
    fn wall_time_in(&self, ms: u64) -> WallTime {
        let at = self.now().plus_ms(ms);
        let mut offset_ms = 0;
        self.inspect_state(&mut |state| offset_ms = state.real_time().offset_ms());
        WallTime::from_unix_ms(at.shifted(offset_ms).0)
    }

    fn wall_time(&self) -> WallTime {
        self.wall_time_in(0)
    }

    /// Submits the change to the cluster group's leader and waits until this node has applied it. A change of
    /// resources is also compiled before this returns.
    async fn change(&self, asked: AccessChangeRequest) -> Result<ClusterOutcome, ChangeUnavailable>;

    /// Computes the stored form of a password. Fails if the hash cannot be computed at the moment.
    async fn hash_password(&self, password: String) -> Result<HashedPassword, ChangeUnavailable>;

    /// Derives the SCRAM keys of a password with the salt and cost of `like`, so that one challenge serves both.
    /// Returns `None` if SCRAM is disabled.
    async fn scram_keys_like(
        &self,
        _password: String,
        _like: ScramKeys,
    ) -> Result<Option<ScramKeys>, ChangeUnavailable> {
        Ok(None)
    }

    /// Returns true if this is the user's password. A wrong one costs a hash, as it does in a login.
    async fn has_password(&self, user: User, password: String) -> Result<bool, ChangeUnavailable>;

    fn listener_trust(&self) -> ListenerTrust {
        ListenerTrust::default()
    }

    /// Generates a token. The token is valid only after a change adds it to the cluster state.
    fn issue_token(&self) -> IssuedToken;
}
