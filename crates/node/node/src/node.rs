//! Starts and stops a node. Start-up proceeds in this order:
//!
//! 1. The node locks the data directory. The gateway and the mesh start listening and respond to probes and hellos.
//! 2. The node determines its identity, and checks that the other members run a recent release and accept it.
//! 3. The node builds its components (`components.rs`) and passes them to the gateway and the mesh, which reject all other
//!    requests until then.
//! 4. The node waits until its cluster has the minimum serving format, and then runs one serving term after another.
//!
//! Shutdown runs in reverse order and disconnects the clients first.

use crate::{
    clear_text,
    components::{ComponentInputs, Components},
    ignored_settings,
    listeners::NodeListeners,
    metrics_text, open_files,
    peers::{calls::PeerCallDispatcher, certificates, generated_secret},
    proxy_log,
    readiness::{LogHooks, NodeReadiness},
    settings, tls_files,
};
use futures_util::future::BoxFuture;
use rollcall_cluster::{
    BootstrapMember, ClusterBootstrap, DirectoryId, FormedCluster, Hello, KnownMember, ProcessIdentity, RejoinRequest,
};
use rollcall_config::{Config, LoadedConfig};
use rollcall_contracts::{EnhancedAuthenticator, LogLevel, NodeSetting, Readiness as _};
use rollcall_forwarding::ROUTE_DIGEST_INTERVAL;
use rollcall_http_gateway::{Addresses, Dependencies, Gateway, GatewayConfig, Probes, RenderMetrics};
use rollcall_mesh::Mesh;
use rollcall_mqtt_listener::{ListenerConfig, MqttListeners};
use rollcall_operations::{
    access::{
        accounts,
        authenticators::{Authenticators, RemoteKeySets},
    },
    alarms::{self, AlarmSources, ReadinessAlarms as _},
    errors::StartError,
    membership::{
        bootstrap,
        formation::{self, AdvertisedHello},
        members::MembershipWatcher,
        older_members,
        rejoin::{MeshMembers, RejoinClient},
        second_cluster::SecondClusterGuard,
    },
    node_status::{effective_settings, process},
};
use rollcall_quota::{FileBudget, SocketKind};
use rollcall_raft::payload;
use rollcall_reload::{RELOAD_INTERVAL, Reloader, Watched};
use rollcall_serving::{Member, ServeError, ServingLoop};
use rollcall_storage::{DataDirectory, RunningFile, Store};
use rollcall_tls::Certificates;
use rollcall_types::{DisconnectReason, NodeId};
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// How often a node whose disk was full checks for free space.
const FREE_SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A running node.
pub struct Node {
    gateway: Gateway,
    mesh: Arc<Mesh>,
    components: Arc<OnceLock<Components>>,
    readiness: Arc<NodeReadiness>,
    /// Set to true at shutdown, which tells event stream readers to switch to another node.
    leaving: Arc<watch::Sender<bool>>,
    stop: CancellationToken,
    main_task: JoinSet<Result<(), StartError>>,
    maintenance_tasks: JoinSet<()>,
    _mesh_certificates: Option<Arc<Watched<certificates::MeshFiles>>>,
}

/// The reason for a clean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownOutcome {
    /// A shutdown was requested, or the node has left the cluster.
    Exit,
    /// The disk was full and has free space again. The process must restart to reopen the store.
    Restart,
}

/// The resources that a starting node creates before it knows its node id and cluster.
struct Startup {
    config: Config,
    shown_settings: Vec<NodeSetting>,
    directory: DataDirectory,
    files: Arc<FileBudget>,
    mesh: Arc<Mesh>,
    advertised_hello: Arc<AdvertisedHello>,
    second_cluster: SecondClusterGuard,
    readiness: Arc<NodeReadiness>,
    certificates: Option<Arc<Certificates>>,
    key_sets: RemoteKeySets,
    leaving: Arc<watch::Sender<bool>>,
    log_level: Arc<dyn LogLevel>,
    components: Arc<OnceLock<Components>>,
    gateway_dependencies: Arc<OnceLock<Dependencies>>,
}

