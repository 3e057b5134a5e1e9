//! The commands in a partition's Raft log. These types are persisted: add variants and fields only at the end, and only
//! with a new format version.

use crate::WatchChange;
use rollcall_types::{
    ClientId, ClusterTime, DisconnectReason, Epoch, ExpiryExtension, FeedPosition, Incarnation, NodeId,
    OperationNumber, Owner, Protocol, Will,
};
use serde::{Deserialize, Serialize};

/// One entry in a partition's Raft log. It holds the leader's maintenance commands, which are applied first, and
/// batches of client operations from any number of nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionCommand {
    /// Cluster time of the proposal. The state machine uses the later of this and the last applied time.
    pub at: ClusterTime,
    pub batches: Vec<Batch>,
    /// The leader's maintenance commands. They are idempotent, so they need no sequence numbers.
    pub housekeeping: Vec<MaintenanceStep>,
}

/// Consecutive operations that one incarnation sends to this partition. They are applied strictly in sequence order.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Batch {
    pub owner: Owner,
    /// Sequence number of the first operation. The others are numbered consecutively.
    pub first: OperationNumber,
    pub operations: Vec<Operation>,
}

/// An operation that a node proposes for one client. The seven claims are encodings of [`crate::Claim`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Claims the client id for a connection on the incarnation that sent the batch.
    Claim(Box<ClaimDetails>),
    /// Reports that the connection with this epoch has ended. Has no effect if the epoch is not current.
    Release { client_id: ClientId, epoch: Epoch, reason: DisconnectReason },
    /// Ends the client's connection at an operator's request, regardless of which node owns it.
    Kick {
        client_id: ClientId,
        /// Kicks the client only if this epoch is current. `None` kicks any current connection.
        epoch: Option<Epoch>,
    },
    /// Changes the keep-alive of a connection on the incarnation that sent the batch. Has no effect if the epoch is not
    /// current. Since format version 2.
    ChangeKeepAlive { client_id: ClientId, epoch: Epoch, keep_alive_s: u16 },
    /// Like [`Operation::Claim`], but if `bind_account` is set, another user's session is also protected while its
    /// client is offline. Since format version 3.
    GuardedClaim(Box<ClaimDetails>),
    /// Changes the session expiry that the claim with this epoch specified. Any node may propose it. Has no effect if
    /// the epoch is not the latest or the session has expired. Since format version 3.
    ChangeSessionExpiry {
        client_id: ClientId,
        epoch: Epoch,
        /// Session expiry in seconds after the disconnect. With 0 the session ends with its connection, or now if the
        /// client is offline.
        session_expiry_s: u32,
    },
    /// Like [`Operation::GuardedClaim`], but the outcome also identifies the connection's session. Since format version
    /// 6.
    SessionClaim(Box<ClaimDetails>),
    /// Like [`Operation::SessionClaim`] if `with_session` is set, and like [`Operation::GuardedClaim`] otherwise. The
    /// outcome also has the client's [`crate::ClaimHistory`]. Since format version 8.
    ClaimWithHistory { details: Box<ClaimDetails>, with_session: bool },
    /// Adds or removes watches of the incarnation that sent the batch. Since format version 8.
    ChangeWatches(WatchChange),
    /// Like [`Operation::SessionClaim`], but returns [`crate::Outcome::Deferred`] instead of taking over a connection
    /// with a will on another node. Since format version 8.
    DeferrableClaim(Box<ClaimDetails>),
    /// Like [`Operation::DeferrableClaim`], with the client's history. A connection without a will also defers it,
    /// because its messages may wait for lookups. Since format version 8.
    DeferrableClaimWithHistory(Box<ClaimDetails>),
    /// Like the previous two, but the connections of the `exempt` owners do not defer it. It is a separate variant so
    /// that the usual claim has no additional bytes. Since format version 8.
    DeferrableClaimExcept { details: Box<ClaimDetails>, with_history: bool, exempt: Box<[Owner]> },
    /// Reports on the wills that the sender's claims trigger. Since format version 8.
    ReportWill(WillReport),
    /// Replaces the authorization data of the pending will of this epoch, whether the client is connected or not. Any
    /// node may propose it. Since format version 8.
    ChangeWillOwner { client_id: ClientId, epoch: Epoch, will_owner: Vec<u8> },
    /// Like [`Operation::DeferrableClaimExcept`] without a history, but a connection without a will also defers it.
    /// Since format version 9.
    AlwaysDeferrableClaim { details: Box<ClaimDetails>, exempt: Box<[Owner]> },
}

