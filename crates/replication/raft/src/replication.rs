//! The entry point of this crate. Starts and owns the groups, read points, proposers and feed followers.
//!
//! Large public futures are boxed. An `async fn` is compiled where it is awaited, so every dependent crate would
//! otherwise compile most of this crate and openraft again.

mod peer_calls;

use crate::{
    backup::{restore_client::RestoreClient, state_reads::GroupStateReader},
    config::GroupsConfig,
    feed_sink::FeedSink,
    feeds::{Feeds, follower},
    fleets::{client::FleetClient, leader as fleet_leader},
    groups::{
        Groups, Topology, disk_watch, group::GroupError, heartbeats, leadership, maintenance, snapshot_policy,
        stores::AnyStores, term_check::TermCheck,
    },
    hosting::{erasure::ReplicaEraser, inbox_groups, partitions::PartitionHosting},
    identities::client::IdentityClient,
    inboxes::{client::InboxClient, routes::InboxRoutes},
    metrics::Metrics,
    opaque::Opaque,
    reads::{
        presence_reads::PresenceReads, queries::Queries, read_point::ReadPoints, reader::Reader, waiters::FanOutSink,
    },
    retained::client::RetainedClient,
    writes::{
        cluster_client::ClusterClient,
        format_adoption::{self, AdoptionBlocked},
        presence_client::PresenceClient,
    },
};
use futures_util::future::BoxFuture;
use rollcall_contracts::{ClaimEndListener, FeedRoutes, InboxRouteSink, LeaseGate, PeerLinks};
use rollcall_types::{GroupId, NodeId, PartitionId};
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The maximum number of inbox group snapshots that are received concurrently. Each can take minutes, so the value is
/// below the transport's limit on concurrent snapshots, which leaves capacity for partition snapshots.
const INBOX_SNAPSHOT_CONCURRENCY: usize = 3;

