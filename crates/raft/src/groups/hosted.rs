//! A replica of a partition on this node.

use crate::{
    groups::group::{Group, GroupHandle},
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
