//! Applies the progress reports of connections, and removes the finished messages.

use crate::command::Progress;
use crate::outcome::Outcome;
use crate::parts::delivery::Delivery;
use crate::parts::inbox::Slot;
use crate::state::InboxState;

impl InboxState {
    pub(crate) fn report(&mut self, lines: &[Progress]) -> Outcome {
        let former = lines.iter().filter(|line| self.advance(line).is_none());
        let former = former.map(|line| line.attachment).collect();
        if self.stored.policy.is_some() { Outcome::ReportedByCount(former) } else { Outcome::Reported(former) }
    }

    /// Applies one report. Returns `None` if its attachment is outdated.
    pub(super) fn advance(&mut self, line: &Progress) -> Option<Slot> {
        let slot = *self.attachments.get(&line.attachment)?;
        let inbox = self.stored.inboxes.get_mut(slot)?;
        let before = inbox.filled();
        while let Some(finished) = inbox.queue.pop_below(line.below) {
            self.needed.release(&finished);
        }
        for finished in line.finished.iter().filter_map(|number| inbox.queue.remove(*number)) {
            self.needed.release(&finished);
        }
        for received in line.received.iter().filter_map(|number| inbox.queue.receive(*number)) {
            self.needed.release(&received);
            self.needed.hold(&Delivery::received(received.number));
        }
        for packet_id in &line.released {
            inbox.accepted.remove(*packet_id);
        }
        if inbox.filled() != before {
            inbox.connection.as_mut()?.moved_at = self.stored.time;
        }
        if inbox.queue.len() == 0 {
            self.end_overflow(slot);
        }
        Some(slot)
    }
}
