//! The protobuf messages that nodes exchange, generated from `proto/`, and the numbers that identify the RPC types.
//!
//! `src/generated.rs` is checked in, so building a node does not require compiling a code generator. A test checks that
//! it matches `proto/`. Conversions to and from other crates' types belong in those crates.

#![forbid(unsafe_code)]

mod codec;
#[rustfmt::skip]
#[allow(missing_docs, unreachable_pub, clippy::all)]
mod generated;

pub use generated::{
    Claim, ClaimEnded, ConfirmTermReply, ConfirmTermRequest, DeliverRequest, Frame, FrameBatch, HeartbeatReply,
    HeartbeatRequest, HelloReply, HelloRequest, JoinReply, JoinRequest, Kind, KnownStatus, LevelGrant, LevelUse,
    MemberAddress, NotServed, PartialMessage, ProposeReply, ProposeRequest, QuotaGrant, QuotaPart, QuotaUse,
    RaftAppendReply, RaftAppendRequest, RaftClock, RaftEntry, RaftLogId, RaftLogMismatch, RaftMembership,
    RaftSnapshotReply, RaftSnapshotRequest, RaftTransferReply, RaftTransferRequest, RaftVote, RaftVoteMismatch,
    RaftVoteReply, RaftVoteRequest, RaftVoterSet, RateGrant, ReachReply, ReadFeedReply, ReadFeedRequest, ReadPoint,
    ReadPointAnswer, ReadPointAsk, ReadPointReply, ReadPointRequest, RelayedCall, Reply, Request, Route, RouteChange,
    RoutesDigest, RoutesPart, SilentNode, SlowItem, SnapshotChunk, SnapshotHead, SnapshotReply, StatusOf, StatusReply,
    StatusRequest, StreamAck, StreamAnswer, StreamBatch, StreamItem, TermOf, Welcome, frame, heartbeat_reply,
    hello_reply, join_reply, mesh_client, mesh_server, propose_reply, raft_append_reply, raft_entry,
    raft_transfer_reply, read_point_answer, reply, snapshot_chunk, snapshot_reply, stream_item,
};

/// The version of the node-to-node protocol in this build. A peer with a different version is rejected.
pub const PROTOCOL_VERSION: u32 = 1;

/// A caller adds this bit to the `lane` of a call whose response it does not need. The transport may then return an
/// empty response as soon as the call is queued. On the wire, the bit becomes [`Request::one_way`].
pub const ONE_WAY: u32 = 1 << 31;

impl Kind {
    /// Returns the number that identifies this RPC type on the wire.
    #[must_use]
    pub const fn number(self) -> u32 {
        self as u32
    }

    /// Returns the RPC type with this number, or `None` if this build does not know the number.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        i32::try_from(number).ok().and_then(|n| Kind::try_from(n).ok()).filter(|kind| *kind != Kind::Unspecified)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_of_kinds_are_part_of_the_protocol() {
        let known = [
            (1, Kind::RaftAppend),
            (2, Kind::RaftVote),
            (3, Kind::RaftPreVote),
            (4, Kind::RaftTransferLeader),
            (5, Kind::ReadPoint),
            (6, Kind::ConfirmTerm),
            (7, Kind::Propose),
            (8, Kind::Heartbeat),
            (10, Kind::ReadFeed),
            (11, Kind::ClaimEnded),
            (12, Kind::Deliver),
            (13, Kind::ClusterPropose),
            (14, Kind::Status),
            (16, Kind::Stream),
            (20, Kind::RetainedPropose),
            (21, Kind::RetainedRead),
            (22, Kind::PointToPoint),
            (23, Kind::SessionHandover),
            (24, Kind::KeepAlive),
            (30, Kind::PresenceRead),
            (50, Kind::Relay),
            (51, Kind::Relayed),
            (52, Kind::Reach),
            (60, Kind::State),
            (61, Kind::Restore),
            (70, Kind::InboxPropose),
            (71, Kind::InboxRead),
            (72, Kind::InboxRoutes),
            (73, Kind::InboxRoutesKnown),
            (74, Kind::InboxPull),
            (75, Kind::SpoolRead),
            (76, Kind::InboxRoutesLoan),
            (80, Kind::IdentityPropose),
            (81, Kind::IdentityRead),
            (82, Kind::Alarms),
            (83, Kind::Statistics),
            (84, Kind::Rebalance),
            (85, Kind::RuleCounts),
            (89, Kind::Fleets),
            (90, Kind::SpoolSpace),
            (91, Kind::MonitoringArchive),
            (92, Kind::NodeStatus),
            (93, Kind::NodeSettings),
            (94, Kind::LoginVerifiers),
            (98, Kind::Egress),
            (99, Kind::ConnectionTest),
        ];

        for (number, kind) in known {
            assert_eq!(kind.number(), number);
            assert_eq!(Kind::from_number(number), Some(kind));
        }

        assert_eq!(Kind::from_number(0), None);
        assert_eq!(Kind::from_number(15), None);
        assert_eq!(Kind::from_number(u32::MAX), None);
    }
}
