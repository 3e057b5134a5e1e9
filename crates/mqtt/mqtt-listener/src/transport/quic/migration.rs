//! Reports a change of a QUIC client's address to the broker.
//!
//! quinn has no event for a migration. The address is therefore compared before a packet is read or taken from the
//! session, and periodically while the connection is idle.

use rollcall_broker::{Broker, Connection};
use std::{cell::Cell, net::IpAddr, sync::Arc, time::Duration};

pub(super) const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct MigrationCheck {
    pub(crate) connection: quinn::Connection,
    /// The address that the broker has last checked.
    pub(super) address: Cell<IpAddr>,
    pub(super) broker: Arc<Broker>,
}

impl MigrationCheck {
    pub(crate) fn run(&self, claimed: &Arc<Connection>) {
        let address = self.connection.remote_address().ip().to_canonical();
        if self.address.replace(address) != address {
            crate::metrics::count_migration();
            self.broker.access.recheck_after_migration(claimed, address);
        }
    }
}
