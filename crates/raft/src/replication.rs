//! The whole of this crate as one running thing: groups, read points, proposers, followers, and the answers to peers.
//!
//! What others await of this crate is boxed where it holds much: an `async fn` of a type is compiled where it is awaited,
//! so that every crate above would compile most of this one again, and openraft with it.

use crate::{
    backup::{restore_client::RestoreClient, state_reads::StateReads},
    config::{FORWARD_HOPS_MAX, GroupsConfig, READ_TRY},
    feeds::{
        Feeds,
        follower::{self, FeedSink},
    },
    groups::{
        Groups, Topology, group::GroupError, hosted::HostedInboxes, hosting::Hosting, housekeeping, inbox_hosting,
        leadership, stores::AnyStores,
    },
    inboxes::{client::InboxClient, routes::InboxRoutes},
    metrics::Metrics,
    payload::{self, COMMAND_FORMAT_VERSION},
    reads::{
        displaced,
        presence_reads::PresenceReads,
        queries::Queries,
        read_point::ReadPoints,
        reader::Reader,
        term_check::{self, TermCheck},
        waiters::FanOutSink,
    },
    retained::{client::RetainedClient, queue::retained_reply},
    wire,
    writes::{cluster_client::ClusterClient, inbox_founding, operations, presence_client::PresenceClient},
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use prost::Message;
use rollcall_contracts::{ConnectionEnding, InboxRouteSink, PeerCall, PeerLinks};
use rollcall_proto::{
    ConfirmTermRequest, Kind, KnownStatus, ProposeRequest, ReadFeedRequest, ReadPointRequest, StatusOf, StatusReply,
    StatusRequest,
};
use rollcall_types::{ClientId, GroupId, NodeId, PartitionId};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Most ids in one status request of a peer.
const STATUS_IDS_MAX: usize = 4096;

/// Most snapshots of inbox groups that are received at once. Each may take minutes, so they are fewer than the mesh allows:
/// a partition's must still get through.
const PULLS_MAX: usize = 3;

/// Everything replicated on this node.
pub struct Replication {
    groups: Arc<Groups>,
    points: Arc<ReadPoints>,
    reader: Arc<Reader>,
    presence: Arc<PresenceClient>,
    retained: Arc<RetainedClient>,
    inboxes: Arc<InboxClient>,
    questions: Arc<Queries>,
    feeds: Arc<Feeds>,
    inbox_routes: Arc<InboxRoutes>,
    cluster: Arc<ClusterClient>,
    states: StateReads,
    restore: RestoreClient,
    hosting: Arc<Hosting>,
    pulls: Semaphore,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Replication {
    /// Opens every group placed here and starts what runs beside them.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub fn start(
        me: NodeId,
        topology: Topology,
        AnyStores(store): AnyStores,
        mesh: Arc<dyn PeerLinks>,
        connections: Arc<dyn ConnectionEnding>,
        config: GroupsConfig,
    ) -> BoxFuture<'static, Result<Arc<Self>, GroupError>> {
        Box::pin(async move {
            let groups = Groups::start(me, topology, &*store, mesh, connections, config).await?;
            groups.follow_restore();
            let metrics = Metrics::new();
            let tasks = TaskTracker::new();
            let stop = CancellationToken::new();
            let (check, run) = TermCheck::new(Arc::clone(&groups));
            tasks.spawn(until(stop.clone(), run));
            let (inbox_check, run) = TermCheck::new(Arc::clone(&groups));
            tasks.spawn(until(stop.clone(), run));
            let points = Arc::new(ReadPoints::new(Arc::clone(&groups), check, inbox_check));
            let reader = Arc::new(Reader::new(
                Arc::clone(&groups),
                Arc::clone(&points),
                tasks.clone(),
                stop.clone(),
                metrics.clone(),
            ));
            tasks.spawn(housekeeping::watch_cluster_group(Arc::clone(&groups), stop.clone()));
            tasks.spawn(until(stop.clone(), leadership::check_quorums(Arc::clone(&groups))));
            let hosting = Arc::new(Hosting { groups: Arc::clone(&groups), store: Arc::clone(&store), metrics });
            for partition in present_here(&groups, store.known_groups()) {
                hosting.open(partition).await?;
            }
            tasks.spawn(Arc::clone(&hosting).follow(stop.clone()));
            tasks.spawn(inbox_hosting::follow(Arc::clone(&groups), store, stop.clone()));
            tasks.spawn(until(stop.clone(), inbox_hosting::report(Arc::clone(&groups))));
            let presence = Arc::new(PresenceClient::new(Arc::clone(&groups), Arc::clone(&reader)));
            let retained = Arc::new(RetainedClient::new(Arc::clone(&groups), Arc::clone(&reader)));
            let inboxes = Arc::new(InboxClient::new(Arc::clone(&groups), &points));
            let cluster = Arc::new(ClusterClient::new(Arc::clone(&groups)));
            tasks.spawn(until(stop.clone(), inbox_founding::run(Arc::clone(&groups), Arc::clone(&cluster))));
            let states = StateReads::new(Arc::clone(&groups), Arc::clone(&points), Arc::clone(&reader));
            let restore = RestoreClient::new(Arc::clone(&groups));
            let questions = Arc::new(Queries::new(Arc::clone(&groups), Arc::clone(&reader), stop.clone()));
            let reads = PresenceReads { groups: Arc::clone(&groups), reader: Arc::clone(&reader) };
            let (feeds, confirming) = Feeds::new(Arc::clone(&groups), reads, stop.clone());
            tasks.spawn(until(stop.clone(), confirming));
            let feeds = Arc::new(feeds);
            let inbox_routes = Arc::new(InboxRoutes::new(Arc::clone(&groups), Arc::clone(&points)));
            Ok(Arc::new(Replication {
                groups,
                points,
                reader,
                presence,
                retained,
                inboxes,
                questions,
                feeds,
                inbox_routes,
                cluster,
                states,
                restore,
                hosting,
                pulls: Semaphore::new(PULLS_MAX),
                tasks,
                stop,
            }))
        })
    }

    /// The groups.
    #[must_use]
    pub fn groups(&self) -> &Arc<Groups> {
        &self.groups
    }

    /// The presence store of this node.
    #[must_use]
    pub fn presence(&self) -> &Arc<PresenceClient> {
        &self.presence
    }

    /// The retained messages, from this node.
    #[must_use]
    pub fn retained(&self) -> &Arc<RetainedClient> {
        &self.retained
    }

    /// The inboxes of persistent sessions, from this node.
    #[must_use]
    pub fn inboxes(&self) -> &Arc<InboxClient> {
        &self.inboxes
    }

    /// Larger questions about clients, from this node.
    #[must_use]
    pub fn questions(&self) -> &Arc<Queries> {
        &self.questions
    }

    /// Every partition's feed, for readers on this node; they learn of nothing before [`Self::follow_feeds`].
    #[must_use]
    pub fn feeds(&self) -> &Arc<Feeds> {
        &self.feeds
    }

    /// How far the routes of the inbox groups are followed; not at all before [`Self::follow_inbox_routes`].
    #[must_use]
    pub fn inbox_routes(&self) -> &Arc<InboxRoutes> {
        &self.inbox_routes
    }

    /// Changes of the cluster state.
    #[must_use]
    pub fn cluster(&self) -> &Arc<ClusterClient> {
        &self.cluster
    }

    /// Whole states of groups.
    #[must_use]
    pub fn states(&self) -> &StateReads {
        &self.states
    }

    /// Parts of a backup on their way into partitions.
    #[must_use]
    pub fn restore(&self) -> &RestoreClient {
        &self.restore
    }

    /// Read points of the groups that this node leads.
    #[must_use]
    pub fn points(&self) -> &Arc<ReadPoints> {
        &self.points
    }

    /// Waits until the replica of a partition here stands at a read point taken after this call. `false` when no
    /// quorum confirmed one in time, or there is no replica here.
    pub async fn caught_up(&self, partition: PartitionId) -> bool {
        self.reader.caught_up(partition).await
    }

    /// Follows every partition's feed into `sinks`, and wakes who waits for a client, until shutdown.
    pub fn follow_feeds(&self, sinks: &[Arc<dyn FeedSink>]) {
        let waiters: Arc<dyn FeedSink> = self.questions.waiters().clone();
        let sink: Arc<dyn FeedSink> = Arc::new(FanOutSink([&[waiters, self.feeds.clone()], sinks].concat()));
        for p in 0..self.groups.topology().partitions {
            let follow =
                follower::follow(Arc::clone(&self.groups), PartitionId(p), Arc::clone(&sink), self.stop.clone());
            self.tasks.spawn(follow);
        }
    }

    /// Follows the routes of every inbox group into `sink`, until shutdown.
    pub fn follow_inbox_routes(&self, sink: Arc<dyn InboxRouteSink>) {
        self.tasks.spawn(until(self.stop.clone(), Arc::clone(&self.inbox_routes).run(sink)));
    }

    /// Answers a peer.
    ///
    /// # Errors
    /// A sentence for the peer when the call cannot be read or the group is not here.
    pub fn answer_peer(&self, kind: Kind, call: PeerCall) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            match kind {
                Kind::RaftAppend | Kind::RaftVote | Kind::RaftPreVote | Kind::RaftTransferLeader => {
                    self.handle(call.group)?.receive(kind, &call.payload).await
                }
                Kind::ReadPoint => {
                    let asks = wire::asks(&read::<ReadPointRequest>(call.payload)?);
                    let within = Duration::from_millis(u64::from(call.deadline_ms)).min(READ_TRY);
                    let answers = self.points.answer(call.from, &asks, within).await;
                    written(&wire::read_point_reply(&asks, &answers))
                }
                Kind::ConfirmTerm => {
                    written(&term_check::saved_terms(&self.groups, &read::<ConfirmTermRequest>(call.payload)?))
                }
                Kind::Propose => {
                    let request = forwarded(call.payload)?;
                    let partition = GroupId(call.group).as_partition();
                    let hosted = partition
                        .and_then(|p| self.groups.replica_of(p))
                        .ok_or_else(|| format!("group {} has no replica here", call.group))?;
                    let batch = payload::decode_up_to(COMMAND_FORMAT_VERSION, &request.command);
                    let batch = batch.map_err(|e| e.to_string())?;
                    written(&operations::propose_reply(hosted.proposer.propose(batch).await))
                }
                Kind::RetainedPropose => {
                    let request = forwarded(call.payload)?;
                    let hosted = GroupId(call.group)
                        .as_partition()
                        .and_then(|p| self.groups.replica_of(p))
                        .ok_or_else(|| format!("group {} has no replica here", call.group))?;
                    let batch = payload::decode(&request.command).map_err(|e| e.to_string())?;
                    written(&retained_reply(hosted.proposer.retain(batch).await))
                }
                Kind::RetainedRead => {
                    let partition = GroupId(call.group).as_partition().ok_or("the cluster group retains nothing")?;
                    self.retained.answer_peer(partition, &call.payload).await
                }
                Kind::PresenceRead => {
                    let partition = GroupId(call.group).as_partition().ok_or("the cluster group has no clients")?;
                    self.questions.answer_peer(partition, &call.payload).await
                }
                Kind::InboxPropose | Kind::InboxRead => self.inboxes.answer_peer(kind, call).await,
                Kind::ClaimEnded => displaced::answer_peer(&self.groups, &read(call.payload)?),
                Kind::State => self.states.answer_peer(call.from, call.group, &call.payload).await,
                Kind::Restore => written(&self.restore.answer_peer(call.group, &forwarded(call.payload)?).await?),
                Kind::ClusterPropose => written(&self.cluster.answer_peer(&forwarded(call.payload)?).await?),
                Kind::InboxPull => self
                    .inboxes_here(call.group)?
                    .messages()
                    .answer_pull(&call.payload)
                    .await
                    .map_err(|e| e.to_string()),
                Kind::InboxRoutes | Kind::InboxRoutesKnown => self.inbox_routes.answer_peer(kind, &call).await,
                Kind::ReadFeed => {
                    let partition = GroupId(call.group).as_partition().ok_or("the cluster group has no feed")?;
                    let request = read::<ReadFeedRequest>(call.payload)?;
                    written(&follower::answer_peer(&self.groups, partition, &request).await?)
                }
                Kind::Status => written(&self.statuses(read::<StatusRequest>(call.payload)?).await?),
                other => Err(format!("{other:?} is not answered here")),
            }
        })
    }

    /// Installs a snapshot that a leader sent, or takes a state that this node asked for.
    ///
    /// # Errors
    /// A sentence for the leader.
    pub fn answer_snapshot<'a>(
        &'a self,
        group: u32,
        head: &'a [u8],
        data: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            if let Some(taken) = self.states.take(head, data.clone()) {
                return taken;
            }
            if GroupId(group).as_inboxes().is_none() {
                return self.handle(group)?.receive_snapshot(head, data).await;
            }
            let hosted = self.inboxes_here(group)?;
            let _turn = self.pulls.try_acquire().map_err(|_| "other inbox groups are pulling their messages")?;
            hosted.messages().receive_snapshot(hosted.handle(), &**self.groups.mesh(), head, data).await
        })
    }

    /// Status questions that a peer without a replica passes on: asked here as this node's own.
    async fn statuses(&self, request: StatusRequest) -> Result<StatusReply, String> {
        if request.client_ids.len() > STATUS_IDS_MAX {
            return Err(format!("more than {STATUS_IDS_MAX} ids in one request"));
        }
        let answers = join_all(request.client_ids.iter().map(|id| async move {
            let client_id = ClientId::new(id).ok()?;
            // Answered from here or not at all, so that no question circles.
            self.groups.answering_replica_of(self.groups.partition_of(&client_id))?;
            let answer = self.reader.status(client_id).await.ok()?;
            Some(answer)
        }))
        .await;
        let topology = self.groups.topology();
        let answers = answers
            .into_iter()
            .map(|known| StatusOf {
                known: known.map(|answer| KnownStatus {
                    online: answer.online,
                    partition: u32::from(answer.partition.0),
                    index: answer.index.0,
                    epoch: answer.epoch.map(|e| e.0),
                    node: answer
                        .node
                        .and_then(|name| topology.names.iter().find(|(_, n)| **n == name).map(|(id, _)| id.0)),
                }),
            })
            .collect();
        Ok(StatusReply { answers })
    }

    fn inboxes_here(&self, group: u32) -> Result<Arc<HostedInboxes>, String> {
        let hosted = GroupId(group).as_inboxes().and_then(|group| self.groups.inbox_replica(group));
        hosted.ok_or_else(|| format!("group {group} has no replica here"))
    }

    fn handle(&self, group: u32) -> Result<Arc<crate::groups::group::GroupHandle>, String> {
        self.groups.handle(GroupId(group)).ok_or_else(|| format!("group {group} has no replica here"))
    }

    /// Founds the inbox groups now, if all members are ready for them. Otherwise the cluster group's leader does, once they are.
    pub fn found_inboxes(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(why) = inbox_founding::found(&self.groups, &self.cluster).await {
                tracing::info!(%why, "persistent sessions are not replicated yet");
            }
        })
    }

    /// Hands over what this node leads, and waits a bounded time for others to lead.
    pub fn hand_leadership_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(leadership::resign(&self.groups))
    }

    /// Ends everything: followers, proposers, groups.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.presence.shutdown().await;
            self.retained.end().await;
            self.inboxes.end().await;
            self.stop.cancel();
            self.tasks.close();
            self.tasks.wait().await;
            inbox_hosting::close_all(&self.groups).await;
            self.hosting.close_all().await;
            self.groups.shutdown().await;
        })
    }
}

