//! Gives any node access to the inbox groups. Operations go through the send queues of the serving incarnation, and
//! queries go to a replica.

use crate::{
    groups::Groups,
    inboxes::{lane::Lane, reads::InboxReads, rounds::Rounds, steps},
    payload::SECTIONS_FORMAT_VERSION,
    reads::read_point::ReadPoints,
};
use arc_swap::ArcSwapOption;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use rollcall_contracts::{Fetched, InboxError, InboxLog, PeerCall, Proposed, Room, mutants::Mutant};
use rollcall_inbox::{Answer, Ask, Changed, Housekeeping, InboxState, Operation, Outcome, Query, Queued};
use rollcall_proto::Kind;
use rollcall_types::{ClientId, ClusterTime, GroupId, InboxGroup, Incarnation, LogIndex, Owner};
use std::{sync::Arc, time::Duration};
use tokio::sync::oneshot;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Implements [`InboxLog`] on top of the Raft groups.
pub struct InboxClient {
    groups: Arc<Groups>,
    reads: Vec<InboxReads>,
    serving: ArcSwapOption<Serving>,
}

/// The send queues of the incarnation that currently serves clients.
struct Serving {
    incarnation: Incarnation,
    lanes: Vec<Arc<Lane>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl InboxClient {
    pub(crate) fn new(groups: Arc<Groups>, points: &Arc<ReadPoints>) -> Self {
        let reads = InboxGroup::all(groups.topology().partitions)
            .map(|group| InboxReads::new(Arc::clone(&groups), Arc::clone(points), group))
            .collect();
        InboxClient { groups, reads, serving: ArcSwapOption::empty() }
    }

    /// Starts the send queues for a new incarnation.
    pub fn begin(&self, owner: Owner) {
        let (stop, tasks, rounds) = (CancellationToken::new(), TaskTracker::new(), Arc::new(Rounds::new()));
        let open = |group| {
            let lane = Arc::new(Lane::new(Arc::clone(&rounds)));
            tasks.spawn(Arc::clone(&lane).run(Arc::clone(&self.groups), group, owner, stop.clone()));
            lane
        };
        let lanes = self.groups().into_iter().map(open).collect();
        tasks.close();
        self.serving.store(Some(Arc::new(Serving { incarnation: owner.incarnation, lanes, stop, tasks })));
    }

    /// Waits until all queued operations have completed. Returns false on timeout.
    pub async fn settled(&self, within: Duration) -> bool {
        let lanes = self.serving.load().as_ref().map(|serving| serving.lanes.clone()).unwrap_or_default();
        tokio::time::timeout(within, join_all(lanes.into_iter().map(|lane| lane.until(Lane::is_empty)))).await.is_ok()
    }

    /// Stops the incarnation's send queues. Queued operations fail, and operations in flight have an unknown outcome.
    pub async fn end(&self) {
        if let Some(serving) = self.serving.swap(None) {
            serving.stop.cancel();
            serving.tasks.wait().await;
        }
    }

    /// Handles a proposal or a read request from a peer.
    pub(crate) async fn answer_peer(&self, kind: Kind, call: PeerCall) -> Result<Bytes, String> {
        let unknown = || format!("group {} is not an inbox group", call.group);
        let group = GroupId(call.group).as_inboxes().ok_or_else(unknown)?;
        if kind == Kind::InboxPropose {
            return steps::answer_peer(&self.groups, group, &call.payload).await;
        }
        self.reads(group).map_err(|_| unknown())?.answer_peer(call.from, &call.payload).await
    }

    fn reads(&self, group: InboxGroup) -> Result<&InboxReads, InboxError> {
        self.reads.get(usize::from(group.0)).ok_or(InboxError::Unavailable)
    }
}

#[async_trait]
impl InboxLog for InboxClient {
    fn groups(&self) -> Vec<InboxGroup> {
        InboxGroup::all(self.groups.topology().partitions).collect()
    }

    fn is_founded(&self) -> bool {
        self.groups.inboxes_founded()
    }

    fn has_format_7(&self) -> bool {
        self.groups.writes(SECTIONS_FORMAT_VERSION)
    }

    fn group_of(&self, client_id: &ClientId) -> InboxGroup {
        InboxGroup::of(self.groups.partition_of(client_id))
    }

    fn propose(&self, group: InboxGroup, incarnation: Incarnation, operation: Operation) -> Proposed {
        let is_early = Mutant::PublishAcknowledgedBeforeCommit.is_on() && matches!(operation, Operation::Publish(_));
        let (reply, outcome) = oneshot::channel();
        if let Some(serving) = self.serving.load().as_ref().filter(|serving| serving.incarnation == incarnation)
            && let Some(lane) = serving.lanes.get(usize::from(group.0))
        {
            lane.push(operation, reply);
        }
        if is_early {
            return Box::pin(async { Ok(Outcome::Queued(Queued { inboxes: 1, ..Queued::default() })) });
        }
        Box::pin(async { outcome.await.unwrap_or(Err(InboxError::NotServing)) })
    }

    fn room(&self, group: InboxGroup) -> Option<Room> {
        let serving = self.serving.load();
        let lane = serving.as_ref()?.lanes.get(usize::from(group.0)).filter(|lane| !lane.has_room())?;
        Some(Box::pin(Arc::clone(lane).until(Lane::has_room)))
    }

    async fn housekeep(&self, group: InboxGroup, step: Housekeeping) -> Result<Outcome, InboxError> {
        steps::housekeep(&self.groups, group, step).await.ok_or(InboxError::Unavailable)
    }

    async fn read(&self, group: InboxGroup, at_least: LogIndex, asks: Vec<Ask>) -> Result<Vec<Fetched>, InboxError> {
        self.reads(group)?.read(at_least, asks).await.ok_or(InboxError::Unavailable)
    }

    async fn changed(&self, group: InboxGroup, after: LogIndex) -> Result<Changed, InboxError> {
        self.reads(group)?.changed(after).await.ok_or(InboxError::Unavailable)
    }

    async fn query(&self, group: InboxGroup, query: Query) -> Result<(LogIndex, Answer), InboxError> {
        self.reads(group)?.query(query).await.ok_or(InboxError::Unavailable)
    }

    fn peek(&self, group: InboxGroup, query: &Query) -> Option<Answer> {
        self.reads(group).ok()?.peek(query)
    }

    async fn flush(&self) {
        let lanes = self.serving.load().as_ref().map(|serving| serving.lanes.clone()).unwrap_or_default();
        let behind_the_rest = |lane: &Arc<Lane>| {
            let (reply, outcome) = oneshot::channel();
            lane.push(Operation::Progress(Vec::new()), reply);
            outcome
        };
        let outcomes: Vec<_> = lanes.iter().filter(|lane| !lane.is_empty()).map(behind_the_rest).collect();
        join_all(outcomes).await;
    }

    fn look_if_leader(&self, group: InboxGroup, look: &mut dyn FnMut(&InboxState, ClusterTime)) {
        let Some(hosted) = self.groups.inbox_replica(group) else { return };
        // Until a leader has applied an entry of its own term, its state may lack entries that earlier leaders
        // committed.
        if hosted.handle().is_active() && hosted.handle().leading_term() == Some(hosted.replica().position().term) {
            let now = hosted.replica().now();
            look(&hosted.replica().read().state.state, now);
        }
    }
}
