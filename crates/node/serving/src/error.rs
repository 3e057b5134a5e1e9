//! Errors that permanently stop a member from serving.

use rollcall_cluster::RejoinRejection;
use rollcall_types::NodeId;

/// A fatal error; retrying does not help.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The other members reject this process.
    #[error("the other members rejected this node: {0:?}")]
    Rejected(RejoinRejection),
    /// The cluster group rejected the bootstrap command.
    #[error("{0}")]
    BootstrapFailed(String),
    /// The cluster lacks the minimum serving format, because its members of the previous release wait for this one.
    #[error("the cluster cannot adopt the stored format that this release needs while node {0} is down")]
    UnfinishedUpgrade(NodeId),
    /// The listeners failed to open after repeated attempts.
    #[error("{0}")]
    Listen(String),
}
