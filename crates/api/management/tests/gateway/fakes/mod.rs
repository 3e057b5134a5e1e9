//! A gateway over parts that say what the test tells them, and note what they were asked. What does not belong here: what
//! each part says.

pub(crate) mod access;
pub(crate) mod diagnostics;
pub(crate) mod feeds;
pub(crate) mod fleets;
mod integration;
pub(crate) mod messages;
pub(crate) mod node;
pub(crate) mod presence;
mod rebalance;
mod sso;

use crate::{
    fakes::{
        access::{Unreached, cluster},
        diagnostics::FakeDiagnostics,
        feeds::FakeFeeds,
    },
    management::backups::FakeBackups,
    raw_http::Connection,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use rollcall_cluster::ClusterState;
use rollcall_contracts::{
    Account, AuthError, ClientListQuery, ClientsPage, ConfiguredAuthenticator, ConnectPermission, ControlError,
    InterestPage, InterestQuery, KeepAliveError, KnownClient, OnlineStatus, PacketFilter, PublishAccepted,
    PublishError, QuotaRefusal, ReadinessReport, RefusalQuery, Role, StatisticsQuery, StatusError,
};
use rollcall_http_gateway::{Dependencies, Gateway, GatewayConfig, GatewayError, Listen, Probes};
use rollcall_presence::PendingWill;
use rollcall_types::{Epoch, LogIndex, Message, NodeName, PartitionId, QoS, Subscription};
use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{Arc, LazyLock, Mutex, atomic::AtomicU64},
    time::Duration,
};
use tokio::runtime::Runtime;

/// The most ids that a batch may have by the quota.
pub(crate) const AT_ONCE_MAX: u32 = 500;

/// `user0:secret0`, the one right pair.
pub(crate) const GOOD: &str = "Authorization: Basic dXNlcjA6c2VjcmV0MA==\r\n";

/// An `Authorization` header line for any pair.
pub(crate) fn basic(pair: &str) -> String {
    format!("Authorization: Basic {}\r\n", STANDARD.encode(pair))
}

