//! Erases the data of replicas that have moved to other nodes.

use crate::{
    config::READ_ATTEMPT_TIMEOUT,
    groups::{Groups, stores::StartRaft},
    reads::{
        read_point::{ReadPointQuery, ReadPointResult, ReadPoints},
        wire,
    },
};
use parking_lot::Mutex;
use prost::Message as _;
use rollcall_proto::{Kind, ReadPointReply};
use rollcall_types::GroupId;
use std::{collections::BTreeSet, sync::Arc};

/// Erases closed replicas. It must run in the task that opens them, so that none is opened while it is erased.
pub(crate) struct ReplicaEraser {
    groups: Arc<Groups>,
    store: Arc<dyn StartRaft>,
    points: Arc<ReadPoints>,
    /// The groups that may have data on this node.
    stored: Mutex<BTreeSet<GroupId>>,
}

impl ReplicaEraser {
    /// Creates an eraser for the replicas of the groups for which `is_of_kind` returns true.
    pub(crate) fn new(
        groups: &Arc<Groups>,
        store: &Arc<dyn StartRaft>,
        points: &Arc<ReadPoints>,
        is_of_kind: impl Fn(&GroupId) -> bool,
    ) -> Self {
        let stored = Mutex::new(store.known_groups().into_iter().filter(is_of_kind).collect());
        ReplicaEraser { groups: Arc::clone(groups), store: Arc::clone(store), points: Arc::clone(points), stored }
    }

    /// Records that a replica is opened.
    pub(crate) fn track(&self, group: GroupId) {
        self.stored.lock().insert(group);
    }

    /// Erases the closed replicas that are now placed on other nodes. Returns `false` if the caller must retry.
    pub(crate) async fn erase_moved(&self) -> bool {
        if self.moved_groups().is_empty() {
            return true;
        }

        // The release that wrote older data may not know that a replica can be erased.
        if !self.groups.has_serving_format() {
            return false;
        }

        // Catch up with the cluster group before erasing. After a restart, the local cluster state may predate a
        // placement that moved a replica to this node.
        if tokio::time::timeout(2 * READ_ATTEMPT_TIMEOUT, self.catch_up()).await != Ok(Some(())) {
            return false;
        }

        for group in self.moved_groups() {
            match self.store.erase_group(group).await {
                Ok(true) => tracing::info!(%group, "erased a replica that has moved to another node"),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(%group, %error, "cannot erase a replica that has moved to another node; retrying");
                    return false;
                }
            }

            self.stored.lock().remove(&group);
        }

        true
    }

    fn moved_groups(&self) -> Vec<GroupId> {
        let mut stored: Vec<GroupId> = self.stored.lock().iter().copied().collect();
        let state = &self.groups.cluster().replica.read().state;
        stored.retain(|group| !state.hosts(*group, self.groups.me()) && self.groups.handle(*group).is_none());
        stored
    }

    /// Waits until the local cluster state has every change that was committed before the call.
    async fn catch_up(&self) -> Option<()> {
        let groups = &self.groups;
        let asks = [ReadPointQuery { group: GroupId::CLUSTER, saved_term: None }];
        let leader = groups.request_target(GroupId::CLUSTER)?;
        let answers = if leader == groups.me() {
            self.points.resolve(leader, &asks, READ_ATTEMPT_TIMEOUT).await
        } else {
            let request = wire::read_point_request(&asks).encode_to_vec().into();
            let reply =
                groups.mesh().call(leader, Kind::ReadPoint as u32, 0, 0, request, READ_ATTEMPT_TIMEOUT).await.ok()?;
            wire::read_point_results(&asks, &ReadPointReply::decode(reply).ok()?)
        };

        let ReadPointResult::Point { index, .. } = *answers.first()? else { return None };
        groups.cluster().replica.watch().wait_for(|position| position.index >= index).await.ok().map(drop)
    }
}
