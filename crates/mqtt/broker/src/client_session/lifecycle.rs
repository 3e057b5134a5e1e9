//! Attaches and detaches a session's connections, and ends the session.

use crate::client_session::{ClientSession, Inner, end_congestion};
use rollcall_session::{AttachParams, Delivery};
use rollcall_types::{BootTime, Epoch};
use std::sync::atomic::Ordering;

impl ClientSession {
    /// Attaches a connection under its claim. Returns false if the session has ended.
    pub(crate) fn attach(&self, connection: u64, epoch: Epoch, params: AttachParams, now: BootTime) -> bool {
        let mut inner = self.inner.lock();
        if inner.ended {
            return false;
        }

        // `link.session` is the epoch of the connection that created the session. Any other connection resumes it.
        if let Some(link) = &self.inbox
            && link.session != epoch
        {
            link.resumed_at.get_or_init(tokio::time::Instant::now);
        }

        inner.claimed_expiry_s = params.session_expiry_s;
        inner.session.attach(params);
        inner.connection_number = Some(connection);
        inner.last_epoch = epoch;
        inner.waker = None;
        inner.progress_at = now;

        let congestion = inner.congestion.take();
        self.connected.store(true, Ordering::Relaxed);
        self.memory_charged.store(inner.is_memory_charged(), Ordering::Relaxed);
        drop(inner);
        end_congestion(congestion);
        true
    }

    /// Returns the session expiry in seconds if it differs from the one in the claim, because the client changed it in
    /// its DISCONNECT or the session has ended.
    pub(crate) fn changed_expiry_s(&self) -> Option<u32> {
        let inner = self.inner.lock();
        let expiry_s = if inner.ended && !self.has_inbox() { 0 } else { inner.session.expiry_s() };
        if expiry_s == inner.claimed_expiry_s { None } else { Some(expiry_s) }
    }

    /// Returns true if the session has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.inner.lock().ended
    }

    /// Detaches a closed connection. Returns false if the session has ended or has another connection.
    pub(crate) fn detach(&self, connection: u64) -> bool {
        let mut inner = self.inner.lock();
        if inner.ended || inner.connection_number != Some(connection) {
            return false;
        }

        self.detach_locked(&mut inner);
        let congestion = inner.congestion.take();
        drop(inner);

        end_congestion(congestion);
        true
    }

    /// Ends the session. Returns the shared subscription messages that must go to other members.
    pub(crate) fn end(&self) -> Vec<Delivery> {
        let mut inner = self.inner.lock();
        let congestion = inner.congestion.take();
        let orphans = self.end_locked(&mut inner);
        drop(inner);
        end_congestion(congestion);
        orphans
    }

    pub(super) fn detach_locked(&self, inner: &mut Inner) {
        inner.connection_number = None;
        inner.waker = None;
        self.connected.store(false, Ordering::Relaxed);
        self.memory_charged.store(true, Ordering::Relaxed);
        inner.session.detach();
    }

    fn end_locked(&self, inner: &mut Inner) -> Vec<Delivery> {
        inner.ended = true;
        inner.connection_number = None;
        inner.waker = None;
        self.connected.store(false, Ordering::Relaxed);
        inner.session.end()
    }
}
