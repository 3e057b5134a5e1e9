//! Converts the node's configuration into the settings of each component.

use crate::memory;
use rollcall_admission::{AdmissionConfig, ClientIdBinding};
use rollcall_broker::BrokerConfig;
use rollcall_cluster::{
    ClusterBootstrap, DirectoryId, Hello, KeptAccess, LeaseTerms, Network, NodeAddresses, RejoinRequest,
};
use rollcall_config::{
    Authenticator, BindClientId, Config, DenyAction, PolicyEffect, PostgresLayout, Profile, SharedStrategy,
};
use rollcall_http_gateway::{GatewayConfig, PublishLimits};
use rollcall_inbox::InboxLimits;
use rollcall_integration::{IntegrationConfig, SourceLimits};
use rollcall_mesh::MeshConfig;
use rollcall_mqtt_listener::{ListenerConfig, ProxyProtocol};
use rollcall_operations::{
    access::settings::{is_scram_enabled, verifier_secrets},
    disk::{disk_bytes, scale_to_disk, usable_bytes},
    errors::StartError,
    quota::settings::{capacity_limits, cluster_rates},
};
use rollcall_quota::{INBOX_BYTES_DEFAULT_MIN, PACKET_BYTES_MAX, STRING_BYTES_MAX};
use rollcall_raft::GroupsConfig;
use rollcall_reload::Reloader;
use rollcall_resources::{ResourceCatalog, UserLimitKind};
use rollcall_routing::Strategy;
use rollcall_serving::MemberConfig;
use rollcall_session::Limits;
use rollcall_storage::StoreConfig;
use rollcall_tls::Certificates;
use rollcall_types::{InboxGroup, NodeName, NodeSize};
use std::{net::SocketAddr, num::NonZeroU16, sync::Arc, time::Duration};

/// Maximum time to close the sockets and release the claims at the end of a drain.
const DRAIN_BUDGET: Duration = Duration::from_secs(10);

/// Concurrent claims per MQTT thread: enough to fill the Raft batches.
const CONNECTS_PER_THREAD: usize = 128;

/// The Server Keep Alive that third-party conformance suites expect.
const CONFORMANCE_KEEP_ALIVE_S: u16 = 60;
/// A Receive Maximum that is low enough for conformance suites to exceed.
const CONFORMANCE_RECEIVE_MAXIMUM: u16 = 100;
/// A packet size limit that is low enough for conformance suites to exceed.
const CONFORMANCE_PACKET_BYTES_MAX: u32 = 65_000;
/// A Topic Alias Maximum that is low enough for conformance suites to exceed.
const CONFORMANCE_TOPIC_ALIAS_MAXIMUM: u16 = 10;
/// The topic filter that conformance suites expect the server to reject.
const CONFORMANCE_REFUSED_FILTER: &str = "test/nosubscribe";

/// Returns the lease duration and the timings derived from it.
pub(crate) fn lease_terms(config: &Config) -> Result<LeaseTerms, StartError> {
    let ms = u32::try_from(config.cluster.lease_ms).unwrap_or(u32::MAX);
    LeaseTerms::new(ms).map_err(|e| StartError::Bootstrap(e.to_string()))
}

fn trusted_proxies(config: &Config) -> Vec<Network> {
    config.listeners.trusted_proxies.iter().filter_map(|proxy| Network::parse(proxy).ok()).collect()
}

fn kept_access(config: &Config) -> KeptAccess {
    let uses = |authenticator| config.auth.authenticators.contains(&authenticator);
    let postgres = &config.auth.postgres;
    let has_emqx_layout = matches!(postgres.layout, PostgresLayout::Emqx5 | PostgresLayout::Emqx4);
    let postgres_leaves_topics = has_emqx_layout && !postgres.deny_unmatched;

    if uses(Authenticator::Http) || (uses(Authenticator::Postgres) && postgres_leaves_topics) {
        KeptAccess::AllClients
    } else {
        KeptAccess::NamedClients
    }
}

fn identities_reserve_client_ids(config: &Config) -> bool {
    config.auth.authenticators.contains(&Authenticator::DeviceSecret) && config.auth.device_secret.reserve_client_ids
}

pub(crate) fn allow_by_default(config: &Config) -> bool {
    config.auth.policy_default_effect == PolicyEffect::Allow
}

