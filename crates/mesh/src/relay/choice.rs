//! Selects a relay for each peer that has no working direct link.
//!
//! A background task periodically queries each peer for the nodes it can reach. If a direct link is down or
//! unresponsive for a while, calls switch to a relay that reports reaching the peer. They switch back after the direct
//! link has been responsive for a while. If no node reaches a peer, the peer is dead or isolated and gets no relay. The
//! two directions between a pair of nodes are selected independently.

use crate::{
    limits::{REACH_EVERY, REACH_NODES_MAX, REACH_WITHIN, RELAY_AFTER, RELAY_UNTIL_UP_FOR, SILENT_AFTER},
    links::table::Links,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use prost::Message as _;
use rollcall_contracts::CallError;
use rollcall_proto::{Kind, ReachReply, Request};
use rollcall_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The observed state of the direct link to one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct LinkState {
    answers: bool,
    since: Instant,
}

/// Tracks since when each peer's direct link has been responsive or unresponsive.
#[derive(Default)]
struct LinkStates(BTreeMap<NodeId, LinkState>);

impl LinkStates {
    fn note(&mut self, peers: &BTreeSet<NodeId>, answering: &BTreeSet<NodeId>, now: Instant) {
        self.0.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            let answers = answering.contains(peer);
            let state = self.0.entry(*peer).or_insert(LinkState { answers, since: now });
            if state.answers != answers {
                *state = LinkState { answers, since: now };
            }
        }
    }

    /// Returns the peers whose calls should go through a relay.
    fn wanting(&self, relayed: &BTreeMap<NodeId, NodeId>, now: Instant) -> BTreeSet<NodeId> {
        let wants = |(peer, state): (&NodeId, &LinkState)| {
            let lasts = now.duration_since(state.since);
            let is_relayed = relayed.contains_key(peer);
            let wants = if state.answers {
                is_relayed && lasts < RELAY_UNTIL_UP_FOR
            } else {
                is_relayed || lasts >= RELAY_AFTER
            };
            wants.then_some(*peer)
        };
        self.0.iter().filter_map(wants).collect()
    }
}

/// The nodes that each connected peer reports as reachable. The value is `None` if the peer is unresponsive or has not
/// reported yet.
type Reach = BTreeMap<NodeId, Option<BTreeSet<NodeId>>>;

/// Selects the relay for a peer. Prefers the current relay if it still reaches the peer, then the lowest node id that
/// does. Otherwise keeps the current relay if it is connected but has no valid report.
fn common_node(peer: NodeId, present: Option<NodeId>, reach: &Reach) -> Option<NodeId> {
    let reaches = |node: &NodeId| reach.get(node).and_then(Option::as_ref).is_some_and(|set| set.contains(&peer));
    let silent = |node: &NodeId| reach.get(node).is_some_and(Option::is_none);
    let lowest = || reach.keys().find(|node| **node != peer && reaches(node)).copied();
    present.filter(reaches).or_else(lowest).or_else(|| present.filter(silent))
}

/// The link states and reachability reports from which relays are selected.
#[derive(Default)]
struct Known {
    states: LinkStates,
    /// The latest reachability report of each peer.
    said: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The peers with a reachability query in flight.
    asked: BTreeSet<NodeId>,
}

impl Known {
    /// Recomputes and publishes the next hop to every peer.
    fn choose(&mut self, links: &Links) {
        let now = Instant::now();
        let up = links.connected.borrow().clone();
        let is_silent = |node: &NodeId| {
            let heard = links.peers.get(*node).and_then(|peer| peer.heard(&links.returns));
            heard.is_none_or(|heard| now.duration_since(heard) >= SILENT_AFTER)
        };
        let answering: BTreeSet<NodeId> = up.iter().copied().filter(|node| !is_silent(node)).collect();
        self.said.retain(|node, _| up.contains(node));
        self.states.note(&links.peers.ids(), &answering, now);
        let relayed = links.ways.relayed();
        let said = |node: &NodeId| self.said.get(node).filter(|_| answering.contains(node)).cloned();
        let reach: Reach = up.iter().map(|node| (*node, said(node))).collect();
        let chosen = |peer| Some((peer, common_node(peer, relayed.get(&peer).copied(), &reach)?));
        let over = self.states.wanting(&relayed, now).into_iter().filter_map(chosen).collect();
        links.ways.set(over, answering, &links.connected);
    }

    /// Records the result of a reachability query. If no response arrived, the previous report is kept, because the
    /// link state already reflects the failure.
    fn note(&mut self, node: NodeId, answer: Result<Bytes, CallError>) {
        self.asked.remove(&node);
        match answer.map(ReachReply::decode) {
            Ok(Ok(reply)) => {
                self.said.insert(node, reply.nodes.into_iter().take(REACH_NODES_MAX).map(NodeId).collect());
            }
            // A peer that rejects the query or sends an invalid response cannot be a relay.
            Ok(Err(_)) | Err(CallError::Refused(_)) => {
                self.said.insert(node, BTreeSet::new());
            }
            Err(CallError::Unknown(_) | CallError::Full | CallError::Unreachable(_)) => {}
        }
    }
}

