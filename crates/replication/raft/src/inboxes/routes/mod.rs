//! Replicates the routes (subscribed topic filters) of every inbox group to every node, so that a node knows which
//! groups have subscribers for a message.
//!
//! Two rules prevent a node from acknowledging a message without sending it to all those groups. A SUBACK waits until
//! all registered nodes have applied the subscription's route change (`propagation.rs`). A node that registers later
//! first catches up to a read point (`catch_up.rs`), or borrows the routes of a group without a leader (`loan.rs`).
//! With pattern routes (one route such as `devices/{id}/#` that
//! stands for the filters of many clients), the group also records which routes all nodes know (`confirmation.rs`).
//!
//! A read point is a log index, confirmed by a group's leader, that covers every write acknowledged so far. A serving
//! term is the period in which one incarnation (one registration of this node with the cluster) serves clients.

mod catch_up;
mod confirmation;
mod follower;
mod loan;
mod progress;
mod propagation;
mod source;
mod update;
#[cfg(test)]
mod update_test;

use crate::{groups::Groups, reads::read_point::ReadPoints};
use bytes::Bytes;
use catch_up::{CatchUp, catch_up};
use futures_util::future::{BoxFuture, FutureExt as _, join_all};
use parking_lot::Mutex;
use progress::Progress;
use propagation::PropagationCheck;
use rollcall_contracts::{InboxRouteProgress, InboxRouteSink, PeerCall, RoutePropagation, WhenWoken};
use rollcall_proto::Kind;
use rollcall_types::{ClientId, GroupId, InboxGroup, Incarnation, LogIndex};
pub(crate) use source::read_point;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;
use update::FollowedRoutes;

/// The maximum time that a message waits for this node to catch up on routes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum wait for all nodes to apply a route change. It is long enough to retire an unresponsive node with the
/// longest lease, even during an election.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Tracks how far this node and the other nodes have applied the route changes of each inbox group.
pub struct InboxRoutes {
    groups: Arc<Groups>,
    read_points: Arc<ReadPoints>,
    catch_up: CatchUp,
    followed: BTreeMap<InboxGroup, Mutex<FollowedRoutes>>,
    /// The log index per group up to which this node has applied route changes.
    local_progress: Arc<BTreeMap<InboxGroup, Progress>>,
    /// The log index per group up to which all registered nodes have applied route changes.
    cluster_progress: BTreeMap<InboxGroup, Progress>,
}

impl InboxRoutes {
    pub(crate) fn new(groups: Arc<Groups>, read_points: Arc<ReadPoints>) -> Self {
        let partitions = groups.topology().partitions;
        let progress_per_group = || InboxGroup::all(partitions).map(|group| (group, Progress::default())).collect();
        InboxRoutes {
            groups,
            read_points,
            catch_up: CatchUp::default(),
            followed: InboxGroup::all(partitions).map(|group| (group, Mutex::default())).collect(),
            local_progress: Arc::new(progress_per_group()),
            cluster_progress: progress_per_group(),
        }
    }

    /// Starts bringing the subscription routes up to date for a new serving term. Call it after the incarnation's
    /// registration is committed and before its lease starts.
    pub fn start_serving(&self, incarnation: Incarnation) {
        self.catch_up.begin(incarnation);
    }

    /// Records that the serving term has ended, after which SUBACKs no longer wait for this node to apply route
    /// changes.
    pub fn stop_serving(&self) {
        self.catch_up.end();
    }