/// Returns the admission settings. Until the cluster group's leader assigns this node its share of the cluster-wide
/// rates, they are divided equally among the expected nodes.
pub(crate) fn admission(config: &Config) -> AdmissionConfig {
    let nodes = config.cluster.expect_nodes.max(1);
    let limits = config.limits.effective();
    let part = |limit: u32| rollcall_quota::node_share(limit, nodes);
    AdmissionConfig {
        anonymous: config.auth.anonymous || config.node.profile == Profile::Conformance,
        anonymous_unknown_users: config.auth.anonymous_unknown_users,
        restrict_anonymous: config.auth.anonymous_outside_loopback && config.node.profile != Profile::Conformance,
        conformance: config.node.profile == Profile::Conformance,
        messages_per_second: part(limits.messages_per_second),
        burst_percent: limits.burst_percent,
        connects_per_second: part(limits.connects_per_second),
        will_connects_per_second: part(limits.will_connects_per_second),
        subscribes_per_second: part(limits.subscribes_per_second),
        unsubscribes_per_second: part(limits.unsubscribes_per_second),
        auth_failures_per_minute: limits.auth_failures_per_minute,
        password_verifiers: verifier_secrets(config).is_some(),
        scram: is_scram_enabled(config),
        identities_reserve_client_ids: identities_reserve_client_ids(config),
        bind_account: config.auth.bind_account && config.node.profile != Profile::Conformance,
        bind_client_id: match config.auth.bind_client_id {
            BindClientId::Free => ClientIdBinding::Unrestricted,
            BindClientId::Username => ClientIdBinding::Username,
            BindClientId::CommonName => ClientIdBinding::CommonName,
        },
    }
}

pub(crate) fn gateway(config: &Config, certificates: Option<Arc<Certificates>>) -> GatewayConfig {
    let https = config.listeners.https.zip(certificates.clone()).map(|(address, tls)| (address.into(), tls));
    GatewayConfig {
        http: config.listeners.http.map(Into::into),
        https,
        admin: config.listeners.admin.map(Into::into),
        client_id_bytes_max: client_limits(config).client_id_bytes_max,
        queue_qos_0: config.limits.queue_qos0,
        backup_token: config.auth.backup_token.as_ref().map(|token| Arc::from(token.reveal())),
        admin_tls: certificates.filter(|_| config.listeners.admin_tls),
        cluster: config.cluster.name.clone(),
        streams_max: config.limits.event_streams as usize,
        long_polls_max: config.limits.long_polls as usize,
        pending_calls_max: config.limits.pending_calls as usize,
        publish: publish_limits(config),
        keep_alive_max_s: client_limits(config).keep_alive_max_s,
        // No proxy is dropped here, because configuration validation has already rejected those that do not parse.
        proxies: trusted_proxies(config).into(),
        ..GatewayConfig::default()
    }
}

/// Returns the limits on messages published through the HTTP gateway. Without a payload limit, the packet size limit
/// applies.
fn publish_limits(config: &Config) -> PublishLimits {
    let limits = client_limits(config);
    let payload = match limits.payload_bytes_max {
        0 => limits.packet_bytes_max,
        payload => payload,
    };

    PublishLimits {
        topic_bytes_max: limits.topic_bytes_max,
        topic_levels_max: limits.topic_levels_max,
        payload_bytes_max: payload as usize,
        packet_bytes_max: limits.packet_bytes_max as usize,
    }
}

pub(crate) fn mesh(config: &Config) -> MeshConfig {
    let advertise = mesh_address(config);
    let name = NodeName(config.node.name.clone());
    let mut mesh = MeshConfig::new(config.listeners.mesh, advertise, config.cluster.name.clone(), name);
    mesh.seeds.clone_from(&config.cluster.seeds);
    mesh.secret = config.cluster.secret.as_ref().map(|s| s.reveal().to_owned());
    mesh.accepted_secrets = config.cluster.secrets().skip(1).map(str::to_owned).collect();
    mesh
}

