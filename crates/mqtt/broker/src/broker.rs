//! Creates the broker's components and wires them together.

use crate::{
    access::{AccessEnforcer, refresh::LoginRefreshes},
    calls::Calls,
    conditions::ConditionEvaluator,
    config::BrokerConfig,
    connect::{
        Connector,
        authorize::{ConnectAuthorizer, client_id::ClientIdSelector},
        auto_subscribe::AutoSubscriber,
        inbox::InboxAttacher,
    },
    connection::sockets::Sockets,
    data_plane::HttpDataPlane,
    delivery::{LocalDelivery, shared::SharedDispatcher},
    dependencies::{Connections, Dependencies, Extensions},
    diagnostics::{closed_connections::ClosedConnections, packet_traces::PacketTraces, refusals::RefusalLog},
    drain::{Drainer, shedding::Shedder},
    enrichment::Enricher,
    events::Events,
    export_flush::ExportFlush,
    inbox_tasks::{maintenance::GroupMaintainer, reader::InboxReader, shared_lag::SharedLag},
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    local_admin::{CredentialParts, LocalAdmin},
    locations::Locator,
    member_loads::MemberLoads,
    metrics::{ExportAccounting, Metrics},
    overload::OverloadControl,
    peer_server::PeerServer,
    peers::PeerClient,
    publish::{
        Publisher, full_queues::QueueCheck, inbox_writer::InboxWriter, point_to_point::PointToPoint,
        slow_subscribers::SlowSubscribers,
    },
    reconcile::Reconciler,
    resources::Resources,
    retained::Retained,
    session_events::SessionEvents,
    session_limits::SessionLimits,
    sessions::{Sessions, claim_updates::ClaimTracker},
    subscribe::{SubscribeHandler, ended_shares::ShareCleanup, server_side::ServerSubscriber},
    subscriptions::Subscriptions,
    system_topics::SystemTopics,
    traces::TraceLog,
    wills::Wills,
};
use rollcall_contracts::{LeaseGate, LossLedger};
use rollcall_export::{ExportConfig, Exporter};
use rollcall_resources::TopicMetricKind;
use std::{fmt, sync::Arc};
use tokio_util::task::TaskTracker;

/// The components of one node's broker. This type has no logic of its own: callers use the components directly.
pub struct Broker {
    pub lease: Arc<dyn LeaseGate>,
    pub losses: Arc<LossLedger>,
    pub sockets: Arc<Sockets>,
    pub connections: Connections,
    pub session_events: Arc<SessionEvents>,
    pub limits: Arc<InstanceLimits>,
    pub session_limits: Arc<SessionLimits>,
    pub overload: Arc<OverloadControl>,
    pub delivery: Arc<LocalDelivery>,
    pub shared: Arc<SharedDispatcher>,
    pub sessions: Arc<Sessions>,
    pub claims: Arc<ClaimTracker>,
    pub system_topics: Arc<SystemTopics>,
    pub retained: Arc<Retained>,
    pub point_to_point: Arc<PointToPoint>,
    pub publisher: Arc<Publisher>,
    pub slow_subscribers: SlowSubscribers,
    pub wills: Arc<Wills>,
    pub events: Arc<Events>,
    pub access: Arc<AccessEnforcer>,
    pub subscriber: Arc<SubscribeHandler>,
    pub shared_lag: Arc<SharedLag>,
    pub authorizer: Arc<ConnectAuthorizer>,
    pub connector: Arc<Connector>,
    pub admin: Arc<LocalAdmin>,
    pub refusals: Arc<RefusalLog>,
    pub packet_traces: Arc<PacketTraces>,
    pub data_plane: Arc<HttpDataPlane>,
    pub peer_server: Arc<PeerServer>,
    pub exporter: Arc<Exporter>,
    pub export_flush: ExportFlush,
    pub traces: Arc<TraceLog>,
    pub drainer: Arc<Drainer>,
    pub shedder: Shedder,
    pub reconciler: Arc<Reconciler>,
    locator: Arc<Locator>,
    inbox_reader: Arc<InboxReader>,
    inbox_maintenance: Arc<GroupMaintainer>,
    member_loads: MemberLoads,
}

