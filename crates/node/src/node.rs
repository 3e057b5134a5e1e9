//! One node, from the first listener to the last sync: the order of starting and of stopping.
//!
//! Starting: the data directory is locked; HTTP and admin answer (503 until there is something to say); the mesh
//! listens; the node learns who it is; the groups start; then serving terms follow one another. Stopping goes the
//! other way, clients first.

use crate::{
    access::{
        accounts::{self, ReplicatedAccounts},
        authenticators::{self, Authenticators},
        control::ReplicatedAccess,
        devices::ReplicatedDevices,
    },
    backup::take::ReplicatedBackups,
    config::Config,
    errors::StartError,
    events::{feed_reader::FeedReader, feeds::EventFeeds},
    ignored_settings,
    late_presence::LatePresence,
    late_retained::LateRetained,
    membership::{
        formation::{self, Greeting},
        founding,
        introduction::Introducing,
        management::Management,
        members::Members,
    },
    metrics_text,
    peers::{
        calls::{PeerCalls, PeerDependencies},
        certificates,
    },
    quota::{capacity_share::CapacityShare, rate_share::NodeQuota},
    readiness::{Log, Looked, NodeReadiness},
    serving::Serving,
    settings,
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rollcall_admission::Admission;
use rollcall_broker::{Broker, MemorySessions};
use rollcall_cluster::{
    DirectoryId, FormedCluster, Founding, FoundingMember, Hello, Introduction, KnownMember, LeaseTerms, Process,
};
use rollcall_contracts::EnhancedAuthenticator;
use rollcall_controller::{LeaseManager, NodeLeaseGate, stay_informed};
use rollcall_forwarding::{COMPARE_EVERY, Forwarder, MeshOwnerLinks, MeshSessionLinks};
use rollcall_http_gateway::{Addresses, Dependencies, Gateway};
use rollcall_mesh::Mesh;
use rollcall_raft::{FeedSink, GroupsConfig, Replication, payload};
use rollcall_storage::{DataDirectory, Store};
use rollcall_tls::{Certificates, FileWatch, WATCH_EVERY};
use rollcall_types::NodeId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Longest time for clients to leave when the node stops.
const DRAIN_BUDGET: Duration = Duration::from_secs(10);

/// How often the lag of shared subscriptions is counted.
const SHARED_LAG_EVERY: Duration = Duration::from_secs(5);

/// A running node.
pub struct Node {
    gateway: Gateway,
    mesh: Arc<Mesh>,
    /// Said to readers of streams: go to another node.
    leaving: Arc<watch::Sender<bool>>,
    stop: CancellationToken,
    run: JoinSet<Result<(), StartError>>,
    upkeep: JoinSet<()>,
    _mesh_certificates: Option<FileWatch>,
}

/// What the parts share before the node knows who it is.
struct Shell {
    config: Config,
    terms: LeaseTerms,
    directory: DataDirectory,
    mesh: Arc<Mesh>,
    greeting: Arc<Greeting>,
    calls: Arc<PeerCalls>,
    presence: Arc<LatePresence>,
    retained: Arc<LateRetained>,
    accounts: Arc<ReplicatedAccounts>,
    gate: Arc<NodeLeaseGate>,
    quota: Arc<NodeQuota>,
    readiness: Arc<NodeReadiness>,
    management: Arc<Management>,
    backups: Arc<ReplicatedBackups>,
    access: Arc<ReplicatedAccess>,
    forwarder: Arc<Forwarder>,
    broker: Arc<Broker>,
    certificates: Option<Arc<Certificates>>,
    devices: Arc<ReplicatedDevices>,
    leaving: Arc<watch::Sender<bool>>,
}

impl Node {
    /// Opens the data directory and the listeners that answer from the first moment on; everything else follows in
    /// the background.
    ///
    /// # Errors
    /// When the configuration contradicts itself, the directory cannot be used, or a listener cannot be opened.
    pub fn start(config: Config, log: Log) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(async move { Node::start_with(config, log, Vec::new()).await })
    }

    /// The same with more methods of enhanced authentication than the configuration names.
    pub(crate) async fn start_with(
        config: Config,
        log: Log,
        methods: Vec<Arc<dyn EnhancedAuthenticator>>,
    ) -> Result<Node, StartError> {
        config.validate()?;
        let metrics = metrics_text::renderer();
        let terms = settings::lease_terms(&config)?;
        let directory = DataDirectory::open(&config.node.data_dir)?;
        let presence = Arc::new(LatePresence::default());
        presence.hold(config.cluster.await_restore);
        let retained = Arc::new(LateRetained::default());
        let accounts = Arc::new(ReplicatedAccounts::new(settings::allow_by_default(&config)));
        let gate = Arc::new(NodeLeaseGate::new(terms));
        let readiness = Arc::new(NodeReadiness::new(log.complaint));
        let forwarder = Arc::new(Forwarder::new(settings::shared_strategy(&config)));
        let management = Arc::new(Management::new(config.node.name.clone()));
        let backups = Arc::new(ReplicatedBackups::new(config.node.name.clone()));
        let access = Arc::new(ReplicatedAccess::new(config.node.name.clone(), settings::offers_scram(&config)));
        let devices = Arc::new(ReplicatedDevices::new(config.node.name.clone()));
        let authenticators = Authenticators::of(&config.auth, &devices)?;
        let secret = config.cluster.secret.as_ref().map(|secret| secret.reveal().to_owned());
        let admission = Admission::new(settings::admission(&config), accounts.clone());
        let admission = Arc::new(admission.with_chain(authenticators.chain).with_cluster_secret(secret));
        let broker = Broker::new(
            settings::broker(&config),
            presence.clone(),
            gate.clone(),
            admission.clone(),
            forwarder.clone(),
            Arc::new(MemorySessions::default()),
        );
        broker.set_routes(forwarder.clone());
        devices.tell_by(&broker);
        broker.set_authenticators(authenticators::offered(&config.auth, &admission).chain(methods).collect());
        let expected = config.cluster.expect_nodes;
        let even = settings::even_levels(&config, expected);
        let levels = CapacityShare::new(settings::level_limits(&config), even, Arc::clone(&broker));
        let (rates, even) = (settings::instance_rates(&config), settings::even_rates(&config, expected));
        let burst_percent = config.limits.effective().burst_percent;
        let quota = Arc::new(NodeQuota::new(rates, burst_percent, even, admission.clone(), levels));
        admission.bind_message_share(gate.clone());
        let certificates = settings::certificates(&config)?;
        let (leaving, left) = watch::channel(false);
        let leaving = Arc::new(leaving);
        let gateway = Gateway::start(
            settings::gateway(&config, certificates.clone()),
            Dependencies {
                presence: presence.clone(),
                questions: presence.clone(),
                feeds: presence.clone(),
                leaving: left,
                admission: admission.clone(),
                data_plane: broker.clone(),
                clients: broker.clone(),
                interests: broker.clone(),
                refusals: broker.clone(),
                retained: retained.clone(),
                access: access.clone(),
                membership: management.clone(),
                backups: backups.clone(),
                quota: quota.clone(),
                log_level: log.level,
                authenticators: authenticators.shown.into(),
                readiness: readiness.clone(),
                metrics,
                runtime: tokio::runtime::Handle::current(),
            },
        )?;
        let greeting = Arc::new(Greeting::default());
        let calls = Arc::new(PeerCalls::default());
        let mesh = Mesh::start(settings::mesh(&config)?, calls.clone(), greeting.clone())?;
        mesh.set_snapshot_handler(calls.clone());
        mesh.set_join_handler(calls.clone());
        let mesh = Arc::new(mesh);
        forwarder.set_mesh(Arc::clone(&mesh));
        let mesh_files = config.cluster.tls.as_ref();
        let mesh_certificates =
            mesh_files.map(|files| certificates::watch(files, Arc::clone(&mesh), WATCH_EVERY)).transpose()?;
        let stop = CancellationToken::new();
        let shell = Shell {
            config,
            terms,
            directory,
            mesh: Arc::clone(&mesh),
            greeting,
            calls,
            presence,
            retained,
            accounts,
            gate,
            quota,
            readiness,
            management,
            backups,
            access,
            forwarder,
            broker,
            certificates,
            devices,
            leaving: Arc::clone(&leaving),
        };
        let mut run = JoinSet::new();
        run.spawn(shell.run(stop.clone()));
        let mut upkeep = JoinSet::new();
        upkeep.spawn(async {
            loop {
                tokio::time::sleep(metrics_text::UPKEEP_EVERY).await;
                metrics_text::upkeep();
            }
        });
        for keys in authenticators.fetched {
            upkeep.spawn(async move { keys.keep().await });
        }
        Ok(Node { gateway, mesh, leaving, stop, run, upkeep, _mesh_certificates: mesh_certificates })
    }

    /// Where the HTTP listeners are.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.gateway.addresses()
    }

    /// Runs until `shutdown` completes or the node fails; then drains and stops everything in order.
    ///
    /// # Errors
    /// When the node could not join its cluster, or its groups could not start.
    pub async fn run_until_stopped(mut self, shutdown: impl Future<Output = ()>) -> Result<(), StartError> {
        let result = tokio::select! {
            () = shutdown => {
                self.leaving.send_replace(true);
                self.stop.cancel();
                self.run.join_next().await
            }
            result = self.run.join_next() => result,
        };
        self.leaving.send_replace(true);
        self.gateway.stop().await;
        self.mesh.shutdown().await;
        self.upkeep.shutdown().await;
        match result {
            None | Some(Ok(Err(StartError::Stopped))) => Ok(()),
            Some(Ok(result)) => result,
            Some(Err(panicked)) => Err(StartError::Internal(panicked.to_string())),
        }
    }
}

