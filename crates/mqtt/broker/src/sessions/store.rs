//! The interface of the store for offline sessions. A session is looked up on CONNECT or on a request from another
//! node, and removed when it is resumed, moves or expires.
//!
//! The trait is defined here and not in `contracts` because it stores live broker sessions, which keep queueing
//! messages while offline. Connected sessions are in `connection/registry.rs`.

use crate::client_session::ClientSession;
use async_trait::async_trait;
use rollcall_types::{BootTime, ClientId};
use std::{fmt, sync::Arc};

/// A session without a connection.
#[derive(Clone)]
pub struct DetachedSession(pub(crate) Arc<ClientSession>);

impl DetachedSession {
    #[must_use]
    pub fn client_id(&self) -> &ClientId {
        &self.0.client_id
    }

    /// Returns a number that is unique among all sessions of this broker.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.0.number
    }
}

impl PartialEq for DetachedSession {
    fn eq(&self, other: &Self) -> bool {
        self.number() == other.number()
    }
}

impl Eq for DetachedSession {}

impl fmt::Debug for DetachedSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The store cannot accept the session, so the session and its subscriptions end with the connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionNotStored;

/// The store cannot currently determine whether the session exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionsUnavailable;

/// Stores the offline sessions of one node, at most one per client.
#[async_trait]
pub trait SessionStore: Send + Sync + 'static {
    /// Stores a session until `until`, or updates its expiry if it is already stored. Returns any other session of the
    /// same client, which the caller ends. Never blocks. On error, the store is unchanged.
    fn insert(&self, session: &DetachedSession, until: BootTime) -> Result<Option<DetachedSession>, SessionNotStored>;

    /// Looks up a client's session. A CONNECT waits for the result to resume the session or check its owner, and so
    /// does a request from another node.
    ///
    /// # Errors
    /// Fails if the store is unavailable. The client is then rejected with 0x88 instead of getting an empty session.
    async fn find(&self, client_id: &ClientId) -> Result<Option<DetachedSession>, SessionsUnavailable>;

    /// Looks up a session without blocking; `None` does not prove that it is absent. The broker uses this to assign the
    /// session to its client's later claims. If a store does not implement it, a client loses its session when a
    /// CONNECT on another node fails.
    fn find_cached(&self, _client_id: &ClientId) -> Option<DetachedSession> {
        None
    }

    /// Removes exactly this session, because it was resumed, moved or ended. Never blocks.
    fn remove(&self, session: &DetachedSession);

    /// Removes and returns the client's session when a new one replaces it. The caller ends it. Never blocks.
    fn discard(&self, client_id: &ClientId) -> Option<DetachedSession>;

    /// Removes and returns expired sessions, earliest first, up to the given limit.
    fn take_expired(&self, now: BootTime, most: usize) -> Vec<DetachedSession>;

    /// Returns all sessions, so that they can be checked after users or policies change. Never blocks.
    fn all(&self) -> Vec<DetachedSession>;

    fn count(&self) -> usize;
}
