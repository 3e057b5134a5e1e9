//! Does once for a batch of packets what each message would otherwise do: read the clock, check the lease, charge the
//! quota, update the shared counters and wake the subscribers.
//!
//! A batch belongs to a thread and contains no await. Outside a batch, each function here acts at once, so the publish
//! path is the same for every caller.

use rollcall_contracts::{Admission, LeaseGate, LeaseState, QuotaRefusal};
use rollcall_types::{BootTime, Incarnation, QoS};
use std::{
    cell::{Cell, RefCell},
    task::Waker,
};
use tokio::time::Instant;

/// Further subscribers are woken at once, so that other threads start on a large fan-out.
const WAKERS_MAX: usize = 256;

thread_local! {
    static BATCH: State = const { State::closed() };
    static WAKERS: RefCell<Vec<Waker>> = const { RefCell::new(Vec::new()) };
}

struct State {
    is_open: Cell<bool>,
    now: Cell<Option<BootTime>>,
    instant: Cell<Option<Instant>>,
    /// The incarnation whose lease was valid earlier in this batch.
    leased: Cell<Option<Incarnation>>,
    /// The operations that may still be admitted without asking the rate limiter.
    credit: Cell<u32>,
    /// The operations that were admitted on credit.
    uncharged: Cell<u32>,
    /// All operations, including the rejected ones.
    operations: Cell<usize>,
    received: [Cell<u64>; 3],
    sent: [Cell<u64>; 3],
}

/// The messages of a batch, by QoS.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct MessageCounts {
    pub(crate) received: [u64; 3],
    pub(crate) sent: [u64; 3],
}

impl State {
    const fn closed() -> Self {
        State {
            is_open: Cell::new(false),
            now: Cell::new(None),
            instant: Cell::new(None),
            leased: Cell::new(None),
            credit: Cell::new(0),
            uncharged: Cell::new(0),
            operations: Cell::new(0),
            received: [const { Cell::new(0) }; 3],
            sent: [const { Cell::new(0) }; 3],
        }
    }

    fn settle(&self, admission: &dyn Admission) {
        if self.uncharged.get() > 0 {
            admission.charge_with_debt(self.uncharged.take());
        }
    }

    /// Returns false outside a batch and near the rate limit, where each operation is charged by itself.
    #[inline]
    fn take_credit(&self, admission: &dyn Admission) -> bool {
        self.operations.update(|count| count.wrapping_add(1));
        if self.credit.get() == 0 && self.is_open.get() {
            self.settle(admission);
            self.credit.set(admission.credit());
        }

        let Some(left) = self.credit.get().checked_sub(1) else { return false };
        self.credit.set(left);
        self.uncharged.update(|count| count + 1);
        true
    }

    #[inline]
    fn read_once<T: Copy>(&self, reading: &Cell<Option<T>>, read: impl FnOnce() -> T) -> T {
        reading.get().unwrap_or_else(|| {
            let value = read();
            reading.set(self.is_open.get().then_some(value));
            value
        })
    }

    #[inline]
    fn count(&self, counter: &Cell<u64>) -> bool {
        counter.update(|count| count + u64::from(self.is_open.get()));
        self.is_open.get()
    }
}

pub(crate) fn open() {
    BATCH.with(|batch| {
        debug_assert!(!batch.is_open.get(), "batches do not nest");
        batch.is_open.set(true);
        batch.operations.set(0);
    });
}

/// Charges and counts the batch's messages, and then wakes their subscribers.
pub(crate) fn close(admission: &dyn Admission, count: impl FnOnce(MessageCounts)) {
    BATCH.with(|batch| {
        batch.is_open.set(false);
        batch.now.set(None);
        batch.instant.set(None);
        batch.leased.set(None);
        batch.credit.set(0);
        batch.settle(admission);

        let take = |counters: &[Cell<u64>; 3]| counters.each_ref().map(Cell::take);
        count(MessageCounts { received: take(&batch.received), sent: take(&batch.sent) });
    });

    WAKERS.with_borrow_mut(|wakers| wakers.drain(..).for_each(Waker::wake));
}

/// Returns the number of publishes and deliveries in the open batch.
#[inline]
pub(crate) fn operations() -> usize {
    BATCH.with(|batch| batch.operations.get())
}

/// Returns the time at which the batch first needed one.
#[inline]
pub(crate) fn now(clock: &dyn LeaseGate) -> BootTime {
    BATCH.with(|batch| batch.read_once(&batch.now, || clock.now()))
}

/// Like [`now`], for timers.
#[inline]
pub(crate) fn instant() -> Instant {
    BATCH.with(|batch| batch.read_once(&batch.instant, Instant::now))
}

/// Returns the state of the lease, or `Valid` if it was valid during this batch. That suffices only for a result that
/// becomes a packet: the transport checks the lease again before each write, and a retired incarnation never resumes.
#[inline]
pub(crate) fn lease_state(lease: &dyn LeaseGate, incarnation: Incarnation) -> LeaseState {
    BATCH.with(|batch| {
        if batch.leased.get() == Some(incarnation) {
            return LeaseState::Valid;
        }

        let state = lease.state(incarnation);
        batch.leased.set((state == LeaseState::Valid && batch.is_open.get()).then_some(incarnation));
        state
    })
}

/// Like [`Admission::charge`], for one operation.
#[inline]
pub(crate) fn charge(admission: &dyn Admission) -> Result<(), QuotaRefusal> {
    if BATCH.with(|batch| batch.take_credit(admission)) { Ok(()) } else { admission.charge(1) }
}

/// Like [`Admission::charge_with_debt`], for one operation.
#[inline]
pub(crate) fn charge_with_debt(admission: &dyn Admission) {
    if !BATCH.with(|batch| batch.take_credit(admission)) {
        admission.charge_with_debt(1);
    }
}

/// Returns false outside a batch, where the caller counts the message.
#[inline]
pub(crate) fn count_received(qos: QoS) -> bool {
    BATCH.with(|batch| batch.count(&batch.received[qos as usize]))
}

/// Like [`count_received`].
#[inline]
pub(crate) fn count_sent(qos: QoS) -> bool {
    BATCH.with(|batch| batch.count(&batch.sent[qos as usize]))
}

/// Wakes a subscriber when the batch ends, so that it finds all messages of the batch and writes them together.
pub(crate) fn wake(waker: Waker) {
    if BATCH.with(|batch| batch.is_open.get()) && WAKERS.with_borrow(Vec::len) < WAKERS_MAX {
        WAKERS.with_borrow_mut(|wakers| wakers.push(waker));
    } else {
        waker.wake();
    }
}
