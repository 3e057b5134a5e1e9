//! Detects that a client is gone without reading the data that it has sent.

use crate::transport::{
    gate::Gate,
    tcp_timeouts::{TcpTimeouts, USER_TIMEOUT_MS},
};
use rollcall_types::BootTime;
use std::{
    pin::pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};
use tokio::io::Interest;

/// While it exists, a client is gone once its transport has acknowledged nothing for the keep-alive timeout.
pub(crate) struct PeerWatch {
    gate: Rc<Gate>,
    timeout_ms: u64,
    /// The numbers of QUIC datagrams received and frames sent when the client last owed no acknowledgement.
    settled: (u64, u64),
    settled_at: BootTime,
}

impl PeerWatch {
    pub(crate) fn start(gate: &Rc<Gate>, timeout_ms: Option<u64>, now: BootTime) -> Self {
        let watch = PeerWatch {
            gate: gate.clone(),
            timeout_ms: timeout_ms.unwrap_or(u64::MAX),
            settled: (0, 0),
            settled_at: now,
        };
        watch.start_probing();
        watch
    }

    pub(crate) fn is_gone(&mut self, timeout_ms: Option<u64>, now: BootTime) -> bool {
        if let Some(changed) = timeout_ms.filter(|timeout_ms| *timeout_ms != self.timeout_ms) {
            self.timeout_ms = changed;
            self.start_probing();
        }

        if let Some(quic) = self.gate.quic() {
            let stats = quic.stats();
            let received = stats.udp_rx.datagrams;
            let sent = stats.frame_tx.stream + stats.frame_tx.ping;
            if received != self.settled.0 || sent == self.settled.1 {
                self.settled = (received, sent);
                self.settled_at = now;
            }

            return quic.close_reason().is_some() || now.since(self.settled_at) >= self.timeout_ms;
        }
        let Some(socket) = self.gate.socket() else { return true };
        let ready = pin!((*socket).as_ref().ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }

    fn start_probing(&self) {
        let mut timeout_ms = u32::try_from(self.timeout_ms).unwrap_or(u32::MAX);
        if !self.gate.defers_to_keep_alive() {
            timeout_ms = timeout_ms.min(USER_TIMEOUT_MS);
        }

        self.gate.set_tcp_timeouts(TcpTimeouts::Probing { timeout_ms });
    }
}

impl Drop for PeerWatch {
    fn drop(&mut self) {
        let timeouts = if self.gate.defers_to_keep_alive() { TcpTimeouts::Deferred } else { TcpTimeouts::Fixed };
        self.gate.set_tcp_timeouts(timeouts);
    }
}
