//! A session on its way between nodes, as its state changes: what is known of later claims, what is copied, and which of the
//! two places goes on with it. Who says what to whom is `handover/fetch.rs` and `handover/serve.rs`.

use crate::client_session::{ClientSession, Given, Inner, Served};
use rollcall_session::{Delivery, QueueLimits, Session, SessionMarks, SessionState};
use rollcall_types::{BootTime, Epoch, Incarnation};
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;

/// So long after its connection the verdict of a client's QoS 2 message counts as lost: nobody waits for it any more.
const SETTLED_WITHIN_MS: u64 = 30_000;

/// For which claim a session is wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wanted {
    /// The last claim known before it.
    pub(crate) last: Epoch,
    /// Claims from this one on are later than the one it is for.
    pub(crate) before: Epoch,
    /// Of this node, if it serves. A session of an earlier one is over: other nodes acknowledged messages without it.
    pub(crate) serving: Option<Incarnation>,
}

/// A session as another node goes on with it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Copied {
    pub(crate) state: SessionState,
    pub(crate) marks: SessionMarks,
}

/// Why there is no copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NotCopied {
    /// It is not there for this claim.
    Gone,
    /// A message of its client is still being handed on, and nobody knows yet whether it is received.
    NotYet,
}

impl ClientSession {
    /// The feed reports that the claim `epoch` followed `after` and did not ask for a clean start: as long as no other node
    /// has taken the session, it is the one that belongs to it.
    pub(crate) fn claimed(&self, after: Epoch, epoch: Epoch, serving: Incarnation) {
        let mut inner = self.inner.lock();
        if inner.claimed == after && inner.served.incarnation == serving {
            inner.claimed = epoch;
        }
    }

    /// Whether it is the client's session, as far as this node can know.
    pub(crate) fn belongs_to(&self, wanted: Wanted) -> bool {
        self.inner.lock().belongs_to(wanted)
    }

    /// Another node asks for the session. Whoever holds it holds it no more; it goes on taking messages. `None` when it
    /// cannot move; otherwise the end of its time, where a connection had to leave.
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

    /// What the node with the claim `to` needs to go on with the session, which stays here until that node confirms. May be
    /// asked again, and returns all there is each time.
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

    /// The node with that claim goes on with the session: it is over here. What came by shared subscriptions since it was
    /// copied, for other members. `None` when it was not given to that claim, or went on here.
    pub(crate) fn confirm(&self, to: Epoch) -> Option<Vec<Delivery>> {
        let mut inner = self.inner.lock();
        let given = inner.given.filter(|given| !inner.over && inner.holder.is_none() && given.to == to)?;
        inner.over = true;
        inner.waker = None;
        Some(inner.session.end_here(given.since))
    }

    /// Goes on with the session of another node; what was collected meanwhile comes behind it. Gives the end of its time and
    /// how many messages had no room.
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
        // What waits behind retained messages moves too: the one who would let it go finds nothing here.
        let waiting = self.held_back.take().map_or_else(Vec::new, |held_back| held_back.into_waiting());
        for delivery in waiting {
            self.session.offer(delivery, limits, now);
        }
        let (state, marks) = self.session.export(now);
        Ok(Copied { state, marks })
    }
}
