//! The results of operations and status queries.

use crate::{ClaimHistory, UnconfirmedWill};
use rollcall_types::{Epoch, NodeId, OperationNumber, Owner};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The claim succeeded.
    Claimed {
        epoch: Epoch,
        /// The online claim that this claim replaced, if any.
        displaced: Option<ReplacedClaim>,
    },
    /// The operation is a retried claim whose first attempt was already applied, and that claim was rejected, replaced
    /// or ended. It will never become active.
    ClaimedAndGone,
    /// The release or kick took effect.
    Ended {
        /// The owner of the claim that ended.
        owner: Owner,
        epoch: Epoch,
    },
    /// Nothing changed: the epoch is not current or belongs to another owner, the client is offline, or the release or
    /// kick is a retry of an applied sequence number.
    NotCurrent,
    /// The operation was not applied.
    Refused(Refusal),
    /// The keep-alive, the session expiry, the watches or an unconfirmed will was updated. Since format version 2.
    Changed,
    /// A [`crate::Operation::SessionClaim`] succeeded. Since format version 6.
    SessionClaimed {
        epoch: Epoch,
        /// The online claim that this claim replaced, if any.
        displaced: Option<ReplacedClaim>,
        /// The epoch at which the connection's session began; see [`crate::Record::session`].
        session: Epoch,
    },
    /// A [`crate::Operation::ClaimWithHistory`] succeeded. Since format version 8.
    ClaimedWithHistory {
        epoch: Epoch,
        /// The online claim that this claim replaced, if any.
        displaced: Option<ReplacedClaim>,
        /// The epoch at which the connection's session began, if the claim requested it.
        session: Option<Epoch>,
        history: Box<ClaimHistory>,
    },
    /// A deferrable claim changed nothing, and may be proposed again under a new number. Since format version 8.
    Deferred {
        /// The claim that it would have replaced; `None` in the response to a retry.
        holder: Option<ReplacedClaim>,
        /// In the response to a retry, the sender's last revoked claim on the client id. If it is newer than the
        /// sender's earlier batches, the first attempt was granted, and the outcome means [`Outcome::ClaimedAndGone`].
        revoked: Option<Epoch>,
    },
    /// A claim of any kind succeeded, and the client has unconfirmed wills. Since format version 8.
    ClaimedWithWills {
        epoch: Epoch,
        displaced: Option<ReplacedClaim>,
        session: Option<Epoch>,
        history: Option<Box<ClaimHistory>>,
        wills: Vec<UnconfirmedWill>,
    },
}

/// A claim that was replaced in a takeover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplacedClaim {
    pub owner: Owner,
    pub epoch: Epoch,
}

/// Why an operation was not applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The incarnation is fenced and may no longer serve clients.
    Fenced,
    /// Another user's connection or stored session holds the client id.
    OtherAccount,
    /// The operation's sequence number is higher than the next expected one.
    Gap { expected: OperationNumber },
}

/// Whether a client is online, as of one log position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Status {
    /// False for an unknown client.
    pub online: bool,
    /// Epoch of the client's latest claim, if the client has a record.
    pub epoch: Option<Epoch>,
    /// The node that serves the client; `None` if the client is offline.
    pub node: Option<NodeId>,
}
