//! Finds a peer that is no longer at its recorded address.
//!
//! A member records a new address through the cluster group, which needs links between a majority. So a node also dials
//! the address that was last reported for a peer in a handshake within its cluster:
//!
//! * Every caller reports its own address.
//! * While a peer is unreachable, the node queries its seeds. Each reports its own address and those of its links.
//!
//! A reported address is only a hint. The handshake of a link checks the cluster id and the node id, at any address.

use crate::{
    limits::{ADDRESS_HINTS_MAX, DIAL_TIMEOUT, SEED_QUERY_DELAY_INITIAL, SEED_QUERY_DELAY_MAX},
    links::{peer::Peer, table::Links},
    transport::dial,
};
use futures_util::future::join_all;
use rollcall_proto::MemberAddress;
use rollcall_types::NodeId;
use std::sync::Arc;

/// Returns the addresses at which to dial a peer, in order.
pub(crate) fn addresses_of(peer: &Peer, links: &Links) -> Vec<String> {
    let recorded = peer.recorded_address();
    let hint = links.hints.get(peer.id).filter(|hint| *hint != recorded);
    std::iter::once(recorded).chain(hint).collect()
}

/// Takes an address that an authenticated node of this cluster has reported.
pub(crate) fn learn(links: &Links, node: NodeId, address: &str) {
    if links.hints.insert(node, address)
        && let Some(peer) = links.peers.get(node)
        && peer.recorded_address() != address
    {
        peer.address_changed.notify_one();
    }
}

/// Returns the addresses that this node reports. Only those of open links are included, so outdated ones do not spread.
pub(crate) fn reported_addresses(links: &Links, me: NodeId) -> Vec<MemberAddress> {
    let own = MemberAddress { node: me.0, address: links.local.advertise.clone() };
    let linked = links.peers.ids().into_iter().filter_map(|node| {
        let address = links.peers.get(node)?.link_address.lock().clone()?;
        Some(MemberAddress { node: node.0, address })
    });

    std::iter::once(own).chain(linked).take(ADDRESS_HINTS_MAX).collect()
}

/// Queries the seeds whenever a peer has no link in either direction, until the mesh shuts down.
pub(crate) async fn run(links: Arc<Links>, seeds: Vec<String>) {
    let searching = async {
        loop {
            links.dial_failed.notified().await;
            search(&links, &seeds).await;
        }
    };

    links.local.shutdown.run_until_cancelled(searching).await;
}

/// Returns when every peer is connected.
async fn search(links: &Links, seeds: &[String]) {
    let mut delay = SEED_QUERY_DELAY_INITIAL;
    loop {
        tokio::time::sleep(delay).await;
        if missing_peers(links).is_empty() {
            return;
        }

        join_all(seeds.iter().map(|seed| query_seed(links, seed))).await;
        delay = (delay * 2).min(SEED_QUERY_DELAY_MAX);
    }
}

fn missing_peers(links: &Links) -> Vec<NodeId> {
    let peers = links.peers.ids();
    peers.difference(&links.connected.borrow()).copied().collect()
}

/// The query names no target, so a node of another cluster does not take it for a claim on its membership.
async fn query_seed(links: &Links, seed: &str) {
    let Some(me) = links.local.identity() else { return };

    for reply in dial::dial_each(&links.local, seed, DIAL_TIMEOUT).await.into_iter().flatten() {
        if reply.remote.is_none_or(|remote| remote.cluster_id != me.cluster_id) {
            continue;
        }

        let missing = missing_peers(links);
        for MemberAddress { node, address } in reply.members {
            if missing.contains(&NodeId(node)) {
                learn(links, NodeId(node), &address);
            }
        }
    }
}
