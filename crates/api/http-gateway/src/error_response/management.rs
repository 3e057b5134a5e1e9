//! Error responses specific to the management API. They are in this crate because only the crate that defines
//! [`Problem`] can convert other crates' errors to it.

use crate::error_response::Problem;
use actix_http::StatusCode;
use rollcall_contracts::{
    BackupError, ControlError, IdentitiesUnavailable, LeaveError, RebalanceError, RestoreError, StatusError,
};

impl Problem {
    pub const NO_SUCH_PATH: Problem = Problem::new(
        StatusCode::NOT_FOUND,
        "not_found",
        "no such path; /api/v1/ serves cluster, nodes, rebalance, partitions, replicas, quota, log-level, clients, \
         sessions, presence/events, topics, routing, shared-groups, retained, messages, users, policies, authenticators, \
         block-rules, tokens, certificate-authorities, certificates, revocation-lists, device-identities, \
         device-keys, alarms, stats, refusals, trace, subscribe, audit, backup, resource-kinds and each kind that it \
         lists. URL-encode a name as one path segment",
    );
    pub const NO_SUCH_NODE: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_node", "the cluster has no node with this name");
    pub const NOT_CONNECTED: Problem =
        Problem::new(StatusCode::NOT_FOUND, "not_connected", "the client is not connected");
    pub const NO_SESSION: Problem = Problem::new(StatusCode::NOT_FOUND, "no_session", "the client has no session");
    pub const NOT_SUBSCRIBED: Problem = Problem::new(
        StatusCode::NOT_FOUND,
        "not_subscribed",
        "the client has no subscription with exactly this filter",
    );
    pub const NO_WILL: Problem = Problem::new(StatusCode::NOT_FOUND, "no_will", "the client has no will message");
    pub const NO_RETAINED: Problem =
        Problem::new(StatusCode::NOT_FOUND, "no_retained_message", "this topic has no retained message");
    pub const MESSAGE_TOO_LARGE: Problem = Problem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "body_too_large",
        "the request body is too large for a payload of at most payload_bytes_max",
    );
    pub const FILTER_FORBIDDEN: Problem = Problem::new(
        StatusCode::CONFLICT,
        "client_not_authorized",
        "no policy allows this client's user to subscribe to this filter",
    );
    pub const SUBSCRIPTIONS_LIMIT: Problem = Problem::new(
        StatusCode::CONFLICT,
        "limit_reached",
        "a subscription limit is reached; see limits.client_filters in the configuration, or raise the total with \
         `rollcall limits set subscriptions=N`",
    );
    pub const CANNOT_LEAVE: Problem =
        Problem::new(StatusCode::CONFLICT, "cannot_leave", "cannot remove the last remaining node");
    pub const CANNOT_DRAIN: Problem =
        Problem::new(StatusCode::CONFLICT, "cannot_drain", "cannot drain the last node that serves clients");
    pub const ROLE_TOO_LOW: Problem = Problem::new(
        StatusCode::FORBIDDEN,
        "role_too_low",
        "the caller's role is too low: reads require viewer; packet traces, live subscriptions and changes to \
         nodes, clients and block rules require operator; backups, device keys and changes to users, policies, \
         tokens, certificates and device identities require admin; resource-kinds lists the roles for each kind of \
         resource",
    );
    pub const NO_SUCH_USER: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_user", "there is no user with this name");
    pub const NO_SUCH_POLICY: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_policy", "there is no policy with this name");
    pub const NO_SUCH_BLOCK_RULE: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_block_rule", "there is no block rule with this name");
    pub const NO_SUCH_TOKEN: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_token", "there is no token with this id");
    pub const NO_SUCH_AUTHORITY: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_authority", "there is no certificate authority with this id");
    pub const NO_SUCH_CERTIFICATE: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_certificate", "there is no device certificate with this id");
    pub const NO_SUCH_REVOCATION_LIST: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_revocation_list", "there is no revocation list with this id");
    pub const OLDER_REVOCATION_LIST: Problem = Problem::new(
        StatusCode::CONFLICT,
        "older_revocation_list",
        "a newer list of this issuer is stored, or one with the same CRL number and other serials; issue a list with \
         a higher number or, if the CA's numbering or clock was reset, remove the stored list first",
    );
    pub const AUTHORITY_IN_USE: Problem = Problem::new(
        StatusCode::CONFLICT,
        "authority_in_use",
        "device certificates signed by this authority are still registered; delete them first, or set the \
         authority's state to INACTIVE",
    );
    pub const CERTIFICATE_REVOKED: Problem = Problem::new(
        StatusCode::CONFLICT,
        "certificate_revoked",
        "a revoked certificate cannot be reactivated, and cannot be deleted until it expires; register a new \
         certificate for the device",
    );
    pub const PRECONDITION_FAILED: Problem = Problem::new(
        StatusCode::PRECONDITION_FAILED,
        "precondition_failed",
        "the If-Match or If-None-Match condition failed; read the object again",
    );
    pub const BAD_PRECONDITION: Problem = Problem::new(
        StatusCode::BAD_REQUEST,
        "bad_precondition",
        "use either If-Match (* or up to 16 quoted ETags) or If-None-Match (only * on a write), not both",
    );
    pub const PRECONDITION_UNSUPPORTED: Problem = Problem::new(
        StatusCode::BAD_REQUEST,
        "bad_precondition",
        "this resource has no ETag and does not support conditional requests; omit If-Match and If-None-Match",
    );
    pub const BLOCKED: Problem =
        Problem::new(StatusCode::FORBIDDEN, "blocked", "a block rule denies access to this user or address");
    /// Rejects a block rule that would lock out its author, who could then not delete it.
    pub const RULE_BLOCKS_CALLER: Problem = Problem::new(
        StatusCode::CONFLICT,
        "blocks_its_maker",
        "this rule would block your own user or address; add it to excludes, or send the request as another \
         user or from another address",
    );
    pub const OVERLAP_IN_PROGRESS: Problem = Problem::new(
        StatusCode::CONFLICT,
        "overlap_in_progress",
        "the user's previous password is still valid; end that with `rollcall users end-overlap` first, or set \
         another password without an overlap to end both",
    );
    pub const RULE_BLOCKS_ADMIN: Problem = Problem::new(
        StatusCode::CONFLICT,
        "blocks_administrator",
        "only an administrator may block another one; narrow the pattern, or add that name to excludes",
    );
    pub const LAST_ADMIN: Problem = Problem::new(
        StatusCode::CONFLICT,
        "last_admin",
        "this change would delete, demote or block the last administrator; first give the role admin to a user that no \
         block rule matches",
    );
    pub const LIMIT_REACHED: Problem = Problem::new(
        StatusCode::CONFLICT,
        "limit_reached",
        "the maximum number of objects of this kind is reached; delete one first",
    );
    /// The fallback for rejections by the cluster state machine that have no specific error.
    pub const CHANGE_REFUSED: Problem =
        Problem::new(StatusCode::CONFLICT, "refused", "the cluster rejected this change in its current state");
    pub const JSON_BODY_TOO_LARGE: Problem =
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "the request body is larger than 64 KiB");
    pub const IMPORT_BODY_TOO_LARGE: Problem =
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "the request body is larger than 4 MiB");
    pub const BACKUP_BUSY: Problem = Problem::new(
        StatusCode::CONFLICT,
        "busy",
        "this node is already creating or restoring a backup; wait until it finishes, or use another node",
    );
    pub const RESTORING: Problem = Problem::new(
        StatusCode::CONFLICT,
        "restoring",
        "a backup is being restored; the cluster serves no clients and accepts no changes until the restore \
         completes",
    );
    /// Rejects a change whose log entry a node on an older release could not read.
    pub const OLDER_MEMBERS: Problem = Problem::new(
        StatusCode::CONFLICT,
        "older_members",
        "a node runs an older release that does not support this change, or cluster.keep_way_back is set; \
         finish the upgrade first",
    );
    pub const TOO_MANY_LIVE_STREAMS: Problem = Problem::unavailable(
        "too_many_streams",
        "16 packet traces and subscriptions are already open on this node; close one, or use another node",
    );
    pub const NO_CLUSTER_YET: Problem =
        Problem::unavailable("not_ready", "this node has not received the cluster state yet");

    /// Creates a 400 error for a body that does not have the expected JSON structure.
    pub const fn bad_json(detail: &'static str) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, "bad_json", detail)
    }

    /// Creates a 422 error for a well-formed body with an invalid value.
    pub const fn invalid(code: &'static str, detail: &'static str) -> Problem {
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, code, detail)
    }

    pub const NO_QUORUM: Problem = Problem::unavailable(
        "no_quorum",
        "timed out waiting for a quorum to confirm the change; it may or may not have been applied",
    );
}