/// All Raft groups on this node, and the clients that read and write them.
pub struct Replication {
    groups: Opaque<Arc<Groups>>,
    read_points: Opaque<Arc<ReadPoints>>,
    reader: Opaque<Arc<Reader>>,
    presence: Opaque<Arc<PresenceClient>>,
    retained: Opaque<Arc<RetainedClient>>,
    identities: Opaque<Arc<IdentityClient>>,
    fleets: Opaque<Arc<FleetClient>>,
    inboxes: Opaque<Arc<InboxClient>>,
    queries: Opaque<Arc<Queries>>,
    feeds: Opaque<Arc<Feeds>>,
    inbox_routes: Opaque<Arc<InboxRoutes>>,
    cluster: Opaque<Arc<ClusterClient>>,
    state_reads: Opaque<Arc<GroupStateReader>>,
    restore: Opaque<RestoreClient>,
    hosting: Opaque<Arc<PartitionHosting>>,
    inbox_snapshot_permits: Semaphore,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Replication {
    /// Opens every group placed on this node and starts the background tasks.
    pub fn start(
        me: NodeId,
        topology: Topology,
        AnyStores(store): AnyStores,
        mesh: Arc<dyn PeerLinks>,
        connections: Arc<dyn ClaimEndListener>,
        config: GroupsConfig,
    ) -> BoxFuture<'static, Result<Arc<Self>, GroupError>> {
        Box::pin(async move {
            let groups = Groups::start(me, topology, &*store, mesh, connections, config).await?;
            groups.refresh_restore_flag();

            let metrics = Metrics::new();
            let tasks = TaskTracker::new();
            let stop = CancellationToken::new();
            let (check, run) = TermCheck::new(Arc::clone(&groups));
            tasks.spawn(run_until_stopped(stop.clone(), run));

            let (inbox_check, run) = TermCheck::new(Arc::clone(&groups));
            tasks.spawn(run_until_stopped(stop.clone(), run));

            let read_points = Arc::new(ReadPoints::new(Arc::clone(&groups), check, inbox_check));
            let reader = Arc::new(Reader::new(
                Arc::clone(&groups),
                Arc::clone(&read_points),
                tasks.clone(),
                stop.clone(),
                metrics.clone(),
            ));

            tasks.spawn(run_until_stopped(stop.clone(), snapshot_policy::run(groups.cluster(), groups.config())));
            tasks.spawn(maintenance::watch_cluster_group(Arc::clone(&groups), stop.clone()));
            tasks.spawn(run_until_stopped(stop.clone(), heartbeats::run(Arc::clone(&groups))));
            tasks.spawn(run_until_stopped(stop.clone(), leadership::check_quorums(Arc::clone(&groups))));
            tasks.spawn(run_until_stopped(stop.clone(), disk_watch::run(Arc::clone(&groups), Arc::clone(&store))));
            tasks.spawn(run_until_stopped(stop.clone(), Arc::clone(&groups.clocks).run_save_loop()));

            let eraser = ReplicaEraser::new(&groups, &store, &read_points, |group| group.as_partition().is_some());
            let hosting =
                Arc::new(PartitionHosting { groups: Arc::clone(&groups), store: Arc::clone(&store), eraser, metrics });
            for partition in partitions_to_open(&groups, store.known_groups()) {
                hosting.open(partition).await?;
            }

            tasks.spawn(Arc::clone(&hosting).follow(stop.clone()));
            let eraser = ReplicaEraser::new(&groups, &store, &read_points, |group| group.as_inbox_group().is_some());
            tasks.spawn(inbox_groups::follow(Arc::clone(&groups), store, eraser, stop.clone()));
            tasks.spawn(run_until_stopped(stop.clone(), inbox_groups::monitor(Arc::clone(&groups))));

            let presence = Arc::new(PresenceClient::new(Arc::clone(&groups), Arc::clone(&reader)));
            let retained = Arc::new(RetainedClient::new(Arc::clone(&groups), Arc::clone(&reader)));
            let identities = Arc::new(IdentityClient::new(Arc::clone(&groups), Arc::clone(&reader)));
            let inboxes = Arc::new(InboxClient::new(Arc::clone(&groups), &read_points));

            let cluster = Arc::new(ClusterClient::new(Arc::clone(&groups)));
            tasks.spawn(run_until_stopped(
                stop.clone(),
                format_adoption::run(Arc::clone(&groups), Arc::clone(&cluster)),
            ));

            let state_reads =
                Arc::new(GroupStateReader::new(Arc::clone(&groups), Arc::clone(&read_points), Arc::clone(&reader)));
            let fleets = Arc::new(FleetClient::new(Arc::clone(&groups), Arc::clone(&reader), Arc::clone(&state_reads)));
            tasks.spawn(run_until_stopped(stop.clone(), fleet_leader::run(Arc::clone(&fleets))));

            let restore = RestoreClient::new(Arc::clone(&groups));
            let queries = Arc::new(Queries::new(Arc::clone(&groups), Arc::clone(&reader), stop.clone()));
            let reads = PresenceReads { groups: Arc::clone(&groups), reader: Arc::clone(&reader) };
            let (feeds, confirming) = Feeds::new(Arc::clone(&groups), reads, stop.clone());
            tasks.spawn(run_until_stopped(stop.clone(), confirming));

            let feeds = Arc::new(feeds);
            let inbox_routes = Arc::new(InboxRoutes::new(Arc::clone(&groups), Arc::clone(&read_points)));
            Ok(Arc::new(Replication {
                groups: Opaque::new(groups),
                read_points: Opaque::new(read_points),
                reader: Opaque::new(reader),
                presence: Opaque::new(presence),
                retained: Opaque::new(retained),
                identities: Opaque::new(identities),
                fleets: Opaque::new(fleets),
                inboxes: Opaque::new(inboxes),
                queries: Opaque::new(queries),
                feeds: Opaque::new(feeds),
                inbox_routes: Opaque::new(inbox_routes),
                cluster: Opaque::new(cluster),
                state_reads: Opaque::new(state_reads),
                restore: Opaque::new(restore),
                hosting: Opaque::new(hosting),
                inbox_snapshot_permits: Semaphore::new(INBOX_SNAPSHOT_CONCURRENCY),
                tasks,
                stop,
            }))
        })
    }

    #[must_use]
    pub fn groups(&self) -> &Arc<Groups> {
        &self.groups
    }

    #[must_use]
    pub fn presence(&self) -> &Arc<PresenceClient> {
        &self.presence
    }

    #[must_use]
    pub fn retained(&self) -> &Arc<RetainedClient> {
        &self.retained
    }

    #[must_use]
    pub fn identities(&self) -> &Arc<IdentityClient> {
        &self.identities
    }

    #[must_use]
    pub fn fleets(&self) -> &Arc<FleetClient> {
        &self.fleets
    }

    #[must_use]
    pub fn inboxes(&self) -> &Arc<InboxClient> {
        &self.inboxes
    }

    /// Returns the handler for batch status queries, client lists and client details.
    #[must_use]
    pub fn queries(&self) -> &Arc<Queries> {
        &self.queries
    }

    /// Returns the feeds of all partitions. Readers receive nothing until [`Self::follow_feeds`] is called.
    #[must_use]
    pub fn feeds(&self) -> &Arc<Feeds> {
        &self.feeds
    }

    /// Returns this node's view of the inbox groups' routes. It is not updated until [`Self::follow_inbox_routes`] is
    /// called.
    #[must_use]
    pub fn inbox_routes(&self) -> &Arc<InboxRoutes> {
        &self.inbox_routes
    }