impl Shell {
    async fn run(self, stop: CancellationToken) -> Result<(), StartError> {
        let (me, founding) = self.identity(&stop).await?;
        tracing::info!(node = %me, cluster = %founding.cluster_id, "member of the cluster");
        let store = Arc::new(Store::open(&self.directory, settings::store(&self.config))?);
        let introducing = self.introducing(me, &founding, &store)?;
        tokio::select! {
            biased;
            () = stop.cancelled() => return Err(StartError::Stopped),
            introduced = introducing.introduce() => introduced?,
        }
        let peers = founding.members.iter().map(|m| (m.id, m.addresses.mesh.clone())).collect();
        self.mesh.identify(me, founding.cluster_id.clone());
        self.forwarder.identify(me);
        self.connect_peers(me, peers);
        let config = self.groups_config(&founding);
        let replication =
            Replication::start(me, founding::topology(&founding), store.clone().into(), self.mesh.clone(), config)
                .await?;
        let (rates, levels) = (settings::instance_rates(&self.config), settings::level_limits(&self.config));
        let leases = Arc::new(LeaseManager::new(Arc::clone(&replication), self.terms, rates, levels));
        self.calls.set(PeerDependencies {
            replication: Arc::clone(&replication),
            leases: Arc::clone(&leases),
            broker: Arc::clone(&self.broker),
            routes: self.forwarder.routes(),
        });
        self.presence.set(Arc::clone(&replication));
        self.accounts.set(Arc::clone(&replication));
        self.devices.set(Arc::clone(&replication));
        self.management.set(Arc::clone(&replication));
        self.backups.set(Arc::clone(&replication));
        self.access.set(Arc::clone(&replication));
        self.readiness.set(Looked {
            replication: Arc::clone(&replication),
            leases: Arc::clone(&leases),
            store: Arc::clone(&store),
            gate: Arc::clone(&self.gate),
            quota: Arc::clone(&self.quota),
            await_restore: self.config.cluster.await_restore,
        });
        self.broker.set_retained(replication.retained().clone());
        self.retained.set(replication.retained().clone());
        replication.groups().set_connections(self.broker.clone());
        self.broker.set_owner_links(Arc::new(MeshOwnerLinks(Arc::clone(replication.groups()))));
        let (groups, forwarder) = (Arc::clone(replication.groups()), Arc::clone(&self.forwarder));
        self.broker.set_session_links(Arc::new(MeshSessionLinks { groups, forwarder }));
        let reconcile = Arc::new(Notify::new());
        let events = Arc::new(EventFeeds::new(Arc::clone(&self.broker), Arc::clone(replication.groups())));
        self.broker.set_event_progress(events.marks.clone());
        let feeds: Arc<dyn FeedSink> = Arc::new(FeedReader {
            me,
            broker: Arc::clone(&self.broker),
            groups: Arc::clone(replication.groups()),
            reconcile: Arc::clone(&reconcile),
            events: Arc::clone(&events),
            held_wills: Mutex::default(),
        });
        replication.follow_feeds(&feeds);

        let background = CancellationToken::new();
        let tasks = TaskTracker::new();
        tasks.spawn(Arc::clone(&events).run(background.clone()));
        let (config, mesh) = (self.config.clone(), Arc::clone(&self.mesh));
        tasks.spawn(ignored_settings::tell(config, mesh, Arc::clone(&replication), background.clone()));
        let accounts = Arc::clone(&self.accounts);
        let certificates = self.certificates.clone();
        let broker = Arc::clone(&self.broker);
        tasks.spawn(accounts::follow(Arc::clone(&replication), accounts, broker, certificates, background.clone()));
        let members = Members {
            replication: Arc::clone(&replication),
            mesh: Arc::clone(&self.mesh),
            forwarder: Arc::clone(&self.forwarder),
            greeting: Arc::clone(&self.greeting),
            quota: Arc::clone(&self.quota),
            presence: Arc::clone(&self.presence),
            config: self.config.clone(),
            hello: self.hello(),
        };
        tasks.spawn(members.follow(background.clone()));
        let (forwarder, ended) = (Arc::clone(&self.forwarder), background.clone());
        tasks.spawn(async move { forwarder.compare_now_and_then(COMPARE_EVERY, ended).await });
        let sys_interval = Duration::from_secs(u64::from(self.config.telemetry.sys_interval_s));
        tasks.spawn(serve_subscribers(Arc::clone(&self.broker), sys_interval, background.clone()));
        let manager = Arc::clone(&leases);
        let ended = background.clone();
        tasks.spawn(async move { manager.run(ended).await });
        let (groups, manager, lease) = (Arc::clone(replication.groups()), Arc::clone(&leases), self.terms);
        let ended = background.clone();
        tasks.spawn(async move { stay_informed(&groups, &manager, lease, &ended).await });
        let result = tokio::select! {
            biased;
            () = stop.cancelled() => Err(StartError::Stopped),
            founded = founding::found(&self.config, me, &founding, &replication) => founded,
        };
        let result = match result {
            Ok(()) => self.serving(&replication, leases, reconcile, events, introducing).run(stop).await,
            Err(error) => Err(error),
        };

        background.cancel();
        tasks.close();
        tasks.wait().await;
        replication.hand_leadership_over().await;
        self.presence.shutdown().await;
        self.forwarder.shutdown().await;
        replication.shutdown().await;
        store.close();
        result
    }

