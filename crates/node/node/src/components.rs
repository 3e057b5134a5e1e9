//! Builds the components of a cluster member in dependency order. Each is fully initialized when its constructor
//! returns.

use crate::{
    clear_text,
    limit_overrides::{self, LeaderLimits},
    memory::ProcessMemory,
    settings,
};
use rollcall_admission::Admission;
use rollcall_broker::{Broker, BrokerConfig, Connections, Extensions};
use rollcall_client_admin::ClientAdmin;
use rollcall_cluster::{ClusterBootstrap, RejoinRequest};
use rollcall_config::Config;
use rollcall_contracts::{ConfiguredAuthenticator, EnhancedAuthenticator, LogLevel, NodeSetting};
use rollcall_controller::NodeLeaseGate;
use rollcall_forwarding::{Forwarder, MeshOwnerLinks, MeshSessionLinks, StreamReceiver};
use rollcall_http_gateway::Dependencies;
use rollcall_integration::Integration;
use rollcall_mesh::{IncomingStreams, Mesh};
use rollcall_operations::{
    access::{
        accounts::ReplicatedAccounts,
        authenticators::{self, Authenticators},
        control::ReplicatedAccess,
        devices::{ReplicatedDevices, publish_events},
        passwords::PasswordReplicator,
        settings::is_scram_enabled,
        sso::{single_sign_on, watch_identity_providers},
    },
    alarms::{AlarmMonitor, AlarmSources},
    archive::MonitoringArchive,
    audit_logger,
    backup::create::ReplicatedBackups,
    disk::SpoolSpaceMonitor,
    errors::StartError,
    membership::{join_readiness::JoinReadiness, management::ReplicatedMembership, seed_check::SeedCheck},
    node_status::{NodeMonitor, NodeStatusSources},
    quota::{member_sizes::MemberSizes, rate_share::NodeQuota},
    rebalance::ConnectionRebalancer,
    resources::ResourceCompiler,
    session_extender::SessionExtender,
    statistics::LoadSampler,
};
use rollcall_quota::FileBudget;
use rollcall_raft::{GroupsConfig, Replication};
use rollcall_resources::NodeLimits;
use rollcall_serving::{EventDeliveryProgress, Member};
use rollcall_storage::{DataDirectory, Store};
use rollcall_tls::Certificates;
use std::sync::Arc;
use tokio::{sync::watch, task::JoinSet};

/// The inputs for building the components, available once the node knows its cluster and no member has rejected it.
pub(crate) struct ComponentInputs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) bootstrap: &'a ClusterBootstrap,
    pub(crate) rejoin_request: &'a RejoinRequest,
    pub(crate) mesh: &'a Arc<Mesh>,
    pub(crate) directory: &'a DataDirectory,
    pub(crate) files: Arc<FileBudget>,
    pub(crate) store: Arc<Store>,
    pub(crate) authenticators: Authenticators,
    /// Enhanced authentication methods in addition to the configured ones.
    pub(crate) extra_auth_methods: Vec<Arc<dyn EnhancedAuthenticator>>,
    pub(crate) alarm_sources: AlarmSources,
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) shown_settings: Vec<NodeSetting>,
}

/// The components that a cluster member runs.
pub(crate) struct Components {
    /// The stored format of the release that bootstrapped the cluster, if it is recorded.
    pub(crate) initial_format: Option<u8>,
    pub(crate) seed_check: Arc<SeedCheck>,
    pub(crate) store: Arc<Store>,
    pub(crate) member: Arc<Member>,
    pub(crate) join_readiness: Arc<JoinReadiness>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) streams: IncomingStreams,
    pub(crate) accounts: Arc<ReplicatedAccounts>,
    pub(crate) resources: Arc<ResourceCompiler>,
    pub(crate) integration: Arc<Integration>,
    pub(crate) quota: Arc<NodeQuota>,
    pub(crate) session_extender: Arc<SessionExtender>,
    pub(crate) alarms: Arc<AlarmMonitor>,
    pub(crate) statistics: Arc<LoadSampler>,
    pub(crate) archive: Arc<MonitoringArchive>,
    pub(crate) nodes: Arc<NodeMonitor>,
    pub(crate) rebalancer: Arc<ConnectionRebalancer>,
    pub(crate) spool_space: Arc<SpoolSpaceMonitor>,
    pub(crate) admission: Arc<Admission>,
    authenticators: Arc<[ConfiguredAuthenticator]>,
    certificates: Option<Arc<Certificates>>,
}

