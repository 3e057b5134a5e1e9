//! Starts and stops a node. Start-up proceeds in this order:
//!
//! 1. The node locks the data directory. The gateway and the mesh start listening and respond to probes and hellos.
//! 2. The node determines its identity and checks that the other members accept it.
//! 3. The node builds its components (`parts.rs`) and passes them to the gateway and the mesh, which reject all other
//!    requests until then.
//! 4. The node runs one serving term after another.
//!
//! Shutdown runs in reverse order and disconnects the clients first.

use crate::{
    access::{accounts, authenticators::Authenticators},
    config::Config,
    errors::StartError,
    ignored_settings,
    listeners::NodeListeners,
    membership::{
        formation::{self, Greeting},
        founding,
        introduction::{Introducing, MeshMembers},
        members::Members,
        second_cluster::SecondClusterGuard,
    },
    metrics_text,
    parts::{Joined, Parts},
    peers::{calls::PeerCalls, certificates},
    readiness::{Log, NodeReadiness},
    settings,
};
use futures_util::future::BoxFuture;
use rollcall_cluster::{
    DirectoryId, FormedCluster, Founding, FoundingMember, Hello, Introduction, KnownMember, Process,
};
use rollcall_contracts::{EnhancedAuthenticator, LogLevel};
use rollcall_forwarding::COMPARE_EVERY;
use rollcall_http_gateway::{Addresses, Dependencies, Gateway, Probes};
use rollcall_mesh::Mesh;
use rollcall_mqtt_listener::MqttListeners;
use rollcall_raft::payload;
use rollcall_serving::{Member, ServeError, Serving};
use rollcall_storage::{DataDirectory, Store};
use rollcall_tls::{Certificates, FileWatch, WATCH_EVERY};
use rollcall_types::{DisconnectReason, NodeId};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// How often a node whose disk was full checks for free space.
const ROOM_LOOK_EVERY: Duration = Duration::from_secs(1);

/// A running node.
pub struct Node {
    gateway: Gateway,
    mesh: Arc<Mesh>,
    parts: Arc<OnceLock<Parts>>,
    /// Set to true at shutdown, which tells event stream readers to switch to another node.
    leaving: Arc<watch::Sender<bool>>,
    stop: CancellationToken,
    run: JoinSet<Result<(), StartError>>,
    upkeep: JoinSet<()>,
    _mesh_certificates: Option<FileWatch>,
}

/// The reason for a clean shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// A shutdown was requested, or the node has left the cluster.
    ForGood,
    /// The disk was full and has free space again. The process must restart to reopen the store.
    ForRestart,
}

/// The resources that exist before the node has determined its identity.
struct Startup {
    config: Config,
    directory: DataDirectory,
    mesh: Arc<Mesh>,
    greeting: Arc<Greeting>,
    second_cluster: SecondClusterGuard,
    certificates: Option<Arc<Certificates>>,
    leaving: Arc<watch::Sender<bool>>,
    log_level: Arc<dyn LogLevel>,
    parts: Arc<OnceLock<Parts>>,
    for_gateway: Arc<OnceLock<Dependencies>>,
}

