//! Chooses the next packet for the client, and takes back a PUBLISH that cannot be sent.

use super::{AttachedConnection, Session};
use crate::{
    INFLIGHT_V3, Outgoing, OutgoingPublish,
    state::{window::AckResult, window_size::WINDOW_MAX},
};
use rollcall_types::{BootTime, QoS, SILENT_MEMBER_WAIT_MS};

/// Most MQTT 5 clients accept far more messages than they can process soon. Beyond the initial window of MQTT 3, a
/// window therefore counts as full when it holds this much work.
const LARGE_WINDOW_WORK_MS: u64 = 500;
/// A worker may collect this many messages before it acknowledges them.
const BATCH_MESSAGES_MAX: u64 = 1000;

impl Session {
    /// Returns the next packet that may be sent: first responses and resends from an earlier connection, then queued
    /// messages. Messages are sent strictly in order, so a message that is blocked by the client's Receive Maximum also
    /// blocks later QoS 0 messages.
    pub fn next_outgoing(&mut self, now: BootTime) -> Option<Outgoing> {
        let was_idle = self.unacknowledged_count() == 0;
        let link = self.connection.as_deref_mut()?;
        if was_idle || link.unacknowledged_since.is_none() {
            link.unacknowledged_since = Some(now);
        }
        self.choose_outgoing(now)
    }

    #[inline]
    fn choose_outgoing(&mut self, now: BootTime) -> Option<Outgoing> {
        let link = self.connection.as_deref_mut()?;
        link.window_size.adjust(now);

        if let Some(answer) = link.responses.pop_front() {
            return Some(answer);
        }

        if self.inbox.is_some() {
            return self.next_from_inbox(now);
        }

        if let Some(mut again) = self.window.next_resend(&link.window_size, now) {
            link.apply_topic_alias(&mut again);
            return Some(again);
        }

        while let Some(next) = self.queue.front() {
            if next.qos != QoS::AtMostOnce
                && !self.window.has_capacity(link.window_size.for_qos(next.qos))
                && !next.has_expired(now)
            {
                link.window_size.record_full(next.qos, now);
                self.stalls += usize::from(!self.is_stalled);
                self.is_stalled = true;
                return None;
            }

            self.is_stalled = false;
            let delivery = self.queue.pop()?;
            if delivery.has_expired(now) {
                self.expired += 1; // MQTT-3.3.2-5
                continue;
            }

            if link.window_size.reserved > 0 {
                self.window.skip_ids(|id| link.is_direct(id));
            }

            let packet_id = (delivery.qos != QoS::AtMostOnce).then(|| self.window.send_new(delivery.clone()));
            let mut outgoing = Outgoing::Publish(OutgoingPublish::new(delivery, packet_id, false, now));
            link.apply_topic_alias(&mut outgoing);
            return Some(outgoing);
        }

        None
    }

    fn next_from_inbox(&mut self, now: BootTime) -> Option<Outgoing> {
        let link = self.connection.as_deref_mut()?;
        let inbox = self.inbox.as_deref_mut()?;
        loop {
            if let Some(pubrel) = inbox.next_pubrel() {
                return Some(pubrel);
            }

            let next = self.queue.front()?;
            let is_numbered = next.qos != QoS::AtMostOnce;
            let dup = is_numbered && inbox.is_next_redelivery();

            // Resend a QoS 2 message even if it has expired: the client may hold its identifier until PUBREL.
            if next.has_expired(now) && !(dup && next.qos == QoS::ExactlyOnce) {
                self.queue.pop();
                self.expired += 1;
                if is_numbered {
                    inbox.skip();
                }
                continue;
            }

            let is_stored_qos_0 = is_numbered && inbox.is_next_qos_0();

            // An earlier connection may have sent this message, and QoS 0 must not arrive twice.
            if is_stored_qos_0 && dup {
                self.queue.pop();
                inbox.skip();
                continue;
            }

            if is_numbered && !is_stored_qos_0 && !inbox.has_capacity(link.window_size.for_qos(next.qos)) {
                link.window_size.record_full(next.qos, now);
                self.stalls += usize::from(!std::mem::replace(&mut self.is_stalled, true));
                return None;
            }

            if is_numbered && inbox.awaits_report() {
                return None;
            }

            let packet_id = if is_numbered && !is_stored_qos_0 {
                Some(inbox.next_packet_id(next.qos, |id| link.is_direct(id))?)
            } else {
                None
            };

            self.is_stalled = false;
            let mut delivery = self.queue.pop()?;
            if let Some(id) = packet_id {
                inbox.send(id, delivery.qos);
            } else if is_stored_qos_0 {
                delivery.qos = QoS::AtMostOnce;
                inbox.send_qos_0();
            }

            let mut outgoing = Outgoing::Publish(OutgoingPublish::new(delivery, packet_id, dup, now));
            link.apply_topic_alias(&mut outgoing);
            return Some(outgoing);
        }
    }