pub(crate) fn broker(config: &Config) -> BrokerConfig {
    BrokerConfig {
        spool_bytes: config.integration.spool_bytes,
        trace_steps: config.integration.trace_steps as usize,
        node_name: config.node.name.clone(),
        client_queue_messages: limit_or_max(config.limits.memory_queue().messages),
        client_queue_bytes: limit_or_max(config.limits.memory_queue().bytes),
        absorb_bursts: config.limits.persistent_queue().messages != config.limits.memory_queue().messages,
        persistent_queue: rollcall_session::QueueLimits {
            messages: limit_or_max(config.limits.persistent_queue().messages),
            bytes: limit_or_max(config.limits.persistent_queue().bytes),
        },
        topic_bytes_max: config.limits.topic_bytes_max as usize,
        topic_levels_max: config.limits.topic_levels_max as usize,
        queue_policy: config.limits.queue_full,
        queue_qos_0: config.limits.queue_qos0,
        queue_memory_bytes: memory::queue_budget(config.broker.queue_memory_bytes),
        client_messages_per_second: config.limits.client_messages_per_second,
        client_filters: config.limits.effective().client_filters as usize,
        refused_filter: (config.node.profile == Profile::Conformance).then_some(CONFORMANCE_REFUSED_FILTER),
        client_connects_per_minute: config.limits.client_connects_per_minute,
        client_takeovers_per_minute: config.limits.client_takeovers_per_minute,
        acknowledges_denied_publishes: config.auth.deny_action == DenyAction::Ignore,
        filter_at_delivery: config.auth.filter_at_delivery,
        shared_strategy: shared_strategy(config),
        connect_concurrency: CONNECTS_PER_THREAD * mqtt_threads(config.node.profile).max(2),
        ..BrokerConfig::default()
    }
}

pub(crate) fn integration(config: &Config, cluster_id: &str, reloader: Reloader) -> IntegrationConfig {
    let PublishLimits { topic_bytes_max, topic_levels_max, payload_bytes_max, packet_bytes_max } =
        publish_limits(config);
    let queue = config.limits.memory_queue();
    IntegrationConfig {
        cluster_id: cluster_id.into(),
        secrets_dir: config.integration.secrets_dir.clone(),
        reloader,
        proxies: config.outbound.proxies.clone().into(),
        source_limits: SourceLimits {
            payload_bytes_max,
            packet_bytes_max,
            topic_bytes_max,
            topic_levels_max,
            queue_messages: limit_or_max(queue.messages),
            queue_bytes: limit_or_max(queue.bytes),
        },
    }
}

/// Returns the shared subscription strategy, which both the publisher's node and the subscriber's node use.
pub(crate) fn shared_strategy(config: &Config) -> Strategy {
    match config.broker.shared_strategy {
        SharedStrategy::RoundRobin => Strategy::RoundRobin,
        SharedStrategy::Random => Strategy::Random,
        SharedStrategy::HashOfClient => Strategy::HashOfClient,
    }
}

/// Maps 0, which means unlimited, to `usize::MAX`.
fn limit_or_max(max: u32) -> usize {
    if max == 0 { usize::MAX } else { max as usize }
}

pub(crate) fn node_size(config: &Config) -> NodeSize {
    let memory = rollcall_platform::memory::limit();
    let disk = disk_bytes(&config.node.data_dir);
    let size = NodeSize::new(memory, disk, config.node.volume_bytes, config.integration.spool_bytes);

    NodeSize { usable_bytes: usable_bytes(&config.node.data_dir), ..size }
}

/// Returns one inbox group's share of `bytes`.
pub(crate) fn per_inbox_group(bytes: u64, partitions: u16) -> u64 {
    bytes.div_ceil(InboxGroup::all(partitions.max(1)).count() as u64)
}

/// Returns the limits of one inbox group. The group leader's values apply, and it adapts a default to the nodes.
pub(crate) fn inbox_limits(limits: &rollcall_quota::Limits, partitions: u16) -> InboxLimits {
    let queue = limits.persistent_queue();
    let inbox_bytes = limits.inbox_bytes.unwrap_or(INBOX_BYTES_DEFAULT_MIN);
    let or_unbounded = |max: u64| if max == 0 { u64::MAX } else { max };
    InboxLimits {
        messages: u32::try_from(limit_or_max(queue.messages)).unwrap_or(u32::MAX),
        bytes: or_unbounded(queue.bytes.into()),
        group_bytes: or_unbounded(per_inbox_group(inbox_bytes, partitions)),
    }
}