impl Broker {
    #[must_use]
    pub fn new(config: BrokerConfig, dependencies: Dependencies, extensions: Extensions) -> Arc<Self> {
        let Dependencies { store, lease, admission, peers, connections } = dependencies;
        let Extensions {
            routes,
            inboxes: inbox_log,
            retained: retained_store,
            owners,
            session_links,
            authenticators,
            resources: catalog,
            scale_out,
            identities,
            files,
            memory,
        } = extensions;

        let losses = inbox_log.as_ref().map_or_else(Arc::default, |log| log.losses());
        let config = Arc::new(config);
        let metrics = Arc::new(Metrics::new(losses.clone()));
        let counted = Arc::clone(&metrics);
        catalog.listen::<TopicMetricKind>(move |filters| counted.topics.set_filters(filters));

        let node_name = config.node_name.clone();
        let cluster_id = config.cluster_id.clone();
        let export_config =
            ExportConfig { node_name, cluster_id, via_key: config.via_key, spool_bytes: config.spool_bytes };
        let accounting = Box::new(ExportAccounting(admission.clone(), metrics.clone()));
        let exporter = Exporter::new(export_config, accounting, inbox_log.clone(), &catalog);

        let peer_client = PeerClient { links: session_links };
        let resources = Resources {
            traces: Arc::new(TraceLog::new(peer_client.clone(), config.trace_steps)),
            refusals: Arc::new(RefusalLog::new(peer_client.clone())),
            closed_connections: Arc::new(ClosedConnections::new()),
            packet_traces: Arc::default(),
            sockets: Arc::new(Sockets::new(lease.clone(), metrics.clone(), files.clone())),
            subscriptions: Arc::new(Subscriptions::new(&config, routes, scale_out.clone())),
            evaluator: Arc::new(ConditionEvaluator::new()),
            enricher: Arc::new(Enricher::new(catalog.watch(), metrics.clone(), &config.node_name)),
            exporter: Arc::new(exporter),
            session_limits: Arc::new(SessionLimits::new(&config, catalog.watch())),
            config,
            metrics,
            store,
            scale_out,
            lease,
            admission,
            peers,
            owners,
            peer_client,
            registry: connections.0.clone(),
            expiries: Arc::default(),
            queue_memory: Arc::default(),
            session_tasks: TaskTracker::new(),
            publish_tasks: TaskTracker::new(),
        };

        let session_events = SessionEvents::new(&resources);
        let inboxes = Inboxes::new(&resources, &session_events, inbox_log);
        let limits = InstanceLimits::new(&resources, &inboxes);
        let overload = OverloadControl::new(&resources, &inboxes, files, memory);
        let delivery = LocalDelivery::new(&resources, &session_events);
        let shared = SharedDispatcher::new(&resources, &inboxes, &delivery);
        let sessions = Sessions::new(&resources, &session_events, &inboxes, &limits, &shared);

        let claims = Arc::new(ClaimTracker::default());
        let system_topics =
            SystemTopics::new(&resources, &limits, &delivery, &sessions, &inboxes, retained_store.clone());
        let retained = Retained::new(&resources, &delivery, &system_topics, retained_store);
        let inbox_writer = InboxWriter::new(&resources, &inboxes, &shared);

        let queue_check = QueueCheck::new(&resources, &inboxes);
        let point_to_point = PointToPoint::new(&resources, &delivery, &inboxes);
        let locator = Locator::new(&resources, &connections.1);
        let publisher = Publisher::new(
            &resources,
            &inboxes,
            &delivery,
            &shared,
            &retained,
            &inbox_writer,
            &queue_check,
            &point_to_point,
            &locator,
        );

        let slow_subscribers = SlowSubscribers::new(&resources, &inboxes);
        let wills = Wills::new(&resources, &inboxes, &delivery, &shared, &claims, &retained, &publisher);
        let events = Events::new(&resources, &session_events, &delivery, &shared, &inbox_writer);
        let access = AccessEnforcer::new(&resources, &session_events, &inboxes, &limits, &sessions);

        let share_cleanup = ShareCleanup::new(&resources, &inboxes);
        let subscriber = SubscribeHandler::new(
            &resources,
            &session_events,
            &inboxes,
            &limits,
            &sessions,
            &retained,
            &access,
            &share_cleanup,
            &wills.new_routes,
            &delivery.unrouted,
        );

        let server_subscriber = ServerSubscriber::new(&subscriber, &retained);
        let auto_subscriber = AutoSubscriber::new(&resources, catalog.watch(), &server_subscriber);
        let inbox_reader = InboxReader::new(&resources, &inboxes, &delivery, &sessions);
        let inbox_maintenance = GroupMaintainer::new(&resources, &session_events, &inboxes, &shared);
        let shared_lag = SharedLag::new(&resources, &inboxes);
        let client_ids = ClientIdSelector::new(catalog.watch());
        let authorizer = ConnectAuthorizer::new(&resources, &limits, authenticators, identities.clone(), client_ids);

        let attacher = InboxAttacher::new(
            &resources,
            &session_events,
            &inboxes,
            &limits,
            &sessions,
            &retained,
            &inbox_reader,
            &wills.catch_up,
        );

        let connector = Connector::new(
            &resources,
            &inboxes,
            &limits,
            &sessions,
            &wills,
            &access,
            &authorizer,
            &attacher,
            &auto_subscriber,
            &shared,
            &overload,
            &delivery,
        );

        let refreshes = LoginRefreshes::new(&resources, &access, &wills);
        let credentials = CredentialParts { refreshes, access: access.clone(), identities };
        let admin = LocalAdmin::new(&resources, &inboxes, &limits, &sessions, &retained, &subscriber, credentials);
        let calls = Calls::new(&resources, &locator);
        let data_plane = HttpDataPlane::new(&resources, &publisher, &calls);
        let peer_server = PeerServer::new(&resources, &inboxes, &wills, &connector.coordinator, &admin, &calls);

        let drainer = Drainer::new(&resources);
        let shedder = Shedder::new(&resources, &drainer);
        let reconciler = Reconciler::new(&resources, &events);

        let member_loads = MemberLoads::new(&resources, &inboxes);
        let export_flush = ExportFlush::new(&resources);
        let Resources { lease, sockets, exporter, traces, refusals, packet_traces, session_limits, .. } = resources;
        Arc::new(Broker {
            losses,
            lease,
            sockets,
            exporter,
            export_flush,
            traces,
            connections,
            session_events,
            limits,
            session_limits,
            overload,
            delivery,
            shared,
            sessions,
            claims,
            system_topics,
            retained,
            point_to_point,
            publisher,
            slow_subscribers,
            wills,
            events,
            access,
            subscriber,
            shared_lag,
            authorizer,
            connector,
            admin,
            refusals,
            packet_traces,
            data_plane,
            peer_server,
            drainer,
            shedder,
            reconciler,
            locator,
            inbox_reader,
            inbox_maintenance,
            member_loads,
        })
    }

    /// Runs the client lookups, the inbox readers of this node's connections, the maintenance of the inbox groups that
    /// this node leads and the requests for the loads of shared subscriptions, until the future is dropped.
    pub async fn run_inbox_tasks(self: Arc<Self>) {
        let _lookups = self.locator.spawn_tasks();
        let _readers = self.inbox_reader.spawn_tasks();
        tokio::join!(self.inbox_maintenance.run(), self.member_loads.run());
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker").field("connections", &self.sockets.count()).finish_non_exhaustive()
    }
}
