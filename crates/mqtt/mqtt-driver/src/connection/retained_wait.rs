//! Makes a client's requests wait until its earlier subscriptions have received their retained messages.
//!
//! Firmware often takes the reply to a later packet as the sign that it has its retained settings, and then sleeps.

use rollcall_broker::{Broker, Connection, RetainedWait};
use rollcall_session::Packet;
use rollcall_types::BootTime;
use std::{
    future::{Future, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::{Poll, Waker, ready},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// How long after a SUBACK its retained messages can delay requests. It covers the default lease of a failed node, and
/// ends before the listener closes a connection that makes no progress.
const RETAINED_WAIT_TIMEOUT_MS: u64 = 8000;
/// Only this many SUBSCRIBEs in a row wait. A longer run would take the sum of its reads, which otherwise overlap it.
pub(super) const WAITING_SUBSCRIBES_MAX: u8 = 8;

/// Decides which of a client's packets must not overtake retained messages.
#[derive(Default)]
pub(super) struct RetainedOrder {
    subscribes_in_a_row: u8,
}

impl RetainedOrder {
    /// Call it once for each packet that arrives while the connection may owe retained messages.
    pub(super) fn applies_to(&mut self, packet: &Packet) -> bool {
        match packet {
            Packet::Subscribe(_) => {
                self.subscribes_in_a_row = self.subscribes_in_a_row.saturating_add(1);
                self.subscribes_in_a_row <= WAITING_SUBSCRIBES_MAX
            }
            Packet::Publish(_) | Packet::Unsubscribe { .. } | Packet::PingReq => {
                self.subscribes_in_a_row = 0;
                true
            }
            _ => false,
        }
    }
}

/// Returns a future if a request must wait now.
pub(super) fn begin(
    broker: &Arc<Broker>,
    connection: &Arc<Connection>,
    keep_alive_timeout_ms: Option<u64>,
    waiting_since: Option<BootTime>,
) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
    let now = broker.lease.now();
    let wait =
        RetainedWait { timeout_ms: timeout_ms(keep_alive_timeout_ms), waiting_since: waiting_since.unwrap_or(now) };
    connection.check_retained_wait(wait, Waker::noop(), now)?;

    Some(Box::pin(until_sent(broker.clone(), connection.clone(), wait)))
}

/// A client gives up if its ping has no response within the keep-alive, so the wait takes at most half of that.
fn timeout_ms(keep_alive_timeout_ms: Option<u64>) -> u64 {
    // The timeout is one and a half times the keep-alive.
    keep_alive_timeout_ms.map_or(u64::MAX, |timeout_ms| timeout_ms / 3).min(RETAINED_WAIT_TIMEOUT_MS)
}

/// The connection's task polls this after it has sent messages, so sending needs no wake-up of its own.
async fn until_sent(broker: Arc<Broker>, connection: Arc<Connection>, wait: RetainedWait) {
    let mut timer = pin!(sleep(Duration::ZERO));

    poll_fn(|cx| {
        loop {
            let now = broker.lease.now();
            let Some(deadline) = connection.check_retained_wait(wait, cx.waker(), now) else {
                return Poll::Ready(());
            };

            timer.as_mut().reset(Instant::now() + Duration::from_millis(deadline.since(now)));
            ready!(timer.as_mut().poll(cx));
        }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_keep_alive_shortens_the_wait_to_its_half() {
        assert_eq!([None, Some(90_000), Some(7_500)].map(timeout_ms), [8000, 8000, 2500]);
    }
}
