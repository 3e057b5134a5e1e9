//! The resources, listeners, authenticators and settings of each node. Nodes exchange these types as JSON.

use crate::access::authenticator::AuthenticatorHealth;
use async_trait::async_trait;
use rollcall_cluster::tolerance::{NodeReport, Survey};
use rollcall_types::NodeSize;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    pub node: String,
    pub version: String,
    pub uptime_ms: u64,
    pub usage: ResourceUsage,
    pub listeners: Vec<ListenerStatus>,
    pub authenticators: Vec<AuthenticatorStatus>,
    pub replication: Option<NodeReport>,
    pub size: Option<NodeSize>,
}

/// A value is `None` if it has not been measured.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceUsage {
    /// 100 means that the process uses all of its cores.
    pub cpu_percent: Option<f64>,
    pub cpu_cores: f64,
    pub memory_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    pub disk_used_bytes: Option<u64>,
    pub disk_total_bytes: Option<u64>,
    /// The size of the data directory. Its file system may hold other files too.
    pub data_bytes: Option<u64>,
    pub connections_capacity: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ListenerStatus {
    pub name: String,
    pub address: String,
    pub tls: bool,
    pub accepting: bool,
    /// `None` unless it is an MQTT listener.
    pub connections: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthenticatorStatus {
    pub name: String,
    pub kind: String,
    pub health: AuthenticatorHealth,
    /// The number of decisions since the node started, by result.
    pub results: BTreeMap<String, u64>,
}

/// One configuration key and its value in force. Secrets are redacted.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSetting {
    pub key: String,
    pub value: Option<String>,
    pub origin: String,
    pub description: String,
    pub ignored: Option<IgnoredValue>,
}

/// A configured value that has no effect, because the cluster has another.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IgnoredValue {
    pub value: Option<String>,
    pub origin: String,
    /// How to change the value in force.
    pub remedy: String,
}

#[async_trait]
pub trait NodeInspector: Send + Sync + 'static {
    /// Returns the name and status of each member, sorted by name. The status is `None` if it did not respond.
    async fn statuses(&self) -> Vec<(String, Option<NodeStatus>)>;

    /// Asks all members about their replicas. Returns `None` if this node has no cluster state yet.
    async fn survey(&self) -> Option<Survey>;

    /// Returns the effective configuration of the named member, or `None` if it did not respond.
    async fn settings(&self, node: &str) -> Option<Vec<NodeSetting>>;

    /// Returns the value of `limits.inbox_bytes` that applies if it is neither configured nor overridden.
    fn default_inbox_bytes(&self) -> u64;
}