/// Queries peers and updates the relay selection until the mesh shuts down.
pub(crate) async fn run(links: Arc<Links>) {
    let mut connected = links.connected.subscribe();
    let mut known = Known::default();
    let mut answers = FuturesUnordered::new();
    let mut tick = interval(REACH_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        known.choose(&links);
        // Relaying needs at least three nodes.
        let is_needed = links.peers.ids().len() > 1;
        tokio::select! {
            () = links.local.ended.cancelled() => return,
            changed = connected.changed() => if changed.is_err() { return },
            () = links.peers.changed.notified() => {}
            Some((node, answer)) = answers.next() => known.note(node, answer),
            _ = tick.tick(), if is_needed => {
                let up = links.connected.borrow().clone();
                for (node, peer) in up.into_iter().filter_map(|node| Some((node, links.peers.get(node)?))) {
                    let request = Request { kind: Kind::Reach.number(), ..Request::default() };
                    peer.ask_on_both_if_silent(&links.returns, &request);
                    if !known.asked.contains(&node)
                        && let Ok(answer) = peer.begin(&links.returns, request, REACH_WITHIN)
                    {
                        known.asked.insert(node);
                        answers.push(async move { (node, answer.wait().await) });
                    }
                }
            }
        }
    }
}

/// Encodes the response to a reachability query: the peers to which this node can relay calls.
pub(crate) fn reach(links: &Links) -> Bytes {
    let nodes = links.ways.answering().into_iter().map(|node| node.0).collect();
    Bytes::from(ReachReply { nodes }.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_lowest_node_that_reaches_the_peer_is_taken_and_kept_while_it_does() {
        let says = |node, ids: &[u64]| (NodeId(node), Some(nodes(ids)));
        let all = Reach::from([says(3, &[5]), says(4, &[1, 2]), says(5, &[2])]);
        assert_eq!(common_node(PEER, None, &all), Some(NodeId(4)));
        assert_eq!(common_node(PEER, Some(NodeId(5)), &all), Some(NodeId(5)));
        assert_eq!(common_node(PEER, Some(NodeId(3)), &all), Some(NodeId(4)), "it reaches the peer no more");
        assert_eq!(common_node(PEER, Some(NodeId(9)), &all), Some(NodeId(4)), "its link is down");
        assert_eq!(common_node(PEER, None, &Reach::from([says(3, &[5])])), None, "nobody does: nothing is relayed");
        assert_eq!(common_node(PEER, None, &Reach::from([says(2, &[2])])), None, "not over itself");
    }

    #[test]
    fn a_common_node_that_says_nothing_is_kept_only_for_want_of_another() {
        let silent = (NodeId(3), None);
        let other = (NodeId(4), Some(nodes(&[2])));
        assert_eq!(common_node(PEER, Some(NodeId(3)), &Reach::from([silent.clone()])), Some(NodeId(3)));
        assert_eq!(common_node(PEER, None, &Reach::from([silent.clone()])), None);
        assert_eq!(common_node(PEER, Some(NodeId(3)), &Reach::from([silent, other])), Some(NodeId(4)));
    }

    #[test]
    fn a_link_has_to_be_without_answers_for_a_while_and_answer_for_a_while() {
        let (peers, mut states) = (nodes(&[2, 3]), LinkStates::default());
        let begin = Instant::now();
        let (none, over) = (BTreeMap::new(), BTreeMap::from([(PEER, NodeId(3))]));
        states.note(&peers, &peers, begin);
        assert_eq!(states.wanting(&none, begin + 2 * RELAY_AFTER), nodes(&[]));
        let down = begin + RELAY_UNTIL_UP_FOR;
        states.note(&peers, &nodes(&[3]), down);
        assert_eq!(states.wanting(&none, down + RELAY_AFTER / 2), nodes(&[]));
        assert_eq!(states.wanting(&none, down + RELAY_AFTER), nodes(&[2]));
        let up = down + 2 * RELAY_AFTER;
        states.note(&peers, &peers, up);
        states.note(&peers, &peers, up + RELAY_AFTER);
        assert_eq!(states.wanting(&none, up), nodes(&[]), "it never was relayed to");
        assert_eq!(states.wanting(&over, up + RELAY_UNTIL_UP_FOR / 2), nodes(&[2]));
        assert_eq!(states.wanting(&over, up + RELAY_UNTIL_UP_FOR), nodes(&[]));
        states.note(&nodes(&[3]), &peers, up);
        assert_eq!(states.wanting(&over, up + RELAY_UNTIL_UP_FOR / 2), nodes(&[]), "it is no peer any more");
    }
}
