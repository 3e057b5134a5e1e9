//! The broker of one node: its parts, and what others ask of it.

use crate::{
    BrokerConfig, ClosingSignal, Connection, Connections, Dependencies, Extensions, OpenSocket,
    away::Away,
    connect::{
        displaced_wills::DisplacedWills, expiry::Expiries, flapping::FlappingLimit, registry::Registry,
        sockets::Sockets,
    },
    events::{SessionEvents, gaps::EventGaps, system_topics::SystemTopics},
    inboxes::Inboxes,
    instance_limits::InstanceLimits,
    metrics::{DropReason, Metrics},
    publish::{backpressure::Slow, full_queues::OverflowWarnings, rate_wait::Lines, redispatch::Orphans},
    reconcile::Suspects,
    refusals::RefusedLately,
    retained::Retained,
    sessions::{claim_updates::ClaimUpdates, store::SessionStore},
    subscriptions::{Subscriptions, shared_lag::NamedGroups},
};
use parking_lot::Mutex;
use rollcall_contracts::{
    Admission, CapacityLimit, ConnectionEnding, DeliveryTarget, EndingKind, EnhancedAuthenticator, EventProgress,
    LeaseGate, NodeDelivery, OwnerLinks, PartTaken, PeerPublisher, PresenceStore, Recorded, SessionLinks,
};
use rollcall_session::{Order, QueueMemory};
use rollcall_types::{ClientId, DisconnectReason, Epoch, Message};
use std::{
    fmt,
    hash::{BuildHasher as _, RandomState},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

/// The shell around the sessions of this node. Shared by listeners, the presence store and the mesh.
pub struct Broker {
    pub(crate) config: BrokerConfig,
    pub(crate) store: Arc<dyn PresenceStore>,
    pub(crate) lease: Arc<dyn LeaseGate>,
    pub(crate) admission: Arc<dyn Admission>,
    pub(crate) peers: Arc<dyn PeerPublisher>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) sessions: Arc<dyn SessionStore>,
    pub(crate) sockets: Arc<Sockets>,
    pub(crate) flapping: FlappingLimit,
    pub(crate) takeovers: FlappingLimit,
    pub(crate) contention_log_limit: FlappingLimit,
    pub(crate) limits: InstanceLimits,
    pub(crate) away: Away,
    pub(crate) suspects: Suspects,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) draining: AtomicBool,
    pub(crate) elsewhere: Mutex<Option<Arc<str>>>,
    pub(crate) connects_under_way: AtomicUsize,
    pub(crate) next_number: AtomicU64,
    /// Numbers of messages, from a place chosen by chance, so that those of different nodes do not meet.
    pub(crate) next_message: AtomicU64,
    /// What waits for clients that are away or slow.
    pub(crate) memory: Arc<QueueMemory>,
    pub(crate) inboxes: Inboxes,
    pub(crate) retained: Retained,
    pub(crate) owners: Option<Arc<dyn OwnerLinks>>,
    pub(crate) authenticators: Vec<Arc<dyn EnhancedAuthenticator>>,
    pub(crate) session_links: Option<Arc<dyn SessionLinks>>,
    pub(crate) event_progress: Option<Arc<dyn EventProgress>>,
    pub(crate) claim_updates: ClaimUpdates,
    /// Sessions on their way here, at most one for each CONNECT under way, and those being discarded.
    pub(crate) handovers: TaskTracker,
    /// A session of this node goes on at another one.
    pub(crate) moved_away: Notify,
    /// Messages of publishers without a connection whose verdict is not in, as many as the edge lets in at once.
    pub(crate) publishes: TaskTracker,
    pub(crate) system_topics: SystemTopics,
    pub(crate) overflow_warnings: OverflowWarnings,
    pub(crate) orphans: Orphans,
    pub(crate) named_groups: NamedGroups,
    pub(crate) session_events: SessionEvents,
    pub(crate) lines: Lines,
    pub(crate) event_gaps: EventGaps,
    pub(crate) expiries: Arc<Expiries>,
    pub(crate) refused_lately: RefusedLately,
    pub(crate) displaced_wills: DisplacedWills,
}