impl Node {
    /// Opens the data directory and the HTTP and mesh listeners. The rest of the start-up runs in the background.
    ///
    /// # Errors
    /// Fails if the configuration is invalid, the data directory is unusable, or a listener cannot be opened.
    pub fn start(loaded: LoadedConfig, log: LogHooks) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(async move { Node::start_with(loaded, log, Vec::new()).await })
    }

    /// Starts a node that offers the enhanced authentication `methods` in addition to the configured ones.
    pub(crate) async fn start_with(
        loaded: LoadedConfig,
        log: LogHooks,
        methods: Vec<Arc<dyn EnhancedAuthenticator>>,
    ) -> Result<Node, StartError> {
        let shown_settings = effective_settings(&loaded);
        let mut config = loaded.config;
        config.validate()?;
        let metrics = metrics_text::renderer();
        // Validate the settings now, so that invalid ones stop the node before it becomes a cluster member.
        settings::lease_terms(&config)?;
        let directory = DataDirectory::open(&config.node.data_dir)?;
        directory.make_private()?;
        let has_shared_credentials = config.cluster.has_credentials();
        generated_secret::load_or_create(&mut config)?;

        proxy_log::log_routes(&config.outbound.proxies);
        let mut authenticators = Authenticators::from_config(&config.auth, &config.outbound.proxies)?;
        let key_sets = std::mem::take(&mut authenticators.remote_key_sets);
        let certificates = tls_files::certificates(&config)?;

        let reloader = Reloader::default();
        authenticators.watch_files(&reloader);
        if let Some(certificates) = &certificates {
            certificates.watch(&reloader);
        }

        // Check the MQTT addresses now: those listeners open only with the first lease, when the node is already a
        // member.
        MqttListeners::check_addresses(&settings::listeners(&config, None))
            .map_err(|error| StartError::Listen(error.to_string()))?;

        let parts = Arc::default();
        let gateway_dependencies = Arc::default();
        let readiness = Arc::new(NodeReadiness {
            join_error: parking_lot::Mutex::default(),
            health_check: log.health_check,
            components: Arc::downgrade(&parts),
            gateway_dependencies: Arc::downgrade(&gateway_dependencies),
            mesh: OnceLock::new(),
        });

        let alarm_sources = AlarmSources {
            readiness: readiness.clone(),
            counters: metrics_text::counters(),
            reloader: reloader.clone(),
            running_file: RunningFile::in_directory(&directory),
        };

        let files = open_files::budget(config.listeners.https.is_some());
        let gateway = GatewayConfig { files: files.clone(), ..settings::gateway(&config, certificates.clone()) };
        let probes = Probes {
            readiness: readiness.clone(),
            metrics: with_current_metrics(metrics, files.clone(), readiness.clone()),
            protect_metrics: config.auth.protect_metrics,
            metrics_token: config.auth.metrics_token.as_ref().map(|token| Arc::from(token.reveal())),
            transient_metrics: metrics_text::render_transient,
            management: rollcall_management::API,
        };

        let gateway = Gateway::start(gateway, probes, Arc::clone(&gateway_dependencies))
            .map_err(|error| StartError::Gateway(error.to_string()))?;
        let advertised_hello = Arc::new(AdvertisedHello::default());
        let calls = Arc::new(PeerCallDispatcher(Arc::clone(&parts)));
        let mesh_files = certificates::load(&config)?;

        let mut mesh = settings::mesh(&config);
        mesh.tls = mesh_files.as_ref().map(|files| Arc::unwrap_or_clone(files.current()));
        mesh.allow_clear_text = clear_text::is_allowed(&directory)?;
        mesh.connections_max = files.mesh_connections_max();

        let mesh = Arc::new(Mesh::start(mesh, calls, advertised_hello.clone())?);
        readiness.mesh.get_or_init(|| Arc::downgrade(&mesh));
        let mesh_certificates = mesh_files.map(|files| certificates::watch(files, Arc::clone(&mesh), &reloader));

        let stop = CancellationToken::new();
        let leaving = Arc::new(watch::Sender::new(false));
        let startup = Startup {
            second_cluster: SecondClusterGuard::new(&config, &mesh, has_shared_credentials),
            readiness: Arc::clone(&readiness),
            config,
            shown_settings,
            directory,
            files,
            mesh: Arc::clone(&mesh),
            advertised_hello,
            certificates,
            key_sets: key_sets.clone(),
            leaving: Arc::clone(&leaving),
            log_level: log.level,
            components: Arc::clone(&parts),
            gateway_dependencies,
        };

        let mut main_task = JoinSet::new();
        main_task.spawn(startup.run(authenticators, methods, alarm_sources, stop.clone()));

        let mut maintenance = JoinSet::new();
        maintenance.spawn(async {
            loop {
                tokio::time::sleep(metrics_text::DRAIN_INTERVAL).await;
                metrics_text::drain_samples();
            }
        });

        maintenance.spawn(reload_files(reloader));
        for keys in key_sets {
            maintenance.spawn(async move { keys.run_refresh_loop().await });
        }

        Ok(Node {
            gateway,
            mesh,
            components: parts,
            readiness,
            leaving,
            stop,
            main_task,
            maintenance_tasks: maintenance,
            _mesh_certificates: mesh_certificates,
        })
    }

    /// Returns the bound addresses of the HTTP listeners.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.gateway.addresses()
    }

    /// Returns a function that lists the reasons why the node is not ready, as `/readyz` does.
    pub fn readiness_probe(&self) -> impl Fn() -> Vec<String> + Send + use<> {
        let readiness = Arc::clone(&self.readiness);
        move || readiness.report().not_ready
    }

    /// Runs until `shutdown` completes, the node fails, or a full disk has free space again. Then drains the node and
    /// shuts it down.
    ///
    /// # Errors
    /// Fails if the node cannot join its cluster, cannot start its groups, or must stop serving.
    pub async fn run_until_stopped(
        mut self,
        shutdown: impl Future<Output = ()>,
    ) -> Result<ShutdownOutcome, StartError> {
        let (stopped, ended) = tokio::select! {
            () = shutdown => (ShutdownOutcome::Exit, None),
            () = wait_for_disk_recovery(&self.components) => (ShutdownOutcome::Restart, None),
            ended = self.main_task.join_next() => (ShutdownOutcome::Exit, ended),
        };

        self.leaving.send_replace(true);
        self.stop.cancel();

        let ended = ended.or(self.main_task.join_next().await);
        self.gateway.stop().await;
        self.mesh.shutdown().await;
        self.maintenance_tasks.shutdown().await;

        match ended {
            None | Some(Ok(Ok(()) | Err(StartError::Stopped))) => Ok(stopped),
            Some(Ok(Err(error))) => Err(error),
            Some(Err(panicked)) => Err(StartError::Internal(panicked.to_string())),
        }
    }
}

