//! Every node follows the routes of every inbox group, so that it knows which groups want a message.
//!
//! Two rules keep a node from acknowledging a message without a group that wants it. A SUBACK waits until all registered nodes
//! have followed its entry (`known.rs`). A node that registers later catches up with a read point first (`catch_up.rs`).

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

/// Longest wait of a message for this node to catch up.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);
/// Longest wait for all nodes: enough to count a silent one out under the longest lease, across an election.
const KNOWN_WITHIN: Duration = Duration::from_secs(60);

/// How far this node and the others have followed the routes of the inbox groups.
pub struct InboxRoutes {
    groups: Arc<Groups>,
    points: Arc<ReadPoints>,
    catch_up: CatchUp,
    /// By this node.
    followed: Arc<BTreeMap<InboxGroup, Progress>>,
    /// By all nodes.
    known: BTreeMap<InboxGroup, Progress>,
}

impl InboxRoutes {
    pub(crate) fn new(groups: Arc<Groups>, points: Arc<ReadPoints>) -> Self {
        let partitions = groups.topology().partitions;
        let of_each = || InboxGroup::all(partitions).map(|group| (group, Progress::default())).collect();
        InboxRoutes { groups, points, catch_up: CatchUp::default(), followed: Arc::new(of_each()), known: of_each() }
    }

    /// A serving term begins: its registration is committed, and it has no lease yet.
    pub fn begin(&self, incarnation: Incarnation) {
        self.catch_up.begin(incarnation);
    }

    /// The term is over. No SUBACK waits for this node any more.
    pub fn end(&self) {
        self.catch_up.end();
    }

    /// Follows all groups from their founding on. Never ends.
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
        let (group, followed) = found.ok_or_else(|| format!("group {} has no inboxes", call.group))?;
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
        // A drained node may lead a group, and spread wills and events. No SUBACK waits for it, so it catches up each time.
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
