//! The nodes and inbox groups to which a node can route a message of a shared subscription.

use crate::{InboxGroup, NodeId};

/// A node or an inbox group that has members of a shared subscription.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Destination {
    /// This node.
    Local,
    /// Another node.
    Peer(NodeId),
    /// The persistent sessions of an inbox group, regardless of the nodes they are connected to.
    Inboxes(InboxGroup),
}

/// The wait that a member of a shared subscription reports while it is silent: it may be collecting a batch, or hang.
pub const SILENT_MEMBER_WAIT_MS: u64 = 500;
