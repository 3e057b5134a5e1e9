//! Why a member stops serving for good.

use rollcall_cluster::Objection;

/// Nothing of this heals by itself.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The other members keep this process out.
    #[error("the other members object: {0:?}")]
    Objected(Objection),
    /// The cluster refuses its first command.
    #[error("{0}")]
    NotFormed(String),
    /// The listeners did not open in a while.
    #[error("{0}")]
    Listen(String),
}