impl Components {
    /// Builds the components and spawns the tasks for certificate events, passwords, audit lines and the sizes of the
    /// members in `maintenance`.
    pub(crate) async fn build(
        joined: ComponentInputs<'_>,
        maintenance: &mut JoinSet<()>,
    ) -> Result<Components, StartError> {
        let ComponentInputs {
            config,
            bootstrap,
            rejoin_request,
            mesh,
            directory,
            files,
            store,
            authenticators,
            extra_auth_methods,
            alarm_sources,
            certificates,
            shown_settings,
        } = joined;

        let me = rejoin_request.node;
        let member = settings::member(config, rejoin_request)?;
        let connections = Connections::default();

        let initial_format = directory.initial_format()?;
        let topology = rollcall_serving::topology(bootstrap);
        let sizes = Arc::new(MemberSizes::new(settings::node_size(config)));
        let limits =
            LeaderLimits { configured: config.limits.clone(), partitions: bootstrap.partitions, sizes: sizes.clone() };
        let groups = GroupsConfig {
            limit_source: Some(Arc::new(limits)),
            ..settings::groups(config, bootstrap, initial_format)
        };
        let endings = Arc::new(connections.clone());
        let replication = Replication::start(me, topology, store.clone().into(), mesh.clone(), endings, groups).await?;
        maintenance.spawn(audit_logger::run(replication.clone(), config.node.data_dir.clone()));
        maintenance.spawn(clear_text::forbid_after_upgrade(replication.clone(), mesh.clone(), directory.clone()));
        maintenance.spawn(sizes.clone().run(replication.clone()));

        let gate = Arc::new(NodeLeaseGate::new(member.lease, member.pause_ms));

        let accounts =
            ReplicatedAccounts::new(replication.clone(), settings::allow_by_default(config), certificates.clone());
        let accounts = Arc::new(accounts);
        let (devices, device_events) =
            ReplicatedDevices::new(replication.clone(), config.node.name.clone(), certificates.clone());
        let secrets = config.cluster.secrets().map(str::to_owned).collect();
        let admission = Admission::new(settings::admission(config), accounts.clone());
        let (chain, shown) =
            authenticators.into_chain(&config.auth, &admission, &devices, replication.identities().clone());
        let admission = Arc::new(admission.with_chain(chain).with_cluster_secrets(secrets).with_lease(gate.clone()));
        maintenance.spawn(PasswordReplicator::new(config, admission.clone(), replication.clone()).run());

        let resources = Arc::new(ResourceCompiler::new(replication.clone()).await);
        watch_identity_providers(&resources.catalog(), Arc::<Admission>::downgrade(&admission));

        let inbox_routes = replication.inbox_routes().clone();
        let strategy = settings::shared_strategy(config);
        let summaries = config.cluster.route_summaries.clone();
        let forwarder = Arc::new(Forwarder::new(me, mesh.clone(), strategy, summaries, inbox_routes));
        replication.follow_inbox_routes(forwarder.routes());
        replication.filter_feeds(forwarder.clone(), gate.clone());

        let groups = replication.groups().clone();
        let marks = Arc::<EventDeliveryProgress>::default();
        let broker = Broker::new(
            BrokerConfig {
                cluster_id: bootstrap.cluster_id.clone(),
                via_key: rollcall_broker::ViaKey::derive(
                    config.cluster.secrets().next().unwrap_or(&bootstrap.cluster_id),
                ),
                ..settings::broker(config)
            },
            rollcall_broker::Dependencies {
                store: replication.presence().clone(),
                lease: gate.clone(),
                admission: admission.clone(),
                peers: forwarder.clone(),
                connections,
            },
            Extensions {
                routes: Some(forwarder.clone()),
                inboxes: Some(replication.inboxes().clone()),
                retained: Some(replication.retained().clone()),
                owners: Some(Arc::new(MeshOwnerLinks(groups.clone()))),
                session_links: Some(Arc::new(MeshSessionLinks { groups, forwarder: forwarder.clone() })),
                authenticators: authenticators::enhanced_methods(&config.auth, &admission)
                    .chain(extra_auth_methods)
                    .collect(),
                resources: resources.catalog(),
                identities: Some(replication.identities().clone()),
                files: files.clone(),
                memory: Some(Arc::new(ProcessMemory::default())),
                scale_out: replication.groups().scale_out().clone(),
            },
        );

        maintenance.spawn(publish_events(device_events, broker.session_events.clone()));
        let streams = IncomingStreams::new(Arc::new(StreamReceiver::new(broker.delivery.clone(), forwarder.routes())));

        let expected = config.cluster.expect_nodes;
        let quota = Arc::new(NodeQuota::new(&config.limits, expected, admission.clone(), broker.limits.clone()));
        limit_overrides::follow(config, &resources.catalog(), &broker, &quota);

        let integration = Arc::new(Integration::new(
            settings::integration(config, &bootstrap.cluster_id, alarm_sources.reloader.clone()),
            replication.clone(),
            broker.clone(),
            &resources.catalog(),
            resources.clone(),
        ));

        let member = Member::new(member, replication, broker, gate, marks, quota.clone());
        member.replication.follow_feeds(&[member.feed_reader()]);

        let join_readiness = Arc::new(JoinReadiness::new(member.replication.groups().clone(), directory.clone())?);
        let hello = settings::hello(config, rejoin_request.directory);
        let seed_check = Arc::new(SeedCheck::new(mesh.clone(), member.replication.clone(), &config.cluster, hello));
        let archive = Arc::new(MonitoringArchive::open(directory, member.replication.clone()));
        let counters = alarm_sources.counters.clone();
        let status_sources = NodeStatusSources {
            cpu_cores: rollcall_platform::cgroups::cpu_cores,
            settings: shown_settings,
            authenticators: shown.clone(),
            counters: counters.clone(),
            memory: Arc::new(ProcessMemory::default()),
            files: files.clone(),
            sizes,
        };

        Ok(Components {
            certificates,
            initial_format,
            session_extender: Arc::new(SessionExtender::new(config.limits.clone(), member.clone(), resources.clone())),
            spool_space: Arc::new(SpoolSpaceMonitor::new(member.clone(), config.node.data_dir.clone())),
            rebalancer: Arc::new(ConnectionRebalancer::new(member.clone(), config.node.name.clone(), files)),
            statistics: Arc::new(LoadSampler::new(
                config.node.name.clone(),
                member.replication.clone(),
                counters,
                archive.clone(),
            )),
            alarms: Arc::new(AlarmMonitor::new(
                config,
                alarm_sources,
                seed_check.clone(),
                member.clone(),
                mesh.clone(),
                integration.clone(),
                archive.clone(),
            )),
            nodes: Arc::new(NodeMonitor::new(config, status_sources, member.clone())),
            archive,
            store,
            member,
            join_readiness,
            seed_check,
            forwarder,
            streams,
            accounts,
            resources,
            integration,
            quota,
            admission,
            authenticators: shown.into(),
        })
    }