pub(crate) fn client_limits(config: &Config) -> Limits {
    let limits = &config.limits;
    let conformance = config.node.profile == Profile::Conformance;
    let defaults = Limits::default();

    // A limit of 0 falls back to the maximum that MQTT or the links between nodes support.
    let or_most = |limit, max| if limit == 0 { max } else { limit };
    let packet_bytes_max = or_most(limits.packet_bytes_max, PACKET_BYTES_MAX);
    Limits {
        connect_timeout_ms: u64::from(limits.connect_timeout_ms),
        transport_timeouts: config.listeners.transport_timeouts,
        keep_alive_max_s: if conformance {
            CONFORMANCE_KEEP_ALIVE_S
        } else {
            u16::try_from(limits.keep_alive_max_s).unwrap_or(u16::MAX)
        },
        session_expiry_max_s: limits.session_expiry_max_s,
        acknowledges_denied_publishes: config.auth.deny_action == DenyAction::Ignore,
        packet_bytes_max: if conformance {
            packet_bytes_max.min(CONFORMANCE_PACKET_BYTES_MAX)
        } else {
            packet_bytes_max
        },
        payload_bytes_max: limits.payload_bytes_max,
        topic_bytes_max: limits.topic_bytes_max as usize,
        topic_levels_max: limits.topic_levels_max as usize,
        client_id_bytes_max: or_most(limits.client_id_bytes_max, STRING_BYTES_MAX) as usize,
        receive_maximum: if conformance { CONFORMANCE_RECEIVE_MAXIMUM } else { defaults.receive_maximum },
        topic_alias_maximum: if conformance {
            CONFORMANCE_TOPIC_ALIAS_MAXIMUM
        } else {
            u16::try_from(limits.topic_alias_max).unwrap_or(u16::MAX)
        },
        client_inflight: NonZeroU16::new(u16::try_from(limits.client_inflight).unwrap_or(u16::MAX)),
    }
}

pub(crate) fn listeners(config: &Config, certificates: Option<Arc<Certificates>>) -> ListenerConfig {
    ListenerConfig {
        mqtt: config.listeners.mqtt,
        mqtts: config.listeners.mqtts,
        ws: config.listeners.ws,
        wss: config.listeners.wss,
        quic: config.listeners.quic,
        certificates,
        trusted_proxies: trusted_proxies(config).into(),
        proxy_protocol: ProxyProtocol {
            on_all_listeners: config.listeners.proxy_protocol,
            listeners: config.listeners.proxy_protocol_listeners.clone(),
            certificate_name: config.listeners.proxy_certificate_name,
        },
        tls_record_bytes_max: config.listeners.tls_record_bytes_max as usize,
        workers: mqtt_threads(config.node.profile),
        plain_names: config.node.profile == Profile::Conformance,
        reason_strings: config.node.profile != Profile::Conformance,
        limits: Arc::new(client_limits(config)),
        ..ListenerConfig::default()
    }
}

/// Returns the number of threads for MQTT connections: one per core, because a connection stays on its thread and fewer
/// threads would leave cores idle.
///
/// The conformance profile uses one thread, because test suites assume that packets from different clients are
/// processed in the order sent.
fn mqtt_threads(profile: Profile) -> usize {
    if profile == Profile::Conformance { 1 } else { std::thread::available_parallelism().map_or(1, usize::from) }
}

pub(crate) fn store(config: &Config) -> StoreConfig {
    let default = StoreConfig::default();
    let data_dir = &config.node.data_dir;
    StoreConfig {
        segment_bytes: scale_to_disk(default.segment_bytes, data_dir),
        compaction_threshold_bytes: scale_to_disk(default.compaction_threshold_bytes, data_dir),
        ..default
    }
}

/// Builds the hello message with which this node introduces itself to the seed nodes.
pub(crate) fn hello(config: &Config, directory: DirectoryId) -> Hello {
    Hello {
        name: NodeName(config.node.name.clone()),
        directory,
        addresses: addresses(config),
        seeds_hash: rollcall_cluster::formation::seeds_hash(&config.cluster.seeds),
        expect_nodes: u16::try_from(config.cluster.expect_nodes).unwrap_or(u16::MAX),
        cluster_name: config.cluster.name.clone(),
        partitions: config.cluster.partitions,
        replicas: u8::try_from(config.cluster.replicas).unwrap_or(u8::MAX),
        lease_ms: u32::try_from(config.cluster.lease_ms).unwrap_or(u32::MAX),
        formed: None,
    }
}

pub(crate) fn addresses(config: &Config) -> NodeAddresses {
    let at = |address: Option<SocketAddr>| address.map(|a| host_and_port(&config.node.advertise_host, a.port()));
    NodeAddresses {
        mesh: mesh_address(config),
        mqtt: at(config.listeners.mqtt),
        http: at(config.listeners.http),
        admin: at(config.listeners.admin),
        zone: Some(config.node.zone.clone()).filter(|zone| !zone.is_empty()),
    }
}

