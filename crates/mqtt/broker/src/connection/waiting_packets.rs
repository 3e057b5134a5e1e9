//! Tells a takeover or a drain that closing a connection would drop packets that have already reached its node.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::SeqCst};

/// The states of a socket check, in which the connection's task confirms that it has read all that has arrived.
const NOT_READING: u8 = 0;
const READING: u8 = 1;
const REQUESTED: u8 = 2;
const CONFIRMED: u8 = 3;

#[derive(Debug, Default)]
pub struct WaitingPackets {
    publishes: AtomicBool,
    disconnect: AtomicBool,
    overdue: AtomicBool,
    socket_check: AtomicU8,
}

impl WaitingPackets {
    /// While this is set, the connection's task must call [`Self::confirm_socket_check`] after each wakeup.
    pub fn set_reading(&self, is_reading: bool) {
        self.socket_check.store(if is_reading { READING } else { NOT_READING }, SeqCst);
    }

    #[inline]
    pub fn confirm_socket_check(&self, has_read_all: impl FnOnce() -> bool) {
        if self.socket_check.load(SeqCst) == REQUESTED && has_read_all() {
            self.socket_check.store(CONFIRMED, SeqCst);
        }
    }

    /// Returns true once for each confirmation. Otherwise the caller must wake the task and call again.
    pub(crate) fn check_socket(&self) -> bool {
        let previous = self.socket_check.try_update(SeqCst, SeqCst, |state| match state {
            READING => Some(REQUESTED),
            CONFIRMED => Some(READING),
            _ => None,
        });
        matches!(previous, Ok(CONFIRMED) | Err(NOT_READING))
    }

    #[inline]
    pub fn set_publishes(&self, are_waiting: bool) {
        if self.publishes.load(SeqCst) != are_waiting {
            self.publishes.store(are_waiting, SeqCst);
        }
    }

    pub(crate) fn set_disconnect(&self) {
        self.disconnect.store(true, SeqCst);
    }

    /// Call it once the release is queued, because the next claim may follow at once.
    pub(crate) fn clear(&self) {
        self.set_reading(false);
        self.set_publishes(false);
        self.disconnect.store(false, SeqCst);
    }

    /// Returns false if they were already overdue.
    pub(crate) fn set_overdue(&self) -> bool {
        !self.overdue.swap(true, SeqCst)
    }

    /// Returns true if a takeover is about to drop the packets, so they must not wait for a subscription any longer.
    #[must_use]
    pub fn are_overdue(&self) -> bool {
        self.overdue.load(SeqCst)
    }

    pub(crate) fn has_disconnect(&self) -> bool {
        self.disconnect.load(SeqCst)
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.publishes.load(SeqCst) && !self.has_disconnect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_check_needs_a_confirmation_after_its_request() {
        let waiting = WaitingPackets::default();
        waiting.set_reading(true);
        waiting.confirm_socket_check(|| true);
        assert!(!waiting.check_socket());

        waiting.confirm_socket_check(|| false);
        assert!(!waiting.check_socket());

        waiting.confirm_socket_check(|| true);
        assert!(waiting.check_socket());
        assert!(!waiting.check_socket());

        waiting.clear();
        assert!(waiting.check_socket());
    }
}
