//! Applies a disconnect: marks the record offline, appends a feed entry, and fires, schedules or cancels the will.
//!
//! `claim.rs` and `mod.rs` decide whether a claim may be ended.

use crate::{
    Transition,
    displaced::RevokedClaims,
    expiry_scan::ExpiryScan,
    record::{Presence, Record},
    timeline::Timeline,
    will_schedule::{ScheduledWill, WillSchedule},
};
use rollcall_types::{ClientId, DisconnectReason, Will};

/// The connection that follows a disconnect, if any. It determines how the will is handled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Successor {
    /// No connection follows.
    None,
    /// No connection follows, and all clients of the node were lost at once. Their wills fire in batches, so that the
    /// bounded feed does not evict them before consumers can read them.
    NoneAfterNodeLoss,
    /// A newer connection with the same client id takes over (MQTT 5.0, 3.1.4.5 and the comment in 3.1.3.2.2).
    Connection {
        /// If true, the new connection discards the old session.
        clean_start: bool,
    },
}

/// The parts of the state, other than the record, that a disconnect updates.
pub(crate) struct DisconnectContext<'a> {
    pub(crate) timeline: &'a mut Timeline,
    pub(crate) wills: &'a mut WillSchedule,
    pub(crate) expiry_scan: &'a mut ExpiryScan,
    pub(crate) online: &'a mut u64,
    pub(crate) revoked_claims: &'a mut RevokedClaims,
}

impl DisconnectContext<'_> {
    /// Ends the record's claim. Does nothing if the client is already offline.
    pub(crate) fn end_claim(
        &mut self,
        client_id: &ClientId,
        record: &mut Record,
        reason: DisconnectReason,
        successor: Successor,
    ) {
        let time = self.timeline.time;
        let (Presence::Online { will, .. } | Presence::Returned { will, .. }) = &mut record.presence else { return };
        let will = if reason.triggers_will() { will.take() } else { None };

        record.presence = Presence::Offline { at: time, reason, will_due: None };
        *self.online = self.online.saturating_sub(1);
        if record.can_expire() {
            self.expiry_scan.record_offline(time);
        }

        let ended_claim = (record.epoch, record.owner);
        self.revoked_claims.record(time, client_id, ended_claim, reason);
        self.timeline.record(client_id, ended_claim, Transition::Disconnected(reason), Some(&record.facts));

        if let Some(will) = will {
            self.handle_will(client_id, record, will, successor);
        }
    }

    /// Fires, schedules or cancels the will of a claim that has just ended.
    fn handle_will(&mut self, client_id: &ClientId, record: &mut Record, will: Box<Will>, successor: Successor) {
        let delay_ms = record.effective_will_delay_ms(will.delay_s);
        match successor {
            // The new connection resumes the session before the will is due, so the will is cancelled (MQTT-3.1.3-9).
            Successor::Connection { clean_start: false } if delay_ms > 0 => {}
            // The will is due now: a clean start or an expiry of 0 ends the session, or the will has no delay.
            Successor::Connection { .. } => self.fire_will(client_id, record, will),
            Successor::None if delay_ms == 0 => self.fire_will(client_id, record, will),
            Successor::None | Successor::NoneAfterNodeLoss => {
                let due = self.timeline.time.plus_ms(delay_ms);
                let scheduled = ScheduledWill { client_id: client_id.clone(), owner: record.owner, will };
                self.wills.schedule(due, record.epoch, scheduled);
                if let Presence::Offline { will_due, .. } = &mut record.presence {
                    *will_due = Some(due);
                }
            }
        }
    }

    /// Handles the previous connection's scheduled will when the client reconnects. Fires the will if it is already due
    /// or a clean start ends its session, and cancels it otherwise.
    pub(crate) fn handle_will_on_reconnect(&mut self, client_id: &ClientId, record: &mut Record, clean_start: bool) {
        let Presence::Offline { will_due, .. } = &mut record.presence else { return };
        let Some(due) = will_due.take() else { return };
        let Some(scheduled) = self.wills.take(due, record.epoch) else { return };
        if clean_start || due <= self.timeline.time {
            self.fire_will(client_id, record, scheduled.will);
        }
    }

    /// Applies a changed session expiry to an offline record. A scheduled will becomes due earlier if the session now
    /// ends before the will delay does (MQTT 5.0, 3.1.3.2.2). The record's own expiry time may change too.
    pub(crate) fn apply_expiry_change(&mut self, client_id: &ClientId, record: &mut Record) {
        let Some(offline) = record.offline() else { return };
        if record.can_expire() {
            self.expiry_scan.record_offline(offline.at);
        }

        // The effective delay is capped by the session expiry, so an unlimited delay gives the end of the session.
        let session_ends = offline.at.plus_ms(record.effective_will_delay_ms(u32::MAX));
        let Presence::Offline { will_due: Some(due), .. } = &mut record.presence else { return };
        if *due > session_ends
            && let Some(ScheduledWill { owner, will, .. }) = self.wills.take(*due, record.epoch)
        {
            *due = session_ends;
            let scheduled = ScheduledWill { client_id: client_id.clone(), owner, will };
            self.wills.schedule(session_ends, record.epoch, scheduled);
        }
    }

    /// Appends the will to the feed, from which it is published.
    fn fire_will(&mut self, client_id: &ClientId, record: &Record, will: Box<Will>) {
        self.timeline.record(client_id, (record.epoch, record.owner), Transition::WillDue(will), None);
    }
}
