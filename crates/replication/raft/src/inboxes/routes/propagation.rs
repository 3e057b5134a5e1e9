//! Confirms that all registered nodes have applied an inbox group's route changes up to a log index. All waiting
//! callers share the same requests to those nodes.
//!
//! An `Owner` is a node together with its incarnation, which is one registration of that node with the cluster. The
//! cluster retires an incarnation when the node stops or fails.

use super::{progress::Progress, source::read_point};
use crate::{config::UNAVAILABLE_RETRY_DELAY, groups::Groups, payload, reads::read_point::ReadPoints};
use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_proto::Kind;
use rollcall_types::{GroupId, InboxGroup, Incarnation, LogIndex, Owner, formats};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The timeout of one confirmation request to a node. The request is then retried.
const CONFIRM_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// A confirmation that takes longer reads the members again, because a node that has registered meanwhile may borrow the
/// routes from one that lacks the change.
pub(super) const MEMBERS_VALIDITY: Duration = Duration::from_secs(1);

pub(super) struct PropagationCheck<'a> {
    pub(super) groups: &'a Groups,
    pub(super) read_points: &'a ReadPoints,
    pub(super) group: InboxGroup,
    pub(super) local_progress: &'a Progress,
}

impl PropagationCheck<'_> {
    /// Whenever a caller waits for a higher log index, confirms that all registered nodes have applied the route
    /// changes up to it. Never returns.
    pub(super) async fn run(&self, cluster_progress: &Progress) {
        loop {
            let index = cluster_progress.next_target().await;

            let began = Instant::now();
            let mut confirmed = self.confirm(index, &[]).await;
            let mut is_complete = began.elapsed() < MEMBERS_VALIDITY;
            while !is_complete {
                let newcomers = self.confirm(index, &confirmed).await;
                is_complete = newcomers.is_empty();
                confirmed.extend(newcomers);
            }

            cluster_progress.advance(index);
        }
    }

    /// Waits for this node and for all registered ones that are not in `confirmed`, and returns the latter.
    async fn confirm(&self, index: LogIndex, confirmed: &[Owner]) -> Vec<Owner> {
        let mut known_nodes = self.other_live_nodes();
        known_nodes.retain(|owner| !confirmed.contains(owner));

        let wait_for_newcomers = async {
            // The local cluster state may lack a node that registered recently, so catch up to a read point first.
            // A node that registers after that read point loads the routes by itself.
            let read_index = read_point(self.groups, self.read_points, GroupId::CLUSTER).await;
            let _ = self.groups.cluster().replica().watch().wait_for(|applied| applied.index >= read_index.0).await;

            let mut newcomers = self.other_live_nodes();
            newcomers.retain(|owner| !known_nodes.contains(owner) && !confirmed.contains(owner));
            self.wait_for_all(&newcomers, index).await;
            newcomers
        };

        let (_, (), newcomers) = tokio::join!(
            self.local_progress.wait_for_index(index),
            self.wait_for_all(&known_nodes, index),
            wait_for_newcomers
        );

        [known_nodes, newcomers].concat()
    }

    fn other_live_nodes(&self) -> Vec<Owner> {
        let applied = self.groups.cluster().replica().read();
        let others = applied.state.alive_incarnations().filter(|(node, _)| *node != self.groups.me());
        others.map(|(node, incarnation)| Owner { node, incarnation }).collect()
    }

    async fn wait_for_all(&self, owners: &[Owner], index: LogIndex) {
        join_all(owners.iter().map(|owner| self.wait_until_confirmed_or_retired(*owner, index))).await;
    }

    /// Waits until the node has applied the route changes up to `index`, or its incarnation is retired.
    async fn wait_until_confirmed_or_retired(&self, owner: Owner, index: LogIndex) {
        let cluster = self.groups.cluster().replica();
        let until_retired = async {
            let mut applied_position = cluster.watch();
            while cluster.read().state.is_alive(owner) {
                let _ = applied_position.changed().await;
            }
        };

        let until_confirmed = async {
            while !self.request_confirmation(owner, index).await {
                sleep(UNAVAILABLE_RETRY_DELAY).await;
            }
        };

        tokio::select! {
            biased;
            () = until_retired => {}
            () = until_confirmed => {}
        }
    }

    /// Sends one request to the node of `owner`. Returns true if the node confirms that it has applied the group's
    /// route changes up to `index`.
    async fn request_confirmation(&self, owner: Owner, index: LogIndex) -> bool {
        let Ok(request) = payload::encode_as(formats::INBOXES, &(owner.incarnation, index)) else { return false };
        let kind = Kind::InboxRoutesKnown as u32;
        let group = GroupId::inbox_group(self.group);
        let unordered_lane = 0;
        self.groups
            .mesh()
            .call(owner.node, kind, group.0, unordered_lane, request.into(), CONFIRM_ATTEMPT_TIMEOUT)
            .await
            .is_ok()
    }
}

/// Responds once this node has applied the route changes up to the requested index. `own_incarnation` is the latest
/// incarnation of this process.
pub(super) async fn handle_peer_request(
    local_progress: &Progress,
    own_incarnation: Incarnation,
    request: &[u8],
) -> Result<Bytes, String> {
    let (incarnation, index): (Incarnation, LogIndex) =
        payload::decode_up_to(formats::INBOXES, request).map_err(|e| e.to_string())?;
    if own_incarnation < incarnation {
        // Do not confirm for an incarnation that this process has not started: another process with this node id may
        // still hold its lease.
        return Err(format!("incarnation {incarnation} has not started in this process"));
    }

    match timeout(CONFIRM_ATTEMPT_TIMEOUT, local_progress.wait_for_index(index)).await {
        Ok(true) => Ok(Bytes::new()),
        Ok(false) | Err(_) => Err(format!("route changes are not applied up to log index {index} yet")),
    }
}
