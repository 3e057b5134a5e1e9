//! Changes the keep-alive of a live connection on any node. The node that has the connection is looked up in the
//! presence store. That node applies changes to the connection and to the client's stored record in the same order.

use crate::admin::clients::ClientAdmin;
use rollcall_contracts::{ClaimError, KeepAliveError};
use rollcall_types::{ClientId, Epoch};

/// Maximum number of times that one keep-alive change looks up the client's node. The lookup is repeated if the client
/// reconnects in the meantime.
const LOOKUP_ATTEMPTS: usize = 3;

impl ClientAdmin {
    /// Changes the keep-alive of the connection that holds the client id, on this node or another one.
    pub(crate) async fn change_keep_alive(
        &self,
        client_id: &ClientId,
        keep_alive_s: u16,
    ) -> Result<(), KeepAliveError> {
        for _ in 0..LOOKUP_ATTEMPTS {
            let status = self.store.status(client_id.clone()).await?;
            let (true, Some(epoch)) = (status.online, status.epoch) else { return Err(KeepAliveError::NotConnected) };
            let mut changed = self.change_local_keep_alive(client_id, epoch, keep_alive_s).await;
            if changed == Err(KeepAliveError::NotConnected)
                && let (Some(node), Some(owners)) = (&status.node, self.owners.as_ref())
            {
                changed = owners.change_keep_alive(node, client_id, epoch, keep_alive_s).await;
            }
            if changed != Err(KeepAliveError::NotConnected) {
                return changed;
            }
        }
        // The claim exists, but its connection is not open yet or has already closed.
        Err(KeepAliveError::Unavailable { may_have_happened: false })
    }

    /// Changes the keep-alive of the local connection with this epoch, or returns [`KeepAliveError::NotConnected`] if
    /// there is none. The new value applies as soon as the write is queued, so that a write that commits late still
    /// matches the connection.
    pub async fn change_local_keep_alive(
        &self,
        client_id: &ClientId,
        epoch: Epoch,
        keep_alive_s: u16,
    ) -> Result<(), KeepAliveError> {
        let connection = self.registry.connection_of(client_id).filter(|connection| connection.epoch == epoch);
        let connection = connection.filter(|connection| connection.may_send()).ok_or(KeepAliveError::NotConnected)?;
        let recorded = {
            let mut in_force = connection.keep_alive_s.lock();
            if *in_force == 0 {
                return Err(KeepAliveError::Disabled);
            }
            // Write under the lock, so that the connection and the record see concurrent changes in the same order.
            let recorded = self.store.record_keep_alive(client_id, epoch, keep_alive_s);
            let recorded = recorded.map_err(|_| KeepAliveError::Unavailable { may_have_happened: false })?;
            *in_force = keep_alive_s;
            connection.signals.change_keep_alive(keep_alive_s);
            recorded
        };
        match recorded.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(KeepAliveError::NotConnected),
            // The incarnation has ended, which also closes the connection.
            Err(ClaimError::NotServing) => Err(KeepAliveError::Unavailable { may_have_happened: false }),
            Err(_) => Err(KeepAliveError::Unavailable { may_have_happened: true }),
        }
    }
}
