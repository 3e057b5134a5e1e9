//! Replicates the routes of every inbox group to every node, so that a node knows which groups have subscribers for a
//! message.
//!
//! Two rules prevent a node from acknowledging a message that missed such a group. A SUBACK waits until all registered
//! nodes have applied the subscription's route change (`known.rs`). A node that registers later first catches up to a
//! read point (`catch_up.rs`).

mod catch_up;
mod follower;
mod known;
mod progress;
mod source;
mod update;
#[cfg(test)]
mod update_test;

use crate::{groups::Groups, reads::read_point::ReadPoints};
use bytes::Bytes;
use catch_up::{CatchUp, catch_up};
use futures_util::future::{BoxFuture, join_all};
use known::Known;
use progress::Progress;
use rollcall_contracts::{Announced, InboxRouteProgress, InboxRouteSink, PeerCall};
use rollcall_proto::Kind;
use rollcall_types::{GroupId, InboxGroup, Incarnation, LogIndex};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

/// The maximum time that a message waits for this node to catch up on routes.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);
/// The maximum wait for all nodes to apply a route change. It is long enough to retire an unresponsive node with the
/// longest lease, even during an election.
const KNOWN_WITHIN: Duration = Duration::from_secs(60);

/// Tracks how far this node and the other nodes have applied the route changes of each inbox group.
pub struct InboxRoutes {
    groups: Arc<Groups>,
    points: Arc<ReadPoints>,
    catch_up: CatchUp,
    /// The log index per group up to which this node has applied route changes.
    followed: Arc<BTreeMap<InboxGroup, Progress>>,
    /// The log index per group up to which all registered nodes have applied route changes.
    known: BTreeMap<InboxGroup, Progress>,
}

impl InboxRoutes {
    pub(crate) fn new(groups: Arc<Groups>, points: Arc<ReadPoints>) -> Self {
        let partitions = groups.topology().partitions;
        let of_each = || InboxGroup::all(partitions).map(|group| (group, Progress::default())).collect();
        InboxRoutes { groups, points, catch_up: CatchUp::default(), followed: Arc::new(of_each()), known: of_each() }
    }

    /// Starts catching up for a new serving term. Call it after the registration is committed and before the lease
    /// starts.
    pub fn begin(&self, incarnation: Incarnation) {
        self.catch_up.begin(incarnation);
    }

    /// Records that the serving term has ended. SUBACKs no longer wait for this node.
    pub fn end(&self) {
        self.catch_up.end();
    }

    /// Follows the routes of all inbox groups once the groups are bootstrapped. Never returns.
    pub(crate) fn run(self: Arc<Self>, sink: Arc<dyn InboxRouteSink>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (groups, points, sink) = (&*self.groups, &*self.points, &*sink);
            let mut following = Vec::new();
            for ((&group, followed), known) in self.followed.iter().zip(self.known.values()) {
                following.push(async move {
                    groups.until_inboxes_founded().await;
                    let rounds = Known { groups, points, group, followed };
                    tokio::join!(follower::follow(groups, group, followed, sink), rounds.run(known));
                });
            }
            tokio::join!(join_all(following), self.catch_up.run(groups, points, &self.followed));
        })
    }

    pub(crate) async fn answer_peer(&self, kind: Kind, call: &PeerCall) -> Result<Bytes, String> {
        let found = GroupId(call.group).as_inboxes().and_then(|group| self.followed.get_key_value(&group));
        let (group, followed) = found.ok_or_else(|| format!("group {} is not an inbox group", call.group))?;
        if kind == Kind::InboxRoutes {
            return source::answer_peer(&self.groups, *group, &call.payload).await;
        }
        known::answer_peer(followed, self.catch_up.incarnation(), &call.payload).await
    }
}

impl InboxRouteProgress for InboxRoutes {
    fn pending(&self) -> Option<Announced> {
        if self.catch_up.is_done() {
            return None;
        }
        if self.catch_up.serves() {
            let done = self.catch_up.done();
            return Some(Box::pin(async move { timeout(CAUGHT_UP_WITHIN, done).await == Ok(true) }));
        }
        if !self.groups.inboxes_founded() {
            return None;
        }
        // A drained node may still lead a group and publish wills and events. SUBACKs do not wait for it, so it must
        // catch up every time.
        let (groups, points, followed) = (self.groups.clone(), self.points.clone(), self.followed.clone());
        let last = self.catch_up.incarnation();
        Some(Box::pin(
            async move { timeout(CAUGHT_UP_WITHIN, catch_up(&groups, &points, &followed, last)).await.is_ok() },
        ))
    }

    fn known(&self, group: InboxGroup, index: LogIndex) -> Announced {
        let Some(known) = self.known.get(&group) else { return Box::pin(std::future::ready(false)) };
        let reached = known.reach(index);
        Box::pin(async move { timeout(KNOWN_WITHIN, reached).await == Ok(true) })
    }
}
