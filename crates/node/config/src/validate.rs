//! Rejects settings that are out of range, conflict, or expose the node without authentication.
//!
//! All errors are collected before any is reported, so that the operator can fix them in one pass.

use crate::{
    config::Config,
    error::ConfigError,
    sections::{
        auth::{BootstrapPolicy, BootstrapUser},
        cluster::ClusterConfig,
    },
};
use rollcall_cluster::REPLICAS_MAX;
use rollcall_quota::Limits;
use std::{collections::BTreeSet, net::IpAddr};

/// Maximum length of a node, cluster or policy name.
const NAME_BYTES_MAX: usize = 64;
/// A shorter cluster secret turns password verifiers off.
pub const CLUSTER_SECRET_BYTES_MIN: usize = 16;
/// Each accepted secret can add one attempt to a handshake between nodes.
const ACCEPTED_SECRETS_MAX: usize = 4;
const USERNAME_BYTES_MAX: usize = 256;
const TOKEN_BYTES_MIN: usize = 32;
/// Each partition is a Raft group on every node that has a replica, so their number is limited.
const PARTITIONS_MAX: u16 = 1_024;
/// A data directory holds 256 Raft groups besides the inbox groups, and one of them is the cluster group.
const PARTITIONS_PER_NODE_MAX: u32 = 255;
const DRAIN_TIMEOUT_S_MAX: u32 = 86_400;
/// Every new subscription is compared with each summary.
const ROUTE_SUMMARIES_MAX: usize = 64;
/// The allowed lease durations. With a shorter lease, a node with a busy disk would be considered dead. With a longer
/// one, a dead node's clients would appear online for too long.
const LEASE_MS_RANGE: (u64, u64) = (1_000, rollcall_cluster::LEASE_MS_MAX as u64);
/// The allowed number of feed entries per partition. With fewer, few consumers could keep up. More would take gigabytes
/// of memory.
const FEED_ENTRIES_RANGE: (u32, u32) = (1_000, 10_000_000);
/// The minimum timeout of a status query, which is about one round trip between nodes.
const STATUS_DEADLINE_MS_MIN: u64 = 10;
/// The smallest packet size limit that still fits a plain CONNECT.
const PACKET_BYTES_MIN: u32 = 128;
/// A server must accept client ids of 1 to 23 bytes (MQTT-3.1.3-5).
const CLIENT_ID_BYTES_MIN: u32 = 23;
/// The CONNECT timeout cannot be disabled, because idle connections would then stay open forever.
const CONNECT_TIMEOUT_MS_MIN: u32 = 100;

impl Config {
    /// Validates the settings. Returns the warnings about valid but probably unintended settings, or else all errors.
    pub fn validate(&self) -> Result<Vec<String>, ConfigError> {
        let mut findings = Validator::default();
        findings.check_node(self);
        findings.check_cluster(&self.cluster);
        findings.check_mesh(self);
        findings.check_secrets(self);

        findings.check_tokens(self);
        findings.check_listeners(self);
        findings.check_proxies(&self.listeners, &self.auth);
        findings.check_exposure(self);
        findings.check_anonymous_access(self);

        findings.check_limits(&self.limits, self.cluster.expect_nodes);
        findings.check_users(&self.auth.bootstrap_users);
        findings.check_policies(&self.auth.bootstrap_policies);
        findings.check_telemetry(self);
        findings.check_authenticators(&self.auth, &self.listeners);

        if self.auth.authenticators.is_empty() && !self.auth.anonymous {
            findings.add_error("auth.authenticators is empty, so no client can authenticate; set it to [\"users\"]");
        }

        if self.auth.admin_password.as_ref().is_some_and(|password| password.reveal().is_empty()) {
            findings.add_error("ROLLCALL_ADMIN_PASSWORD is empty; set a password or unset the variable");
        }

        if findings.errors.is_empty() {
            Ok(findings.warnings)
        } else {
            Err(ConfigError::Invalid { problems: findings.errors })
        }
    }
}

#[derive(Default)]
pub(crate) struct Validator {
    errors: Vec<String>,
    warnings: Vec<String>,
}

impl Validator {
    pub(crate) fn add_error(&mut self, sentence: impl Into<String>) {
        self.errors.push(sentence.into());
    }

