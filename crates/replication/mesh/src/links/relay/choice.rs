//! Selects a relay for each peer that has no working direct link.
//!
//! A background task queries peers for the nodes they can reach: all peers while some link does not work, and otherwise
//! only idle ones, to test their links. If a direct link is down or unresponsive for a while, calls switch to a relay
//! that reports reaching the peer. They switch back after the direct link has been responsive for a while. If no node
//! reaches a peer, the peer is dead or isolated and gets no relay. The two directions between a pair of nodes are
//! selected independently.

use crate::{
    limits::{
        QUERY_IDLE_PEER_AFTER, REACHABILITY_INTERVAL, REACHABILITY_TIMEOUT, REACHABLE_NODES_MAX, RELAY_FAILBACK_DELAY,
        RELAY_FAILOVER_DELAY, UNRESPONSIVE_AFTER,
    },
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
    is_responsive: bool,
    since: Instant,
}

/// Tracks since when each peer's direct link has been responsive or unresponsive.
#[derive(Default)]
struct LinkStates(BTreeMap<NodeId, LinkState>);

impl LinkStates {
    fn update(&mut self, peers: &BTreeSet<NodeId>, answering: &BTreeSet<NodeId>, now: Instant) {
        self.0.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            let is_responsive = answering.contains(peer);
            let state = self.0.entry(*peer).or_insert(LinkState { is_responsive, since: now });
            if state.is_responsive != is_responsive {
                *state = LinkState { is_responsive, since: now };
            }
        }
    }

    fn are_all_responsive(&self) -> bool {
        self.0.values().all(|state| state.is_responsive)
    }

    /// Returns the peers whose calls should go through a relay.
    fn peers_needing_relay(&self, relayed: &BTreeMap<NodeId, NodeId>, now: Instant) -> BTreeSet<NodeId> {
        let wants = |(peer, state): (&NodeId, &LinkState)| {
            let lasts = now.duration_since(state.since);
            let is_relayed = relayed.contains_key(peer);
            let wants = if state.is_responsive {
                is_relayed && lasts < RELAY_FAILBACK_DELAY
            } else {
                is_relayed || lasts >= RELAY_FAILOVER_DELAY
            };

            wants.then_some(*peer)
        };

        self.0.iter().filter_map(wants).collect()
    }
}

/// The nodes that each connected peer reports as reachable. The value is `None` if the peer is unresponsive or has not
/// reported yet.
type Reachability = BTreeMap<NodeId, Option<BTreeSet<NodeId>>>;

/// Selects the relay for a peer, in this order of preference:
/// * the current relay, if it reports that it reaches the peer
/// * the node with the lowest id that reports this
/// * the current relay, if it is connected but is unresponsive or has not reported yet
fn select_relay(peer: NodeId, present: Option<NodeId>, reach: &Reachability) -> Option<NodeId> {
    let reaches = |node: &NodeId| reach.get(node).and_then(Option::as_ref).is_some_and(|set| set.contains(&peer));
    let silent = |node: &NodeId| reach.get(node).is_some_and(Option::is_none);
    let lowest = || reach.keys().find(|node| **node != peer && reaches(node)).copied();
    present.filter(reaches).or_else(lowest).or_else(|| present.filter(silent))
}

/// The link states and reachability reports from which relays are selected.
#[derive(Default)]
struct RelaySelector {
    states: LinkStates,
    /// The nodes that each peer last reported it can reach.
    reports: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The peers with a reachability query in flight.
    queries_in_flight: BTreeSet<NodeId>,
}

