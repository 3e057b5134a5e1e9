//! Derives from the cluster state whether this node should serve, pause or leave.

use rollcall_cluster::ClusterState;
use rollcall_raft::Replication;
use rollcall_types::{NodeId, Owner};

/// Why a node serves no clients although it remains a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PauseReason {
    /// An operator has drained the node.
    Drained,
    /// A backup is being restored.
    Restoring,
    /// `cluster.await_restore` is set and no backup has been restored yet.
    AwaitsRestore,
}

impl PauseReason {
    /// Returns why this node must pause according to `state`, if it must.
    pub(crate) fn from_state(state: &ClusterState, me: NodeId, await_restore: bool) -> Option<PauseReason> {
        if state.is_restoring() {
            Some(PauseReason::Restoring)
        } else if await_restore && state.restore().is_none() && state.settings().is_some() {
            Some(PauseReason::AwaitsRestore)
        } else {
            state.is_draining(me).then_some(PauseReason::Drained)
        }
    }

    /// Returns why this node must pause according to its local replica of the cluster state.
    pub(crate) fn current(replication: &Replication) -> Option<PauseReason> {
        let groups = replication.groups();
        PauseReason::from_state(&groups.cluster().replica().read().state, groups.me(), groups.config().await_restore)
    }

    pub(crate) fn description(self) -> &'static str {
        match self {
            PauseReason::Drained => "drained: the node serves no clients until the drain is undone",
            PauseReason::Restoring => "a backup is being restored: no clients are served until the restore completes",
            PauseReason::AwaitsRestore => {
                "cluster.await_restore is set: no clients are served until a backup is restored (`rollcall \
                 restore`)"
            }
        }
    }
}

/// Waits until this node is marked as leaving or has been removed from the cluster.
pub(crate) async fn wait_until_leaving(replication: &Replication) {
    let me = replication.groups().me();
    wait_for(replication, |state| is_leaving_or_departed(state, me)).await;
}

/// Returns true if the local cluster state shows this node as leaving or removed.
pub(crate) fn is_leaving(replication: &Replication) -> bool {
    is_leaving_or_departed(&replication.groups().cluster().replica().read().state, replication.groups().me())
}

fn is_leaving_or_departed(state: &ClusterState, me: NodeId) -> bool {
    state.has_departed(me) || state.member(me).is_some_and(|member| member.leaving)
}

/// Waits until this node must pause (if `rest` is true) or may serve again (if it is false).
pub(crate) async fn wait_for_pause_state(replication: &Replication, rest: bool) {
    let await_restore = replication.groups().config().await_restore;
    let me = replication.groups().me();
    wait_for(replication, |state| PauseReason::from_state(state, me, await_restore).is_some() == rest).await;
}

/// Returns true if the local cluster state shows that this node is no longer a member.
pub(crate) fn has_departed(replication: &Replication) -> bool {
    replication.groups().cluster().replica().read().state.has_departed(replication.groups().me())
}

pub(crate) async fn wait_until_retired(replication: &Replication, owner: Owner) {
    wait_for(replication, |state| !state.is_alive(owner)).await;
}

/// Like [`wait_until_retired`], for an incarnation whose registration the local replica may not have applied yet.
pub(crate) async fn wait_until_fenced(replication: &Replication, owner: Owner) {
    let is_registered = |state: &ClusterState| state.last_incarnation(owner.node) >= owner.incarnation;
    wait_for(replication, |state| state.has_departed(owner.node) || (is_registered(state) && !state.is_alive(owner)))
        .await;
}

/// Waits until this node is no longer a member.
pub(crate) async fn wait_until_departed(replication: &Replication) {
    let me = replication.groups().me();
    wait_for(replication, |state| state.has_departed(me)).await;
}

async fn wait_for(replication: &Replication, holds: impl Fn(&ClusterState) -> bool) {
    let replica = replication.groups().cluster().replica();
    let mut watch = replica.watch();
    loop {
        watch.borrow_and_update();
        if holds(&replica.read().state) {
            return;
        }

        if watch.changed().await.is_err() {
            // The cluster group has stopped, so the node is shutting down.
            return std::future::pending().await;
        }
    }
}