    pub(crate) fn add_warning(&mut self, sentence: impl Into<String>) {
        self.warnings.push(sentence.into());
    }

    fn check_node(&mut self, config: &Config) {
        let node = &config.node;
        self.check_name("node.name", &node.name);

        if node.data_dir.as_os_str().is_empty() {
            self.add_error("node.data_dir is empty; set it to the directory for this node's data");
        }

        for (key, seconds) in [("drain_timeout_s", node.drain_timeout_s), ("stop_timeout_s", node.stop_timeout_s)] {
            if !(1..=DRAIN_TIMEOUT_S_MAX).contains(&seconds) {
                self.add_error(format!("node.{key} must be from 1 to {DRAIN_TIMEOUT_S_MAX}, not {seconds}"));
            }
        }

        if !is_host(&node.advertise_host) {
            self.add_error(format!(
                "node.advertise_host must be a host name or an IP address without a port, not {:?}",
                node.advertise_host
            ));
        }

        if !node.console_url.is_empty() && !is_console_url(&node.console_url) {
            self.add_error("node.console_url must be an http:// or https:// URL without a user, query or fragment");
        }
    }

    fn check_route_summaries(&mut self, summaries: &[String]) {
        if summaries.len() > ROUTE_SUMMARIES_MAX {
            let count = summaries.len();
            self.add_error(format!("cluster.route_summaries has {count} filters; the limit is {ROUTE_SUMMARIES_MAX}"));
        }

        for summary in summaries {
            let problem = match rollcall_types::check_topic_filter(summary) {
                Err(error) => error.to_string(),
                Ok(()) if summary.starts_with('$') => "a summary cannot start with $".to_owned(),
                Ok(()) if !summary.contains(['+', '#']) => "a summary needs a wildcard, as in cmd/+".to_owned(),
                Ok(()) => continue,
            };
            self.add_error(format!("cluster.route_summaries: {summary:?}: {problem}"));
        }
    }

    fn check_partitions_per_node(&mut self, ClusterConfig { partitions, replicas, expect_nodes, .. }: &ClusterConfig) {
        let nodes = u64::from(*expect_nodes).max(1);
        let partitions_max = u64::from(PARTITIONS_PER_NODE_MAX) * nodes / u64::from(*replicas).clamp(1, nodes);

        if *partitions <= PARTITIONS_MAX && u64::from(*partitions) > partitions_max {
            self.add_error(format!(
                "cluster.partitions is {partitions}, but a node holds at most {PARTITIONS_PER_NODE_MAX} replicas; with this \
                 cluster.replicas and cluster.expect_nodes, the limit is {partitions_max}"
            ));
        }
    }

