//! The interface to the device identities of the whole cluster.

use crate::ClientIdUsage;
use async_trait::async_trait;
use rollcall_identities::{Identity, IdentityChange, IdentityOutcome, IdentityPage, IdentityPageQuery, SearchText};
use rollcall_types::{ClientId, Epoch, PartitionId};

/// What every device token starts with.
pub const DEVICE_TOKEN_PREFIX: &str = "SharedAccessSignature ";

/// A partition did not respond in time. Changes may or may not have been applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a partition did not respond in time")]
pub struct IdentitiesUnavailable;

/// Reads and changes device identities from any node. `get`, `usage` and `page` are linearizable.
#[async_trait]
pub trait DeviceIdentities: Send + Sync + 'static {
    fn partitions(&self) -> u16;

    async fn get(&self, client_id: &ClientId) -> Result<Option<Identity>, IdentitiesUnavailable>;

    async fn usage(&self, client_id: &ClientId) -> Result<ClientIdUsage, IdentitiesUnavailable>;

    /// Like [`Self::get`], but cheap enough for every login. It can miss a change that this node has not applied yet,
    /// but never reports an enabled identity as disabled.
    async fn get_before_claim(&self, client_id: &ClientId) -> Result<Option<Identity>, IdentitiesUnavailable> {
        self.get(client_id).await
    }

    /// Returns the identity as of the client's claim with this epoch, or as of a later time. This can be cheaper than
    /// [`Self::get`].
    async fn get_after_claim(
        &self,
        client_id: &ClientId,
        _claim: Epoch,
    ) -> Result<Option<Identity>, IdentitiesUnavailable> {
        self.get(client_id).await
    }

    async fn page(
        &self,
        partition: PartitionId,
        query: IdentityPageQuery,
    ) -> Result<IdentityPage, IdentitiesUnavailable>;

    /// Like [`Self::page`], for the client ids that contain the text.
    async fn search(
        &self,
        partition: PartitionId,
        query: IdentityPageQuery,
        text: &SearchText,
    ) -> Result<IdentityPage, IdentitiesUnavailable>;

    /// Returns the outcomes that the changes would have now.
    async fn preview(
        &self,
        changes: Vec<(ClientId, IdentityChange)>,
    ) -> Result<Vec<IdentityOutcome>, IdentitiesUnavailable>;

    /// Commits the changes and returns their outcomes in the same order. Changes of one client id are applied in order,
    /// but the call is not atomic. Disabling or deleting an identity ends its client's claim in the same log entry.
    async fn change(
        &self,
        changes: Vec<(ClientId, IdentityChange)>,
    ) -> Result<Vec<IdentityOutcome>, IdentitiesUnavailable>;
}
