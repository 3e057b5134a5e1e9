//! Errors that prevent a node from starting or force it to exit.

use rollcall_cluster::RejoinRejection;
use rollcall_serving::ServeError;
use rollcall_types::{
    NodeId,
    formats::{MIN_ROLLING_RELEASE, MIN_SERVING_FORMAT},
};

/// A fatal error of a node. Where possible, the message tells the operator what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{0}")]
    Config(#[from] rollcall_config::ConfigError),
    #[error("{0}")]
    Directory(#[from] rollcall_storage::DirectoryError),
    #[error("{0}")]
    Store(#[from] rollcall_storage::StoreError),
    /// The mesh listener or the links between nodes cannot start.
    #[error("{0}")]
    Mesh(#[from] rollcall_mesh::MeshError),
    /// A Raft group cannot start.
    #[error("{0}")]
    Group(#[from] rollcall_raft::GroupError),
    /// The HTTP listeners cannot start.
    #[error("{0}")]
    Gateway(String),
    /// The listeners' certificates cannot be loaded.
    #[error("listeners.tls: {0}")]
    Certificates(#[from] rollcall_tls::LoadError),
    /// This node's cluster settings are invalid, or conflict with its seeds or its data directory.
    #[error("{0}")]
    Bootstrap(String),
    /// A configured user, policy or authenticator is invalid.
    #[error("{0}")]
    Auth(String),
    /// A listen address is invalid.
    #[error("{key}: invalid listen address {value:?}; use host:port, e.g. 127.0.0.1:1883")]
    Address { key: &'static str, value: String },
    /// An MQTT listener cannot be opened.
    #[error("{0}: set another address in [listeners], or stop the process that uses this one")]
    Listen(String),
    /// This node is no longer a member of the cluster.
    #[error(
        "this node has left the cluster, or was replaced by another node with the same name; to join again, \
         remove its data_dir"
    )]
    Departed,
    /// Another process is running as this member.
    #[error(
        "another process is already running as this node, with a copy of this data directory or with the same \
         directory at another location; stop that process, or give this node an empty data_dir and a unique \
         name"
    )]
    DirectoryInUse,
    /// The data directory was rolled back to an older state.
    #[error(
        "the data directory is out of date: it lacks data that this node acknowledged earlier, e.g. because \
         the disk was rolled back; empty data_dir, and the node will rejoin under the same name"
    )]
    StaleDirectory,
    /// A majority of a group's replicas has lost committed entries.
    #[error(
        "the leader of {0} lacks entries that were committed and that this node has applied: the disks of a majority were \
         rolled back or lost writes. Restore a backup into a new cluster, or accept the loss and empty this node's data_dir"
    )]
    Diverged(rollcall_types::GroupId),
    /// With an empty disk, this member's settings would bootstrap another cluster.
    #[error("{0}")]
    UnsafeSeeds(String),
    /// This node bootstrapped its own cluster, but it is also a member of another cluster with the same name.
    #[error(
        "this node has bootstrapped a cluster of its own, but cluster {cluster_id}, which has the same name, \
         connects to it as a member; to join that cluster, set `seeds` in [cluster] and empty data_dir; to \
         stay separate, remove this member from that cluster"
    )]
    SecondCluster {
        /// The id of the other cluster.
        cluster_id: String,
    },
    /// This node's cluster was replaced by a new one that was restored from its backup.
    #[error(
        "this node's cluster was replaced by cluster {cluster_id}, which was restored from its backup; to \
         join the new cluster, remove this node's data_dir"
    )]
    ClusterReplaced {
        /// The id of the new cluster.
        cluster_id: String,
    },
    /// Running members cannot write the minimum serving format.
    #[error(
        "this release cannot run beside {members}: they run a release before {MIN_ROLLING_RELEASE}, or \
         cluster.keep_way_back holds them below stored format {MIN_SERVING_FORMAT}. \
         {}",
        if *is_converted {
            "This node's data is already converted: stop all members, and then start them all on this release without \
             that key"
        } else {
            "This node's data is unchanged: start its former binary again. Then either upgrade the cluster to each \
             release in turn, and finish each upgrade by restarting the members without that key; or stop all members, \
             and then start them all on this release without that key"
        }
    )]
    OlderMembers {
        /// The names of those members.
        members: String,
        /// True if this node's former release can no longer open its data.
        is_converted: bool,
    },
    /// The data is from before the minimum serving format, and this node must not convert it.
    #[error(
        "this node's data is from before stored format {MIN_SERVING_FORMAT}, and cluster.keep_way_back forbids its \
         conversion. The data is unchanged. To upgrade, remove that key on all members and start them again; a rollback \
         is then impossible"
    )]
    FormatHeldBack,
    /// The cluster lacks the minimum serving format, because its members of the previous release wait for another.
    #[error(
        "the upgrade to {MIN_ROLLING_RELEASE} is unfinished: the cluster cannot adopt stored format {MIN_SERVING_FORMAT} \
         while node {missing} is down. Start this node's former binary again. Then start node {missing} on \
         {MIN_ROLLING_RELEASE}, or remove it with `rollcall leave`, and repeat the upgrade"
    )]
    UnfinishedUpgrade {
        /// The member that is down.
        missing: NodeId,
    },
    /// A shutdown was requested during start-up.
    #[error("stopped while starting")]
    Stopped,
    /// A bug or another unexpected failure.
    #[error("{0}")]
    Internal(String),
}

impl From<ServeError> for StartError {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Rejected(RejoinRejection::InUse { .. }) => StartError::DirectoryInUse,
            ServeError::Rejected(RejoinRejection::Departed) => StartError::Departed,
            ServeError::Rejected(RejoinRejection::Remade { cluster_id }) => StartError::ClusterReplaced { cluster_id },
            ServeError::Rejected(RejoinRejection::OldDirectory) => StartError::StaleDirectory,
            ServeError::BootstrapFailed(why) => StartError::Bootstrap(why),
            ServeError::UnfinishedUpgrade(missing) => StartError::UnfinishedUpgrade { missing },
            ServeError::Listen(why) => StartError::Listen(why),
        }
    }
}
