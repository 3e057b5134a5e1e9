//! The refusals that only the management API has.

use crate::error_response::Problem;
use actix_http::StatusCode;
use rollcall_contracts::{BackupError, RestoreError, StatusError};

impl Problem {
    /// 404 below /api/v1/.
    pub(crate) const NO_SUCH_RESOURCE: Problem = Problem::new(
        StatusCode::NOT_FOUND,
        "not_found",
        "there are cluster, nodes, partitions, quota, clients, sessions, presence/events, topics, shared-groups, retained, messages, \
         users, policies, authenticators, block-rules, tokens, certificate-authorities, certificates, audit and backup below /api/v1/; a name is \
         URL-encoded into one path segment",
    );
    /// 404: no member of that name.
    pub(crate) const NO_SUCH_NODE: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_node", "the cluster has no node of that name");
    /// 404: nothing to hang up.
    pub(crate) const NOT_CONNECTED: Problem =
        Problem::new(StatusCode::NOT_FOUND, "not_connected", "the client has no connection");
    /// 404: neither a connection nor a session.
    pub(crate) const NO_SESSION: Problem =
        Problem::new(StatusCode::NOT_FOUND, "no_session", "the client has no session");
    /// 404: no such subscription.
    pub(crate) const NOT_SUBSCRIBED: Problem =
        Problem::new(StatusCode::NOT_FOUND, "not_subscribed", "the client is not subscribed to this very filter");
    /// 404: no will.
    pub(crate) const NO_WILL: Problem = Problem::new(StatusCode::NOT_FOUND, "no_will", "the client owes no will");
    /// 404: nothing is retained there.
    pub(crate) const NO_RETAINED: Problem =
        Problem::new(StatusCode::NOT_FOUND, "no_retained_message", "this topic has no retained message");
    /// 413 of a message on the management API.
    pub(crate) const MESSAGE_TOO_LARGE: Problem = Problem::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "body_too_large",
        "the message is larger than payload_bytes_max and its encoding allow",
    );
    /// 409: the client itself may not.
    pub(crate) const FILTER_FORBIDDEN: Problem = Problem::new(
        StatusCode::CONFLICT,
        "client_not_authorized",
        "no policy lets the account of this client subscribe to this filter",
    );
    /// 409: a limit.
    pub(crate) const SUBSCRIPTIONS_LIMIT: Problem =
        Problem::new(StatusCode::CONFLICT, "limit_reached", "a limit of subscriptions of the client or the instance");
    /// 409: the last member.
    pub(crate) const CANNOT_LEAVE: Problem =
        Problem::new(StatusCode::CONFLICT, "cannot_leave", "the last node that stays cannot leave");
    /// 409: nobody would be left to serve.
    pub(crate) const CANNOT_DRAIN: Problem =
        Problem::new(StatusCode::CONFLICT, "cannot_drain", "the last node that serves clients cannot be drained");
    /// 403: the account's role does not suffice.
    pub(crate) const ROLE_TOO_LOW: Problem = Problem::new(
        StatusCode::FORBIDDEN,
        "role_too_low",
        "reading needs role viewer; nodes, clients and block rules are changed by role operator, users, policies, tokens \
         and certificates by role admin",
    );
    /// 404: no user of that name.
    pub(crate) const NO_SUCH_USER: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_user", "there is no user of that name");
    /// 404: no policy of that name.
    pub(crate) const NO_SUCH_POLICY: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_policy", "there is no policy of that name");
    /// 404: no block rule of that name.
    pub(crate) const NO_SUCH_BLOCK_RULE: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_block_rule", "there is no block rule of that name");
    /// 404: no token of that id.
    pub(crate) const NO_SUCH_TOKEN: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_token", "there is no token of that id");
    /// 404: no authority of that id.
    pub(crate) const NO_SUCH_AUTHORITY: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_authority", "there is no certificate authority of that id");
    /// 404: no certificate of that id.
    pub(crate) const NO_SUCH_CERTIFICATE: Problem =
        Problem::new(StatusCode::NOT_FOUND, "unknown_certificate", "there is no device certificate of that id");
    /// 409: certificates rest on it.
    pub(crate) const AUTHORITY_IN_USE: Problem = Problem::new(
        StatusCode::CONFLICT,
        "authority_in_use",
        "device certificates that this authority signed are registered; delete them first, or set its state to INACTIVE",
    );
    /// 409: it stays revoked.
    pub(crate) const CERTIFICATE_REVOKED: Problem = Problem::new(
        StatusCode::CONFLICT,
        "certificate_revoked",
        "a revoked certificate stays revoked, and on record until it expires; register another one for the device",
    );
    /// 412.
    pub(crate) const PRECONDITION_FAILED: Problem = Problem::new(
        StatusCode::PRECONDITION_FAILED,
        "precondition_failed",
        "the object is not the one that If-Match or If-None-Match names; read it again",
    );
    /// 400: a condition that is none.
    pub(crate) const BAD_PRECONDITION: Problem = Problem::new(
        StatusCode::BAD_REQUEST,
        "bad_precondition",
        "If-Match is * or up to 16 quoted tags as ETag gave them, If-None-Match of a change is *, and only one of them is \
         there",
    );
    /// 400: a condition that nothing is held against.
    pub(crate) const NO_PRECONDITION_HERE: Problem = Problem::new(
        StatusCode::BAD_REQUEST,
        "bad_precondition",
        "what this call changes has no ETag, and no condition of it can be checked: leave If-Match and If-None-Match out",
    );
    /// 403 of the management API.
    pub(crate) const BLOCKED: Problem =
        Problem::new(StatusCode::FORBIDDEN, "blocked", "a block rule keeps this account out, or this address");
    /// 409: nobody could take it back from here.
    pub(crate) const BLOCKS_ITS_MAKER: Problem = Problem::new(
        StatusCode::CONFLICT,
        "blocks_its_maker",
        "this rule would keep out the account or the address that asks for it: put it into excludes, or ask as another",
    );
    /// 409: nobody would be left.
    pub(crate) const LAST_ADMIN: Problem = Problem::new(
        StatusCode::CONFLICT,
        "last_admin",
        "the last user with role admin stays one; give the role to another user first",
    );
    /// 409: as many as there may be.
    pub(crate) const LIMIT_REACHED: Problem =
        Problem::new(StatusCode::CONFLICT, "limit_reached", "there are as many as there may be; delete one first");
    /// 409: another reason of the replicated rules.
    pub(crate) const CHANGE_REFUSED: Problem =
        Problem::new(StatusCode::CONFLICT, "refused", "the cluster refuses this change in its present state");
    /// 413 of the management API.
    pub(crate) const CHANGE_TOO_LARGE: Problem =
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", "the body of a change has at most 64 KiB");
    /// 409: one at a time.
    pub(crate) const BACKUP_BUSY: Problem = Problem::new(
        StatusCode::CONFLICT,
        "busy",
        "this node takes a backup already, or restores one: wait until that is done, or ask another node",
    );
    /// 409: nothing else is changed meanwhile.
    pub(crate) const RESTORING: Problem = Problem::new(
        StatusCode::CONFLICT,
        "restoring",
        "a backup is being restored: nobody serves and nothing else is changed until it is restored to its end",
    );
    /// 409: the log would hold what a member cannot read.
    pub(crate) const OLDER_MEMBERS: Problem = Problem::new(
        StatusCode::CONFLICT,
        "older_members",
        "a member runs an earlier release, which cannot do this, or cluster.keep_way_back is set; end the upgrade first",
    );
    /// 503 of the management API before there is a cluster.
    pub(crate) const NO_CLUSTER_YET: Problem =
        Problem::unavailable("not_ready", "this node does not know the cluster yet");

    /// 400: the body is not what this call takes.
    pub(crate) const fn bad_json(detail: &'static str) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, "bad_json", detail)
    }

    /// 422: the body can be read and cannot be used, for this reason.
    pub(crate) const fn invalid(code: &'static str, detail: &'static str) -> Problem {
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, code, detail)
    }

    /// 503 of a change.
    pub(crate) const NO_QUORUM: Problem =
        Problem::unavailable("no_quorum", "no quorum confirmed the change in time; whether it was made is unknown");
}

