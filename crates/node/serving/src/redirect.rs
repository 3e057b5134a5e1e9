//! Finds the nodes to which this node can send its clients.

use rollcall_raft::Groups;
use rollcall_types::NodeId;
use std::sync::Arc;

/// Returns the other nodes that accept clients according to the cluster state.
pub(crate) fn serving_peers(groups: &Groups) -> Vec<NodeId> {
    let state = &groups.cluster().replica().read().state;
    let peers = state.members().iter().filter(|(id, member)| {
        let is_paused = member.leaving || state.is_draining(**id) || state.is_restoring();
        **id != groups.me() && member.live_incarnation().is_some() && !is_paused
    });
    peers.map(|(id, _)| *id).collect()
}

/// Returns the MQTT addresses of the reachable `nodes`, separated by spaces. Addresses internal to Kubernetes are
/// omitted.
#[must_use]
pub fn server_reference(groups: &Groups, nodes: &[NodeId]) -> Option<Arc<str>> {
    let state = &groups.cluster().replica().read().state;
    let reachable = nodes.iter().filter(|node| groups.mesh().is_reachable(**node));
    let addresses = reachable.filter_map(|node| state.member(*node)?.addresses.mqtt.as_deref());
    let addresses: Vec<&str> = addresses.filter(|address| !is_inside_kubernetes(address)).collect();
    (!addresses.is_empty()).then(|| addresses.join(" ").into())
}

/// Returns true for pod and service names (`….svc`, `….svc.cluster.local`), which do not resolve outside Kubernetes.
fn is_inside_kubernetes(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.split('.').any(|label| label == "svc")
}