impl Node {
    /// Opens the data directory and the HTTP and mesh listeners. The rest of the start-up runs in the background.
    ///
    /// # Errors
    /// Fails if the configuration is invalid, the data directory is unusable, or a listener cannot be opened.
    pub fn start(config: Config, log: Log) -> BoxFuture<'static, Result<Node, StartError>> {
        Box::pin(async move { Node::start_with(config, log, Vec::new()).await })
    }

    /// Starts a node that offers the enhanced authentication `methods` in addition to the configured ones.
    pub(crate) async fn start_with(
        config: Config,
        log: Log,
        methods: Vec<Arc<dyn EnhancedAuthenticator>>,
    ) -> Result<Node, StartError> {
        config.validate()?;
        let metrics = metrics_text::renderer();
        // Invalid settings must fail the start before the node becomes a member.
        settings::lease_terms(&config)?;
        let directory = DataDirectory::open(&config.node.data_dir)?;
        let mut authenticators = Authenticators::of(&config.auth)?;
        let key_sets = std::mem::take(&mut authenticators.fetched);
        let certificates = settings::certificates(&config)?;
        // Check the MQTT addresses now: those listeners open only with the first lease, when the node is already a
        // member.
        MqttListeners::check_addresses(&settings::listeners(&config, None))
            .map_err(|error| StartError::Listen(error.to_string()))?;

        let (parts, for_gateway) = (Arc::default(), Arc::default());
        let readiness = Arc::new(NodeReadiness { complaint: log.complaint, parts: Arc::clone(&parts) });
        let gateway = settings::gateway(&config, certificates.clone());
        let gateway = Gateway::start(gateway, Probes { readiness, metrics }, Arc::clone(&for_gateway))?;
        let (greeting, calls) = (Arc::new(Greeting::default()), Arc::new(PeerCalls(Arc::clone(&parts))));
        let mesh = Arc::new(Mesh::start(settings::mesh(&config)?, calls, greeting.clone())?);
        let mesh_files = config.cluster.tls.as_ref();
        let mesh_certificates =
            mesh_files.map(|files| certificates::watch(files, Arc::clone(&mesh), WATCH_EVERY)).transpose()?;

        let (stop, leaving) = (CancellationToken::new(), Arc::new(watch::Sender::new(false)));
        let startup = Startup {
            second_cluster: SecondClusterGuard::new(&config, &mesh),
            config,
            directory,
            mesh: Arc::clone(&mesh),
            greeting,
            certificates,
            leaving: Arc::clone(&leaving),
            log_level: log.level,
            parts: Arc::clone(&parts),
            for_gateway,
        };
        let mut run = JoinSet::new();
        run.spawn(startup.run(authenticators, methods, stop.clone()));
        let mut upkeep = JoinSet::new();
        upkeep.spawn(async {
            loop {
                tokio::time::sleep(metrics_text::UPKEEP_EVERY).await;
                metrics_text::upkeep();
            }
        });
        for keys in key_sets {
            upkeep.spawn(async move { keys.keep().await });
        }
        Ok(Node { gateway, mesh, parts, leaving, stop, run, upkeep, _mesh_certificates: mesh_certificates })
    }

    /// Returns the bound addresses of the HTTP listeners.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.gateway.addresses()
    }

    /// Runs until `shutdown` completes, the node fails, or a full disk has free space again. Then drains the node and
    /// shuts it down.
    ///
    /// # Errors
    /// Fails if the node cannot join its cluster, cannot start its groups, or must stop serving.
    pub async fn run_until_stopped(mut self, shutdown: impl Future<Output = ()>) -> Result<Stopped, StartError> {
        let (stopped, ended) = tokio::select! {
            () = shutdown => (Stopped::ForGood, None),
            () = room_again(&self.parts) => (Stopped::ForRestart, None),
            ended = self.run.join_next() => (Stopped::ForGood, ended),
        };
        self.leaving.send_replace(true);
        self.stop.cancel();
        let ended = ended.or(self.run.join_next().await);
        self.gateway.stop().await;
        self.mesh.shutdown().await;
        self.upkeep.shutdown().await;
        match ended {
            None | Some(Ok(Ok(()) | Err(StartError::Stopped))) => Ok(stopped),
            Some(Ok(Err(error))) => Err(error),
            Some(Err(panicked)) => Err(StartError::Internal(panicked.to_string())),
        }
    }
}

