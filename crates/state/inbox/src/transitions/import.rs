//! Imports existing sessions into inboxes, from a node's memory or from a backup.

use rollcall_types::Epoch;

use crate::command::{Import, Restore, RestoredSession};
use crate::loss_reason::LossReason;
use crate::losses::Loss;
use crate::outcome::Outcome;
use crate::parts::delivery::{Delivery, Labels};
use crate::parts::inbox::{Inbox, Slot};
use crate::parts::login::Login;
use crate::query::LogPosition;
use crate::state::InboxState;

impl InboxState {
    pub(crate) fn import(&mut self, slot: Slot, import: &Import, place: LogPosition) -> Option<Outcome> {
        let inbox = self.stored.inboxes.get_mut(slot).filter(|inbox| inbox.import_buffer().is_some())?;
        let mut places = place.onwards();
        for (number, direct) in &import.messages {
            let delivery = match direct {
                Some(direct) => Delivery::direct(direct, places.next()?, self.stored.time),
                None => Some(Delivery::pubrel_pending(*number)),
            };
            let Some(delivery) = delivery else { continue };
            if let Some(direct) = direct.as_ref().filter(|direct| direct.id != 0) {
                self.stored.imported.insert_max(&(direct.id, inbox.client_id.clone(), direct.shared.clone()), ());
            }
            self.needed.add_reference(&delivery);
            inbox.queue.skip_to(*number);
            inbox.queue.push(delivery);
        }
        inbox.sent_below = inbox.sent_below.max(import.sent_below);
        for packet_id in &import.awaiting_pubrel {
            inbox.awaiting_pubrel.insert(*packet_id);
        }
        if !import.is_last {
            return Some(Outcome::Done);
        }
        inbox.queue.skip_to(inbox.sent_below);
        let connection = inbox.connection.as_mut()?;
        connection.last_progress_at = self.stored.time;
        let set_aside = connection.import_buffer.take()?;
        for (delivery, id) in set_aside.iter_from(0) {
            self.needed.remove_reference(delivery);
            if !self.was_imported(self.stored.inboxes.get(slot)?, delivery, *id) {
                self.append(slot, delivery.clone(), *id);
            }
        }
        self.attach_outcome(slot, true, None)
    }

    pub(crate) fn restore(&mut self, part: &Restore, place: LogPosition) -> Option<Outcome> {
        if part.number != self.stored.restored_parts {
            return (part.number < self.stored.restored_parts).then_some(Outcome::Done);
        }
        self.stored.restored_parts += 1;
        part.sessions.iter().for_each(|session| self.restore_session(session));
        for ((message, recipients), place) in part.messages.iter().zip(place.onwards()) {
            let published = Delivery::new(message, place, self.stored.time);
            for to in recipients {
                let delivery =
                    published.with_options(to.qos, to.retain, Labels::of(&to.subscription_ids, to.shared.as_ref()));
                match (self.clients.get(&to.client_id, &self.stored.inboxes), delivery) {
                    (Some(slot), Some(delivery)) => self.append(slot, delivery, 0),
                    // The message has no inbox: its session has expired since the backup, or it was parked. Park it if
                    // it belongs to a shared subscription, and drop it otherwise.
                    (None, Some(delivery)) if self.stored.policy.is_some() && delivery.shared().is_some() => {
                        self.park(delivery)
                    }
                    (None, Some(_)) => self.losses.add(Loss::of_client(LossReason::SessionExpired, &to.client_id), 1),
                    _ => {}
                }
            }
        }
        self.allow_excess_if_over_limit();
        Some(Outcome::Done)
    }

    fn restore_session(&mut self, session: &RestoredSession) {
        if self.inbox_of(&session.client_id).is_some() {
            return;
        }
        let slot = self.insert_inbox(Inbox {
            epoch: session.epoch,
            node: session.node,
            expiry_s: session.expiry_s,
            ends_at: self.stored.time.plus_ms(session.expires_in_ms),
            ..Inbox::new(&session.client_id, Login::new(&session.username, &session.identity), Epoch(0))
        });
        self.index_offline(slot);
        self.subscribe(slot, &session.subscriptions);
    }
}