    fn serving(
        &self,
        replication: &Arc<Replication>,
        leases: Arc<LeaseManager>,
        reconcile: Arc<Notify>,
        events: Arc<EventFeeds>,
        introducing: Introducing,
    ) -> Serving {
        Serving {
            replication: Arc::clone(replication),
            leases,
            gate: Arc::clone(&self.gate),
            quota: Arc::clone(&self.quota),
            broker: Arc::clone(&self.broker),
            forwarder: Arc::clone(&self.forwarder),
            readiness: Arc::clone(&self.readiness),
            listeners: settings::listeners(&self.config, self.certificates.clone()),
            directory: DirectoryId(self.directory.id().0),
            addresses: settings::addresses(&self.config),
            configured_lease: self.terms,
            introducing,
            await_restore: self.config.cluster.await_restore,
            drain_budget: DRAIN_BUDGET,
            reconcile,
            events,
            leaving: Arc::clone(&self.leaving),
        }
    }

    /// Who this process is, and whom to tell.
    fn introducing(&self, me: NodeId, founding: &Founding, store: &Store) -> Result<Introducing, StartError> {
        let directory = DirectoryId(self.directory.id().0);
        let process = Process::new(rand::random(), &self.directory.place()?, self.directory.count_start()?);
        let log_ends = store.log_ends();
        let introduction =
            Introduction { cluster_id: founding.cluster_id.clone(), node: me, directory, process, log_ends };
        let members = founding.members.iter().filter(|member| member.id != me).map(|m| m.addresses.mesh.clone());
        let addresses = members.chain(self.config.cluster.seeds.iter().cloned()).collect();
        Ok(Introducing { mesh: Arc::clone(&self.mesh), addresses, introduction })
    }

