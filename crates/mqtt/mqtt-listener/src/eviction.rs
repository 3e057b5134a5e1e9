//! Evicts idle sockets that have not received CONNACK, to free capacity for new ones. The broker decides which socket
//! to evict and when. A socket whose client has just sent bytes may stay.

use crate::transport::gate::{Gate, TlsHello};
use rollcall_broker::{Broker, OpenSocket};
use std::time::Duration;

/// Extra time for a TLS client that is selected for eviction. The node has already paid for its signature, and a
/// device on a cellular link needs more than the usual grace period.
const TLS_EVICTION_DELAY: Duration = Duration::from_secs(2);
/// The number of times that a socket's task yields before it obeys an eviction request. This lets bytes that have
/// already arrived be read, even on a busy thread.
const YIELDS_BEFORE_EVICTION: usize = 2;

/// Resolves when the socket is evicted while the node waits for the client. Poll this after all futures that read from
/// the client.
pub(crate) async fn wait_for_eviction(socket: &mut OpenSocket, gate: &Gate, broker: &Broker) {
    loop {
        let reads = gate.reads();
        socket.begin_client_wait(broker.lease.now());
        socket.eviction_requested().await;

        for _ in 0..YIELDS_BEFORE_EVICTION {
            tokio::task::yield_now().await;
        }

        if gate.reads() == reads || !socket.try_defer_eviction() {
            break;
        }
    }

    if gate.hello.get() == TlsHello::Admitted {
        socket.end_client_wait();
        tokio::time::sleep(TLS_EVICTION_DELAY).await;
    }
}
