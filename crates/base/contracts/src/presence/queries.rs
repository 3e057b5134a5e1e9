//! Presence queries beyond a single status check: batches, client details, client lists and waiting for a change. Each
//! query returns a complete, linearizable result or an error.

use crate::{OnlineStatus, StatusError};
use async_trait::async_trait;
use rollcall_presence::{ClientSearch, ClientSummary, FoundClient, Offline, PageCursor, PendingWill};
use rollcall_search::{SearchPage, Window};
use rollcall_types::{ClientId, ClusterTime, LogIndex, NodeName, PartitionId};
use std::time::Duration;

/// Runs presence queries from any node.
#[async_trait]
pub trait PresenceQueries: Send + Sync + 'static {
    /// Returns the status of each client in request order, including duplicates. Uses one read point per partition.
    async fn statuses(&self, client_ids: Vec<ClientId>) -> Result<Vec<OnlineStatus>, StatusError>;

    /// Returns everything that is recorded about a client.
    async fn presence(&self, client_id: ClientId) -> Result<PresenceQueryResult, StatusError>;

    /// Returns the client's pending will: that of its current connection, or one that is still unpublished after a
    /// disconnect.
    async fn will(&self, client_id: ClientId) -> Result<Option<PendingWill>, StatusError>;

    /// Returns the next page of clients, ordered by id. A client that exists and matches the query throughout the
    /// listing appears on exactly one page.
    async fn clients(&self, question: ClientListQuery) -> Result<ClientsPage, StatusError>;

    /// Reads each record once, at some time during the call.
    async fn search_clients(
        &self,
        search: ClientSearch,
        window: Window,
    ) -> Result<SearchPage<FoundClient>, StatusError>;

    /// Waits until the client's status equals `online`, or until the timeout, and returns the status at that time.
    async fn wait_for_status(
        &self,
        client_id: ClientId,
        online: bool,
        within: Duration,
    ) -> Result<OnlineStatus, StatusError>;
}

/// A client's presence record, with the name of its node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownClient {
    pub facts: ClientSummary,
    /// Name of the owner's node while the client is online.
    pub node: Option<NodeName>,
    /// The client's most recent disconnect. In a client list, this is set only for offline clients.
    pub last_disconnect: Option<Offline>,
}

/// The result of [`PresenceQueries::presence`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PresenceQueryResult {
    pub partition: PartitionId,
    /// The index in the partition's log at which the result was read.
    pub index: LogIndex,
    /// The lease duration: how long a node may serve clients without contact with the cluster.
    pub lease_ms: u32,
    /// The client's presence record; `None` if the client never connected or its record was removed.
    pub client: Option<KnownClient>,
}

/// Selects a page of clients. A client must match all given filters.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientListQuery {
    /// Matches client ids with this prefix.
    pub prefix: String,
    /// Matches clients that are online on this node.
    pub node: Option<NodeName>,
    /// Matches the user of the client's last connection.
    pub username: Option<String>,
    pub online: Option<bool>,
    /// Matches clients that entered their current state at or after this time.
    pub since: Option<ClusterTime>,
    /// Where the page starts; `None` for the first page.
    pub from: Option<PageCursor>,
    /// Maximum number of clients on the page.
    pub limit: usize,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedClient {
    pub client: KnownClient,
    pub partition: PartitionId,
    /// The index in the partition's log at which the client was read.
    pub index: LogIndex,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientsPage {
    /// Ordered by client id. Any page may be shorter than the limit, or empty.
    pub clients: Vec<ListedClient>,
    /// The id after which the next page starts; `None` only on the last page.
    pub next: Option<ClientId>,
}