impl RelaySelector {
    /// Recomputes and publishes the next hop to every peer.
    fn update_next_hops(&mut self, links: &Links) {
        let now = Instant::now();
        let up = links.connected.borrow().clone();
        let is_silent = |node: &NodeId| {
            let heard = links.peers.get(*node).and_then(|peer| peer.last_seen(&links.return_links));
            heard.is_none_or(|heard| now.duration_since(heard) >= UNRESPONSIVE_AFTER)
        };

        let answering: BTreeSet<NodeId> = up.iter().copied().filter(|node| !is_silent(node)).collect();
        self.reports.retain(|node, _| up.contains(node));
        self.states.update(&links.peers.ids(), &answering, now);

        let relayed = links.next_hops.relayed();
        let said = |node: &NodeId| self.reports.get(node).filter(|_| answering.contains(node)).cloned();
        let in_need = self.states.peers_needing_relay(&relayed, now);
        let reach: Reachability = up.iter().filter(|_| !in_need.is_empty()).map(|node| (*node, said(node))).collect();
        let chosen = |peer| Some((peer, select_relay(peer, relayed.get(&peer).copied(), &reach)?));
        let over = in_need.into_iter().filter_map(chosen).collect();
        links.next_hops.set(over, answering, &links.connected);
    }

    /// Records which nodes a peer reports it can reach. If the query got no response, the peer's previous report is
    /// kept, because the link is already marked as down or unresponsive.
    ///
    /// Returns false if a responsive peer has repeated its report, which cannot change a next hop.
    fn record_report(&mut self, node: NodeId, answer: Result<Bytes, CallError>) -> bool {
        self.queries_in_flight.remove(&node);

        let report: BTreeSet<NodeId> = match answer.map(ReachReply::decode) {
            Ok(Ok(reply)) => reply.nodes.into_iter().take(REACHABLE_NODES_MAX).map(NodeId).collect(),
            // A peer that rejects the query or sends an invalid response cannot be a relay.
            Ok(Err(_)) | Err(CallError::Refused(_)) => BTreeSet::new(),
            Err(CallError::Unknown(_) | CallError::Full | CallError::Unreachable(_)) => return true,
        };
        let is_repeated = self.reports.get(&node) == Some(&report);
        self.reports.insert(node, report);
        !(is_repeated && self.states.0.get(&node).is_some_and(|state| state.is_responsive))
    }
}