impl Broker {
    /// A broker that nobody is connected to.
    #[must_use]
    pub fn new(config: BrokerConfig, dependencies: Dependencies, extensions: Extensions) -> Arc<Self> {
        let Dependencies { store, lease, admission, peers, sessions, connections } = dependencies;
        let Extensions { routes, inboxes, retained, owners, session_links, event_progress, authenticators } =
            extensions;
        let metrics = Arc::new(Metrics::new());
        let subscriptions = Subscriptions::new(config.shared_strategy, routes);
        Arc::new(Broker {
            config,
            store,
            lease,
            admission,
            peers,
            registry: connections.0,
            subscriptions,
            sessions,
            sockets: Arc::new(Sockets::new(metrics.clone())),
            flapping: FlappingLimit::default(),
            takeovers: FlappingLimit::default(),
            contention_log_limit: FlappingLimit::default(),
            limits: InstanceLimits::default(),
            suspects: Suspects::default(),
            metrics,
            draining: AtomicBool::new(false),
            elsewhere: Mutex::default(),
            connects_under_way: AtomicUsize::new(0),
            next_number: AtomicU64::new(0),
            next_message: AtomicU64::new(RandomState::new().hash_one(())),
            memory: Arc::default(),
            inboxes: Inboxes::new(inboxes),
            retained: Retained::new(retained),
            owners,
            authenticators,
            session_links,
            event_progress,
            claim_updates: ClaimUpdates::default(),
            handovers: TaskTracker::new(),
            moved_away: Notify::new(),
            publishes: TaskTracker::new(),
            system_topics: SystemTopics::default(),
            overflow_warnings: OverflowWarnings::default(),
            orphans: Orphans::default(),
            named_groups: NamedGroups::default(),
            away: Away::default(),
            session_events: SessionEvents::default(),
            lines: Lines::default(),
            event_gaps: EventGaps::default(),
            expiries: Arc::default(),
            refused_lately: RefusedLately::default(),
            displaced_wills: DisplacedWills::default(),
        })
    }

    /// The lease that the gate asks.
    #[must_use]
    pub fn lease(&self) -> &Arc<dyn LeaseGate> {
        &self.lease
    }

    /// This node's part of the instance's connections and subscriptions from now on; `usize::MAX` for no limit.
    pub fn set_instance_limits(&self, connections: usize, subscriptions: usize) {
        self.limits.set(connections, subscriptions);
    }

    /// How many there are of a level on this node, and how many were asked for so far, taken or not.
    #[must_use]
    pub fn instance_use(&self, level: CapacityLimit) -> (usize, u64) {
        let held = match level {
            CapacityLimit::Connections => self.registry.online(),
            CapacityLimit::Subscriptions => self.subscriptions_held(),
        };
        (held, self.limits.asked(level))
    }

    /// A listener accepted a socket.
    #[must_use]
    pub fn socket_opened(&self) -> OpenSocket {
        self.sockets.open()
    }

    /// What ends sockets that hold no claim. Subscribe before looking at anything else.
    #[must_use]
    pub fn closing_signal(&self) -> ClosingSignal {
        self.sockets.signal()
    }

