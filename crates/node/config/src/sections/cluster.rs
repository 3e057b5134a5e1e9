//! The `[cluster]` section: settings that all nodes share, and the credentials with which they authenticate each other.

use crate::secret::Secret;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `[cluster]`: the cluster this node belongs to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterConfig {
    /// The cluster name, which must be the same on all nodes. A node with a different one is rejected.
    pub name: String,
    /// Mesh addresses (`host:port`) to contact at the first start. Host names are resolved again for each connection
    /// attempt.
    pub seeds: Vec<String>,
    /// The number of nodes that bootstrap the cluster.
    pub expect_nodes: u32,
    /// The number of partitions of the client id space. It is fixed at bootstrap.
    pub partitions: u16,
    /// The number of replicas of each partition, if the cluster has enough nodes.
    pub replicas: u32,
    /// How long a node may serve clients after its last acknowledged heartbeat, in milliseconds.
    pub lease_ms: u64,
    /// How long a node keeps its connections after its lease has expired, in milliseconds.
    pub pause_ms: u64,
    /// Timeout after which a status query returns 503.
    pub status_deadline_ms: u64,
    /// How long the record of an offline client without a session is kept, in seconds.
    pub offline_record_keep_s: u64,
    /// The number of recent client state changes that each partition keeps for feed consumers.
    pub feed_entries_max: u32,
    /// Topic filters that this node announces to the others in place of the subscriptions that they cover.
    pub route_summaries: Vec<String>,
    /// Whether this node reads only the feed entries that it needs, once members outnumber replicas.
    pub filtered_feeds: bool,
    /// Whether filters that contain the client id are announced as one pattern, once members outnumber replicas.
    pub pattern_routes: bool,
    /// Whether to write only formats of the release that the cluster came from, to allow a rollback.
    pub keep_way_back: bool,
    /// Whether a new cluster rejects clients until `rollcall restore` has restored a backup. It has no effect
    /// afterwards.
    pub await_restore: bool,
    /// Whether a member's next start has the seeds of the newest node, as in a StatefulSet. It is set by
    /// `ROLLCALL_SHARED_SEEDS`.
    #[serde(skip)]
    pub shared_seeds: bool,
    /// The shared secret with which nodes authenticate each other and encrypt their traffic. It is never sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
    /// A file that contains the secret. Loading copies its content into `secret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<PathBuf>,
    /// Other secrets that are also accepted, while `secret` is being rotated.
    pub accepted_secrets: Vec<Secret>,
    /// A file that contains one accepted secret. Loading copies it into `accepted_secrets`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_secrets_file: Option<PathBuf>,
    /// Certificates from the operator's CA, in place of those that derive from the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<MeshTls>,
}

impl ClusterConfig {
    /// Returns true if the node has a secret or certificates. Otherwise it generates a secret.
    #[must_use]
    pub fn has_credentials(&self) -> bool {
        self.secret.is_some() || self.tls.is_some()
    }

    /// Returns the secret in use, followed by the other accepted secrets.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let others = self.accepted_secrets.iter().filter(|other| Some(*other) != self.secret.as_ref());
        self.secret.iter().chain(others).map(Secret::reveal)
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        ClusterConfig {
            name: "rollcall".to_owned(),
            seeds: Vec::new(),
            expect_nodes: 1,
            partitions: 6,
            replicas: 3,
            lease_ms: 5_000,
            pause_ms: 20_000,
            status_deadline_ms: 1_000,
            offline_record_keep_s: 604_800,
            feed_entries_max: 131_072,
            route_summaries: Vec::new(),
            filtered_feeds: true,
            pattern_routes: true,
            keep_way_back: false,
            await_restore: false,
            shared_seeds: false,
            secret: None,
            secret_file: None,
            accepted_secrets: Vec::new(),
            accepted_secrets_file: None,
            tls: None,
        }
    }
}

/// `[cluster.tls]`: PEM files for mutual TLS between nodes. All three are required.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MeshTls {
    /// The CAs that sign the nodes' certificates.
    pub ca_file: PathBuf,
    /// This node's certificate chain.
    pub cert_file: PathBuf,
    /// This node's private key.
    pub key_file: PathBuf,
}