/// Adds the metrics that are read during the scrape: those of the process, of topics and of alarms.
fn with_current_metrics(render: RenderMetrics, files: Arc<FileBudget>, readiness: Arc<NodeReadiness>) -> RenderMetrics {
    Arc::new(move || {
        let mut text = render();
        let kinds = [SocketKind::Handshake, SocketKind::Client, SocketKind::Http, SocketKind::Admin];
        text.push_str(&process::render_metrics(kinds.into_iter().map(|kind| files.count(kind)).sum()));

        if let Some(parts) = readiness.components.upgrade().as_deref().and_then(OnceLock::get) {
            if !parts.member.replication.groups().has_cluster_quorum() {
                text = metrics_text::without_replicated_gauges(&text);
            }

            text.push_str(&metrics_text::render_transient(&|| {
                parts.member.broker.admin.export_topic_metrics();
                rollcall_operations::backup::age::export(&parts.member.replication);
                parts.alarms.export_metrics();
            }));
        } else {
            // A node that cannot join its cluster has no alarm monitor yet.
            text.push_str(&metrics_text::render_transient(&|| {
                for alarm in readiness.alarms() {
                    alarms::record_metric(alarm.kind, &alarm.subject);
                }
            }));
        }

        text
    })
}

/// Runs from the start, because a node may need a corrected certificate to join its cluster.
async fn reload_files(reloader: Reloader) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;

        let reloader = reloader.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || reloader.refresh()).await {
            tracing::error!(%error, "cannot reload files");
        }
    }
}