    /// What this node says of itself, before it belongs to a cluster.
    fn hello(&self) -> Hello {
        settings::hello(&self.config, DirectoryId(self.directory.id().0))
    }

    /// Who this node is: from its directory, or by forming or joining the cluster.
    async fn identity(&self, stop: &CancellationToken) -> Result<(NodeId, Founding), StartError> {
        let mine = self.hello();
        if let Some(identity) = self.directory.identity() {
            let founding: Founding =
                payload::decode(&identity.founding).map_err(|e| StartError::Internal(e.to_string()))?;
            if founding.name != self.config.cluster.name {
                return Err(StartError::Formation(format!(
                    "the data directory belongs to cluster {:?}, the configuration says {:?}; set `name` in [cluster] \
                     or give this node another `data_dir`",
                    founding.name, self.config.cluster.name
                )));
            }
            self.greet(mine, &founding)?;
            return Ok((identity.node, founding));
        }
        self.greeting.set(&mine)?;
        let keep = u32::try_from(self.config.cluster.offline_record_keep_s).unwrap_or(u32::MAX);
        let (me, founding) =
            formation::form(&self.config.cluster.seeds, keep, &self.mesh, &self.directory, &mine, stop).await?;
        self.greet(mine, &founding)?;
        Ok((me, founding))
    }