    fn check_cluster(&mut self, cluster: &ClusterConfig) {
        self.check_partitions_per_node(cluster);
        self.check_route_summaries(&cluster.route_summaries);
        self.check_name("cluster.name", &cluster.name);
        self.check_range("cluster.partitions", cluster.partitions, (1, PARTITIONS_MAX));
        self.check_range("cluster.replicas", cluster.replicas, (1, u32::from(REPLICAS_MAX)));
        self.check_range("cluster.lease_ms", cluster.lease_ms, LEASE_MS_RANGE);
        self.check_range("cluster.pause_ms", cluster.pause_ms, (0, LEASE_MS_RANGE.1));
        self.check_range("cluster.feed_entries_max", cluster.feed_entries_max, FEED_ENTRIES_RANGE);

        if cluster.status_deadline_ms < STATUS_DEADLINE_MS_MIN || cluster.status_deadline_ms >= cluster.lease_ms {
            self.add_error(format!(
                "cluster.status_deadline_ms must be at least {STATUS_DEADLINE_MS_MIN} and less than \
                 cluster.lease_ms ({}), not {}: a query must finish before the node's lease expires",
                cluster.lease_ms, cluster.status_deadline_ms
            ));
        }

        if cluster.offline_record_keep_s.saturating_mul(1_000) < cluster.lease_ms {
            self.add_error(format!(
                "cluster.offline_record_keep_s ({}) must not be shorter than cluster.lease_ms ({})",
                cluster.offline_record_keep_s, cluster.lease_ms
            ));
        }

        let seeds = u32::try_from(cluster.seeds.len()).unwrap_or(u32::MAX);
        if cluster.expect_nodes == 0 {
            self.add_error("cluster.expect_nodes must be at least 1");
        } else if cluster.expect_nodes > 1 && seeds == 0 {
            self.add_error(format!(
                "cluster.expect_nodes is {} but cluster.seeds is empty; list the mesh address of every node \
                 that bootstraps the cluster",
                cluster.expect_nodes
            ));
        } else if seeds > 1 && cluster.expect_nodes < seeds {
            self.add_warning(format!(
                "cluster.expect_nodes is {} but cluster.seeds lists {seeds} nodes; set it to the number of \
                 nodes that bootstrap the cluster",
                cluster.expect_nodes
            ));
        }

        if cluster.expect_nodes > 1 && cluster.replicas > cluster.expect_nodes {
            self.add_warning(format!(
                "cluster.replicas is {} but only {} nodes bootstrap the cluster; each partition has {} \
                 replicas until more nodes join",
                cluster.replicas, cluster.expect_nodes, cluster.expect_nodes
            ));
        }

        if cluster.replicas.is_multiple_of(2) {
            self.add_warning(format!(
                "cluster.replicas is {}; an even number tolerates no more failures than {}",
                cluster.replicas,
                cluster.replicas.saturating_sub(1)
            ));
        }

        let mut seen = BTreeSet::new();
        for seed in &cluster.seeds {
            if split_host_port(seed).is_none() {
                self.add_error(format!(
                    "cluster.seeds must contain host:port addresses such as \"n1.example:7400\", not {seed:?}"
                ));
            } else if !seen.insert(seed) {
                self.add_error(format!("cluster.seeds lists {seed} twice"));
            }
        }
    }

    fn check_tokens(&mut self, config: &Config) {
        let auth = &config.auth;
        for (key, token) in [("auth.backup_token", &auth.backup_token), ("auth.metrics_token", &auth.metrics_token)] {
            let Some(token) = token.as_ref().map(|secret| secret.reveal()) else { continue };
            if token.len() < TOKEN_BYTES_MIN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                self.add_error(format!(
                    "{key} must have at least {TOKEN_BYTES_MIN} ASCII characters and no spaces; \
                     generate one with `openssl rand -hex 32`"
                ));
            }
        }

