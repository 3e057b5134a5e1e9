//! The mesh metrics. Their handles are created once at startup.

use metrics::{Counter, Gauge, counter, gauge};
use rollcall_contracts::CallError;
use rollcall_types::NodeId;

/// Calls to other nodes that have ended, by result.
const CALLS: &str = "rollcall_mesh_calls_total";
/// Times that a limit of inter-node traffic was reached, by limit.
const LIMITS: &str = "rollcall_mesh_limits_total";
/// Relayed calls: sent by this node, received by it, or forwarded between two other nodes.
const RELAYED: &str = "rollcall_mesh_relayed_total";
/// Calls received from other nodes.
const RECEIVED: &str = "rollcall_mesh_calls_received_total";
/// Batches of frames written to other nodes.
const BATCHES: &str = "rollcall_mesh_batches_sent_total";
/// Frames sent to other nodes; divide by batches for the mean batch size.
const FRAMES: &str = "rollcall_mesh_frames_sent_total";
/// Peers that this node is connected to, in either direction.
const LINKS: &str = "rollcall_mesh_links";
/// Links that broke.
const BREAKS: &str = "rollcall_mesh_link_breaks_total";
/// Peer connections that were rejected in the handshake.
const REJECTED: &str = "rollcall_mesh_peers_rejected_total";
/// Bytes of snapshots sent to other nodes.
const SNAPSHOT_SENT: &str = "rollcall_mesh_snapshot_sent_bytes_total";
/// Bytes of snapshots received from other nodes.
const SNAPSHOT_RECEIVED: &str = "rollcall_mesh_snapshot_received_bytes_total";
/// 1 while calls to a peer use a relay, otherwise 0; the labels are node ids.
const RELAYED_PAIRS: &str = "rollcall_mesh_relayed_pairs";

pub(crate) struct Metrics {
    answered: Counter,
    unreachable: Counter,
    unknown: Counter,
    refused: Counter,
    full: Counter,
    /// Calls received.
    pub(crate) received: Counter,
    pub(crate) batches: Counter,
    /// Frames written. Frames per batch shows how effective batching is.
    pub(crate) frames: Counter,
    pub(crate) links: Gauge,
    pub(crate) breaks: Counter,
    /// Connections that failed the handshake checks.
    pub(crate) rejected: Counter,
    pub(crate) snapshot_sent: Counter,
    pub(crate) snapshot_received: Counter,
    /// Calls rejected because a lane's queue or the number of lanes was at its limit.
    pub(crate) lanes_full: Counter,
    /// Calls rejected because too many calls were in flight.
    pub(crate) in_flight_full: Counter,
    /// Responses dropped because the response queue was full.
    pub(crate) replies_full: Counter,
    /// Snapshots rejected because too many were being received.
    pub(crate) snapshots_full: Counter,
    /// Calls that this node sent through a relay.
    pub(crate) relayed_out: Counter,
    /// Calls that this node received through a relay.
    pub(crate) relayed_in: Counter,
    /// Calls that this node relayed between two other nodes.
    pub(crate) relayed_through: Counter,
    /// Calls not relayed because the caller had too many relayed bytes in flight.
    pub(crate) relay_full: Counter,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let call = |result: &'static str| counter!(CALLS, "result" => result);
        let limit = |limit: &'static str| counter!(LIMITS, "limit" => limit);
        let relayed = |direction: &'static str| counter!(RELAYED, "direction" => direction);
        Metrics {
            answered: call("answered"),
            unreachable: call("unreachable"),
            unknown: call("unknown"),
            refused: call("refused"),
            full: call("full"),
            received: counter!(RECEIVED),
            batches: counter!(BATCHES),
            frames: counter!(FRAMES),
            links: gauge!(LINKS),
            breaks: counter!(BREAKS),
            rejected: counter!(REJECTED),
            snapshot_sent: counter!(SNAPSHOT_SENT),
            snapshot_received: counter!(SNAPSHOT_RECEIVED),
            lanes_full: limit("lane"),
            in_flight_full: limit("in_flight"),
            replies_full: limit("replies"),
            snapshots_full: limit("snapshots"),
            relayed_out: relayed("out"),
            relayed_in: relayed("in"),
            relayed_through: relayed("through"),
            relay_full: limit("relay"),
        }
    }

    /// Records whether calls to `peer` go through the relay `over`.
    pub(crate) fn set_relayed_pair(peer: NodeId, over: NodeId, relayed: bool) {
        gauge!(RELAYED_PAIRS, "peer" => peer.to_string(), "over" => over.to_string()).set(f64::from(u8::from(relayed)));
    }

    /// Counts a finished call by its result.
    pub(crate) fn record_call<T>(&self, result: &Result<T, CallError>) {
        match result {
            Ok(_) => &self.answered,
            Err(CallError::Unreachable(_)) => &self.unreachable,
            Err(CallError::Unknown(_)) => &self.unknown,
            Err(CallError::Refused(_)) => &self.refused,
            Err(CallError::Full) => &self.full,
        }
        .increment(1);
    }
}
