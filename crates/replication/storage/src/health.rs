//! Tracks whether the store has failed. A failure is permanent: after a disk error the disk's content is unknown, and
//! retrying a failed sync may report success without writing anything.

use crate::{free_space, metrics::Metrics};
use std::{
    io,
    sync::{Arc, OnceLock},
};

/// Records the store's first failure.
pub(crate) struct Health {
    failure: OnceLock<(String, io::ErrorKind)>,
    metrics: Arc<Metrics>,
}

impl Health {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Health { failure: OnceLock::new(), metrics }
    }

    /// Marks the store as failed. Only the first error is recorded.
    pub(crate) fn fail(&self, error: &io::Error) {
        if self.failure.set((error.to_string(), error.kind())).is_ok() {
            self.metrics.failures.increment(1);
            tracing::error!(reason = self.reason().unwrap_or_default(), "the store failed and stops serving");
        }
    }

    pub(crate) fn reason(&self) -> Option<&str> {
        self.failure.get().map(|(reason, _)| reason.as_str())
    }

    pub(crate) fn is_out_of_space(&self) -> bool {
        self.failure.get().is_some_and(|(_, kind)| free_space::is_out_of_space(*kind))
    }

    /// Returns an error if the store has failed.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.reason() {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(format!("the store failed earlier: {reason}"))),
        }
    }
}