/// What an incarnation reports about the wills that it publishes. The epoch is that of the will's connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WillReport {
    /// The incarnation reports the wills of all its later claims. Nodes learn of a new format at different times.
    Enable,
    Published(ClientId, Epoch),
    Failed(ClientId, Epoch),
    /// Concerns the wills that no claim has triggered. Since format version 11.
    Sender(SenderReport),
}

/// A recipient of wills that has no reader of its own in the feed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum WillRecipient {
    /// The shared subscriptions, and the client that a point-to-point topic names. They are owed no QoS 0 will.
    Shares,
    RetainedStore,
}

/// What an incarnation reports about its work as the sender of a partition's owed wills.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SenderReport {
    /// It becomes the sender, if there is none.
    Begin,
    Sent(Vec<(WillRecipient, FeedPosition)>),
    /// It has no will in flight, and leaves the others to the next sender.
    End,
}

impl Operation {
    /// Returns true if a connecting client causes this operation.
    #[must_use]
    pub fn is_claim(&self) -> bool {
        matches!(
            self,
            Operation::Claim(_)
                | Operation::GuardedClaim(_)
                | Operation::SessionClaim(_)
                | Operation::ClaimWithHistory { .. }
                | Operation::DeferrableClaim(_)
                | Operation::DeferrableClaimWithHistory(_)
                | Operation::DeferrableClaimExcept { .. }
                | Operation::AlwaysDeferrableClaim { .. }
        )
    }
}

/// The connection details that a claim records.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClaimDetails {
    pub client_id: ClientId,
    /// Empty for an anonymous client.
    pub username: String,
    pub protocol: Protocol,
    /// Clean start (v5) or clean session (v3).
    pub clean_start: bool,
    /// Effective keep-alive in seconds; 0 disables it.
    pub keep_alive_s: u16,
    /// Session expiry in seconds after the disconnect. With 0 the session ends with the connection; with `u32::MAX` it
    /// never expires.
    pub session_expiry_s: u32,
    /// `address:port` of the client.
    pub peer: String,
    /// Rejects the claim if another user's connection holds the client id. With [`Operation::GuardedClaim`], another
    /// user's stored session also causes a rejection.
    pub bind_account: bool,
    pub will: Option<Will>,
}

/// A maintenance command that the partition's leader proposes, such as a fence or the deletion of expired records.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MaintenanceStep {
    /// Declares all incarnations of the node up to and including `up_to` dead, which invalidates their claims.
    Fence { node: NodeId, up_to: Incarnation },
    /// Fires up to `limit` wills that are due at the log entry's time. Wills of clients on a failed node are fired only
    /// by this command, even if they have no delay, so that they enter the feed in batches.
    FireWills { limit: u32 },
    /// Deletes offline records whose retention period and session have both expired and that have no pending will. The
    /// scan resumes where the previous `Forget` stopped.
    Forget {
        /// Retention period of offline records, in milliseconds.
        keep_ms: u64,
        /// Maximum number of client records that this command scans.
        limit: u32,
    },
    /// Sets the maximum number of entries in the feed. Since format version 3.
    BoundFeed {
        /// See [`crate::PartitionLimits::feed_entries_max`].
        entries_max: u32,
    },
    /// Sets the offset from cluster time to real (wall-clock) time. Since format version 5.
    RealTime {
        /// Real time minus cluster time, in milliseconds.
        ahead_ms: i64,
    },
    /// Makes a client's record agree with its restored inbox. Since format version 9.
    AdoptInbox(Box<RestoredInbox>),
    /// Extends the sessions that have not expired yet. Since format version 10.
    ExtendSessions(ExpiryExtension),
    /// Makes the partition keep its later wills as [`crate::OwedWills`]. Since format version 11.
    KeepOwedWills,
}

/// A session that an inbox group has restored. This type is stored since format 9.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoredInbox {
    pub client_id: ClientId,
    pub username: String,
    /// The epoch of the session's last connection.
    pub epoch: Epoch,
    pub node: NodeId,
    pub expiry_s: u32,
    pub expires_in_ms: u64,
}