    /// Runs three tasks per inbox group: one copies the group's routes into `sink`, one checks how far all nodes have
    /// applied them, and one records that in the group's log. A further task runs the catch-up. Never returns.
    pub(crate) fn run(self: Arc<Self>, sink: Arc<dyn InboxRouteSink>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let groups = &*self.groups;
            let read_points = &*self.read_points;
            let sink = &*sink;
            let mut group_tasks = Vec::new();

            // Both maps have the same keys, so their entries pair up by group.
            let progress_pairs = self.local_progress.iter().zip(self.cluster_progress.values());
            for ((&group, local_progress), cluster_progress) in progress_pairs {
                let followed = &self.followed[&group];

                // All these futures share one tokio task. `WhenWoken` polls only the future that was woken.
                group_tasks.push(WhenWoken::new(async move {
                    // The inbox groups exist only once the cluster has adopted the storage format that introduces them.
                    groups.until_serving_format().await;
                    let propagation_check = PropagationCheck { groups, read_points, group, local_progress };
                    tokio::join!(
                        follower::follow(groups, group, (followed, local_progress), sink),
                        propagation_check.run(cluster_progress),
                        confirmation::run(groups, group, local_progress, cluster_progress)
                    );
                }));
            }

            let followed = &self.followed;
            let borrow = move |group| {
                let borrowing = loan::borrow(groups, group).map(move |(through, filters)| {
                    tracing::warn!(%group, "the inbox group has no leader; using the routes of another node");
                    let routes = followed[&group].lock().borrow(through, filters);
                    sink.set_inbox_routes(group, &routes);
                });
                borrowing.boxed()
            };

            let catching_up = WhenWoken::new(self.catch_up.run(groups, read_points, &self.local_progress, borrow));
            tokio::join!(join_all(group_tasks), catching_up);
        })
    }

    /// Serves a peer's request for a group's route updates, for a loan of its routes, or for a confirmation.
    pub(crate) async fn handle_peer_request(&self, kind: Kind, call: &PeerCall) -> Result<Bytes, String> {
        let group_entry =
            GroupId(call.group).as_inbox_group().and_then(|group| self.local_progress.get_key_value(&group));
        let (group, local_progress) =
            group_entry.ok_or_else(|| format!("group {} is not an inbox group", call.group))?;

        match kind {
            Kind::InboxRoutes => source::handle_peer_request(&self.groups, *group, &call.payload).await,
            Kind::InboxRoutesLoan => loan::lend(&self.followed[group].lock(), self.catch_up.caught_up(), &call.payload),
            _ => propagation::handle_peer_request(local_progress, self.catch_up.incarnation(), &call.payload).await,
        }
    }
}

impl InboxRouteProgress for InboxRoutes {
    fn group_of(&self, client_id: &ClientId) -> Option<InboxGroup> {
        Some(InboxGroup::for_partition(self.groups.partition_of(client_id)))
    }

    /// Returns `None` if this node's routes are up to date. Otherwise returns a future that the caller must await
    /// before it routes a QoS 1 or 2 message. The future resolves to false on timeout.
    fn pending(&self) -> Option<RoutePropagation> {
        if self.catch_up.is_done() {
            return None;
        }

        // The catch-up of the current serving term is still in progress.
        if self.catch_up.is_serving() {
            let caught_up = self.catch_up.wait_until_done();
            return Some(Box::pin(async move { timeout(CATCH_UP_TIMEOUT, caught_up).await == Ok(true) }));
        }

        // The cluster has no inbox groups yet, so there are no routes to load.
        if !self.groups.has_serving_format() {
            return None;
        }

        // This node serves no clients, for example after a drain, but may still lead a group and publish wills and
        // events. SUBACKs do not wait for such a node, so it must catch up every time it needs the routes.
        let groups = self.groups.clone();
        let read_points = self.read_points.clone();
        let local_progress = self.local_progress.clone();
        let last_incarnation = self.catch_up.incarnation();
        Some(Box::pin(async move {
            let no_loan = |_| std::future::pending().boxed();
            let caught_up = catch_up(&groups, &read_points, &local_progress, last_incarnation, &no_loan);
            timeout(CATCH_UP_TIMEOUT, caught_up).await.is_ok()
        }))
    }

    /// Returns a future that resolves to true once all registered nodes have applied the group's route changes up to
    /// `index`, and to false on timeout.
    fn wait_until_applied(&self, group: InboxGroup, index: LogIndex) -> RoutePropagation {
        let Some(cluster_progress) = self.cluster_progress.get(&group) else {
            return Box::pin(std::future::ready(false));
        };
        let reached = cluster_progress.wait_for_index(index);
        Box::pin(async move { timeout(PROPAGATION_TIMEOUT, reached).await == Ok(true) })
    }
}