impl From<BackupError> for Problem {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Busy => Problem::BACKUP_BUSY,
            BackupError::Restoring => Problem::RESTORING,
            BackupError::Unavailable => Problem::from(StatusError::NoQuorum).with_detail(
                "a backup needs a quorum; check that a majority of the nodes is running. If they are permanently \
                 lost, stop the other nodes and run `rollcall backup --from-data` on their data directories",
            ),
        }
    }
}

impl From<RestoreError> for Problem {
    fn from(error: RestoreError) -> Self {
        let bad = |detail| Problem::new(StatusCode::BAD_REQUEST, "bad_backup", detail);
        let conflict = |code, detail| Problem::new(StatusCode::CONFLICT, code, detail);
        match error {
            RestoreError::Busy => Problem::BACKUP_BUSY,
            RestoreError::NotABackup => bad("the request body is not a Rollcall backup"),
            RestoreError::NewerRelease => {
                bad("this backup was created by a newer release; restore it with that release or a later one")
            }
            RestoreError::Truncated => {
                bad("the backup is truncated. If the restore has already started, the cluster serves no clients \
                 until you send a complete copy of the same backup")
            }
            RestoreError::Damaged => {
                bad("the backup is damaged: a checksum does not match. If the restore has already started, the \
                 cluster serves no clients until you send an intact copy of the same backup")
            }
            RestoreError::NeedsFilterAtDelivery => conflict(
                "needs_filter_at_delivery",
                "nothing was restored: the backup's policies and queues rely on auth.filter_at_delivery. Set it to true \
                 on all nodes of this cluster, restart them, and restore again",
            ),
            RestoreError::PartitionCountMismatch => conflict(
                "other_partitions",
                "the backup's epochs are too high to merge its partitions; create a new cluster with the backup's \
                 number of partitions or a multiple of it (`partitions` in [cluster])",
            ),
            RestoreError::FormatNotAdopted => Problem::OLDER_MEMBERS.with_detail(
                "the cluster has not adopted the stored format that the backup needs; /readyz says why. Send the backup \
                 again afterwards",
            ),
            RestoreError::NotEmpty => conflict(
                "not_empty",
                "the cluster is not empty: it has or had its own clients, retained messages or users; restore \
                 into a new cluster created with `await_restore` in [cluster]",
            ),
            RestoreError::OtherBackup => conflict(
                "other_backup",
                "a different backup was or is being restored into this cluster; restore this backup into a \
                 new cluster",
            ),
            RestoreError::AlreadyRestored => conflict("restored", "this backup was already restored into this cluster"),
            RestoreError::StillServing => Problem::unavailable(
                "still_serving",
                "some nodes have not stopped serving yet, so nothing was restored; send the backup again",
            ),
            RestoreError::Unavailable => Problem::unavailable(
                "no_quorum",
                "timed out waiting for a quorum to commit a part of the backup; send the backup again to \
                 resume the restore",
            ),
        }
    }
}

