//! Gets waiting data to a device soon after it wakes, without disconnecting one that sleeps with a closed TCP window.

use crate::transport::gate::Gate;
use rollcall_platform::retransmission::BackoffLimit;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};
use tokio::{net::TcpStream, task::yield_now, time::sleep};

/// A device that has slept gets its waiting data this soon after it wakes.
const RETRANSMISSION_INTERVAL_MAX: Duration = Duration::from_millis(1500);
const WINDOW_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Other tasks run after this many checks.
const CHECKS_PER_TURN: usize = 256;

thread_local! {
    /// The sockets of this worker that may have outstanding data, each at most once. A task runs while there are any.
    static WATCHED: RefCell<Option<Vec<Rc<Gate>>>> = const { RefCell::new(None) };
}

#[derive(Default)]
pub(super) struct Retransmissions {
    limit: Cell<Option<BackoffLimit>>,
    /// True if the socket has a limit and is not in [`WATCHED`].
    needs_watch: Cell<bool>,
}

impl Retransmissions {
    pub(super) fn limit(&self, socket: &TcpStream) {
        self.limit.set(BackoffLimit::set(socket, RETRANSMISSION_INTERVAL_MAX));
        self.needs_watch.set(self.limit.get().is_some());
    }
}

#[inline]
pub(super) fn record_write(gate: &Rc<Gate>) {
    if gate.retransmissions.needs_watch.replace(false) {
        watch(gate.clone());
    }
}

fn watch(gate: Rc<Gate>) {
    let start = || {
        ntex_rt::spawn_detached(check_windows());
        Vec::new()
    };

    WATCHED.with_borrow_mut(|watched| watched.get_or_insert_with(start).push(gate));
}

async fn check_windows() {
    while WATCHED.with_borrow_mut(|watched| watched.take_if(|gates| gates.is_empty()).is_none()) {
        sleep(WINDOW_CHECK_INTERVAL).await;

        let gates = WATCHED.replace(Some(Vec::new())).unwrap_or_default();
        for (count, gate) in (1..).zip(gates) {
            match has_outstanding_data(&gate) {
                Some(true) => watch(gate),
                Some(false) => gate.retransmissions.needs_watch.set(true),
                None => {}
            }

            if count % CHECKS_PER_TURN == 0 {
                yield_now().await;
            }
        }
    }
}

/// Returns `None` if the socket is closed.
fn has_outstanding_data(gate: &Gate) -> Option<bool> {
    let mut limit = gate.retransmissions.limit.get()?;
    let is_outstanding = limit.follow_window((*gate.socket()?).as_ref()).ok();
    gate.retransmissions.limit.set(Some(limit));

    is_outstanding
}
