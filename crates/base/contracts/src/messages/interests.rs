//! Cluster-wide listing of the topic filters that have subscribers, and of the members of shared subscriptions.

use crate::{ControlError, RoutingReport};
use async_trait::async_trait;
use rollcall_types::{ClientId, InboxGroup, NodeId};

pub const INTERESTS_PER_PAGE_MAX: usize = 1000;
/// Maximum number of members of one shared subscription that a node or an inbox group lists.
pub const LISTED_MEMBERS_MAX: usize = 100;

/// Lists the subscribed filters of all nodes through any one node.
#[async_trait]
pub trait Interests: Send + Sync + 'static {
    /// Returns the next page of filters in sorted order, each with the nodes that have subscribers. Fails only if the
    /// local node cannot respond.
    async fn interests(&self, question: InterestQuery) -> Result<InterestPage, ControlError>;

    /// Counts the folded and the broadcast subscriptions of all nodes.
    async fn routing(&self) -> RoutingReport;
}

/// Selects a page of subscribed filters.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InterestQuery {
    /// Only filters with this prefix are returned. Shared filters start with `$share/`.
    pub prefix: String,
    /// The page starts after this filter; empty for the first page.
    pub after: String,
    /// Maximum number of filters, capped at [`INTERESTS_PER_PAGE_MAX`].
    pub limit: usize,
    /// Whether to list the members of shared subscriptions.
    pub with_members: bool,
}

/// A sorted page of subscribed filters.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InterestPage {
    /// One item per filter.
    pub interests: Vec<Interest>,
    /// The filter after which the next page starts; `None` on the last page. May be set on an empty page.
    pub next: Option<String>,
    /// The nodes that did not respond, so that their subscriptions are missing from the page.
    pub unresponsive_nodes: Vec<NodeId>,
    /// The inbox groups that did not respond, so that their offline sessions are missing from the page.
    pub unresponsive_groups: Vec<InboxGroup>,
}

/// A topic filter and its subscribers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Interest {
    /// The full filter, including any `$share/…` prefix.
    pub filter: String,
    /// The nodes where subscribers are connected or were last connected. A node may appear more than once.
    pub nodes: Vec<NodeInterest>,
    /// True if the shared subscription may have more members than are listed.
    pub more_members: bool,
}

/// The subscribers of one filter on one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeInterest {
    /// The node that the subscribers are on; `None` means the local node.
    pub node: Option<NodeId>,
    /// Number of subscriptions. For a shared subscription, this is the number of connected members, or of all members
    /// if none is connected.
    pub subscriptions: u32,
    /// The members of a shared subscription, if requested; at most [`LISTED_MEMBERS_MAX`].
    pub members: Vec<InterestedMember>,
}

/// A member of a shared subscription.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InterestedMember {
    pub client_id: ClientId,
    pub connected: bool,
    /// Number of unacknowledged messages that the member received through this shared subscription.
    pub lag: usize,
}
