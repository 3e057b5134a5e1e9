//! The stored format in which each kind of data first appears.
//!
//! A cluster adopts a format once all its members can read it. A node serves only from [`MIN_SERVING_FORMAT`] on, so the
//! constants up to it are for encoders, decoders and `apply`, and never for a check at run time. A newer capability needs
//! such a check until the next release raises the minimum.

/// The format of the previous release. A node adopts it before it serves, and does not start beside members that cannot.
pub const MIN_SERVING_FORMAT: u8 = 9;
/// The release that introduced [`MIN_SERVING_FORMAT`].
pub const MIN_ROLLING_RELEASE: &str = "0.5.0";

// Release 0.1.0
/// Snapshots of the cluster group hold access rules.
pub const ACCESS_RULES: u8 = 2;
pub const FIRST_RELEASE: u8 = 3;
pub const RESTORES: u8 = 3;
/// A claim can protect an offline session from other users, and a session's expiry can change.
pub const GUARDED_CLAIMS: u8 = 3;

// Release 0.2.0
/// The cluster group stores liveness data, and members check whether they may rejoin.
pub const LIVENESS: u8 = 4;
/// The logs record the offset between real time and cluster time.
pub const REAL_TIME: u8 = 5;
/// Inbox groups replicate persistent sessions. Most of their data and requests have this version.
pub const INBOXES: u8 = 6;

// Release 0.3.0
/// From this format on, the cluster group's log records the adoption of each format.
pub const ADOPTION: u8 = 7;
pub const SNAPSHOT_SECTIONS: u8 = 7;
pub const QUEUE_POLICIES: u8 = 7;
/// A replica can be marked as erased. None is erased while a rollback to an earlier format is possible.
pub const GROUP_TOMBSTONES: u8 = 7;
pub const CONDITIONS: u8 = 7;
pub const INBOX_BARRIERS: u8 = 7;
pub const OFFLINE_SUBSCRIBE: u8 = 7;
pub const READ_CHECKS: u8 = 7;
pub const RELAY_FLUSHES: u8 = 7;
pub const RESOURCES: u8 = 7;
pub const IDENTITIES: u8 = 7;
/// Imports, foreign password hashes, and higher limits for users and policies.
pub const IMPORTS: u8 = 7;
pub const ANONYMOUS_POLICIES: u8 = 7;
/// A will stores its owner in a property, which earlier releases would send to subscribers.
pub const WILL_OWNERS: u8 = 7;

// Release 0.4.0
/// Filtered feeds, pattern routes, deferrable claims and confirmed takeover wills.
pub const SCALE_OUT: u8 = 8;
pub const FLEETS: u8 = 8;
/// Searches and sorted lists.
pub const SEARCH: u8 = 8;
/// The changes of many users or policies at once, with which a manifest is applied.
pub const MANIFESTS: u8 = 8;
pub const PASSWORD_VERIFIERS: u8 = 8;
pub const USER_LIMITS: u8 = 8;
pub const SUSPENDED_SUBSCRIPTIONS: u8 = 8;
pub const BACKLOG_QUERIES: u8 = 8;
pub const EXPORT_RECEIPTS: u8 = 8;
pub const LOGIN_REFRESH: u8 = 8;
pub const PATH_CHANGES: u8 = 8;
pub const WILL_IDS: u8 = 8;
pub const TOPIC_METRICS: u8 = 8;
pub const RETAINED_VERSIONS: u8 = 8;
/// A retained message stores its origin in a property, which earlier releases would send to subscribers.
pub const RETAINED_ORIGINS: u8 = 8;
/// Dialects, and all syntax beyond that of `$where`.
pub const RULE_SQL: u8 = 8;
/// PostgreSQL and republish sinks, bridges, initial loads, and further fields of the other connectors.
pub const CONNECTOR_SETTINGS: u8 = 8;
/// Retry spools, and the count of expired records.
pub const RETRY_SPOOLS: u8 = 8;
/// A retry of dead letters has a cursor, and marks its records.
pub const DEAD_LETTER_RETRIES: u8 = 8;
pub const SINK_PLACEMENT: u8 = 8;
pub const SINK_RESYNC: u8 = 8;
pub const SINK_AUDIT: u8 = 8;
/// The stored state and the dead letters of a source.
pub const SOURCE_STATE: u8 = 8;
pub const HISTORY_COVERAGE: u8 = 8;