async fn wait_for_disk_recovery(parts: &OnceLock<Components>) {
    loop {
        tokio::time::sleep(FREE_SPACE_CHECK_INTERVAL).await;
        let failed = parts.get().map(|parts| &parts.store).filter(|store| store.health().is_err());
        if let Some(store) = failed.cloned()
            && tokio::task::spawn_blocking(move || store.has_free_space_again()).await.unwrap_or(false)
        {
            break;
        }
    }

    tracing::info!("the disk has room again; restarting the node");
}

impl Startup {
    async fn run(
        self,
        authenticators: Authenticators,
        extra_auth_methods: Vec<Arc<dyn EnhancedAuthenticator>>,
        alarm_sources: AlarmSources,
        stop: CancellationToken,
    ) -> Result<(), StartError> {
        let (me, founding) = self.resolve_identity(&stop).await?;
        tracing::info!(node = %me, cluster = %founding.cluster_id, "starting as a cluster member");

        // Opening the store already writes to it.
        crate::rollback::check_conversion(&self.config, &self.directory)?;
        let addresses = self.known_addresses(me, &founding);
        let is_converted = !self.directory.needs_conversion();
        let check = async {
            if !is_converted {
                older_members::wait_for_any(&self.mesh, &self.config.node.name, &addresses).await;
            }
            older_members::check(&self.mesh, &founding.cluster_id, &addresses, is_converted).await
        };
        stop.run_until_cancelled(check).await.ok_or(StartError::Stopped)??;

        let store = Arc::new(Store::open(&self.directory, settings::store(&self.config))?);
        let introducing = self.rejoin_client(me, &founding, &store, addresses)?;
        tokio::select! {
            biased;
            () = stop.cancelled() => return Err(StartError::Stopped),
            introduced = introducing.confirm_rejoin() => introduced.map_err(ServeError::Rejected)?,
        }
        // Increment the data directory's start counter only after the other members have accepted this node. Otherwise
        // repeated rejected starts could raise the counter until a rolled-back directory looks up to date.
        self.directory.increment_start_count()?;
        self.mesh.identify(me, founding.cluster_id.clone());
        let peers = founding.members.iter().filter(|member| member.id != me);
        self.mesh.set_peers(peers.map(|member| (member.id, member.addresses.mesh.clone())).collect());

        let config = &self.config;
        let rejoin_request = &introducing.request;
        let joined = ComponentInputs {
            config,
            bootstrap: &founding,
            rejoin_request,
            mesh: &self.mesh,
            directory: &self.directory,
            files: self.files.clone(),
            store,
            authenticators,
            extra_auth_methods,
            alarm_sources,
            certificates: self.certificates.clone(),
            shown_settings: self.shown_settings.clone(),
        };

        let mut maintenance = JoinSet::new();
        let parts = Components::build(joined, &mut maintenance).await?;
        if let Err(error) = self.second_cluster.check_start(&founding, parts.member.replication.groups()).await {
            parts.shutdown().await;
            maintenance.shutdown().await;
            return Err(error);
        }

        let parts = self.components.get_or_init(|| parts);
        if parts.member.replication.groups().has_serving_format() {
            self.open_api(parts);
        }

        parts.alarms.record_start();

        let tasks = TaskTracker::new();
        let background = CancellationToken::new();
        self.spawn_background_tasks(parts, &tasks, &background);

        let result = self.serve_while_consistent(parts, &founding, introducing, stop).await;
        parts.alarms.record_stop(matches!(result, Ok(()) | Err(StartError::Stopped))).await;

        background.cancel();
        tasks.close();
        tasks.wait().await;
        parts.shutdown().await;
        maintenance.shutdown().await;
        result
    }

