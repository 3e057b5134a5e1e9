//! The refresh of logins, which applies changes in a database or an HTTP service to existing clients.

use crate::{Account, ClientCertificate, PresentedCredentials, SourceAddress};
use arc_swap::ArcSwapOption;
use rollcall_types::{ClientId, NodeId};
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};

/// The authenticator of the accounts with [`crate::AccountOrigin::Database`].
pub const DATABASE_AUTHENTICATOR: &str = "postgres";

/// What an authenticator needs to repeat a login, and the latest result. It exists only in the node's memory.
pub struct SavedLogin {
    pub authenticator: &'static str,
    /// The digest of the stored password that the login matched, if the authenticator has compared them itself.
    pub matched: Option<[u8; 32]>,
    client_id: Box<str>,
    username: Option<Box<str>>,
    password: Option<Box<[u8]>>,
    source: SourceAddress,
    certificate: Option<Arc<ClientCertificate>>,
    user_properties: Box<[(String, String)]>,
    refreshed: ArcSwapOption<Account>,
    version: AtomicU64,
    is_replicated: AtomicBool,
}

impl SavedLogin {
    /// The caller removes from `presented` what it does not need again.
    #[must_use]
    pub fn new(authenticator: &'static str, presented: &PresentedCredentials<'_>, matched: Option<[u8; 32]>) -> Self {
        SavedLogin {
            authenticator,
            matched,
            client_id: presented.client_id.into(),
            username: presented.username.map(Box::from),
            password: presented.password.map(Box::from),
            source: presented.source,
            certificate: presented.certificate.cloned(),
            user_properties: presented.user_properties.into(),
            refreshed: ArcSwapOption::empty(),
            version: AtomicU64::new(0),
            is_replicated: AtomicBool::new(true),
        }
    }

    #[must_use]
    pub fn credentials(&self) -> PresentedCredentials<'_> {
        PresentedCredentials {
            client_id: &self.client_id,
            username: self.username.as_deref(),
            password: self.password.as_deref(),
            source: self.source,
            certificate: self.certificate.as_ref(),
            user_properties: &self.user_properties,
            rejection: None,
        }
    }

    pub(crate) fn refreshed(&self) -> Option<Arc<Account>> {
        if self.version() == 0 { None } else { self.refreshed.load_full() }
    }

    /// Makes all later permission checks use this account.
    pub fn replace(&self, account: Arc<Account>) {
        self.is_replicated.store(false, SeqCst);
        self.refreshed.store(Some(account));
        self.version.fetch_add(1, SeqCst);
    }

    /// Returns the number of replacements so far.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(SeqCst)
    }

    /// Returns false while the client's will or inbox may have older permissions.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.is_replicated.load(SeqCst)
    }

    pub fn mark_replicated(&self) {
        self.is_replicated.store(true, SeqCst);
    }
}

impl PartialEq for SavedLogin {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for SavedLogin {}

impl fmt::Debug for SavedLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SavedLogin").field("authenticator", &self.authenticator).finish_non_exhaustive()
    }
}

/// The result of repeating a login.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReloadedLogin {
    Valid(Arc<Account>),
    /// The user has these permissions, but the client must log in again.
    PasswordChanged(Arc<Account>),
    /// The backend rejects the login, for this reason.
    Revoked(String),
}

/// The clients to refresh. A client must match each field that is set.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LoginSelector {
    pub client_id: Option<ClientId>,
    pub username: Option<String>,
}

impl LoginSelector {
    #[must_use]
    pub fn matches(&self, client_id: &ClientId, username: &str) -> bool {
        self.client_id.as_ref().is_none_or(|wanted| wanted == client_id)
            && self.username.as_deref().is_none_or(|wanted| wanted == username)
    }
}

/// The results of a refresh. Each client counts once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RefreshCounts {
    pub unchanged: u64,
    pub changed: u64,
    pub revoked: u64,
    /// Offline sessions whose credentials no node has.
    pub deferred: u64,
    pub failed: u64,
}

/// The state of a refresh on one node or on all.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RefreshProgress {
    pub is_running: bool,
    pub counts: RefreshCounts,
    /// The cause of the first failure.
    pub error: Option<String>,
    pub unresponsive: Vec<NodeId>,
}

impl RefreshProgress {
    pub fn merge(&mut self, other: RefreshProgress) {
        self.is_running |= other.is_running;
        self.counts.unchanged += other.counts.unchanged;
        self.counts.changed += other.counts.changed;
        self.counts.revoked += other.counts.revoked;
        self.counts.deferred += other.counts.deferred;
        self.counts.failed += other.counts.failed;
        self.error = self.error.take().or(other.error);
    }
}