impl From<IdentitiesUnavailable> for Problem {
    fn from(_: IdentitiesUnavailable) -> Self {
        Problem::NO_QUORUM
            .with_detail("a partition did not respond in time; if the request was a change, it may have been applied")
    }
}

impl From<ControlError> for Problem {
    fn from(error: ControlError) -> Self {
        match error {
            ControlError::NotConnected => Problem::NOT_CONNECTED,
            ControlError::NoSession => Problem::NO_SESSION,
            ControlError::NotSubscribed => Problem::NOT_SUBSCRIBED,
            ControlError::NotAuthorized => Problem::FILTER_FORBIDDEN,
            ControlError::LimitReached => Problem::SUBSCRIPTIONS_LIMIT,
            ControlError::LookupFailed(error) => Problem::from(error),
            ControlError::Unavailable { may_have_happened } => Problem::not_applied(may_have_happened),
        }
    }
}

impl From<LeaveError> for Problem {
    fn from(error: LeaveError) -> Self {
        match error {
            LeaveError::UnknownNode => Problem::NO_SUCH_NODE,
            LeaveError::LastServing => Problem::CANNOT_LEAVE.with_detail(
                "cannot remove the last node that serves clients; start another node or undo a drain first",
            ),
            LeaveError::Refused(_) => Problem::CANNOT_LEAVE,
            LeaveError::Unavailable => Problem::NO_QUORUM,
        }
    }
}

impl From<RebalanceError> for Problem {
    fn from(error: RebalanceError) -> Self {
        match error {
            RebalanceError::AlreadyRunning => Problem::new(
                StatusCode::CONFLICT,
                "rebalance_running",
                "a rebalance is already running; wait for it or cancel it",
            ),
            RebalanceError::Unavailable => Problem::unavailable(
                "node_unreachable",
                "a node did not respond or runs an older release; check the nodes and try again",
            ),
        }
    }
}