fn mesh_address(config: &Config) -> String {
    host_and_port(&config.node.advertise_host, config.listeners.mesh.port())
}

/// Returns the address of the console without a final slash, or an empty text if this node knows none.
fn console_url(config: &Config) -> String {
    if !config.node.console_url.is_empty() {
        return config.node.console_url.trim_end_matches('/').to_owned();
    }

    let Some(admin) = config.listeners.admin else { return String::new() };
    let scheme = if config.listeners.admin_tls { "https" } else { "http" };
    if admin.ip().is_unspecified() {
        return format!("{scheme}://{}", host_and_port(&config.node.advertise_host, admin.port()));
    }

    format!("{scheme}://{admin}")
}

/// Joins a host and a port. An IPv6 address gets brackets.
fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(crate) fn groups(config: &Config, founding: &ClusterBootstrap, initial_format: Option<u8>) -> GroupsConfig {
    GroupsConfig {
        status_deadline: Duration::from_millis(config.cluster.status_deadline_ms),
        // The disk timeout is at least the lease duration, because operators choose a longer lease to tolerate longer
        // pauses.
        disk_stall_timeout: rollcall_raft::DISK_STALL_TIMEOUT.max(Duration::from_millis(config.cluster.lease_ms)),
        offline_record_keep_ms: u64::from(founding.offline_record_keep_s) * 1000,
        inbox_limits: inbox_limits(&config.limits, founding.partitions),
        queue_policy: config.limits.queue_full,
        queue_qos_0: config.limits.queue_qos0,
        compile_user_limits: |resources| {
            let catalog = ResourceCatalog::default();
            catalog.update(resources);
            catalog.watch::<UserLimitKind>().load_full()
        },
        compile_fleets: rollcall_resources::fleet_definitions,
        fleets_revision: rollcall_resources::fleet_definitions_revision,
        console_url: console_url(config),
        feed_entries_max: config.cluster.feed_entries_max,
        filtered_feeds: config.cluster.filtered_feeds,
        pattern_routes: config.cluster.pattern_routes,
        format_version_max: crate::rollback::format_version_max(config, initial_format),
        predates_confinement: initial_format < Some(rollcall_types::formats::CONFINING_POLICIES),
        kept_access: kept_access(config),
        await_restore: config.cluster.await_restore,
        bytes_per_snapshot: scale_to_disk(GroupsConfig::default().bytes_per_snapshot, &config.node.data_dir),
        ..GroupsConfig::default()
    }
}