    /// Returns the client that proposes changes to the cluster state.
    #[must_use]
    pub fn cluster(&self) -> &Arc<ClusterClient> {
        &self.cluster
    }

    /// Returns the client that reads the complete state of a group.
    #[must_use]
    pub fn state_reads(&self) -> &GroupStateReader {
        &self.state_reads
    }

    /// Returns the client that proposes the parts of a backup to the partitions.
    #[must_use]
    pub fn restore(&self) -> &RestoreClient {
        &self.restore
    }

    /// Returns the component that issues read points for the groups that this node leads.
    #[must_use]
    pub fn read_points(&self) -> &Arc<ReadPoints> {
        &self.read_points
    }

    /// Waits until the local replica of a partition has applied a read point taken after this call. Returns `false` if
    /// no quorum confirmed a read point in time, or if this node has no replica.
    pub async fn catch_up(&self, partition: PartitionId) -> bool {
        self.reader.catch_up(partition).await
    }

    /// Waits until the local replica of the cluster group has applied a read point taken after this call. The caller
    /// sets the timeout.
    pub fn catch_up_cluster_state(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let point = crate::inboxes::routes::read_point(&self.groups, &self.read_points, GroupId::CLUSTER).await;

            // An error means that the node is shutting down.
            let _ = self.groups.cluster().replica().watch().wait_for(|applied| applied.index >= point.0).await;
        })
    }

    /// Delivers every partition's feed to `sinks` and wakes the queries that wait for a client's status, until
    /// shutdown.
    pub fn follow_feeds(&self, sinks: &[Arc<dyn FeedSink>]) {
        let waiters: Arc<dyn FeedSink> = self.queries.waiters().clone();
        let sink: Arc<dyn FeedSink> = Arc::new(FanOutSink([&[waiters, self.feeds.clone()], sinks].concat()));
        for p in 0..self.groups.topology().partitions {
            let follow = follower::follow(Arc::clone(&self.groups), PartitionId(p), Arc::clone(&sink));
            self.tasks.spawn(run_until_stopped(self.stop.clone(), follow));
        }
    }

    /// Lets the local replicas filter their feeds by `routes`, until shutdown. Otherwise they send all entries.
    pub fn filter_feeds(&self, routes: Arc<dyn FeedRoutes>, lease: Arc<dyn LeaseGate>) {
        for partition in (0..self.groups.topology().partitions).map(PartitionId) {
            let filter = Arc::clone(&self.feeds).run_filter(partition, Arc::clone(&routes), Arc::clone(&lease));
            self.tasks.spawn(run_until_stopped(self.stop.clone(), filter));
        }
    }

    /// Delivers the routes of every inbox group to `sink`, until shutdown.
    pub fn follow_inbox_routes(&self, sink: Arc<dyn InboxRouteSink>) {
        self.tasks.spawn(run_until_stopped(self.stop.clone(), Arc::clone(&self.inbox_routes).run(sink)));
    }

    /// Returns once the cluster has the minimum serving format, and with it the inbox groups. Call it after the cluster
    /// is formed, and before this node registers.
    ///
    /// # Errors
    /// Fails if members of the previous release keep the cluster from adopting it.
    pub fn adopt_serving_format(&self) -> BoxFuture<'_, Result<(), AdoptionBlocked>> {
        Box::pin(format_adoption::adopt_serving_format(&self.groups, &self.cluster, &self.state_reads))
    }

    /// Transfers the leadership of all groups that this node leads, and waits for the new leaders until a timeout.
    pub fn resign_leadership(&self) -> BoxFuture<'_, ()> {
        Box::pin(leadership::resign(&self.groups))
    }

    /// Stops the feed followers, the proposers and the groups.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.presence.shutdown().await;
            self.retained.stop_serving().await;
            self.inboxes.stop_serving().await;
            self.stop.cancel();
            self.tasks.close();

            self.tasks.wait().await;
            inbox_groups::close_all(&self.groups).await;
            self.hosting.close_all().await;
            self.groups.shutdown().await;
        })
    }
}

/// Returns the partitions to open at startup: those placed on this node, and those that have a log on this node. Such a
/// log may still be needed until the cluster state shows that it is not.
fn partitions_to_open(groups: &Groups, known: Vec<GroupId>) -> BTreeSet<PartitionId> {
    let topology = groups.topology();
    let placed = topology.placement.iter().filter(|(_, replicas)| replicas.contains(&groups.me())).map(|(p, _)| *p);
    placed.chain(known.into_iter().filter_map(GroupId::as_partition)).collect()
}

async fn run_until_stopped(stop: CancellationToken, run: impl Future<Output = ()>) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = run => {}
    }
}
