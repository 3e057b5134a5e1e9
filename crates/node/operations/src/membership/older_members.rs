//! Keeps a node from starting beside running members that cannot write the minimum serving format.
//!
//! Such a member runs a release before the previous one, or `cluster.keep_way_back` holds it at such a format. This
//! release has no protocol to serve beside it, so the node exits and its data stays usable for its former release.

use crate::errors::StartError;
use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_cluster::Hello;
use rollcall_mesh::Mesh;
use rollcall_proto::Kind;
use rollcall_raft::{Groups, payload};
use rollcall_types::formats::MIN_SERVING_FORMAT;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};

/// How long a node waits for any member before it converts its data. A new pod's network may not be ready at once.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for one response. A member that misses it counts as stopped.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a member of the previous release that is still starting, and cannot report its format yet.
const STARTING_MEMBER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How often the members are checked again while the cluster lacks the format.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when another node responds at one of these addresses, or when their silence suggests that the whole cluster
/// is stopped.
pub async fn wait_for_any(mesh: &Mesh, own_name: &str, addresses: &BTreeSet<String>) {
    let deadline = Instant::now() + FIRST_RESPONSE_TIMEOUT;

    while !addresses.is_empty() && Instant::now() < deadline {
        let hellos: Vec<_> = addresses.iter().map(|address| mesh.hello(address, RESPONSE_TIMEOUT)).collect();
        let hellos = join_all(hellos).await;

        // The seeds may include this node.
        let mut nodes = hellos.iter().flatten().flat_map(|hello| payload::decode_with_tail::<Hello, u8>(hello));
        if nodes.any(|(hello, _)| hello.name.0 != own_name) {
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Fails if one of these addresses has a running member of the cluster that cannot write the minimum serving format.
pub async fn check(
    mesh: &Mesh,
    cluster_id: &str,
    addresses: impl IntoIterator<Item = &String>,
    is_converted: bool,
) -> Result<(), StartError> {
    let checks: Vec<_> = addresses.into_iter().map(|address| find_older_member(mesh, cluster_id, address)).collect();
    let members: BTreeSet<String> = join_all(checks).await.into_iter().flatten().collect();

    if members.is_empty() {
        return Ok(());
    }
    Err(StartError::OlderMembers { members: Vec::from_iter(members).join(", "), is_converted })
}

/// Returns when [`check`] fails for a current member, which may have been unreachable or unknown at start-up.
pub async fn watch(mesh: &Mesh, cluster_id: &str, groups: &Groups, known: &BTreeSet<String>) -> StartError {
    loop {
        sleep(WATCH_INTERVAL).await;

        let mut addresses = known.clone();
        addresses.extend(
            groups.cluster().replica().read().state.members().values().map(|member| member.addresses.mesh.clone()),
        );

        // Once the format is adopted, it is the older member that cannot continue.
        if let Err(error) = check(mesh, cluster_id, &addresses, true).await
            && !groups.has_serving_format()
        {
            return error;
        }
    }
}

/// Returns the name of the node at this address, if it is a running member that cannot write the minimum format.
async fn find_older_member(mesh: &Mesh, cluster_id: &str, address: &str) -> Option<String> {
    let deadline = Instant::now() + STARTING_MEMBER_TIMEOUT;
    loop {
        let hello = mesh.hello(address, RESPONSE_TIMEOUT).await.ok()?;
        let (hello, readable_format) = payload::decode_with_tail::<Hello, u8>(&hello).ok()?;

        let is_member = hello.formed.is_some_and(|cluster| cluster.cluster_id == cluster_id);
        if !is_member || readable_format > Some(MIN_SERVING_FORMAT) {
            return None;
        }
        if readable_format < Some(MIN_SERVING_FORMAT) {
            return Some(hello.name.0);
        }

        // `cluster.keep_way_back` may hold a member of the previous release at an older format. Only the reply to this
        // call shows that.
        let reply = mesh.call_as_guest(address, Kind::ConfirmTerm as u32, Bytes::new(), RESPONSE_TIMEOUT).await;
        if let Some(writes) = reply.ok().and_then(rollcall_raft::writable_format_in_reply) {
            return (writes < u32::from(MIN_SERVING_FORMAT)).then_some(hello.name.0);
        }

        if Instant::now() >= deadline {
            return None;
        }
        sleep(RETRY_DELAY).await;
    }
}
