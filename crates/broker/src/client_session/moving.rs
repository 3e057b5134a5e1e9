//! The state changes of a session during a handover between nodes: tracking later claims, export, confirmation and
//! import. The protocol is in `handover/fetch.rs` and `handover/serve.rs`.

use crate::client_session::{ClientSession, Given, Inner, Served};
use rollcall_session::{Delivery, QueueLimits, Session, SessionMarks, SessionState};
use rollcall_types::{BootTime, Epoch, Incarnation};
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;

/// An export stops waiting for the outcome of a client's QoS 2 publish this long after the connection closed.
const SETTLED_WITHIN_MS: u64 = 30_000;

/// The conditions under which a session belongs to a new claim.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    /// The last known claim before the new one.
    pub(crate) last: Epoch,
    /// The session's last connection must have an epoch below this one.
    pub(crate) before: Epoch,
    /// This node's incarnation, if it is serving. A session from an earlier incarnation is invalid, because other nodes
    /// acknowledged messages that it never received.
    pub(crate) serving: Option<Incarnation>,
}

/// The session data that another node needs to resume the session.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Copied {
    pub(crate) state: SessionState,
    pub(crate) marks: SessionMarks,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotCopied {
    /// This node has no session for the claim.
    Gone,
    /// A QoS 2 message from the client is still being dispatched, so its outcome is not known yet.
    NotYet,
}

impl ClientSession {
    /// Records a claim from the feed that followed the claim `after` without a clean start. The session belongs to the
    /// new claim unless another node has fetched it.
    pub(crate) fn claimed(&self, after: Epoch, epoch: Epoch, serving: Incarnation) {
        let mut inner = self.inner.lock();
        if inner.claimed == after && inner.served.incarnation == serving {
            inner.claimed = epoch;
        }
    }

    /// Returns true if, as far as this node knows, the session belongs to the new claim.
    pub(crate) fn belongs_to(&self, wanted: Wanted) -> bool {
        self.inner.lock().belongs_to(wanted)
    }

    /// Detaches the current connection, if any, because another node requests the session. The session keeps queueing
    /// messages. Returns `None` if it cannot move, `Some(None)` if it was already offline, and otherwise its new expiry
    /// time.
    pub(crate) fn leave_holder(&self, wanted: Wanted, now: BootTime) -> Option<Option<BootTime>> {
        let mut inner = self.inner.lock();
        let lives = !inner.over && inner.belongs_to(wanted) && inner.session.expiry_s() > 0;
        if !lives || inner.kept_until.is_some_and(|until| now >= until) {
            return None;
        }
        if inner.holder.is_none() {
            return Some(None);
        }
        self.let_holder_go(&mut inner);
        let spell = inner.pressed.take();
        let until = now.plus_ms(u64::from(inner.session.expiry_s()) * 1000);
        inner.kept_until = Some(until);
        drop(inner);
        super::ease(spell);
        Some(Some(until))
    }

    /// Exports the session for the node that holds the claim `to`. The session stays here until that node confirms. A
    /// repeated call returns the full state again.
    pub(crate) fn copy(
        &self,
        epoch: Epoch,
        to: Epoch,
        limits: QueueLimits,
        now: BootTime,
    ) -> Result<Copied, NotCopied> {
        let mut inner = self.inner.lock();
        let is_later = inner.given.is_some_and(|given| given.to > to);
        if inner.over || inner.served.epoch != epoch || inner.holder.is_some() || is_later {
            return Err(NotCopied::Gone);
        }
        let copied = inner.export(limits, now)?;
        inner.given = Some(Given { to, since: 0 });
        Ok(copied)
    }

    /// Ends the local session after the node with the claim `to` has imported it. Returns the shared subscription
    /// messages queued since the export, which must go to other members. Returns `None` if the session was not exported
    /// for that claim or was resumed here.
    pub(crate) fn confirm(&self, to: Epoch) -> Option<Vec<Delivery>> {
        let mut inner = self.inner.lock();
        let given = inner.given.filter(|given| !inner.over && inner.holder.is_none() && given.to == to)?;
        inner.over = true;
        inner.waker = None;
        Some(inner.session.end_here(given.since))
    }

    /// Imports a session from another node and appends the messages queued here in the meantime. Returns the expiry
    /// time and the number of messages that did not fit.
    pub(crate) fn move_in(
        &self,
        copied: Copied,
        served: Served,
        limits: QueueLimits,
        now: BootTime,
    ) -> (BootTime, usize) {
        let mut inner = self.inner.lock();
        let collected = std::mem::take(&mut inner.session);
        let (mut session, mut left_out) = Session::import(copied.state, copied.marks, limits, now);
        left_out += session.append(&collected, limits);
        let until = now.plus_ms(u64::from(session.expiry_s()) * 1000);
        inner.session = session;
        (inner.served, inner.claimed) = (served, served.epoch);
        inner.kept_until = Some(until);
        self.heavy.store(true, Ordering::Relaxed);
        (until, left_out)
    }
}

impl Inner {
    fn belongs_to(&self, wanted: Wanted) -> bool {
        self.session.inbox().is_none()
            && wanted.serving == Some(self.served.incarnation)
            && self.served.epoch < wanted.before
            && wanted.last <= self.claimed.max(self.served.epoch)
    }

    fn export(&mut self, limits: QueueLimits, now: BootTime) -> Result<Copied, NotCopied> {
        let left_at = self.kept_until.map(|until| until.0.saturating_sub(u64::from(self.session.expiry_s()) * 1000));
        let may_settle = left_at.is_none_or(|at| now.0 < at.saturating_add(SETTLED_WITHIN_MS));
        if may_settle && self.session.is_handing_on() {
            return Err(NotCopied::NotYet);
        }
        // Export the held-back messages too, because the task that would release them will find the session gone.
        let waiting = self.held_back.take().map_or_else(Vec::new, |held_back| held_back.into_waiting());
        for delivery in waiting {
            self.session.offer(delivery, limits, now);
        }
        let (state, marks) = self.session.export(now);
        Ok(Copied { state, marks })
    }
}
