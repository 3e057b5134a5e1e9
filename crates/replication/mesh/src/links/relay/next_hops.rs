//! The routing table: whether calls to each peer use a direct link or a relay.

use crate::metrics::Metrics;
use parking_lot::Mutex;
use rollcall_proto::{Kind, RelayedCall, Request};
use rollcall_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// The route that calls to a peer take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NextHop {
    /// A direct link, dialled by either side.
    Direct,
    /// Calls go through the given relay node, which can reach both this node and the peer.
    Relay(NodeId),
}

/// The current next hop to each reachable peer.
#[derive(Default)]
pub(crate) struct NextHops {
    selection: Mutex<RelaySelection>,
    table: watch::Sender<BTreeMap<NodeId, NextHop>>,
}

/// The latest result of relay selection.
#[derive(Default)]
struct RelaySelection {
    /// Maps each relayed peer to its relay.
    relays: BTreeMap<NodeId, NodeId>,
    /// The peers whose direct links are open and responsive.
    responsive: BTreeSet<NodeId>,
}

impl NextHops {
    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<NodeId, NextHop>> {
        self.table.subscribe()
    }

    pub(crate) fn next_hop(&self, peer: NodeId) -> Option<NextHop> {
        self.table.borrow().get(&peer).copied()
    }

    /// Returns the relay of each relayed peer.
    pub(crate) fn relayed(&self) -> BTreeMap<NodeId, NodeId> {
        self.selection.lock().relays.clone()
    }

    /// Returns the peers to which this node can relay calls.
    pub(crate) fn responsive_peers(&self) -> BTreeSet<NodeId> {
        self.selection.lock().responsive.clone()
    }

    /// Replaces the relay of each peer. Peers that are not in `over` use their direct links.
    pub(crate) fn set(
        &self,
        over: BTreeMap<NodeId, NodeId>,
        answering: BTreeSet<NodeId>,
        connected: &watch::Sender<BTreeSet<NodeId>>,
    ) {
        let before = {
            let mut chosen = self.selection.lock();
            chosen.responsive = answering;
            std::mem::replace(&mut chosen.relays, over.clone())
        };
        if before == over {
            return;
        }

        self.publish(connected);
        for (peer, node) in before.iter().filter(|(peer, node)| over.get(peer) != Some(node)) {
            Metrics::set_relayed_pair(*peer, *node, false);
            if !over.contains_key(peer) {
                tracing::info!(%peer, over = %node, "calls to the peer no longer use a relay");
            }
        }

        for (peer, node) in over.iter().filter(|(peer, node)| before.get(peer) != Some(node)) {
            Metrics::set_relayed_pair(*peer, *node, true);
            tracing::info!(%peer, over = %node, "no working direct link; calls to the peer now use a relay");
        }
    }

    /// Recomputes the routing table and notifies subscribers if it changed.
    pub(crate) fn publish(&self, connected: &watch::Sender<BTreeSet<NodeId>>) {
        // Hold the lock throughout, so that a concurrent update cannot publish a stale table.
        let chosen = self.selection.lock();
        let up = connected.borrow().clone();
        let mut now: BTreeMap<NodeId, NextHop> = up.iter().map(|peer| (*peer, NextHop::Direct)).collect();
        let over = chosen.relays.iter().filter(|(_, node)| up.contains(node));
        now.extend(over.map(|(peer, node)| (*peer, NextHop::Relay(*node))));

        self.table.send_if_modified(|reached| {
            let differs = *reached != now;
            if differs {
                *reached = now;
            }
            differs
        });
    }
}

/// Wraps a call in an outer call for relaying. The outer call is sent as unordered, because a relay forwards calls in
/// arrival order anyway.
pub(crate) fn wrap_in_envelope(kind: Kind, node: NodeId, request: Request) -> Request {
    let Request { kind: inner, group, lane, deadline_ms, payload, relayed: _, traceparent, one_way: _ } = request;
    let relayed = Some(RelayedCall { node: node.0, kind: inner, lane });
    Request { kind: kind.number(), group, lane: 0, deadline_ms, payload, relayed, traceparent, one_way: false }
}