// Release 0.5.0
/// No duration depends on a wall clock.
pub const DURATIONS: u8 = 9;
pub const KEYLESS_IDENTITIES: u8 = 9;
/// A node can query another for the number of identities.
pub const IDENTITY_USAGE: u8 = 9;
/// A node can query another for the epoch before a claim.
pub const PREVIOUS_EPOCHS: u8 = 9;
/// An API token can be limited to scopes and fleets, or be the session of a single sign-on.
pub const RESTRICTED_TOKENS: u8 = 9;
pub const REVOCATION_LISTS: u8 = 9;
/// A node can query whether an inbox already has the subscriptions of a SUBSCRIBE.
pub const STORED_SUBSCRIPTIONS: u8 = 9;
/// A partition's leader confirms to other nodes that its retained wills are committed.
pub const RETAINED_WILL_FLUSHES: u8 = 9;
/// The audit record of a batch names its resources.
pub const AUDITED_BATCH_NAMES: u8 = 9;
/// A truncated text in an audit record ends with an ellipsis.
pub const AUDIT_TRUNCATION_MARKS: u8 = 9;
/// Every takeover from another node is deferred.
pub const DEFERRAL_WITHOUT_WILL: u8 = 9;
/// A partition orders a client's retained writes by the epochs of its connections.
pub const RETAINED_WRITE_ORDER: u8 = 9;
/// A resync can export the open alerts.
pub const ALERT_RESYNC: u8 = 9;
/// A change of an identity can keep the properties that it omits.
pub const PROPERTY_MERGES: u8 = 9;
/// A node can query another for the outcomes that changes of identities would have.
pub const IDENTITY_PREVIEWS: u8 = 9;

// Release 0.6.0
/// A node can query another for a roll call, and for the users of its clients.
pub const ROLL_CALLS: u8 = 10;
/// A node stores the logs of its partitions in the journal.
pub const PARTITION_JOURNAL: u8 = 10;
/// Partitions on the same nodes have the same preferred leader.
pub const SHARED_LEADERS: u8 = 10;
/// The number of replicas can change on a running cluster.
pub const REPLICA_CHANGES: u8 = 10;
/// A node can query another for the devices of several fleets together.
pub const FLEET_TOTALS: u8 = 10;
/// A device can be retired while it is online, and its record can be deleted before it expires.
pub const DECOMMISSIONING: u8 = 10;
/// A resource overrides `[limits]`, and a raised maximum of the session expiry extends the existing sessions.
pub const LIMIT_OVERRIDES: u8 = 10;
/// Nodes report their size, and the default limits on stored data follow the smallest one.
pub const NODE_SIZES: u8 = 10;
/// A backup can be restored into a different number of partitions, where an alert keeps the id of its old partition.
pub const REPARTITIONING: u8 = 10;
/// A resource makes the user name the client id.
pub const CLIENT_ID_RULES: u8 = 10;
/// A device identity can name the user with which its device logs in.
pub const IDENTITY_USERNAMES: u8 = 10;
/// Alerts have details, and a rule can group by a label or include the devices that have never connected.
pub const ALERT_DETAILS: u8 = 10;

// Release 0.7.0
/// An allow policy takes the default policy from the clients that it names.
pub const CONFINING_POLICIES: u8 = 11;
/// Nodes neither dial nor accept clear text.
pub const ENCRYPTED_MESH: u8 = 11;
/// The passwords of a user are numbered, and a replaced one can stay valid for an overlap.
pub const PASSWORD_ROTATION: u8 = 11;
/// An API token ends with the credential that created it.
pub const DEPENDENT_TOKENS: u8 = 11;
