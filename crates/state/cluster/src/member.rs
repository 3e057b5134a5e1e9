//! A cluster member: its name, data directory, addresses and incarnations.

use rollcall_types::{Incarnation, NodeId, NodeName, WallTime};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The identity of a data directory: 16 random bytes that are written when the directory is created and never change.
/// Only one process at a time holds the directory's lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DirectoryId(pub [u8; 16]);

impl DirectoryId {
    /// Parses the 32 hexadecimal digits that [`fmt::Display`] writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() != 32 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return None;
        }
        u128::from_str_radix(text, 16).ok().map(|number| DirectoryId(number.to_be_bytes()))
    }
}

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A node's zone and its addresses as `host:port`. Hosts should be DNS names, which are resolved on each connection
/// attempt.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct NodeAddresses {
    /// The address that other nodes connect to.
    pub mesh: String,
    /// The MQTT address, used to redirect clients and shown in the console.
    pub mqtt: Option<String>,
    /// The HTTP data plane.
    pub http: Option<String>,
    /// The management listener.
    pub admin: Option<String>,
    /// The node's failure domain, used for replica placement.
    pub zone: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The node's stable, unique name.
    pub name: NodeName,
    /// The directory from the last registration, or the directory that the node joined with if it has not registered.
    pub directory: DirectoryId,
    pub addresses: NodeAddresses,
    pub joined_at: WallTime,
    /// The last assigned incarnation, or zero if there is none.
    pub incarnation: Incarnation,
    /// All incarnations up to this one are permanently retired. It is never above `incarnation`.
    pub retired: Incarnation,
    /// True if the member was asked to leave or was replaced by a node with the same name. It receives no new
    /// incarnations or replicas, and is removed once it is retired and holds no replicas.
    pub leaving: bool,
}

impl Member {
    pub(crate) fn new(name: NodeName, directory: DirectoryId, addresses: NodeAddresses, joined_at: WallTime) -> Self {
        let incarnation = Incarnation(0);
        let retired = Incarnation(0);
        Member { name, directory, addresses, joined_at, incarnation, retired, leaving: false }
    }

    /// Returns the incarnation that is registered and not retired, if any. It may not have a lease yet.
    #[must_use]
    pub fn live_incarnation(&self) -> Option<Incarnation> {
        (self.incarnation > self.retired).then_some(self.incarnation)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BootstrapMember {
    /// Ids run from 1 to n in the order of the sorted node names.
    pub id: NodeId,
    pub name: NodeName,
    pub directory: DirectoryId,
    pub addresses: NodeAddresses,
}
