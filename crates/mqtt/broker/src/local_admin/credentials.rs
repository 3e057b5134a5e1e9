//! Finds the connections that depend on a previous password or a replaced device key.

use crate::{access::AccessEnforcer, connection::registry::Registry, peers::wire::PeerReply};
use futures_util::{StreamExt as _, stream};
use rollcall_contracts::{Admission, Credential, DeviceIdentities, OverlapUsage};
use rollcall_types::ClientId;
use std::sync::Arc;

/// The number of identities that are read at once.
const KEY_CHECKS_IN_FLIGHT_MAX: usize = 256;
/// Behind more CONNECTs of one client than this, its check fails.
const CONNECT_WAITERS_MAX: usize = 64;

pub(super) struct CredentialChecks {
    pub(super) admission: Arc<dyn Admission>,
    pub(super) registry: Arc<Registry>,
    pub(super) access: Arc<AccessEnforcer>,
    pub(super) identities: Option<Arc<dyn DeviceIdentities>>,
}

impl CredentialChecks {
    pub(super) async fn overlap_usage(&self, username: &str, after: &str, limit: u16) -> PeerReply {
        let mut usage = OverlapUsage { logins: self.admission.overlap_logins(username), ..OverlapUsage::default() };

        for connection in self.registry.connections() {
            if connection.account.username == username && self.admission.has_previous_password(&connection.account) {
                usage.connections += 1;
                usage.client_ids.extend((connection.client_id.as_str() > after).then(|| connection.client_id.clone()));
            }
            tokio::task::coop::consume_budget().await;
        }

        usage.client_ids.sort_unstable();
        usage.client_ids.truncate(limit.into());
        PeerReply::OverlapUsage(usage)
    }

    pub(super) async fn check_device_keys(&self, client_ids: Vec<ClientId>) -> PeerReply {
        let checks = stream::iter(client_ids).map(|client_id| self.check_device_key(client_id));
        let checked: Vec<_> = checks.buffer_unordered(KEY_CHECKS_IN_FLIGHT_MAX).collect().await;

        PeerReply::CheckedClients(checked.into_iter().flatten().collect())
    }

    pub(super) async fn keys_in_use(&self, client_ids: Vec<ClientId>) -> PeerReply {
        let lookups = stream::iter(client_ids).map(|client_id| self.key_in_use(client_id));
        let found: Vec<_> = lookups.buffer_unordered(KEY_CHECKS_IN_FLIGHT_MAX).collect().await;

        PeerReply::KeysInUse(found.into_iter().flatten().collect())
    }

    async fn key_in_use(&self, client_id: ClientId) -> Option<(ClientId, usize)> {
        let connection = self.registry.connection_of(&client_id)?;
        let Some(Credential::DeviceKey(used)) = &connection.account.credential else { return None };

        let identity = self.identities.as_ref()?.get(&client_id).await.ok()??;
        let position = identity.keys().position(|key| *key == **used)?;
        Some((client_id, position))
    }

    /// Returns the client id if this node has its connection, and has closed it or found its login valid.
    async fn check_device_key(&self, client_id: ClientId) -> Option<ClientId> {
        // A CONNECT in flight may have confirmed its key just before the change.
        let connect_lock = self.registry.acquire_connect_lock(&client_id, CONNECT_WAITERS_MAX).await.ok()?;
        let connection = self.registry.connection_of(&client_id)?;
        drop(connect_lock);

        if matches!(connection.account.credential, Some(Credential::DeviceKey(_))) {
            let identity = self.identities.as_ref()?.get(&client_id).await.ok()?;
            if connection.account.has_lost_device_key(identity.as_ref()) {
                self.access.close_for_replaced_credential(&connection);
            }
        }

        Some(client_id)
    }
}