/// The partitions to open at the start: those placed here as far as is known, and those that have a log here, which may
/// be needed until the cluster state says otherwise.
fn present_here(groups: &Groups, known: Vec<GroupId>) -> BTreeSet<PartitionId> {
    let topology = groups.topology();
    let placed = topology.placement.iter().filter(|(_, replicas)| replicas.contains(&groups.me())).map(|(p, _)| *p);
    placed.chain(known.into_iter().filter_map(GroupId::as_partition)).collect()
}

async fn until(stop: CancellationToken, run: impl Future<Output = ()>) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = run => {}
    }
}

fn read<M: Message + Default>(payload: Bytes) -> Result<M, String> {
    M::decode(payload).map_err(|e| e.to_string())
}

/// A proposal of a peer. It is answered here or refused with the leader's name, never passed on, so that none circles.
fn forwarded(payload: Bytes) -> Result<ProposeRequest, String> {
    let request = read::<ProposeRequest>(payload)?;
    if request.hops > FORWARD_HOPS_MAX {
        return Err(format!("forwarded {} times, at most {FORWARD_HOPS_MAX} is allowed", request.hops));
    }
    Ok(request)
}

fn written<M: Message>(message: &M) -> Result<Bytes, String> {
    Ok(Bytes::from(message.encode_to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_that_was_forwarded_too_often_is_refused() {
        let request = |hops| Bytes::from(ProposeRequest { hops, command: Bytes::new() }.encode_to_vec());
        assert!(forwarded(request(FORWARD_HOPS_MAX)).is_ok());
        assert!(forwarded(request(FORWARD_HOPS_MAX + 1)).is_err_and(|e| e.contains("forwarded 2 times")));
    }
}
