//! Detects that a client is gone without reading the data that it has sent.

use crate::transport::{accept::TCP_USER_TIMEOUT_MS, gate::Gate};
use rollcall_types::BootTime;
use rustix::net::sockopt;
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
    /// The number of QUIC datagrams received, and when it last changed.
    datagrams: (u64, BootTime),
}

impl PeerWatch {
    pub(crate) fn start(gate: &Rc<Gate>, timeout_ms: Option<u64>, now: BootTime) -> Self {
        let watch = PeerWatch { gate: gate.clone(), timeout_ms: timeout_ms.unwrap_or(u64::MAX), datagrams: (0, now) };
        watch.set_tcp_timeout(u32::try_from(watch.timeout_ms).unwrap_or(u32::MAX).min(TCP_USER_TIMEOUT_MS));
        watch
    }

    pub(crate) fn is_gone(&mut self, now: BootTime) -> bool {
        if let Some(quic) = self.gate.quic() {
            let received = quic.stats().udp_rx.datagrams;
            if received != self.datagrams.0 {
                self.datagrams = (received, now);
            }
            return quic.close_reason().is_some() || now.since(self.datagrams.1) >= self.timeout_ms;
        }
        let Some(socket) = self.gate.socket() else { return true };
        let ready = pin!((*socket).as_ref().ready(Interest::READABLE)).poll(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(ready)) if ready.is_read_closed())
    }

    fn set_tcp_timeout(&self, timeout_ms: u32) {
        if let Some(socket) = self.gate.socket() {
            // An error means that the socket is closed already.
            let _ = sockopt::set_tcp_user_timeout((*socket).as_ref(), timeout_ms);
        }
    }
}

impl Drop for PeerWatch {
    fn drop(&mut self) {
        self.set_tcp_timeout(TCP_USER_TIMEOUT_MS);
    }
}