    /// Open sockets, with or without CONNACK.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.sockets.count()
    }

    /// Open sockets before CONNACK.
    #[must_use]
    pub fn connections_pending(&self) -> usize {
        self.sockets.pending()
    }

    /// Waits until at most `most` sockets wait for CONNACK: the listeners' back-pressure. Sockets whose client
    /// says nothing are asked to go.
    pub async fn pending_at_most(&self, most: usize) {
        self.sockets.pending_at_most(most, || self.lease().now()).await;
    }

    /// Client ids whose claim is held by a connection of this node.
    #[must_use]
    pub fn sessions_online(&self) -> usize {
        self.registry.online()
    }

    /// Ends every connection, claims or not. Sockets close as fast as their tasks run; see [`Broker::all_closed`].
    /// With [`DisconnectReason::NodeLost`] not a packet is sent, just the close.
    pub fn close_all(&self, reason: DisconnectReason) {
        let order = match reason {
            DisconnectReason::Kicked => Order::Kick,
            DisconnectReason::ServerShutdown => Order::Shutdown,
            DisconnectReason::NotAuthorized => Order::NotAuthorized,
            DisconnectReason::QuotaExceeded => Order::QuotaExceeded,
            _ => Order::NodeLost,
        };
        self.sockets.close_pending();
        for connection in self.registry.connections() {
            connection.order(order);
        }
    }

    /// Waits until no socket is open, at most `budget`. True when none was.
    pub async fn all_closed(&self, budget: Duration) -> bool {
        tokio::time::timeout(budget, self.sockets.none_left()).await.is_ok()
    }

    /// The end of a connection whose socket is closed, or whose client has left: its slot, unless a later connection has
    /// it; its session, which ends or is kept; then the release, unless the claim is known to be over.
    pub(crate) fn ended(&self, connection: &Arc<Connection>, reason: DisconnectReason) -> Option<Recorded> {
        connection.standing_order.close();
        self.expiries.forget(connection);
        self.registry.leave(connection);
        let detached = self.leave_inbox(&connection.session, false);
        self.leave_session(connection);
        self.count_sessions();
        Metrics::disconnected(reason);
        tracing::debug!(client_id = %connection.client_id, epoch = %connection.epoch, ?reason, "connection ended");
        if !connection.owes_release() {
            return None;
        }
        if let Some(expiry_s) = connection.session.expiry_unlike_claimed() {
            // Before the release, so that what follows from the end is right. One that is not recorded guards the client
            // id a while longer than it has to.
            let _ = self.store.record_session_expiry(&connection.client_id, connection.epoch, expiry_s);
        }
        let released = self.store.release(connection.client_id.clone(), connection.epoch, reason);
        let Some(detached) = detached else { return Some(released) };
        // So that a client which has seen the close gets nothing again that it had acknowledged.
        Some(Box::pin(async move {
            detached.await;
            released.await
        }))
    }

    pub(crate) fn count_sessions(&self) {
        #[allow(clippy::cast_precision_loss)] // far below 2^52
        self.metrics.sessions_online.set(self.registry.online() as f64);
    }

    /// Where clients of a drain are pointed to; `None` when nobody else is known.
    #[must_use]
    pub fn elsewhere(&self) -> Option<Arc<str>> {
        self.elsewhere.lock().clone()
    }

    /// A drain has begun: no CONNECT is let in any more.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }
}

impl DeliveryTarget for Broker {
    fn deliver_local(&self, message: Arc<Message>) -> Option<Duration> {
        self.deliver_part(message, &NodeDelivery::whole()).wait
    }

    fn deliver_part(&self, message: Arc<Message>, part: &NodeDelivery) -> PartTaken {
        if *part == NodeDelivery::none() {
            self.place_barriers(&message);
            return PartTaken::default();
        }
        let mut slow = Slow::default();
        let unserved = self.deliver(&message, None, part, &mut slow).unserved;
        let (named, others): (Vec<_>, Vec<_>) = unserved.into_iter().partition(|group| part.groups.contains(group));
        // Whoever sent this does not know of the others.
        others.iter().for_each(|_| self.metrics.dropped(DropReason::NoMember));
        let wait = slow.wait_elsewhere();
        if wait.is_some() {
            self.metrics.acknowledgements_delayed.increment(1);
        }
        PartTaken { unserved: named, wait, rejected: slow.is_rejected }
    }
}

impl fmt::Debug for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broker")
            .field("connections", &self.connections())
            .field("sessions_online", &self.sessions_online())
            .finish_non_exhaustive()
    }
}

impl ConnectionEnding for Broker {
    fn claim_ended(&self, client_id: &ClientId, epoch: Epoch, kind: EndingKind) {
        Connections(Arc::clone(&self.registry)).claim_ended(client_id, epoch, kind);
    }
}
