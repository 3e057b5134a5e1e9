//! The whole of this crate as one running thing: groups, read points, proposers, and followers.
//!
//! What others await of this crate is boxed where it holds much: an `async fn` of a type is compiled where it is awaited,
//! so that every crate above would compile most of this one again, and openraft with it.

mod answers;

use crate::{
    backup::{restore_client::RestoreClient, state_reads::StateReads},
    config::GroupsConfig,
    feeds::{
        Feeds,
        follower::{self, FeedSink},
    },
    groups::{
        Groups, Topology, disk_watch, erasure::Eraser, group::GroupError, hosting::Hosting, housekeeping,
        inbox_hosting, leadership, stores::AnyStores,
    },
    inboxes::{client::InboxClient, routes::InboxRoutes},
    metrics::Metrics,
    reads::{
        presence_reads::PresenceReads, queries::Queries, read_point::ReadPoints, reader::Reader, term_check::TermCheck,
        waiters::FanOutSink,
    },
    retained::client::RetainedClient,
    writes::{cluster_client::ClusterClient, format_adoption, presence_client::PresenceClient},
};
use futures_util::future::BoxFuture;
use rollcall_contracts::{ConnectionEnding, InboxRouteSink, PeerLinks};
use rollcall_types::{GroupId, NodeId, PartitionId};
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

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
            tasks.spawn(until(stop.clone(), disk_watch::run(Arc::clone(&groups), Arc::clone(&store))));
            tasks.spawn(until(stop.clone(), Arc::clone(&groups.clocks).keep_saved()));
            let eraser = Eraser::new(&groups, &store, &points, |group| group.as_partition().is_some());
            let hosting = Arc::new(Hosting { groups: Arc::clone(&groups), store: Arc::clone(&store), eraser, metrics });
            for partition in present_here(&groups, store.known_groups()) {
                hosting.open(partition).await?;
            }
            tasks.spawn(Arc::clone(&hosting).follow(stop.clone()));
            let eraser = Eraser::new(&groups, &store, &points, |group| group.as_inboxes().is_some());
            tasks.spawn(inbox_hosting::follow(Arc::clone(&groups), store, eraser, stop.clone()));
            tasks.spawn(until(stop.clone(), inbox_hosting::report(Arc::clone(&groups))));
            let presence = Arc::new(PresenceClient::new(Arc::clone(&groups), Arc::clone(&reader)));
            let retained = Arc::new(RetainedClient::new(Arc::clone(&groups), Arc::clone(&reader)));
            let inboxes = Arc::new(InboxClient::new(Arc::clone(&groups), &points));
            let cluster = Arc::new(ClusterClient::new(Arc::clone(&groups)));
            tasks.spawn(until(stop.clone(), format_adoption::run(Arc::clone(&groups), Arc::clone(&cluster))));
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

    /// Creates the inbox groups and adopts the newest format, if all members agree. Otherwise the cluster group's leader retries.
    pub fn found_inboxes(&self) -> BoxFuture<'_, ()> {
        Box::pin(format_adoption::attempt_all(&self.groups, &self.cluster))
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