async fn room_again(parts: &OnceLock<Parts>) {
    loop {
        tokio::time::sleep(ROOM_LOOK_EVERY).await;
        let failed = parts.get().map(|parts| &parts.store).filter(|store| store.health().is_err());
        if let Some(store) = failed.cloned()
            && tokio::task::spawn_blocking(move || store.has_room_again()).await.unwrap_or(false)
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
        methods: Vec<Arc<dyn EnhancedAuthenticator>>,
        stop: CancellationToken,
    ) -> Result<(), StartError> {
        let (me, founding) = self.identity(&stop).await?;
        tracing::info!(node = %me, cluster = %founding.cluster_id, "starting as a cluster member");
        let store = Arc::new(Store::open(&self.directory, settings::store(&self.config))?);
        let introducing = self.introducing(me, &founding, &store)?;
        tokio::select! {
            biased;
            () = stop.cancelled() => return Err(StartError::Stopped),
            introduced = introducing.introduce() => introduced.map_err(ServeError::Objected)?,
        }
        // Count the start only after it is accepted. Otherwise enough rejected starts would make a rolled-back
        // directory look current.
        self.directory.count_start()?;
        self.mesh.identify(me, founding.cluster_id.clone());
        let peers = founding.members.iter().filter(|member| member.id != me);
        self.mesh.set_peers(peers.map(|member| (member.id, member.addresses.mesh.clone())).collect());

        let (config, introduction) = (&self.config, &introducing.introduction);
        let joined = Joined {
            config,
            founding: &founding,
            introduction,
            mesh: &self.mesh,
            directory: &self.directory,
            store,
            authenticators,
            methods,
        };
        let mut upkeep = JoinSet::new();
        let parts = Parts::build(joined, &mut upkeep).await?;
        if let Err(error) = self.second_cluster.check_start(&founding, parts.member.replication.groups()).await {
            parts.shutdown().await;
            upkeep.shutdown().await;
            return Err(error);
        }
        let parts = self.parts.get_or_init(|| parts);
        self.for_gateway.get_or_init(|| parts.for_gateway(config, self.leaving.subscribe(), self.log_level.clone()));
        let (tasks, background) = (TaskTracker::new(), CancellationToken::new());
        self.spawn_duties(parts, &tasks, &background);

        let result = self.serve_while_trusted(parts, &founding, introducing, stop).await;

        background.cancel();
        tasks.close();
        tasks.wait().await;
        parts.shutdown().await;
        upkeep.shutdown().await;
        result
    }

    /// Serves until the node stops, or detects a diverged log or a second cluster with the same name.
    async fn serve_while_trusted(
        &self,
        parts: &Parts,
        founding: &Founding,
        introducing: Introducing,
        stop: CancellationToken,
    ) -> Result<(), StartError> {
        let (groups, stop) = (parts.member.replication.groups(), stop.child_token());
        let mut serving = std::pin::pin!(self.serve(parts, founding, introducing, stop.clone()));
        let error = tokio::select! {
            result = &mut serving => return result,
            group = groups.until_diverged() => StartError::Diverged(group),
            error = self.second_cluster.until_dialled(founding, groups) => error,
        };
        tracing::error!(%error, "fatal error; this node is disconnecting its clients and stopping");
        groups.stop_answering();
        // Close all connections immediately, not in drain batches: other nodes may already report these clients
        // offline.
        parts.member.broker.drainer.close_all(DisconnectReason::NodeLost);
        stop.cancel();
        serving.await.and(Err(error))
    }

    async fn serve(
        &self,
        parts: &Parts,
        founding: &Founding,
        introducing: Introducing,
        stop: CancellationToken,
    ) -> Result<(), StartError> {
        let member = &*parts.member;
        let founded = stop.run_until_cancelled(founding::found(&self.config, founding, &member.replication)).await;
        founded.ok_or(StartError::Stopped)??;
        let listeners = settings::listeners(&self.config, self.certificates.clone());
        let mut listeners = NodeListeners::new(listeners, Arc::clone(&member.broker));
        let others = MeshMembers { introducing, forwarder: Arc::clone(&parts.forwarder) };
        Ok(Serving { member, others: &others, leaving: &self.leaving }.run(&mut listeners, stop).await?)
    }

    /// Starts the tasks that run whether or not the node serves clients.
    fn spawn_duties(&self, parts: &Parts, tasks: &TaskTracker, stop: &CancellationToken) {
        let Member { replication, broker, .. } = &*parts.member;
        parts.member.spawn_duties(tasks, stop);
        tasks.spawn(stop.clone().run_until_cancelled_owned(parts.newcomer.clone().run()));
        tasks.spawn(ignored_settings::report(
            self.config.clone(),
            self.mesh.clone(),
            replication.clone(),
            stop.clone(),
        ));
        let (accounts, certificates) = (parts.accounts.clone(), self.certificates.clone());
        tasks.spawn(accounts::watch_away(accounts.clone(), broker.clone(), stop.clone()));
        tasks.spawn(accounts::follow(replication.clone(), accounts, broker.clone(), certificates, stop.clone()));
        let members = Members {
            replication: replication.clone(),
            mesh: self.mesh.clone(),
            forwarder: parts.forwarder.clone(),
            greeting: self.greeting.clone(),
            quota: parts.quota.clone(),
            config: self.config.clone(),
            hello: self.hello(),
        };
        tasks.spawn(members.follow(stop.clone()));
        let (forwarder, stop) = (parts.forwarder.clone(), stop.clone());
        tasks.spawn(async move { forwarder.compare_now_and_then(COMPARE_EVERY, stop).await });
    }

    /// Builds this process's rejoin request and collects the addresses to send it to.
    fn introducing(&self, me: NodeId, founding: &Founding, store: &Arc<Store>) -> Result<Introducing, StartError> {
        let directory = DirectoryId(self.directory.id().0);
        let process = Process::new(rand::random(), &self.directory.place()?, self.directory.next_start()?);
        let log_ends = store.log_ends();
        let introduction =
            Introduction { cluster_id: founding.cluster_id.clone(), node: me, directory, process, log_ends };
        let members = founding.members.iter().filter(|member| member.id != me).map(|m| m.addresses.mesh.clone());
        let addresses = members.chain(self.config.cluster.seeds.iter().cloned()).collect();
        Ok(Introducing { mesh: Arc::clone(&self.mesh), addresses, introduction, store: Arc::downgrade(store) })
    }

    /// Returns this node's hello without cluster information.
    fn hello(&self) -> Hello {
        settings::hello(&self.config, DirectoryId(self.directory.id().0))
    }

    /// Reads this node's identity from the data directory, or obtains one by bootstrapping or joining a cluster.
    async fn identity(&self, stop: &CancellationToken) -> Result<(NodeId, Founding), StartError> {
        let mine = self.hello();
        if let Some(identity) = self.directory.identity() {
            let founding: Founding =
                payload::decode(&identity.founding).map_err(|e| StartError::Internal(e.to_string()))?;
            if founding.name != self.config.cluster.name {
                return Err(StartError::Formation(format!(
                    "the data directory belongs to cluster {:?}, but the configured cluster name is {:?}; \
                     correct `name` in [cluster] or give this node another `data_dir`",
                    founding.name, self.config.cluster.name
                )));
            }
            self.greet(mine, &founding)?;
            return Ok((identity.node, founding));
        }
        self.greeting.set(&mine)?;
        let keep = u32::try_from(self.config.cluster.offline_record_keep_s).unwrap_or(u32::MAX);
        let (me, founding) = formation::form(
            &self.config.cluster.seeds,
            keep,
            &self.mesh,
            &self.directory,
            &mine,
            &self.second_cluster,
            stop,
        )
        .await?;
        self.greet(mine, &founding)?;
        Ok((me, founding))
    }

    /// Adds the cluster to this node's hello, so that other nodes no longer see this node as empty.
    fn greet(&self, mine: Hello, founding: &Founding) -> Result<(), StartError> {
        let known = |m: &FoundingMember| KnownMember { id: m.id, name: m.name.clone(), directory: m.directory };
        let formed = FormedCluster {
            cluster_id: founding.cluster_id.clone(),
            cluster_name: founding.name.clone(),
            members: founding.members.iter().map(known).collect(),
        };
        self.greeting.set(&Hello { formed: Some(formed), ..mine })
    }
}
