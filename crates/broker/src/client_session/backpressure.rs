//! Backpressure from slow consumers: tracks congested sessions and delays the acknowledgements of their publishers.
//!
//! A session is congested while its client is connected and its queue is above half of a limit. A QoS 1 or 2 publish to
//! it is acknowledged late, which slows the publisher before the queue fills. Only the acknowledgement waits: the
//! message is already queued, or counted as dropped. The task that publishes client events waits longer for a stalled
//! subscriber, because no publishing client is delayed and a subscriber has to fetch missed events separately.

use crate::metrics::Metrics;
use rollcall_contracts::LeaseGate;
use rollcall_session::{Kept, QueueLimits, QueueMemory, Weighed};
use rollcall_types::{BootTime, Message, QoS};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// Maximum delay of one acknowledgement. A session that is sent no message for this long counts as stuck and no longer
/// delays acknowledgements.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// A session that is sent no message for this long no longer delays client events. The value exceeds the pauses of a
/// client on a busy machine, and a dead client delays the other subscribers only once.
const EVENTS_WAIT_MAX: Duration = Duration::from_secs(5);
/// Maximum number of congested local sessions that one acknowledgement waits for.
const WAITED_FOR_MAX: usize = 16;

/// Returns the acknowledgement delay for a queue whose upper half is `pressure` per mille full.
pub(crate) fn wait_for_pressure(pressure: u32) -> Duration {
    WAIT_MAX * pressure / 1000 * pressure / 1000
}

/// One period of congestion of a session, from the first message that detects it until the queue has drained enough.
#[derive(Debug)]
pub(crate) struct Spell {
    /// The queue limits that determine when the congestion ends.
    pub(crate) limits: QueueLimits,
    pub(crate) of_all: bool,
    /// When the client was last sent a message; initially the start of the congestion.
    last_taken_ms: AtomicU64,
    /// Cancelled when the client was sent nothing for [`WAIT_MAX`]. Acknowledgements then stop waiting for the session.
    stuck: CancellationToken,
    is_stuck: AtomicBool,
    eased: CancellationToken,
}

impl Spell {
    pub(crate) fn new(limits: QueueLimits, of_all: bool, now: BootTime) -> Self {
        Spell {
            limits,
            of_all,
            last_taken_ms: AtomicU64::new(now.0),
            stuck: CancellationToken::new(),
            is_stuck: AtomicBool::new(false),
            eased: CancellationToken::new(),
        }
    }

    pub(crate) fn took(&self, now: BootTime) {
        self.last_taken_ms.store(now.0, Ordering::Relaxed);
    }

    /// Ends the congestion and wakes all waiters. Do not call it while holding a lock.
    pub(crate) fn end(&self) {
        self.eased.cancel();
    }

    fn took_nothing_for(&self, bound: Duration, now: BootTime) -> bool {
        let idle = now.since(BootTime(self.last_taken_ms.load(Ordering::Relaxed)));
        u128::from(idle) >= bound.as_millis()
    }

    /// Returns true if the session has stalled for too long to delay acknowledgements. It then stays stuck until the
    /// congestion ends, and is counted once in the metric.
    fn is_stuck(&self, now: BootTime, metrics: &Metrics) -> bool {
        if self.took_nothing_for(WAIT_MAX, now) && !self.is_stuck.swap(true, Ordering::Relaxed) {
            metrics.sessions_stuck.increment(1);
            self.stuck.cancel();
        }
        self.is_stuck.load(Ordering::Relaxed)
    }

    /// Waits until the congestion ends. Unless `events` is set, also returns when the session becomes stuck.
    async fn is_over(&self, events: bool) {
        tokio::select! {
            () = self.eased.cancelled() => {}
            () = self.stuck.cancelled(), if !events => {}
        }
    }
}

/// Selects how a delivery checks the receiving session for congestion.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Asked {
    /// No check, because no acknowledgement waits for this delivery.
    Nothing,
    /// Counts only queued QoS 1 and 2 messages.
    Pressure,
    /// Counts all queued messages.
    PressureOfAll,
}

