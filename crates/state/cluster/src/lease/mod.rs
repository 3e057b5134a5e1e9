//! Leases: how long a node may serve clients after its last acknowledged heartbeat, and when the cluster group's leader
//! may declare its incarnation dead. The two sides compare only durations, never clocks.
//!
//! The guarantee: before an incarnation is retired, its lease has expired and the node has had
//! [`crate::LeaseTerms::closing_ms`] to close its sockets. This module does no I/O, so the guarantee depends on callers
//! following these rules:
//!
//! 1. After receiving a heartbeat, the leader starts a linearizable read and passes the heartbeat and that state to its
//!    lease table. It acknowledges the heartbeat only if the table allows it.
//! 2. The leader checks its table only against a state that includes an entry from its own term.
//! 3. The leader proposes the table's changes only in that same term, and never forwards them.
//! 4. The leader calls [`LeaseTable::became_leader`] in each of its terms before it handles a heartbeat in that term.
//! 5. An acknowledgement specifies the lease duration that it grants, and the node uses that duration.

mod node;
mod peer_liveness;
mod table;

pub use node::NodeLease;
pub use peer_liveness::{PeerLiveness, UNRESPONSIVE_GRACE_MS};
pub use table::{ActiveSilence, LeaseDecision, LeaseTable, ReceivedHeartbeat};
