//! Why a node does not start.

use rollcall_cluster::Objection;
use rollcall_serving::ServeError;

/// What ends a start; each sentence says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration contradicts itself.
    #[error("{0}")]
    Config(#[from] crate::config::ConfigError),
    /// The data directory cannot be used.
    #[error("{0}")]
    Directory(#[from] rollcall_storage::DirectoryError),
    /// The store cannot be used.
    #[error("{0}")]
    Store(#[from] rollcall_storage::StoreError),
    /// A listener or the links between nodes cannot start.
    #[error("{0}")]
    Mesh(#[from] rollcall_mesh::MeshError),
    /// A group does not start.
    #[error("{0}")]
    Group(#[from] rollcall_raft::GroupError),
    /// The HTTP listeners do not start.
    #[error("{0}")]
    Gateway(#[from] rollcall_http_gateway::GatewayError),
    /// The certificates of the listeners cannot be used.
    #[error("listeners.tls: {0}")]
    Certificates(#[from] rollcall_tls::LoadError),
    /// The seeds disagree with this node.
    #[error("{0}")]
    Formation(String),
    /// Accounts of the configuration cannot be used.
    #[error("{0}")]
    Accounts(String),
    /// A listener's address is not one.
    #[error("{key}: {value:?} is no address to listen on; write host:port, e.g. 127.0.0.1:1883")]
    Address {
        /// Which key.
        key: &'static str,
        /// What it says.
        value: String,
    },
    /// An MQTT listener cannot be opened.
    #[error("{0}: set another address in [listeners], or stop what listens there")]
    Listen(String),
    /// The cluster counts this node no more.
    #[error(
        "this node has left the cluster, or was replaced by another of its name: remove its data_dir if it is to join \
         again"
    )]
    Departed,
    /// Another process is this member.
    #[error(
        "another process is this node, with the data directory that this one has a copy of, or with the directory itself \
         in another place: give this one an empty data_dir and a name of its own, or stop the other one"
    )]
    DirectoryInUse,
    /// The directory was put back.
    #[error(
        "the data directory is older than what the other nodes know of it, as after a disk was put back: what it once \
         acknowledged is missing in it; empty data_dir, and this node joins again under its name"
    )]
    OldDirectory,
    /// A majority of a group's replicas has lost committed entries.
    #[error(
        "the leader of {0} lacks entries that were committed and that this node has applied: the disks of a majority were \
         rolled back or lost writes. Restore a backup into a new cluster, or accept the loss and empty this node's data_dir"
    )]
    Diverged(rollcall_types::GroupId),
    /// This node is a cluster of its own, and another one of that name counts on it.
    #[error(
        "this node has bootstrapped a cluster of its own, but the cluster with the same name and id {cluster_id} dials it \
         as a member: to join that one, set `seeds` in [cluster] and empty data_dir; to stay apart, remove the member there"
    )]
    SecondCluster {
        /// The other one.
        cluster_id: String,
    },
    /// The others have another cluster.
    #[error(
        "this node's cluster was made anew from its backup, as the cluster with id {cluster_id}: remove its data_dir if \
         it is to join that one"
    )]
    ClusterRemade {
        /// The new one.
        cluster_id: String,
    },
    /// The node was told to stop while it started.
    #[error("stopped while starting")]
    Stopped,
    /// A fault of the program.
    #[error("{0}")]
    Internal(String),
}

impl From<ServeError> for StartError {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Objected(Objection::InUse { .. }) => StartError::DirectoryInUse,
            ServeError::Objected(Objection::Departed) => StartError::Departed,
            ServeError::Objected(Objection::Remade { cluster_id }) => StartError::ClusterRemade { cluster_id },
            ServeError::Objected(Objection::OldDirectory) => StartError::OldDirectory,
            ServeError::NotFormed(why) => StartError::Formation(why),
            ServeError::Listen(why) => StartError::Listen(why),
        }
    }
}