/// Queries peers and updates the relay selection until the mesh shuts down.
pub(crate) async fn run(links: Arc<Links>) {
    let mut connected = links.connected.subscribe();
    let mut known = RelaySelector::default();
    let mut answers = FuturesUnordered::new();
    let mut tick = interval(REACHABILITY_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut is_outdated = true;
    let mut is_needed = false;
    loop {
        // An update looks at every peer, so one after every report would cost the square of the cluster's size.
        if std::mem::replace(&mut is_outdated, true) {
            known.update_next_hops(&links);
            // Relaying needs at least three nodes.
            is_needed = links.peers.ids().len() > 1;
        }

        tokio::select! {
            () = links.local.shutdown.cancelled() => return,
            changed = connected.changed() => if changed.is_err() { return },
            () = links.peers.changed.notified() => {}
            Some((node, answer)) = answers.next() => is_outdated = known.record_report(node, answer),
            _ = tick.tick(), if is_needed => {
                known.update_next_hops(&links);
                is_outdated = false;

                let needs_reports = !known.states.are_all_responsive() || !links.next_hops.relayed().is_empty();
                let up = links.connected.borrow().clone();
                for (node, peer) in up.into_iter().filter_map(|node| Some((node, links.peers.get(node)?))) {
                    let request = Request { kind: Kind::Reach.number(), ..Request::default() };
                    peer.probe_links_if_unresponsive(&links.return_links, &request);

                    let is_idle = |seen: Instant| seen.elapsed() >= QUERY_IDLE_PEER_AFTER;
                    if (needs_reports || peer.last_seen(&links.return_links).is_none_or(is_idle))
                        && !known.queries_in_flight.contains(&node)
                        && let Ok(answer) = peer.begin_call(&links.return_links, request, REACHABILITY_TIMEOUT)
                    {
                        known.queries_in_flight.insert(node);
                        answers.push(async move { (node, answer.wait().await) });
                    }
                }
            }
        }
    }
}

/// Encodes the response to a reachability query: the peers to which this node can relay calls.
pub(crate) fn reachability_response(links: &Links) -> Bytes {
    let nodes = links.next_hops.responsive_peers().into_iter().map(|node| node.0).collect();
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
        let all = Reachability::from([says(3, &[5]), says(4, &[1, 2]), says(5, &[2])]);
        assert_eq!(select_relay(PEER, None, &all), Some(NodeId(4)));
        assert_eq!(select_relay(PEER, Some(NodeId(5)), &all), Some(NodeId(5)));
        assert_eq!(select_relay(PEER, Some(NodeId(3)), &all), Some(NodeId(4)), "it reaches the peer no more");

        assert_eq!(select_relay(PEER, Some(NodeId(9)), &all), Some(NodeId(4)), "its link is down");
        assert_eq!(
            select_relay(PEER, None, &Reachability::from([says(3, &[5])])),
            None,
            "nobody does: nothing is relayed"
        );
        assert_eq!(select_relay(PEER, None, &Reachability::from([says(2, &[2])])), None, "not over itself");
    }

    #[test]
    fn a_silent_relay_is_kept_only_without_an_alternative() {
        let silent = (NodeId(3), None);
        let other = (NodeId(4), Some(nodes(&[2])));
        assert_eq!(select_relay(PEER, Some(NodeId(3)), &Reachability::from([silent.clone()])), Some(NodeId(3)));
        assert_eq!(select_relay(PEER, None, &Reachability::from([silent.clone()])), None);
        assert_eq!(select_relay(PEER, Some(NodeId(3)), &Reachability::from([silent, other])), Some(NodeId(4)));
    }

    #[test]
    fn only_a_new_report_or_a_recovered_peer_causes_an_update() {
        let mut selector = RelaySelector::default();
        let peers = nodes(&[2]);
        let report = |ids: &[u64]| Ok(Bytes::from(ReachReply { nodes: ids.to_vec() }.encode_to_vec()));
        selector.states.update(&peers, &peers, Instant::now());
        assert_eq!([&[3][..], &[3], &[3, 4]].map(|ids| selector.record_report(PEER, report(ids))), [true, false, true]);
        selector.states.update(&peers, &nodes(&[]), Instant::now());
        assert!(selector.record_report(PEER, report(&[3, 4])));
    }

    #[test]
    fn switching_to_and_from_a_relay_has_hysteresis() {
        let peers = nodes(&[2, 3]);
        let mut states = LinkStates::default();
        let begin = Instant::now();
        let none = BTreeMap::new();
        let over = BTreeMap::from([(PEER, NodeId(3))]);

        states.update(&peers, &peers, begin);
        assert_eq!(states.peers_needing_relay(&none, begin + 2 * RELAY_FAILOVER_DELAY), nodes(&[]));

        let down = begin + RELAY_FAILBACK_DELAY;
        states.update(&peers, &nodes(&[3]), down);
        assert_eq!(states.peers_needing_relay(&none, down + RELAY_FAILOVER_DELAY / 2), nodes(&[]));
        assert_eq!(states.peers_needing_relay(&none, down + RELAY_FAILOVER_DELAY), nodes(&[2]));

        let up = down + 2 * RELAY_FAILOVER_DELAY;
        states.update(&peers, &peers, up);
        states.update(&peers, &peers, up + RELAY_FAILOVER_DELAY);
        assert_eq!(states.peers_needing_relay(&none, up), nodes(&[]), "it never was relayed to");
        assert_eq!(states.peers_needing_relay(&over, up + RELAY_FAILBACK_DELAY / 2), nodes(&[2]));
        assert_eq!(states.peers_needing_relay(&over, up + RELAY_FAILBACK_DELAY), nodes(&[]));

        states.update(&nodes(&[3]), &peers, up);
        assert_eq!(
            states.peers_needing_relay(&over, up + RELAY_FAILBACK_DELAY / 2),
            nodes(&[]),
            "it is no peer any more"
        );
    }
}
