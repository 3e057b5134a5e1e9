//! What the cluster state wants of this node: to serve, to rest or to leave.

use rollcall_cluster::ClusterState;
use rollcall_raft::Replication;
use rollcall_types::{NodeId, Owner};

/// Why a member serves nobody, though it is to stay one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rest {
    /// An operator wants it drained.
    Drained,
    /// A backup is being restored.
    Restoring,
    /// A backup is to be restored before anybody is served.
    AwaitsRestore,
}

impl Rest {
    /// Why this node is to rest by this state.
    pub(crate) fn of(state: &ClusterState, me: NodeId, await_restore: bool) -> Option<Rest> {
        if state.is_restoring() {
            Some(Rest::Restoring)
        } else if await_restore && state.restore().is_none() && state.facts().is_some() {
            Some(Rest::AwaitsRestore)
        } else {
            state.is_draining(me).then_some(Rest::Drained)
        }
    }

    /// Why this node is to rest, as far as is known here.
    pub(crate) fn known(replication: &Replication) -> Option<Rest> {
        let groups = replication.groups();
        Rest::of(&groups.cluster().replica().read().state, groups.me(), groups.config().await_restore)
    }

    /// For people.
    pub(crate) fn sentence(self) -> &'static str {
        match self {
            Rest::Drained => "drained: it serves nobody until it is told otherwise",
            Rest::Restoring => "a backup is being restored: nobody is served until that is done",
            Rest::AwaitsRestore => {
                "cluster.await_restore is set: nobody is served until a backup is restored (`rollcall restore`)"
            }
        }
    }
}

/// Waits until this node is to leave, or is a member no more.
pub(crate) async fn leave_wanted(replication: &Replication) {
    let me = replication.groups().me();
    wait_for(replication, |state| leaves(state, me)).await;
}

/// Whether this node is to leave, or is a member no more, as far as is known here.
pub(crate) fn is_leaving(replication: &Replication) -> bool {
    leaves(&replication.groups().cluster().replica().read().state, replication.groups().me())
}

fn leaves(state: &ClusterState, me: NodeId) -> bool {
    state.has_departed(me) || state.member(me).is_some_and(|member| member.leaving)
}

/// Waits until this node is to serve nobody, or may again.
pub(crate) async fn rest_wanted(replication: &Replication, rest: bool) {
    let await_restore = replication.groups().config().await_restore;
    let me = replication.groups().me();
    wait_for(replication, |state| Rest::of(state, me, await_restore).is_some() == rest).await;
}

/// Whether this node is known here to be a member no more.
pub(crate) fn has_departed(replication: &Replication) -> bool {
    replication.groups().cluster().replica().read().state.has_departed(replication.groups().me())
}

/// Waits until this node knows of inbox groups that were founded before the incarnation began.
pub(crate) async fn inbox_groups_known(replication: &Replication, owner: Owner) {
    let is_founded = |state: &ClusterState| state.inbox_groups().is_some();
    wait_for(replication, |state| is_founded(state) || state.last_incarnation(owner.node) >= owner.incarnation).await;
    if is_founded(&replication.groups().cluster().replica().read().state) {
        replication.groups().until_inboxes_founded().await;
    }
}

/// Waits until the incarnation is over.
pub(crate) async fn retired(replication: &Replication, owner: Owner) {
    wait_for(replication, |state| !state.is_alive(owner)).await;
}

/// Waits until this node is a member no more.
pub(crate) async fn departed(replication: &Replication) {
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
            // The group has ended, and the node with it.
            return std::future::pending().await;
        }
    }
}
