//! Interfaces through which a broker announces its subscriptions to other nodes and learns those of the inbox groups.

use rollcall_inbox::Route;
use rollcall_types::{ClientId, IdPattern, InboxGroup, LogIndex};
use std::pin::Pin;

/// Resolves once every other live node has received the earlier route announcements; false if a node is unreachable.
pub type RoutePropagation = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Announces the filters of this node's subscribers to the other nodes over the mesh.
pub trait RouteAnnouncer: Send + Sync + 'static {
    /// Counts a new non-shared subscription to this filter. Never blocks. Changes to one filter are announced in call
    /// order. `qos_0_only` means that the subscriber receives QoS 1 and 2 messages through an inbox.
    fn route_added(&self, filter: &str, qos_0_only: bool);

    /// Counts the removal of one subscription to this filter.
    fn route_removed(&self, filter: &str, qos_0_only: bool);

    /// Like [`Self::route_added`], but announces the pattern in place of the filter.
    fn folded_route_added(&self, filter: &str, pattern: &IdPattern, qos_0_only: bool);

    /// Counts the removal of one folded subscription. The last one withdraws the pattern.
    fn folded_route_removed(&self, filter: &str, pattern: &IdPattern, qos_0_only: bool);

    /// Sets the member count of a shared group, given as its share key joined with its condition. `count` is the
    /// number of connected members; if none is connected, it is the total and `away` is true. Connected members that
    /// receive only QoS 0 messages on this node are counted separately.
    fn set_member_count(&self, group: &str, count: u32, away: bool, qos_0_only: u32);

    /// Returns a sorted page of the announced routes that start with `prefix` and follow `after` (empty for the first
    /// page). Each route comes with its number of subscriptions, including the QoS 0-only ones.
    fn announced_routes(&self, prefix: &str, after: &str, most: usize) -> Vec<(String, u32)>;

    /// Returns a future that resolves once every other node forwards matching messages to the subscriptions announced
    /// before this call; `None` if there is no other node. The future waits for an unresponsive node until that node's
    /// lease expires.
    fn announce(&self) -> Option<RoutePropagation>;

    /// Returns true if the other nodes have acknowledged the route of this non-shared subscription, which then need
    /// not wait for [`Self::announce`]. `pattern` is set for a folded subscription.
    fn is_acknowledged(&self, filter: &str, pattern: Option<&IdPattern>) -> bool;

    /// Resolves to true once every node with a lease, including this one, has applied the group's routes up to this
    /// entry. An unresponsive node is awaited until it is no longer live. Resolves to false on timeout.
    fn wait_for_inbox_routes(&self, group: InboxGroup, index: LogIndex) -> RoutePropagation;
}

/// Receives the route changes that this node reads from the inbox groups.
pub trait InboxRouteSink: Send + Sync + 'static {
    /// Applies the route changes in order. Every later fan-out uses them.
    fn set_inbox_routes(&self, group: InboxGroup, routes: &[Route]);

    /// Records that all of the group's route changes up to this log entry have been applied.
    fn set_inbox_index(&self, group: InboxGroup, index: LogIndex);
}

/// Reports how far the nodes have applied the routes of the inbox groups.
pub trait InboxRouteProgress: Send + Sync + 'static {
    /// Returns the only group that can have the client's inbox, or `None` if any group can.
    fn group_of(&self, _client_id: &ClientId) -> Option<InboxGroup> {
        None
    }

    /// Implements `PeerPublisher::inbox_routes_pending`.
    fn pending(&self) -> Option<RoutePropagation>;

    /// Implements [`RouteAnnouncer::wait_for_inbox_routes`].
    fn wait_until_applied(&self, group: InboxGroup, index: LogIndex) -> RoutePropagation;
}
