//! The replicated inboxes of persistent sessions as the broker sees them.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use rollcall_inbox::{Answer, Ask, Changed, Housekeeping, InboxState, Operation, Outcome, Page, Query};
use rollcall_types::{ClientId, ClusterTime, InboxGroup, Incarnation, LogIndex, Message};

/// The inbox groups of the cluster, from any node.
#[async_trait]
pub trait InboxLog: Send + Sync + 'static {
    /// All groups, founded or not.
    fn groups(&self) -> Vec<InboxGroup>;

    /// Whether the cluster has founded them, as far as is known here.
    fn is_founded(&self) -> bool;

    /// Whether the cluster has adopted format 7, so that its steps and queries may be used.
    fn has_format_7(&self) -> bool;

    /// The group of a client.
    fn group_of(&self, client_id: &ClientId) -> InboxGroup;

    /// Queues an operation behind all earlier ones of this node for the group. Never blocks. It is repeated until it is
    /// applied, once, or the incarnation is over, whether or not anybody awaits it.
    fn propose(&self, group: InboxGroup, incarnation: Incarnation, operation: Operation) -> Proposed;

    /// `None` while the queue to the group has room. Whoever brings messages or new connections asks first.
    fn room(&self, group: InboxGroup) -> Option<Room>;

    /// One attempt, within a deadline. It needs no lease. A take from a feed is applied only while this node leads.
    async fn housekeep(&self, group: InboxGroup, step: Housekeeping) -> Result<Outcome, InboxError>;

    /// Reads at a replica that has applied the entry `at_least`, within a deadline. The answers are bounded in bytes: they
    /// are those of the first asks, and of one at least.
    async fn read(&self, group: InboxGroup, at_least: LogIndex, asks: Vec<Ask>) -> Result<Vec<Fetched>, InboxError>;

    /// Waits, some seconds at most, until something changes for this node's connections behind an entry.
    async fn changed(&self, group: InboxGroup, after: LogIndex) -> Result<Changed, InboxError>;

    /// A linearizable answer, with the entry that it was read at.
    async fn query(&self, group: InboxGroup, query: Query) -> Result<(LogIndex, Answer), InboxError>;

    /// An answer that may be slightly stale, from the replica on this node. `None` without one that keeps up.
    fn peek(&self, group: InboxGroup, query: &Query) -> Option<Answer>;

    /// Resolves when all operations that this node has proposed so far are applied, or its incarnation is over.
    async fn flush(&self);

    /// Shows the group's state and time, if this node leads it. The look must be short.
    fn look_if_leader(&self, group: InboxGroup, look: &mut dyn FnMut(&InboxState, ClusterTime));
}

/// The outcome of an operation. `NotServing`: it may have been applied. `Unavailable`: it is too large for an entry.
pub type Proposed = BoxFuture<'static, Result<Outcome, InboxError>>;

/// Resolves when a queue has room again, or its incarnation is over.
pub type Room = BoxFuture<'static, ()>;

/// A part of an inbox with its messages; `None` when there is no such reader any more.
pub type Fetched = Option<Page<Arc<Message>>>;

/// Why an inbox group gave no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InboxError {
    /// Retry later. A change may have been applied.
    #[error("no quorum of the inbox group answered in time")]
    Unavailable,
    /// This node's incarnation is over, or has not begun.
    #[error("this node serves no clients now")]
    NotServing,
}
