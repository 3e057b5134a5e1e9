//! How a node's broker announces its subscriptions to the other nodes, and how it learns those of the inbox groups.

use rollcall_inbox::Route;
use rollcall_types::{InboxGroup, LogIndex};
use std::pin::Pin;

/// Resolves once every other live node has the earlier announcements. False if one cannot be reached.
pub type Announced = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Downward call: the filters of this node's subscribers, for the other nodes. Implemented over the mesh.
pub trait RouteBoard: Send + Sync + 'static {
    /// One subscription more with this filter, which is not shared. Never blocks; changes of one filter are announced in
    /// the order of the calls. `qos_0_only`: it gets its other messages through an inbox.
    fn route_added(&self, filter: &str, qos_0_only: bool);

    /// One subscription less with this filter.
    fn route_removed(&self, filter: &str, qos_0_only: bool);

    /// The members of a shared group, named by its whole filter `$share/group/filter`, from now on: those with a
    /// connection, or else all there are, `away`. Connected members that get only QoS 0 messages here are counted apart.
    fn members(&self, group: &str, count: u32, away: bool, qos_0_only: u32);

    /// The next page of the routes currently announced, in the order of filters: behind `after` (from the first, where that is
    /// empty), beginning with `prefix`; each with how many subscriptions it stands for, of both kinds.
    fn announced_routes(&self, prefix: &str, after: &str, most: usize) -> Vec<(String, u32)>;

    /// Waits for the other nodes: from then on whatever they accept reaches the subscriptions announced before this call.
    /// `None` when there is no other. A node that does not answer is counted out with its lease.
    fn announce(&self) -> Option<Announced>;

    /// True once every node with a lease, this one included, has followed the group's routes up to this entry. A node that
    /// does not answer is waited for until it is counted out. The wait is bounded; false if it ran out.
    fn inbox_routes_known(&self, group: InboxGroup, index: LogIndex) -> Announced;
}

/// Upward call: the routes of the inbox groups, as this node follows them.
pub trait InboxRouteSink: Send + Sync + 'static {
    /// Applies these in order. Every later spread regards them.
    fn set_inbox_routes(&self, group: InboxGroup, routes: &[Route]);
}

/// Downward call: how far the nodes have followed the routes of the inbox groups.
pub trait InboxRouteProgress: Send + Sync + 'static {
    /// Answers `PeerPublisher::inbox_routes_pending`.
    fn pending(&self) -> Option<Announced>;

    /// Answers [`RouteBoard::inbox_routes_known`].
    fn known(&self, group: InboxGroup, index: LogIndex) -> Announced;
}