/// What the fakes answer, and what they were asked, in order.
pub(crate) struct World {
    pub(crate) answers: Mutex<HashMap<String, Result<OnlineStatus, StatusError>>>,
    pub(crate) otherwise: Mutex<Result<OnlineStatus, StatusError>>,
    pub(crate) auth_error: Mutex<Option<AuthError>>,
    pub(crate) permission: Mutex<ConnectPermission>,
    /// The one client id that nobody may connect as, whatever else is permitted.
    pub(crate) forbidden_id: Mutex<Option<&'static str>>,
    /// Whether policies let clients subscribe to all events.
    pub(crate) reads_events: Mutex<bool>,
    /// Whether policies let clients subscribe to all other topics.
    pub(crate) reads_payloads: Mutex<bool>,
    /// A block rule keeps everybody out of the management API.
    pub(crate) blocked: Mutex<bool>,
    /// Of users, policies and rules.
    pub(crate) access_version: AtomicU64,
    pub(crate) refusal: Mutex<Option<QuotaRefusal>>,
    pub(crate) readiness: Mutex<ReadinessReport>,
    pub(crate) role: Mutex<Role>,
    pub(crate) directives: Mutex<String>,
    /// What is known of clients, by id.
    pub(crate) known_clients: Mutex<HashMap<String, KnownClient>>,
    pub(crate) interests: Mutex<InterestPage>,
    /// In order of their topics.
    pub(crate) retained: Mutex<Vec<Message>>,
    pub(crate) wills: Mutex<HashMap<String, PendingWill>>,
    pub(crate) page: Mutex<ClientsPage>,
    pub(crate) feeds: Arc<FakeFeeds>,
    pub(crate) fleets: Arc<fleets::FakeFleets>,
    pub(crate) backups: Arc<FakeBackups>,
    pub(crate) diagnostics: FakeDiagnostics,
    pub(crate) leaving: tokio::sync::watch::Sender<bool>,
    /// What the management API reads and changes.
    pub(crate) cluster: Mutex<ClusterState>,
    /// No quorum answers.
    pub(crate) cut_off: Mutex<bool>,
    /// The one token that counts, with its role.
    pub(crate) bearer: Mutex<Option<(String, Role)>>,
    /// The restriction of the bearer token.
    pub(crate) restriction: Mutex<rollcall_contracts::Restriction>,
    pub(crate) published: Mutex<Result<PublishAccepted, PublishError>>,
    pub(crate) changed: Mutex<Result<(), KeepAliveError>>,
    /// What becomes of what operators do to clients.
    pub(crate) controlled: Mutex<Result<(), ControlError>>,
    /// Answers are held back while this is locked for writing.
    pub(crate) held: tokio::sync::RwLock<()>,
    pub(crate) held_logins: tokio::sync::RwLock<()>,
    calls: Mutex<Vec<Call>>,
    /// Whether the one right pair was shown before.
    pub(crate) known: Mutex<bool>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Call {
    CachedBasic,
    Authenticate,
    /// By a certificate alone, as this client.
    Device(String),
    MayConnect(Option<String>),
    Charge(u32),
    Status(String),
    Statuses(Vec<String>),
    Presence(String),
    Clients(ClientListQuery),
    Wait(String, bool, Duration),
    /// The account, the client id, the message.
    Publish(String, String, Message),
    KeepAlive(String, u16),
    /// With its session, or without.
    Kick(String, bool),
    Subscribe(String, Subscription),
    Unsubscribe(String, String),
    Drain(String, bool),
    Interests(InterestQuery),
    Refusals(RefusalQuery),
    Statistics(StatisticsQuery),
    Trace(PacketFilter),
    LiveSubscription(String, QoS),
}

pub(crate) fn offline() -> OnlineStatus {
    OnlineStatus { online: false, partition: PartitionId(3), index: LogIndex(41), epoch: None, node: None }
}

pub(crate) fn online() -> OnlineStatus {
    OnlineStatus {
        online: true,
        partition: PartitionId(5),
        index: LogIndex(18_446_744_073_709_551_615),
        epoch: Some(Epoch(9_007_199_254_740_991)),
        node: Some(NodeName("n1".into())),
    }
}

impl World {
    pub(crate) fn new() -> Arc<World> {
        Arc::new(World {
            answers: Mutex::default(),
            otherwise: Mutex::new(Ok(offline())),
            auth_error: Mutex::new(None),
            permission: Mutex::new(ConnectPermission::Allowed),
            forbidden_id: Mutex::new(None),
            reads_events: Mutex::new(true),
            reads_payloads: Mutex::new(true),
            blocked: Mutex::new(false),
            access_version: AtomicU64::new(1),
            refusal: Mutex::new(None),
            readiness: Mutex::default(),
            role: Mutex::new(Role::Client),
            directives: Mutex::new("info".to_owned()),
            known_clients: Mutex::default(),
            interests: Mutex::default(),
            retained: Mutex::default(),
            wills: Mutex::default(),
            page: Mutex::default(),
            feeds: Arc::default(),
            fleets: Arc::default(),
            backups: Arc::default(),
            diagnostics: FakeDiagnostics::default(),
            leaving: tokio::sync::watch::Sender::new(false),
            cluster: Mutex::new(cluster()),
            cut_off: Mutex::new(false),
            bearer: Mutex::new(None),
            restriction: Mutex::default(),
            published: Mutex::new(Ok(PublishAccepted { matched: true })),
            changed: Mutex::new(Ok(())),
            controlled: Mutex::new(Ok(())),
            held: tokio::sync::RwLock::new(()),
            held_logins: tokio::sync::RwLock::new(()),
            calls: Mutex::default(),
            known: Mutex::new(false),
        })
    }

    /// What was asked since the last time.
    pub(crate) fn calls(&self) -> Vec<Call> {
        std::mem::take(&mut self.calls.lock().unwrap())
    }

    /// The one right pair is right no more.
    pub(crate) fn forget_credentials(&self) {
        *self.auth_error.lock().unwrap() = Some(AuthError::Rejected);
        *self.known.lock().unwrap() = false;
    }

    /// Client ids looked up since the last time.
    pub(crate) fn looked_up(&self) -> Vec<String> {
        let ids = self.calls().into_iter().filter_map(|call| match call {
            Call::Status(id) => Some(id),
            _ => None,
        });
        ids.collect()
    }

    pub(crate) fn note(&self, call: Call) {
        self.calls.lock().unwrap().push(call);
    }
}

/// Each part of a node that a gateway asks; what it says is in files of its own.
pub(crate) struct Fake(pub(crate) Arc<World>);

impl Fake {
    pub(crate) fn user0(&self) -> Arc<Account> {
        Arc::new(Account::stored_user("user0", *self.0.role.lock().unwrap()))
    }