    /// Lets the gateway serve more than probes. The cluster must have the minimum serving format: before that, the node
    /// sees no inbox groups, and a backup would lack the sessions.
    fn open_api(&self, parts: &Components) {
        let dependencies =
            || parts.gateway_dependencies(&self.config, self.leaving.subscribe(), self.log_level.clone());
        self.gateway_dependencies.get_or_init(dependencies);
    }

    /// Serves until the node stops, or detects a diverged log or a second cluster with the same name.
    async fn serve_while_consistent(
        &self,
        parts: &Components,
        founding: &ClusterBootstrap,
        introducing: RejoinClient,
        stop: CancellationToken,
    ) -> Result<(), StartError> {
        let groups = parts.member.replication.groups();
        let stop = stop.child_token();
        let mut serving = std::pin::pin!(self.serve(parts, founding, introducing, stop.clone()));
        let error = tokio::select! {
            result = &mut serving => return result,
            group = groups.until_diverged() => StartError::Diverged(group),
            error = self.second_cluster.until_dialled(founding, groups) => error,
        };

        tracing::error!(%error, "fatal error; this node is disconnecting its clients and stopping");
        groups.disable_queries();

        // Close all connections immediately, not in drain batches: other nodes may already report these clients
        // offline.
        parts.member.broker.drainer.close_all(DisconnectReason::NodeLost);
        stop.cancel();
        serving.await.and(Err(error))
    }

    async fn serve(
        &self,
        parts: &Components,
        founding: &ClusterBootstrap,
        rejoin_client: RejoinClient,
        stop: CancellationToken,
    ) -> Result<(), StartError> {
        let member = &*parts.member;
        let groups = member.replication.groups();
        tokio::select! {
            biased;
            () = stop.cancelled() => return Err(StartError::Stopped),
            founded = bootstrap::bootstrap_cluster(&self.config, founding, &member.replication) => founded?,
            error = older_members::watch(&self.mesh, &founding.cluster_id, groups, &rejoin_client.addresses) => return Err(error),
        }

        stop.run_until_cancelled(parts.seed_check.check_start()).await.ok_or(StartError::Stopped)??;
        self.open_api(parts);

        let reset_key =
            self.config.listeners.quic.map(|_| crate::quic_reset_key::load_or_create(self.directory.path()));
        let listeners = ListenerConfig {
            quic_reset_secret: reset_key.unwrap_or_default(),
            ..settings::listeners(&self.config, self.certificates.clone())
        };
        let mut listeners = NodeListeners::new(listeners, Arc::clone(&member.broker));
        let others = MeshMembers {
            rejoin_client,
            forwarder: Arc::clone(&parts.forwarder),
            resources: Arc::clone(&parts.resources),
        };
        Ok(ServingLoop { member, others: &others, leaving: &self.leaving }.run(&mut listeners, stop).await?)
    }

