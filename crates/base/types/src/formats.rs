//! The stored formats that code must tell apart.
//!
//! A cluster adopts a format once all its members can read it. A node serves only from [`MIN_SERVING_FORMAT`] on, and
//! writes no older one. The constants up to it are for `apply`, which replays old logs, and for the version bytes of
//! messages that have not changed since. A newer capability needs a check at run time until the next release raises the
//! minimum.

/// The format of the previous release. A node adopts it before it serves, and does not start beside members that cannot.
pub const MIN_SERVING_FORMAT: u8 = 10;
/// The release that introduced [`MIN_SERVING_FORMAT`].
pub const MIN_ROLLING_RELEASE: &str = "0.6.0";

// Release 0.2.0
/// The cluster group stores liveness data, and members check whether they may rejoin.
pub const LIVENESS: u8 = 4;
/// Inbox groups replicate persistent sessions. Most of their requests have this version.
pub const INBOXES: u8 = 6;

// Release 0.3.0
/// A snapshot of an inbox group has spools, which a replica fetches with it.
pub const SNAPSHOT_SECTIONS: u8 = 7;
/// The limits for users and policies are higher.
pub const IMPORTS: u8 = 7;

// Release 0.5.0
/// No duration depends on a wall clock.
pub const DURATIONS: u8 = 9;
pub const REVOCATION_LISTS: u8 = 9;
/// The audit record of a batch names its resources.
pub const AUDITED_BATCH_NAMES: u8 = 9;
/// A truncated text in an audit record ends with an ellipsis.
pub const AUDIT_TRUNCATION_MARKS: u8 = 9;

// Release 0.6.0
/// The audit record of a change of limits names them.
pub const LIMIT_OVERRIDES: u8 = 10;

// Release 0.7.0
/// An allow policy takes the default policy from the clients that it names.
pub const CONFINING_POLICIES: u8 = 11;
/// Nodes neither dial nor accept clear text.
pub const ENCRYPTED_MESH: u8 = 11;
/// The passwords of a user are numbered, and a replaced one can stay valid for an overlap.
pub const PASSWORD_ROTATION: u8 = 11;
/// An API token ends with the credential that created it.
pub const DEPENDENT_TOKENS: u8 = 11;
/// The inbox groups share one storage, and a full queue makes its publishers wait.
pub const WAITING_PUBLISHERS: u8 = 11;
/// A backup includes the spools, and names the settings that its policies rely on.
pub const SPOOL_BACKUPS: u8 = 11;
/// A partition keeps each will until the shared subscriptions and the retained store have it.
pub const OWED_WILLS: u8 = 11;
/// A change of a device identity can require a version of it.
pub const IDENTITY_TAGS: u8 = 11;
/// An alert outlasts a change of its rule's thresholds.
pub const KEPT_ALERTS: u8 = 11;
/// A consumer that has missed wills or events gets each client's newest one.
pub const REPEATED_WILLS: u8 = 11;
/// A node that starts can borrow the routes of an inbox group that has no leader.
pub const BORROWED_ROUTES: u8 = 11;