    /// Updates [`Session::delay_ms`]. Call it whenever the connection polls, with the packet that it got. `has_unread`
    /// means that the last read of the inbox did not reach its end.
    #[inline]
    pub fn track_delay(&mut self, sent: Option<&Outgoing>, has_unread: bool, now: BootTime) {
        let queued = self.queue.len();
        let in_flight = self.in_flight_count();
        let Some(link) = self.connection.as_deref_mut() else { return };
        if matches!(sent, Some(Outgoing::Publish(_))) {
            link.delay.count_sent();
        }
        link.delay.update(queued, in_flight, has_unread, now);
    }

    /// Returns the longest time that the connection has needed to consume its backlog, now or in the last minute.
    #[must_use]
    pub fn delay_ms(&self, now: BootTime) -> u64 {
        self.connection.as_ref().map_or(0, |link| link.delay.delay_ms(now))
    }

    /// Estimates how long a new message would wait, as of the last [`Session::track_delay`]. Returns 0 exactly if the
    /// client can take it. `unread` is the number of messages that wait in the inbox.
    #[must_use]
    pub fn wait_ms(&self, unread: u64) -> u64 {
        let Some(link) = self.connection.as_deref() else { return u64::MAX };
        let in_flight = self.in_flight_count();
        let numbered = in_flight + self.queue.usage(false).messages;

        // QoS 0 has no window, so it gets the largest one.
        let qos = self.queue.front().map_or(QoS::AtLeastOnce, |next| next.qos.max(QoS::AtLeastOnce));
        let has_capacity = numbered < link.window_size.for_qos(qos) && self.queue.len() < WINDOW_MAX;
        if has_capacity && in_flight + self.queue.len() < usize::from(INFLIGHT_V3) {
            return 0;
        }

        let backlog = (in_flight + self.queue.len()) as u64 + unread;
        let wait_ms = link.delay.time_for_ms(backlog).max(self.unacknowledged_ms(link.delay.updated_at()));
        if has_capacity && wait_ms < LARGE_WINDOW_WORK_MS {
            return 0;
        }

        // If its silence counted, the worker whose batch fills most slowly would never get the rest of it.
        let may_be_collecting = has_capacity && backlog < BATCH_MESSAGES_MAX && link.delay.is_silent_but_fast();
        if may_be_collecting { SILENT_MEMBER_WAIT_MS } else { wait_ms.max(1) }
    }

    /// Discards a PUBLISH from [`Session::next_outgoing`] that exceeds the client's Maximum Packet Size, as if the
    /// client had acknowledged it (MQTT-3.1.2-25).
    pub fn discard_oversized(&mut self, publish: &OutgoingPublish) {
        if self.connection.as_deref_mut().is_some_and(|link| link.discard_direct(publish)) {
            return;
        }

        if let (Some(link), Some(alias)) = (self.connection.as_deref_mut(), publish.alias) {
            link.aliases.undo_assignment(alias);
        }

        if let Some(packet_id) = publish.packet_id {
            match &mut self.inbox {
                Some(inbox) => inbox.discard(packet_id),
                None => self.window.discard(packet_id),
            }
        }
    }

    /// Withholds a PUBLISH from [`Session::next_outgoing`] that the client may not read. If the client may already hold
    /// its QoS 2 packet identifier, the handshake continues with PUBREL, so that the client frees the identifier.
    pub fn withhold(&mut self, publish: &OutgoingPublish) {
        let held_id = publish.packet_id.filter(|_| publish.dup && publish.delivery.qos == QoS::ExactlyOnce);
        let Some(packet_id) = held_id else { return self.discard_oversized(publish) };
        let result = self.pubrec(packet_id, false);
        let Some(link) = self.connection.as_deref_mut() else { return };

        if let Some(alias) = publish.alias {
            link.aliases.undo_assignment(alias);
        }

        if let AckResult::Done(Some(pubrel)) = result {
            link.responses.push_back(pubrel);
        }
    }
}

impl AttachedConnection {
    fn apply_topic_alias(&mut self, outgoing: &mut Outgoing) {
        if let Outgoing::Publish(publish) = outgoing {
            publish.alias = self.aliases.get_or_assign(&publish.delivery.message.topic);
        }
    }
}
