//! Applies the connections' reports of acknowledged messages, and removes the fully delivered messages from their
//! inboxes.

use crate::command::Progress;
use crate::outcome::Outcome;
use crate::parts::delivery::Delivery;
use crate::parts::inbox::Slot;
use crate::state::InboxState;

impl InboxState {
    pub(crate) fn apply_progress_reports(&mut self, lines: &[Progress]) -> Outcome {
        let former = lines.iter().filter(|line| self.apply_progress(line).is_none());
        let former = former.map(|line| line.attachment).collect();
        if self.stored.policy.is_some() { Outcome::ReportedByCount(former) } else { Outcome::Reported(former) }
    }

    /// Applies one connection's report of acknowledged messages. Returns `None` if the report's attachment is outdated.
    pub(super) fn apply_progress(&mut self, line: &Progress) -> Option<Slot> {
        let slot = *self.attachments.get(&line.attachment)?;
        let inbox = self.stored.inboxes.get_mut(slot)?;
        let before = inbox.usage();
        while let Some(finished) = inbox.queue.pop_below(line.finished_below) {
            self.needed.remove_reference(&finished);
        }
        for finished in line.finished.iter().filter_map(|number| inbox.queue.remove(*number)) {
            self.needed.remove_reference(&finished);
        }
        for received in line.received.iter().filter_map(|number| inbox.queue.mark_received(*number)) {
            self.needed.remove_reference(&received);
            self.needed.add_reference(&Delivery::pubrel_pending(received.number));
        }
        for packet_id in &line.released {
            inbox.awaiting_pubrel.remove(*packet_id);
        }
        if inbox.usage() != before {
            inbox.connection.as_mut()?.last_progress_at = self.stored.time;
        }
        if inbox.queue.len() == 0 {
            self.end_overflow(slot);
        }
        Some(slot)
    }
}
