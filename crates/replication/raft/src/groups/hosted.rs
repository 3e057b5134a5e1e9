//! A replica of a partition or of an inbox group on this node.

use crate::{
    groups::{
        group::{Group, GroupHandle},
        inbox_proposer::InboxProposer,
        inbox_storage::{messages::MessageStore, state::Inboxes},
        proposer::Proposer,
    },
    replica::{Replica, partition::Partition},
};
use rollcall_types::InboxGroup;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// A local replica of a partition, with its proposer and background tasks.
pub struct HostedPartition {
    pub(crate) group: Group<Partition>,
    pub(crate) proposer: Proposer,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl HostedPartition {
    #[must_use]
    pub fn handle(&self) -> &Arc<GroupHandle> {
        &self.group.handle
    }

    /// Returns the partition's local state, which may lag behind the leader.
    #[must_use]
    pub fn replica(&self) -> &Arc<Replica<Partition>> {
        &self.group.replica
    }

    /// Stops the background tasks, then the Raft instance.
    pub(crate) async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.group.handle.shutdown().await;
    }
}

/// A local replica of an inbox group, with its proposer and background tasks.
pub struct HostedInboxes {
    pub(crate) group: Group<Inboxes>,
    pub(crate) messages: Arc<MessageStore>,
    pub(crate) proposer: InboxProposer,
    /// The offsets up to which other groups have copied this group's messages, as they told this node while it led.
    pub(crate) relayed: watch::Sender<BTreeMap<InboxGroup, u64>>,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl HostedInboxes {
    #[must_use]
    pub fn handle(&self) -> &Arc<GroupHandle> {
        &self.group.handle
    }

    /// Returns the group's local state, which may lag behind the leader.
    #[must_use]
    pub fn replica(&self) -> &Arc<Replica<Inboxes>> {
        &self.group.replica
    }

    /// Returns the store of the messages that the inboxes refer to.
    #[must_use]
    pub fn messages(&self) -> &Arc<MessageStore> {
        &self.messages
    }

    /// Waits until the target has copied the messages that wait for it now. Only the leader learns of that, so the
    /// caller must stop waiting when its term ends.
    pub async fn wait_until_relayed(&self, target: InboxGroup) {
        let end = self.replica().read().state.state.pending_relay_end(target);
        // This cannot fail, because `self` owns the sender.
        let _ = self.relayed.subscribe().wait_for(|offsets| offsets.get(&target).copied().unwrap_or(0) >= end).await;
    }

    /// Stops the background tasks, then the Raft instance.
    pub(crate) async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.group.handle.shutdown().await;
    }
}
