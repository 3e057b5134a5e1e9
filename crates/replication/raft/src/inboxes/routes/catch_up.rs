//! Loads the subscription routes of every inbox group up to a read point at the start of each serving term. A SUBACK
//! waits only for nodes with a registered incarnation, so this node may have missed earlier subscriptions.
//!
//! An incarnation is one registration of this node with the cluster. A serving term is the period in which one
//! incarnation serves clients; it is not a Raft term.

use super::{progress::Progress, source::read_point};
use crate::{groups::Groups, reads::read_point::ReadPoints};
use futures_util::future::{BoxFuture, join_all};
use rollcall_types::{GroupId, InboxGroup, Incarnation};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct CatchUp {
    term: watch::Sender<ServingTerm>,
    /// True while the stage is [`Stage::Done`]. It is an atomic because every QoS 1 or 2 message checks it.
    is_done: AtomicBool,
}

/// The latest serving term of this process.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct ServingTerm {
    incarnation: Incarnation,
    stage: Stage,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    CatchingUp,
    Done,
    #[default]
    NotServing,
}

impl CatchUp {
    pub(super) fn begin(&self, incarnation: Incarnation) {
        self.update_term(|_| ServingTerm { incarnation, stage: Stage::CatchingUp });
    }

    pub(super) fn end(&self) {
        self.update_term(|term| ServingTerm { stage: Stage::NotServing, ..term });
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        self.term.borrow().incarnation
    }

    pub(super) fn is_serving(&self) -> bool {
        self.term.borrow().stage != Stage::NotServing
    }

    /// Returns the serving incarnation if it has caught up.
    pub(super) fn caught_up(&self) -> Option<Incarnation> {
        let term = *self.term.borrow();
        (term.stage == Stage::Done).then_some(term.incarnation)
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Acquire)
    }

    /// Waits until this node has loaded the subscription routes for its serving term. Returns false if the node has
    /// stopped.
    pub(super) fn wait_until_done(&self) -> impl Future<Output = bool> + Send + use<> {
        let mut term = self.term.subscribe();
        async move { term.wait_for(|term| term.stage == Stage::Done).await.is_ok() }
    }

    /// Brings this node's subscription routes up to date at the start of each serving term. Never returns.
    pub(super) async fn run<'a>(
        &self,
        groups: &Groups,
        read_points: &ReadPoints,
        local_progress: &BTreeMap<InboxGroup, Progress>,
        borrow: impl Fn(InboxGroup) -> BoxFuture<'a, ()>,
    ) {
        let mut terms = self.term.subscribe();
        loop {
            let started_term = *terms.borrow_and_update();
            let is_catching_up = started_term.stage == Stage::CatchingUp;

            // A change of the term cancels its catch-up.
            tokio::select! {
                biased;
                _ = terms.changed() => {}
                () = catch_up(groups, read_points, local_progress, started_term.incarnation, &borrow), if is_catching_up => {
                    // If the term has ended or another has begun meanwhile, this catch-up does not count for it.
                    self.update_term(|term| {
                        if term == started_term { ServingTerm { stage: Stage::Done, ..term } } else { term }
                    });
                }
            }
        }
    }

    fn update_term(&self, next: impl FnOnce(ServingTerm) -> ServingTerm) {
        self.term.send_modify(|term| {
            *term = next(*term);
            self.is_done.store(term.stage == Stage::Done, Ordering::Release);
        });
    }
}

/// Waits until this incarnation is registered, requests a read point from each inbox group, and waits until the routes
/// are loaded up to it. `borrow` may provide the routes of a group that gives no read point.
pub(super) async fn catch_up<'a>(
    groups: &Groups,
    read_points: &ReadPoints,
    local_progress: &BTreeMap<InboxGroup, Progress>,
    incarnation: Incarnation,
    borrow: &impl Fn(InboxGroup) -> BoxFuture<'a, ()>,
) {
    let cluster = groups.cluster().replica();
    let mut applied_position = cluster.watch();
    while cluster.read().state.last_incarnation(groups.me()) < incarnation {
        let _ = applied_position.changed().await;
    }

    // If the inbox groups do not exist yet, no catch-up is needed: this node is already registered, so every later
    // SUBACK waits for it to apply the route.
    let has_inbox_groups = cluster.read().state.inbox_groups().is_some();
    if has_inbox_groups {
        let group_catch_ups = local_progress.iter().map(|(group, progress)| async move {
            tokio::select! {
                biased;
                read_index = read_point(groups, read_points, GroupId::inbox_group(*group)) => {
                    progress.wait_for_index(read_index).await;
                }
                () = borrow(*group) => {}
            }
        });
        join_all(group_catch_ups).await;
    }
}