        if auth.metrics_token.is_some() && auth.metrics_token == auth.backup_token {
            self.add_error(
                "auth.metrics_token equals auth.backup_token, so the scraper could download backups; generate another",
            );
        }
    }

    fn check_secrets(&mut self, config: &Config) {
        self.warnings.extend(crate::secret_files::warnings(config));
        let is_short = config.cluster.secrets().next().is_some_and(|secret| secret.len() < CLUSTER_SECRET_BYTES_MIN);
        if is_short && config.auth.password_verifiers {
            self.add_warning(format!(
                "password verifiers are off, so logins are slow: they need a cluster.secret of at least \
                 {CLUSTER_SECRET_BYTES_MIN} bytes; create one with `openssl rand -hex 32`"
            ));
        }
    }

    /// Checks the mesh settings. Only a single node on loopback may generate its own secret.
    fn check_mesh(&mut self, config: &Config) {
        let cluster = &config.cluster;
        if cluster.secret.as_ref().is_some_and(|secret| secret.reveal().is_empty()) {
            self.add_error("cluster.secret is empty; set it to a long random string that is the same on all nodes");
        }

        if cluster.accepted_secrets.iter().any(|secret| secret.reveal().is_empty()) {
            self.add_error("cluster.accepted_secrets contains an empty secret; remove it");
        }

        if cluster.accepted_secrets.len() > ACCEPTED_SECRETS_MAX {
            self.add_error(format!(
                "cluster.accepted_secrets has {} entries; keep at most {ACCEPTED_SECRETS_MAX}",
                cluster.accepted_secrets.len()
            ));
        }

        if cluster.secret.is_none() && !cluster.accepted_secrets.is_empty() {
            self.add_error(
                "cluster.accepted_secrets is set without cluster.secret; set the secret that this node uses",
            );
        }

        if let Some(tls) = &cluster.tls {
            for (key, file) in [("ca_file", &tls.ca_file), ("cert_file", &tls.cert_file), ("key_file", &tls.key_file)] {
                if file.as_os_str().is_empty() {
                    self.add_error(format!("cluster.tls is incomplete; set cluster.tls.{key}"));
                }
            }
        }

        let outside = if config.listeners.mesh.ip().is_loopback() {
            let seed = cluster.seeds.iter().find(|seed| !is_loopback(seed));
            seed.map(|seed| format!("cluster.seeds lists {seed}"))
        } else {
            Some(format!("listeners.mesh is {}", config.listeners.mesh))
        };
        let Some(outside) = outside else { return self.check_loopback_seeds(config) };

        if !cluster.has_credentials() {
            self.add_error(format!(
                "{outside}, which is not loopback: set cluster.secret (the same on all nodes) or [cluster.tls], so that \
                 only your own nodes can join"
            ));
        }

        let host = &config.node.advertise_host;
        if cluster.seeds.iter().any(|seed| !is_loopback(seed)) && is_loopback_host(host) {
            self.add_error(format!(
                "node.advertise_host is {host}, a loopback address that other nodes cannot reach; set it to \
                 the host name or address of this node"
            ));
        }
    }

    fn check_loopback_seeds(&mut self, config: &Config) {
        let cluster = &config.cluster;
        let is_other =
            |seed: &&String| split_host_port(seed).is_some_and(|(_, port)| port != config.listeners.mesh.port());

        if !cluster.has_credentials()
            && let Some(seed) = cluster.seeds.iter().find(is_other)
        {
            self.add_error(format!(
                "cluster.seeds lists another node, {seed}: set cluster.secret to the same value on all nodes, such as \
                 the output of `openssl rand -hex 32`"
            ));
        }
    }

    fn check_anonymous_access(&mut self, config: &Config) {
        if config.auth.anonymous_unknown_users && !config.auth.anonymous {
            self.add_error(
                "auth.anonymous_unknown_users has no effect without auth.anonymous; set both to true, or neither",
            );
        }

        match (config.auth.anonymous, config.auth.anonymous_outside_loopback) {
            (true, true) => self.add_warning(format!(
                "auth.anonymous_outside_loopback is set, so anyone who can reach an MQTT listener may do what the \
                 policies with username = \"{}\" allow; without such a policy for connect, anonymous clients are \
                 rejected",
                rollcall_cluster::ANONYMOUS_CLIENTS
            )),
            (false, true) => self.add_error(
                "auth.anonymous_outside_loopback has no effect without auth.anonymous; set both to true, or neither",
            ),
            (_, false) => {}
        }
    }

    /// Runs the limits' own validation, and enforces the minimums that clients need in order to connect.
    fn check_limits(&mut self, limits: &Limits, nodes: u32) {
        if let Err(error) = limits.validate_for(nodes.max(1)) {
            self.add_error(format!("limits: {error}"));
        }

        for (key, number, least) in [
            ("limits.packet_bytes_max", limits.packet_bytes_max, PACKET_BYTES_MIN),
            ("limits.client_id_bytes_max", limits.client_id_bytes_max, CLIENT_ID_BYTES_MIN),
        ] {
            if number > 0 {
                self.check_min(key, number, least);
            }
        }

        self.check_min("limits.connect_timeout_ms", limits.connect_timeout_ms, CONNECT_TIMEOUT_MS_MIN);
    }

    fn check_users(&mut self, users: &[BootstrapUser]) {
        let mut seen = BTreeSet::new();
        for (index, user) in users.iter().enumerate() {
            let place = format!("auth.bootstrap_users[{index}]");
            let name = user.username.as_str();
            if name.is_empty() || name.len() > USERNAME_BYTES_MAX || name.contains(|c: char| c == ':' || c.is_control())
            {
                self.add_error(format!(
                    "{place}.username must be 1 to {USERNAME_BYTES_MAX} bytes without colons and control characters, \
                     not {name:?}"
                ));
            } else if !seen.insert(name) {
                self.add_error(format!("{place}.username {name} is a duplicate"));
            }

            if user.password.as_ref().is_none_or(|password| password.reveal().is_empty()) {
                self.add_error(format!("{place} has no password; set password or password_file"));
            }
        }
    }

    fn check_policies(&mut self, policies: &[BootstrapPolicy]) {
        let mut seen = BTreeSet::new();
        for (index, policy) in policies.iter().enumerate() {
            let place = format!("auth.bootstrap_policies[{index}]");
            self.check_name(&format!("{place}.name"), &policy.name);

            if !seen.insert(policy.name.as_str()) {
                self.add_error(format!("{place}.name {} is a duplicate", policy.name));
            }

            if policy.actions.is_empty() {
                self.add_error(format!("{place}.actions is empty; set at least one of \"connect\", \"pub\", \"sub\""));
            }

            if policy.qos.is_empty() || policy.qos.iter().any(|qos| *qos > 2) {
                self.add_error(format!("{place}.qos must contain one or more of 0, 1, 2"));
            }

            self.check_range(&format!("{place}.retain"), policy.retain, (1, 3));
            if let Some(ip) = policy.ip.as_deref().filter(|ip| rollcall_cluster::Network::parse(ip).is_err()) {
                self.add_error(format!(
                    "{place}.ip must be an IP address or a CIDR block such as 10.0.0.0/8, not {ip:?}"
                ));
            }

            let mut patterns = policy.resources.iter().chain(&policy.client_id).chain(&policy.username);
            if let Some(pattern) = patterns.find(|pattern| rollcall_cluster::has_mosquitto_variable(pattern)) {
                self.add_warning(format!(
                    "{place} has the pattern {pattern:?}: {}",
                    rollcall_cluster::MOSQUITTO_VARIABLE_HINT
                ));
            }
        }
    }

    fn check_telemetry(&mut self, config: &Config) {
        let endpoint = config.telemetry.otlp_endpoint.as_str();
        if !endpoint.is_empty() && !endpoint.starts_with("http://") && !endpoint.starts_with("https://") {
            self.add_error(format!("telemetry.otlp_endpoint must start with http:// or https://, not {endpoint:?}"));
        }
        if config.telemetry.log_level.trim().is_empty() {
            self.add_error("telemetry.log_level is empty; set error, warn, info, debug or trace");
        }
    }

    fn check_name(&mut self, key: &str, name: &str) {
        let known = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
        if !starts_well || name.len() > NAME_BYTES_MAX || !name.chars().all(known) {
            self.add_error(format!(
                "{key} must be 1 to {NAME_BYTES_MAX} characters from A-Z a-z 0-9 . _ - and start with a \
                 letter or digit, not {name:?}"
            ));
        }
    }

    fn check_min(&mut self, key: &str, number: u32, least: u32) {
        if number < least {
            self.add_error(format!("{key} must be at least {least}, not {number}"));
        }
    }

    pub(crate) fn check_range<N: PartialOrd + std::fmt::Display>(
        &mut self,
        key: &str,
        number: N,
        (least, max): (N, N),
    ) {
        if number < least || number > max {
            self.add_error(format!("{key} must be from {least} to {max}, not {number}"));
        }
    }
}

/// Splits `host:port` or `[ipv6]:port`.
fn split_host_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(host) => host.parse::<std::net::Ipv6Addr>().ok().map(|_| host)?,
        None if host.contains(':') => return None,
        None => host,
    };

    let port = port.parse().ok().filter(|port| *port != 0)?;
    is_host(host).then_some((host, port))
}

/// Returns true if `host` is an IP address or a valid DNS name.
fn is_host(host: &str) -> bool {
    let label = |label: &str| {
        !label.is_empty()
            && label.len() <= 63
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
    };
    host.parse::<IpAddr>().is_ok() || host.len() <= 253 && host.strip_suffix('.').unwrap_or(host).split('.').all(label)
}

fn is_console_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")) else { return false };
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~:/[]%".contains(c);
    !rest.is_empty() && !rest.starts_with('/') && rest.chars().all(is_allowed)
}

fn is_loopback(address: &str) -> bool {
    split_host_port(address).is_some_and(|(host, _)| is_loopback_host(host))
}

pub(crate) fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
