//! How a node's broker announces its subscriptions to the other nodes.

use std::pin::Pin;

/// Resolves once every other live node has the earlier announcements. False if one cannot be reached.
pub type Announced = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Downward call: the filters of this node's subscribers, for the other nodes. Implemented over the mesh.
pub trait RouteBoard: Send + Sync + 'static {
    /// One subscription more with this filter, which is not shared. Never blocks; changes of one filter are announced in
    /// the order of the calls.
    fn route_added(&self, filter: &str);

    /// One subscription less with this filter.
    fn route_removed(&self, filter: &str);

    /// The members of a shared group, named by its whole filter `$share/group/filter`, from now on: those with a
    /// connection, or else all there are, `away`.
    fn members(&self, group: &str, count: u32, away: bool);

    /// The next page of the routes currently announced, in the order of filters: behind `after` (from the first, where that is
    /// empty), beginning with `prefix`; each with how many subscriptions it stands for.
    fn announced_routes(&self, prefix: &str, after: &str, most: usize) -> Vec<(String, u32)>;

    /// Waits for the other nodes: from then on whatever they accept reaches the subscriptions announced before this call.
    /// `None` when there is no other. A node that does not answer is counted out with its lease.
    fn announce(&self) -> Option<Announced>;
}