    pub(crate) fn answer(&self, client_id: &str) -> Result<OnlineStatus, StatusError> {
        let special = self.0.answers.lock().unwrap().get(client_id).cloned();
        special.unwrap_or_else(|| self.0.otherwise.lock().unwrap().clone())
    }

    /// Needs the runtime that was handed over, and is held back like every answer.
    pub(crate) async fn let_go(&self) {
        tokio::task::spawn_blocking(|| ()).await.unwrap();
        drop(self.0.held.read().await);
    }
}

/// A running gateway with its world.
pub(crate) struct Running {
    pub(crate) world: Arc<World>,
    pub(crate) gateway: Gateway,
    pub(crate) runtime: Runtime,
}

/// Shared by all gateways of this process.
static RECORDER: LazyLock<PrometheusHandle> =
    LazyLock::new(|| PrometheusBuilder::new().install_recorder().expect("no other recorder is installed"));

pub(crate) fn launch(config: GatewayConfig, world: &Arc<World>, runtime: &Runtime) -> Result<Gateway, GatewayError> {
    Gateway::start(config, probes(world), Arc::new(parts(world, runtime).into()))
}

pub(crate) fn probes(world: &Arc<World>) -> Probes {
    LazyLock::force(&RECORDER);
    Probes {
        readiness: Arc::new(Fake(Arc::clone(world))),
        metrics: Arc::new(|| RECORDER.render()),
        protect_metrics: false,
        metrics_token: None,
        transient_metrics: |record| {
            let recorder = PrometheusBuilder::new().build_recorder();
            metrics::with_local_recorder(&recorder, record);
            recorder.handle().render()
        },
        management: rollcall_management::API,
    }
}

pub(crate) fn parts(world: &Arc<World>, runtime: &Runtime) -> Dependencies {
    let fake = Arc::new(Fake(Arc::clone(world)));
    Dependencies {
        presence: fake.clone(),
        queries: fake.clone(),
        feeds: world.feeds.clone(),
        fleets: world.fleets.clone(),
        shutting_down: world.leaving.subscribe(),
        admission: fake.clone(),
        isolate_clients: false,
        sso: Arc::new(integration::Unconfigured),
        data_plane: fake.clone(),
        clients: fake.clone(),
        interests: fake.clone(),
        integration: Arc::new(integration::Unconfigured),
        traces: Arc::new(integration::Unconfigured),
        refusals: fake.clone(),
        diagnostics: fake.clone(),
        statistics: fake.clone(),
        nodes: fake.clone(),
        rebalancer: Arc::<rebalance::FakeRebalancer>::default(),
        identities: Arc::new(integration::Unconfigured),
        alarms: Arc::new(integration::Unconfigured),
        retained: fake.clone(),
        access: fake.clone(),
        membership: fake.clone(),
        backups: world.backups.clone(),
        quota: fake.clone(),
        limits: rollcall_resources::NodeLimits::default(),
        log_level: fake.clone(),
        authenticators: [
            ConfiguredAuthenticator { name: "jwks", kind: "token", authenticator: Some(Arc::new(Unreached)) },
            ConfiguredAuthenticator { name: "users", kind: "password", authenticator: None },
        ]
        .into(),
        runtime: runtime.handle().clone(),
    }
}

pub(crate) fn loopback() -> Option<Listen> {
    Some(Listen::Address(SocketAddr::from(([127, 0, 0, 1], 0))))
}

/// A gateway on free ports, with a data plane and an admin listener in the clear.
pub(crate) fn start() -> Running {
    start_with(GatewayConfig::default())
}

/// The same with other bounds.
pub(crate) fn start_with(config: GatewayConfig) -> Running {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let world = World::new();
    let config = GatewayConfig { http: loopback(), admin: loopback(), workers: 2, ..config };
    let gateway = launch(config, &world, &runtime).unwrap();
    Running { world, gateway, runtime }
}

impl Running {
    pub(crate) fn connect(&self) -> Connection {
        Connection::open(self.gateway.addresses().http.unwrap())
    }

    pub(crate) fn connect_admin(&self) -> Connection {
        Connection::open(self.gateway.addresses().admin.unwrap())
    }

    pub(crate) fn stop(&self) {
        self.runtime.block_on(self.gateway.stop());
    }
}