pub(crate) fn member(config: &Config, introduction: &RejoinRequest) -> Result<MemberConfig, StartError> {
    Ok(MemberConfig {
        directory: introduction.directory,
        process: introduction.process,
        addresses: addresses(config),
        lease: lease_terms(config)?,
        pause_ms: u32::try_from(config.cluster.pause_ms).unwrap_or(u32::MAX),
        rates: cluster_rates(&config.limits),
        capacities: capacity_limits(&config.limits),
        drain_budget: DRAIN_BUDGET,
        drain_pacing_max: Duration::from_secs(config.node.drain_timeout_s.into()),
        // The last third is for releasing claims and transferring leaderships.
        stop_pacing_max: Duration::from_secs(config.node.stop_timeout_s.into()) * 2 / 3,
        sys_interval: Duration::from_secs(u64::from(config.telemetry.sys_interval_s)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rollcall_operations::quota::settings::equal_capacity_shares;

    #[test]
    fn the_bytes_of_inboxes_are_divided_among_at_most_sixteen_groups() {
        let mut config = Config::default();
        assert_eq!(
            inbox_limits(&config.limits, 4),
            InboxLimits { messages: u32::MAX, bytes: u64::MAX, group_bytes: 1 << 30 }
        );
        assert_eq!(inbox_limits(&config.limits, 64).group_bytes, 256 << 20);

        config.limits.inbox_bytes = Some(0);
        config.limits.client_queue_messages = Some(1000);
        assert_eq!(
            inbox_limits(&config.limits, 4),
            InboxLimits { messages: 1000, bytes: u64::MAX, group_bytes: u64::MAX }
        );
    }

    #[test]
    fn limits_of_one_client_are_those_configured() {
        let mut config = Config::default();
        assert_eq!(client_limits(&config), Limits::default());

        config.broker.queue_memory_bytes = 8;

        let expected = BrokerConfig {
            node_name: config.node.name.clone(),
            queue_memory_bytes: 8,
            absorb_bursts: true,
            connect_concurrency: 128 * std::thread::available_parallelism().unwrap().get().max(2),
            spool_bytes: 4 << 30,
            trace_steps: 1_000_000,
            topic_bytes_max: 1024,
            topic_levels_max: 128,
            ..BrokerConfig::default()
        };
        assert_eq!(broker(&config), expected);

        config.limits.client_inflight = 3;
        config.limits.topic_alias_max = 4;

        let limits = client_limits(&config);
        assert_eq!((limits.client_inflight, limits.topic_alias_maximum), (NonZeroU16::new(3), 4));

        config.limits.client_queue_messages = Some(0);
        config.limits.client_queue_bytes = Some(5);
        config.limits.client_messages_per_second = 6;
        config.limits.client_takeovers_per_minute = 7;

        let limits = broker(&config);
        assert_eq!((limits.client_queue_messages, limits.client_queue_bytes), (usize::MAX, 5), "0 = off");
        assert_eq!((limits.client_messages_per_second, limits.client_takeovers_per_minute), (6, 7));
    }

    #[test]
    fn limit_counters_are_named_after_their_configuration_keys() {
        for limit in rollcall_session::ClientLimit::ALL {
            let metric = format!("rollcall_quota_limited_total{{kind=\"{}\"}}", limit.name());
            let is_documented = rollcall_quota::LIMIT_KEYS.iter().any(|key| key.metric == metric);
            // What a client may have under way towards the broker is not set.
            assert_eq!(is_documented, limit != rollcall_session::ClientLimit::ReceiveMaximum, "{metric}");
        }
    }

    #[test]
    fn the_preset_sets_everything_that_follows_from_the_connections() {
        let mut config = Config::default();
        config.limits.preset = rollcall_quota::Preset::Tdmq;
        config.limits.connections = 30_000;
        config.cluster.expect_nodes = 3;
        assert_eq!(broker(&config).client_filters, 30);

        let rates = admission(&config);
        assert_eq!((rates.connects_per_second, rates.will_connects_per_second), (100, 33));
        assert_eq!((rates.subscribes_per_second, rates.unsubscribes_per_second), (100, 100));
        assert_eq!(capacity_limits(&config.limits), [30_000, 900_000]);
        assert_eq!(equal_capacity_shares(capacity_limits(&config.limits), 3), [10_000, 300_000]);
        assert_eq!(equal_capacity_shares(capacity_limits(&config.limits), 4), [7_500, 225_000]);
        assert_eq!(capacity_limits(&Config::default().limits), [0, 0], "off");
    }

    #[test]
    fn disabled_limits_fall_back_to_protocol_or_mesh_limits() {
        let mut config = Config::default();
        let limits = &mut config.limits;
        limits.packet_bytes_max = 0;
        limits.payload_bytes_max = 0;
        limits.client_id_bytes_max = 0;

        limits.topic_bytes_max = 0;
        limits.topic_levels_max = 0;
        limits.session_expiry_max_s = 0;
        config.validate().unwrap();

        let limits = client_limits(&config);
        assert_eq!((limits.packet_bytes_max, limits.client_id_bytes_max), (PACKET_BYTES_MAX, 65_535));
        assert_eq!(publish_limits(&config).payload_bytes_max, PACKET_BYTES_MAX as usize);
        assert_eq!(gateway(&config, None).client_id_bytes_max, 65_535);
        assert!(limits.topic_fits(&"a/".repeat(30_000)) && limits.payload_fits(&[0; 2_000_000]));
        assert_eq!(limits.session_expiry_s(7_000_000), 7_000_000);
        assert!(PACKET_BYTES_MAX as usize + 64 * 1024 < rollcall_mesh::STREAM_ITEM_BYTES_MAX, "it goes to other nodes");
    }

    #[test]
    fn the_conformance_profile_has_limits_that_suites_can_overrun() {
        let mut config = Config::default();
        let usual = client_limits(&config);
        assert_eq!((usual.packet_bytes_max, usual.receive_maximum), (1024 * 1024, 1024));

        config.node.profile = Profile::Conformance;
        let limits = client_limits(&config);
        assert_eq!((limits.packet_bytes_max, limits.receive_maximum), (65_000, 100));
        assert_eq!(limits.keep_alive_max_s, 60);
        assert_eq!(limits.topic_alias_maximum, 10);

        config.limits.packet_bytes_max = 1000;
        assert_eq!(client_limits(&config).packet_bytes_max, 1000, "a smaller one that was asked for stays");
    }
}
