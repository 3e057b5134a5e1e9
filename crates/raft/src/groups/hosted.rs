//! A replica of a partition or of an inbox group on this node.

use crate::{
    groups::group::{Group, GroupHandle},
    inboxes::{
        proposer::InboxProposer,
        storage::{messages::MessageStore, state::Inboxes},
    },
    replica::{Replica, partition::Partition},
    writes::proposer::Proposer,
};
use std::sync::Arc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// A replica of a partition on this node, with what runs beside it.
pub struct Hosted {
    pub(crate) group: Group<Partition>,
    pub(crate) proposer: Proposer,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl Hosted {
    /// The group, whatever its state.
    #[must_use]
    pub fn handle(&self) -> &Arc<GroupHandle> {
        &self.group.handle
    }

    /// The partition's state on this node, possibly behind.
    #[must_use]
    pub fn replica(&self) -> &Arc<Replica<Partition>> {
        &self.group.replica
    }

    /// Ends what runs beside the group, then the group.
    pub(crate) async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.group.handle.shutdown().await;
    }
}

/// A replica of an inbox group on this node, with what runs beside it.
pub struct HostedInboxes {
    pub(crate) group: Group<Inboxes>,
    pub(crate) messages: Arc<MessageStore>,
    pub(crate) proposer: InboxProposer,
    pub(crate) tasks: TaskTracker,
    pub(crate) stop: CancellationToken,
}

impl HostedInboxes {
    /// The group, whatever its state.
    #[must_use]
    pub fn handle(&self) -> &Arc<GroupHandle> {
        &self.group.handle
    }

    /// The group's inboxes on this node, possibly behind.
    #[must_use]
    pub fn replica(&self) -> &Arc<Replica<Inboxes>> {
        &self.group.replica
    }

    /// The messages that its inboxes name.
    #[must_use]
    pub fn messages(&self) -> &Arc<MessageStore> {
        &self.messages
    }

    /// Ends what runs beside the group, then the group.
    pub(crate) async fn close(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.group.handle.shutdown().await;
    }
}
