//! Ensures that a deleted user's session neither blocks a CONNECT nor is resumed by it, even before the background
//! check (`access/offline.rs`) has removed the session.

use crate::{connect::Connector, permissions::Permissions};
use rollcall_contracts::{ClaimError, ClaimGranted};
use rollcall_presence::ClaimDetails;
use rollcall_session::ConnectRefusal;
use rollcall_types::ClientId;

impl Connector {
    /// Claims the client id, and takes it from a deleted user if necessary.
    pub(super) async fn claim(
        &self,
        client_id: &ClientId,
        build_claim: impl Fn() -> ClaimDetails,
    ) -> Result<ClaimGranted, ClaimError> {
        let result = self.coordinator.claim(client_id, &build_claim).await;

        if result == Err(ClaimError::OtherAccount) && Box::pin(self.free_id_of_deleted_user(client_id)).await {
            return self.store.claim(build_claim()).await;
        }
        result
    }

    /// Frees a client id that is bound only by the session of a deleted user. Returns true if the claim should be
    /// retried.
    async fn free_id_of_deleted_user(&self, client_id: &ClientId) -> bool {
        let Ok(Some(last_claim)) = self.store.last_claim(client_id.clone()).await else { return false };
        if last_claim.online() || self.admission.last_deletion(&last_claim.username).is_none() {
            return false;
        }

        // A user of that name was deleted, but the session may belong to a newer user with the same name.
        let Ok(session) = self.inboxes.find_session(client_id).await else { return false };
        if let Some(session) = session
            && *session.username == *last_claim.username
            && !self.admission.belongs_to_deleted_user(&session)
        {
            return false;
        }

        // Expiring the session frees the id. Retry even if this write changes nothing, because the background check may
        // have freed the id first.
        let expiry_s = 0;
        let Ok(commit) = self.store.record_session_expiry(client_id, last_claim.epoch, expiry_s) else { return false };
        commit.await.is_ok()
    }

    /// Deletes the client's inbox if it belongs to a deleted user. Claims and inboxes compare users only by name.
    pub(super) async fn delete_inbox_of_deleted_user(&self, client_id: &ClientId) -> Result<(), ConnectRefusal> {
        let unavailable = |_| ConnectRefusal::SessionsUnavailable;
        let session = self.inboxes.find_session(client_id).await.map_err(unavailable)?;
        if let Some(session) = session.filter(|session| self.admission.belongs_to_deleted_user(session)) {
            self.inboxes.delete_session(client_id, session.epoch).await.map_err(unavailable)?;
        }
        Ok(())
    }
}
