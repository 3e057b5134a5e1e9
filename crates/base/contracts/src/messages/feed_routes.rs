//! Determines which nodes and inbox groups need a will or an event from the feeds.

use crate::EventKind;
use rollcall_types::{ClientId, Destination, Incarnation, Message};

/// The routes by which a replica filters its feed. A live node whose routes are unknown reads every will and event.
pub trait FeedRoutes: Send + Sync + 'static {
    /// Returns true if this node knows every acknowledged subscription for as long as this incarnation holds its lease.
    fn are_complete(&self, incarnation: Incarnation) -> bool;

    /// Returns the other nodes and the inbox groups that deliver this client's due will to their subscribers. It may
    /// omit the client's own inbox group.
    fn will_readers(&self, client_id: &ClientId, will: &Message) -> Vec<Destination>;

    /// Returns the other nodes and the inbox groups that have subscribers for these events.
    fn event_readers(&self, kind: EventKind) -> Vec<Destination>;
}
