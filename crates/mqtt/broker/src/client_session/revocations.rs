//! Tracks whether the former owners of a client id know that their claims were revoked.
//!
//! A node does not look up a client that has just connected to it. Until it learns of a takeover, it therefore forwards
//! no messages to the new connection's folded subscriptions.

use rollcall_contracts::{ClaimGranted, PresenceStore, RoutePropagation};
use rollcall_types::ClientId;
use std::sync::OnceLock;
use tokio::{sync::watch, task::JoinSet};

/// Unset if the session has no claim that lists the client's revoked claims.
#[derive(Default)]
pub(crate) struct Revocations(OnceLock<Option<Box<Confirmation>>>);

struct Confirmation {
    is_confirmed: watch::Receiver<bool>,
    /// Dropping the session stops the task.
    _task: JoinSet<()>,
}

impl Revocations {
    /// Runs the confirmation in the background, because a subscription can become active without a SUBACK that waits
    /// for it.
    pub(crate) fn start(&self, store: &dyn PresenceStore, client_id: &ClientId, granted: &ClaimGranted) {
        if granted.history.is_none() {
            return;
        }

        self.0.get_or_init(|| {
            let confirmation = store.confirm_revocations(client_id, granted)?;
            let (result, is_confirmed) = watch::channel(false);
            let mut task = JoinSet::new();
            task.spawn(async move {
                result.send_replace(confirmation.await);
            });
            Some(Box::new(Confirmation { is_confirmed, _task: task }))
        });
    }

    /// Returns false if the session's subscriptions must not be folded.
    pub(crate) fn are_known(&self) -> bool {
        self.0.get().is_some()
    }

    /// Returns a future if a former owner has not confirmed yet. The caller sets the timeout.
    pub(crate) fn pending(&self) -> Option<RoutePropagation> {
        let confirmation = self.0.get()?.as_ref().filter(|confirmation| !*confirmation.is_confirmed.borrow())?;
        let mut is_confirmed = confirmation.is_confirmed.clone();
        Some(Box::pin(async move { is_confirmed.wait_for(|is_confirmed| *is_confirmed).await.is_ok() }))
    }
}