    /// Returns the components that the HTTP gateway depends on.
    pub(crate) fn gateway_dependencies(
        &self,
        config: &Config,
        shutting_down: watch::Receiver<bool>,
        log_level: Arc<dyn LogLevel>,
    ) -> Dependencies {
        let Member { replication, broker, .. } = &*self.member;
        let name = &config.node.name;
        let clients = ClientAdmin::new(broker);
        Dependencies {
            presence: replication.presence().clone(),
            queries: replication.queries().clone(),
            fleets: replication.fleets().clone(),
            feeds: replication.feeds().clone(),
            retained: replication.retained().clone(),
            admission: self.admission.clone(),
            isolate_clients: config.auth.isolate_clients,
            sso: single_sign_on(config, &self.resources.catalog(), broker.refusals.clone()),
            data_plane: broker.data_plane.clone(),
            clients: clients.clone(),
            interests: clients.clone(),
            integration: self.integration.clone(),
            traces: broker.traces.clone(),
            refusals: broker.refusals.clone(),
            diagnostics: clients,
            statistics: self.statistics.clone(),
            nodes: self.nodes.clone(),
            rebalancer: self.rebalancer.clone(),
            identities: replication.identities().clone(),
            alarms: self.alarms.clone(),
            access: Arc::new(
                ReplicatedAccess::new(
                    replication.clone(),
                    self.resources.clone(),
                    self.admission.clone(),
                    self.accounts.clone(),
                    broker.clone(),
                    name.clone(),
                    is_scram_enabled(config),
                )
                .with_listeners(self.certificates.clone(), config.listeners.proxy_certificate_name),
            ),
            membership: Arc::new(ReplicatedMembership::new(replication.clone(), name.clone())),
            backups: Arc::new(ReplicatedBackups::new(
                replication.clone(),
                name.clone(),
                config.auth.filter_at_delivery,
            )),
            quota: self.quota.clone(),
            limits: NodeLimits::new(config.limits.clone(), &self.resources.catalog()),
            authenticators: self.authenticators.clone(),
            shutting_down,
            log_level,
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// Stops the components in reverse dependency order. The clients must already be disconnected.
    pub(crate) async fn shutdown(&self) {
        self.member.replication.resign_leadership().await;
        self.forwarder.shutdown().await;
        self.member.replication.shutdown().await;
        self.store.close();
    }
}