/// A session that was congested after a delivery.
#[derive(Debug)]
pub(crate) struct Pressed {
    pub(crate) spell: Arc<Spell>,
    /// How full the upper half of the queue is, in per mille.
    pub(crate) pressure: u32,
}

/// Collects the congested sessions that one message was delivered to, and tracks the message's queue memory. It does
/// not allocate until it has something to record.
#[derive(Debug, Default)]
pub(crate) struct Slow {
    weighed: Option<Weighed>,
    spells: Vec<Arc<Spell>>,
    pressure: u32,
    of_all: bool,
    /// A queue was full, and the queue policy is `reject`.
    pub(crate) is_rejected: bool,
}

impl Slow {
    /// Creates a collector for client events. It also records sessions that receive at QoS 0 and tolerates longer
    /// stalls, because the wait delays no publishing client.
    pub(crate) fn of_all() -> Self {
        Slow { of_all: true, ..Slow::default() }
    }

    pub(crate) fn asks(&self, qos: QoS) -> Asked {
        match qos {
            _ if self.of_all => Asked::PressureOfAll,
            QoS::AtMostOnce => Asked::Nothing,
            QoS::AtLeastOnce | QoS::ExactlyOnce => Asked::Pressure,
        }
    }

    /// Records a congested session, unless it has stalled for too long to wait for.
    pub(crate) fn note(&mut self, pressed: Pressed, now: BootTime, metrics: &Metrics) {
        let stuck = pressed.spell.is_stuck(now, metrics);
        let given_up = if self.of_all { pressed.spell.took_nothing_for(EVENTS_WAIT_MAX, now) } else { stuck };
        if given_up {
            return;
        }
        self.pressure = self.pressure.max(pressed.pressure);
        if self.spells.len() < WAITED_FOR_MAX {
            self.spells.push(pressed.spell);
        }
    }

    /// Charges one delivery to the queue memory. The message itself is charged only once.
    pub(crate) fn weigh(&mut self, message: &Message, memory: &Arc<QueueMemory>) -> Kept {
        self.weighed.get_or_insert_with(|| memory.weigh(message)).keep()
    }

    pub(crate) fn is_none(&self) -> bool {
        self.spells.is_empty()
    }

    /// Returns the acknowledgement delay for a publisher on another node, which cannot observe the end of the
    /// congestion. The delay grows with the square of the pressure: it is negligible just above half full and maximal
    /// for a full queue.
    pub(crate) fn wait_elsewhere(&self) -> Option<Duration> {
        (!self.is_none()).then(|| wait_for_pressure(self.pressure))
    }

    /// Returns a future for a local publisher or an event. It resolves when each session is relieved or stuck, at most
    /// [`WAIT_MAX`] after this call.
    pub(crate) fn wait_here(
        self,
        lease: Arc<dyn LeaseGate>,
        metrics: Arc<Metrics>,
    ) -> impl Future<Output = ()> + Send + 'static {
        let until = Instant::now() + WAIT_MAX;
        async move {
            for spell in self.spells {
                // The congestion has often ended during the wait for earlier sessions or acknowledgements.
                if spell.eased.is_cancelled() {
                    continue;
                }
                // Boxed to keep the future small when it does not have to wait.
                if Box::pin(timeout_at(until, spell.is_over(self.of_all))).await.is_err() {
                    spell.is_stuck(lease.now(), &metrics);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait_at(pressure: u32) -> Option<Duration> {
        let limits = QueueLimits { messages: 1, bytes: 1 };
        let pressed = Pressed { spell: Arc::new(Spell::new(limits, false, BootTime(0))), pressure };
        let mut slow = Slow::default();
        slow.note(pressed, BootTime(0), &Metrics::new());
        slow.wait_elsewhere()
    }

    #[test]
    fn the_wait_elsewhere_grows_from_nothing_to_its_bound() {
        assert_eq!(Slow::default().wait_elsewhere(), None);
        let waits = [20, 200, 500, 1000].map(wait_at);
        let expected = [200, 20_000, 125_000, 500_000].map(|us| Some(Duration::from_micros(us)));
        assert_eq!(waits, expected);
    }
}