    /// From now on newcomers hear of the cluster; never again that this node is empty.
    fn greet(&self, mine: Hello, founding: &Founding) -> Result<(), StartError> {
        let known = |m: &FoundingMember| KnownMember { id: m.id, name: m.name.clone(), directory: m.directory };
        let formed = FormedCluster {
            cluster_id: founding.cluster_id.clone(),
            cluster_name: founding.name.clone(),
            members: founding.members.iter().map(known).collect(),
        };
        self.greeting.set(&Hello { formed: Some(formed), ..mine })
    }

    fn connect_peers(&self, me: NodeId, mut peers: BTreeMap<NodeId, String>) {
        peers.remove(&me);
        self.mesh.set_peers(peers);
    }

    fn groups_config(&self, founding: &Founding) -> GroupsConfig {
        GroupsConfig {
            status_deadline: Duration::from_millis(self.config.cluster.status_deadline_ms),
            offline_record_keep_ms: u64::from(founding.offline_record_keep_s) * 1000,
            retained: settings::retained(&self.config, founding.partitions),
            feed_entries_max: self.config.cluster.feed_entries_max,
            format_version_max: if self.config.cluster.keep_way_back {
                payload::FORMAT_VERSION_READ_BY_ALL
            } else {
                u8::MAX
            },
            ..GroupsConfig::default()
        }
    }
}

/// What subscribers get without a publish: retained messages, events of sessions, and now and then the values under `$SYS`.
async fn serve_subscribers(broker: Arc<Broker>, sys_interval: Duration, stop: CancellationToken) {
    let system_topics = async {
        while !sys_interval.is_zero() {
            tokio::time::sleep(sys_interval).await;
            broker.publish_system_topics();
        }
    };
    let (retained, shared) = (Arc::clone(&broker).answer_retained(), Arc::clone(&broker).find_members());
    let lag = async {
        loop {
            tokio::time::sleep(SHARED_LAG_EVERY).await;
            broker.count_shared_lag().await;
        }
    };
    let expired = Arc::clone(&broker).end_expired();
    let events = Arc::clone(&broker).tell_session_events();
    let serving = async { tokio::join!(retained, shared, events, system_topics, lag, expired) };
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        _ = serving => {}
    }
}