impl From<BackupError> for Problem {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Busy => Problem::BACKUP_BUSY,
            BackupError::Restoring => Problem::RESTORING,
            BackupError::Unavailable => Problem::from(StatusError::NoQuorum),
        }
    }
}

impl From<RestoreError> for Problem {
    fn from(error: RestoreError) -> Self {
        let bad = |detail| Problem::new(StatusCode::BAD_REQUEST, "bad_backup", detail);
        let conflict = |code, detail| Problem::new(StatusCode::CONFLICT, code, detail);
        match error {
            RestoreError::Busy => Problem::BACKUP_BUSY,
            RestoreError::NoBackup => bad("the body is no backup of Rollcall"),
            RestoreError::Newer => bad("a later release took this backup: restore it with that one, or a later one"),
            RestoreError::Cut => bad(
                "the backup ends before its end: it was cut. If its restore had begun, nobody serves until a whole copy \
                 of the same backup is sent",
            ),
            RestoreError::Damaged => bad(
                "a checksum of the backup does not fit: it is damaged. If its restore had begun, nobody serves until a \
                 sound copy of the same backup is sent",
            ),
            RestoreError::OtherPartitions => conflict(
                "other_partitions",
                "the backup is of a cluster with another number of partitions: form a new one with as many (`partitions` \
                 in [cluster])",
            ),
            RestoreError::NoInboxes => conflict(
                "no_inboxes",
                "the backup holds sessions, and this cluster has no inbox groups: run this release on all nodes, without \
                 `keep_way_back` in [cluster]",
            ),
            RestoreError::NotEmpty => conflict(
                "not_empty",
                "the cluster has, or had, clients, retained messages or accounts of its own: restore into a new one, \
                 formed with `await_restore` in [cluster]",
            ),
            RestoreError::OtherBackup => conflict(
                "other_backup",
                "another backup is being restored here, or was: restore this one into a new cluster",
            ),
            RestoreError::AlreadyRestored => conflict("restored", "this backup was restored here already"),
            RestoreError::StillServing => Problem::unavailable(
                "still_serving",
                "not all nodes have stopped serving yet; nothing was restored so far: send the backup again",
            ),
            RestoreError::Unavailable => Problem::unavailable(
                "no_quorum",
                "no quorum took over a part of the backup in time: send it again, and it goes on where it was",
            ),
        }
    }
}
