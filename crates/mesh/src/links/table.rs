//! The table of this node's links, which selects the link for each call.

use crate::{
    links::{inbound_links::InboundLinks, link::Answer, peers::Peers, return_links::ReturnLinks},
    local::Local,
    relay::next_hops::{NextHop, NextHops, enveloped},
};
use rollcall_contracts::CallError;
use rollcall_proto::{Kind, Request};
use rollcall_types::NodeId;
use std::{collections::BTreeSet, time::Duration};
use tokio::sync::watch;

pub(crate) struct Links {
    pub(crate) local: Local,
    pub(crate) connected: watch::Sender<BTreeSet<NodeId>>,
    pub(crate) peers: Peers,
    pub(crate) ways: NextHops,
    pub(crate) inbound: InboundLinks,
    pub(crate) returns: ReturnLinks,
}

impl Links {
    pub(crate) fn new(local: Local) -> Self {
        Links {
            local,
            connected: watch::Sender::default(),
            peers: Peers::default(),
            ways: NextHops::default(),
            inbound: InboundLinks::default(),
            returns: ReturnLinks::default(),
        }
    }

    /// Starts a call to a peer, through a relay if one is selected and otherwise directly.
    pub(crate) fn begin(&self, to: NodeId, request: Request, deadline: Duration) -> Result<Answer, CallError> {
        let Some(peer) = self.peers.get(to) else {
            return Err(CallError::Unreachable(format!("node {to} is not a peer of this node")));
        };
        if let Some(NextHop::Over(node)) = self.ways.way(to)
            && let Some(common) = self.peers.get(node)
        {
            match common.begin(&self.returns, enveloped(Kind::Relay, to, request.clone()), deadline) {
                // Nothing was sent to the relay, so try the direct link, which may be up again.
                Err(CallError::Unreachable(_)) => {}
                begun => {
                    self.local.metrics.relayed_out.increment(u64::from(begun.is_ok()));
                    return begun;
                }
            }
        }
        peer.begin(&self.returns, request, deadline)
    }

    /// Updates the set of connected peers after a link to the given peer has opened or closed.
    pub(crate) fn look_at(&self, id: NodeId) {
        // Read the state under the channel's lock, so that a concurrent update cannot publish a stale value.
        self.connected.send_if_modified(|set| {
            let is_up = self.peers.get(id).is_some_and(|peer| peer.is_up(&self.returns));
            if is_up { set.insert(id) } else { set.remove(&id) }
        });
        self.ways.look(&self.connected);
        let count = u32::try_from(self.connected.borrow().len()).unwrap_or(u32::MAX);
        self.local.metrics.links.set(f64::from(count));
    }
}
