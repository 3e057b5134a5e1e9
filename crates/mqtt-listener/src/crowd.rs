//! Making room: a socket before CONNACK that is asked to go does so unless its client has said something. Who is asked,
//! and when, is the broker's affair.

use crate::transport::socket::Gate;
use rollcall_broker::{Broker, OpenSocket};

/// How often a thread's other work and the network are looked at between the question and the answer, so that bytes
/// which are there count, however busy the thread is.
const LOOKS: usize = 2;

/// Waits, while it is the client's turn, until the socket has to make room. To be polled after all that may bring
/// something of the client's.
pub(crate) async fn crowded_out(socket: &mut OpenSocket, gate: &Gate, broker: &Broker) {
    loop {
        let reads = gate.reads();
        socket.waits_for_client(broker.lease.now());
        socket.asked().await;
        for _ in 0..LOOKS {
            tokio::task::yield_now().await;
        }
        if gate.reads() == reads || !socket.has_reprieve() {
            return;
        }
    }
}