    /// Starts the tasks that run whether or not the node serves clients.
    fn spawn_background_tasks(&self, parts: &Components, tasks: &TaskTracker, stop: &CancellationToken) {
        let Member { replication, broker, .. } = &*parts.member;
        parts.member.spawn_background_tasks(tasks, stop);
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.join_readiness.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.resources.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.integration.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.alarms.clone().run()));

        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.statistics.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.archive.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.nodes.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.rebalancer.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.spool_space.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.session_extender.clone().run()));
        tasks.spawn(stop.clone().run_until_cancelled_owned(broker.overload.clone().protect_runtime()));

        tasks.spawn(ignored_settings::report(
            self.config.clone(),
            self.mesh.clone(),
            replication.clone(),
            parts.nodes.clone(),
            stop.clone(),
        ));

        let accounts = parts.accounts.clone();
        let certificates = self.certificates.clone();
        for keys in &self.key_sets {
            tasks.spawn(accounts::watch_key_set(keys.clone(), broker.clone(), stop.clone()));
        }

        tasks.spawn(accounts::watch_offline_sessions(accounts.clone(), broker.clone(), stop.clone()));
        tasks.spawn(accounts::watch_access_changes(
            replication.clone(),
            accounts,
            broker.clone(),
            certificates,
            stop.clone(),
        ));

        let members = MembershipWatcher {
            replication: replication.clone(),
            mesh: self.mesh.clone(),
            forwarder: parts.forwarder.clone(),
            advertised_hello: self.advertised_hello.clone(),
            quota: parts.quota.clone(),
            hello: self.hello(),
        };

        tasks.spawn(members.run(stop.clone()));
        let forwarder = parts.forwarder.clone();
        let stop = stop.clone();
        tasks.spawn(async move { forwarder.send_digests_periodically(ROUTE_DIGEST_INTERVAL, stop).await });
    }

    /// Returns the mesh addresses that this node knows without its store: those of its first members and its seeds.
    fn known_addresses(&self, me: NodeId, founding: &ClusterBootstrap) -> BTreeSet<String> {
        let members = founding.members.iter().filter(|member| member.id != me).map(|m| m.addresses.mesh.clone());
        members.chain(self.config.cluster.seeds.iter().cloned()).collect()
    }

    /// Builds this process's rejoin request.
    fn rejoin_client(
        &self,
        me: NodeId,
        founding: &ClusterBootstrap,
        store: &Arc<Store>,
        addresses: BTreeSet<String>,
    ) -> Result<RejoinClient, StartError> {
        let directory = DirectoryId(self.directory.id().0);
        let process =
            ProcessIdentity::new(rand::random(), &self.directory.location_id()?, self.directory.next_start_count()?);
        let log_ends = store.last_log_indexes();
        let request = RejoinRequest { cluster_id: founding.cluster_id.clone(), node: me, directory, process, log_ends };
        Ok(RejoinClient { mesh: Arc::clone(&self.mesh), addresses, request, store: Arc::downgrade(store) })
    }

    /// Returns the self-description that this node gives to other nodes, without cluster information.
    fn hello(&self) -> Hello {
        settings::hello(&self.config, DirectoryId(self.directory.id().0))
    }

    /// Reads this node's identity from the data directory, or obtains one by bootstrapping or joining a cluster.
    async fn resolve_identity(&self, stop: &CancellationToken) -> Result<(NodeId, ClusterBootstrap), StartError> {
        let mine = self.hello();
        if let Some(identity) = self.directory.identity() {
            let founding: ClusterBootstrap =
                payload::decode(&identity.founding).map_err(|e| StartError::Internal(e.to_string()))?;
            if founding.name != self.config.cluster.name {
                return Err(StartError::Bootstrap(format!(
                    "the data directory belongs to cluster {:?}, but the configured cluster name is {:?}; \
                     correct `name` in [cluster] or give this node another `data_dir`",
                    founding.name, self.config.cluster.name
                )));
            }

            self.advertise_cluster(mine, &founding)?;
            return Ok((identity.node, founding));
        }

        self.advertised_hello.set(&mine)?;
        let (me, founding) = formation::bootstrap_or_join(
            &self.config,
            &self.readiness.join_error,
            &self.mesh,
            &self.directory,
            &mine,
            &self.second_cluster,
            stop,
        )
        .await?;

        if !clear_text::is_allowed(&self.directory)? {
            self.mesh.forbid_clear_text();
        }

        self.advertise_cluster(mine, &founding)?;
        Ok((me, founding))
    }

    /// Adds the cluster to the self-description that this node gives to other nodes, so that they see it as a member
    /// and no longer as an empty node.
    fn advertise_cluster(&self, mine: Hello, founding: &ClusterBootstrap) -> Result<(), StartError> {
        let known = |m: &BootstrapMember| KnownMember { id: m.id, name: m.name.clone(), directory: m.directory };
        let formed = FormedCluster {
            cluster_id: founding.cluster_id.clone(),
            cluster_name: founding.name.clone(),
            members: founding.members.iter().map(known).collect(),
        };
        self.advertised_hello.set(&Hello { formed: Some(formed), ..mine })
    }
}
