//! Types with which the broker keeps a client's messages behind the wills of its earlier connections.

use futures_util::future::BoxFuture;
use rollcall_types::{ClientId, InboxGroup, NodeId};
use std::{collections::BTreeSet, sync::Arc};

/// The destinations that may have a non-shared subscriber for a will.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WillRecipients {
    /// The other nodes, whether their subscribers receive the will directly or through an inbox.
    pub nodes: BTreeSet<NodeId>,
    pub inboxes: BTreeSet<InboxGroup>,
    /// The clients that the topic names, each with the groups that announced the pattern. Only the client's own group
    /// can have the subscription.
    pub pattern_inboxes: Vec<(ClientId, Vec<InboxGroup>)>,
}

/// Keeps one connection's messages from reaching a node that may still deliver an earlier will of the client.
pub trait WillGuard: Send + Sync + 'static {
    /// Returns false once the guard has expired.
    fn is_active(&self) -> bool;

    /// Returns the topics of the wills that bypass the inboxes.
    fn qos_0_topics(&self) -> Vec<&str>;

    /// Returns a future if a message on this topic must wait before it is sent to these nodes. If its result is false,
    /// the message must not be sent to them.
    fn wait_for(self: Arc<Self>, topic: &str, nodes: Vec<NodeId>) -> Option<BoxFuture<'static, bool>>;
}
